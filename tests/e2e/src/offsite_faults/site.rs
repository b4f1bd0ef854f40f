//! A bucket with its key, and the servers and commands that use it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::UNIX_EPOCH;

use hay_bucket_mock::GcsMock;
use hay_common::date::rfc3339;
use hay_common::units::parse_timestamp;
use serde_json::Value;
use sha2::{Digest, Sha256};
use tempfile::TempDir;

use super::proxy::Proxy;
use crate::harness::{
    ChildGuard, CommandOutput, Endpoint, Environment, NO_PROFILE_ENV, Server, StartOptions, eventually, hay,
    hay_binary, regular_files, test_size,
};
use crate::tiers::admin::{Admin, TIMEOUT};

/// A file of this size goes to a volume at once.
pub const FILE_BYTES: usize = 10_000;
/// Makes nearly every point start a base.
pub const FREQUENT_BASES: &str = "--offsite-base-every=100ms";

/// Incompressible bytes. The fixture depends on them.
pub fn content(label: &str, len: usize) -> Vec<u8> {
    (0..).flat_map(|n: u32| Sha256::digest(format!("{label} {n}"))).take(len).collect()
}

/// The expected files of a store. `None` is a file that must not exist.
#[derive(Clone, Default)]
pub struct Files(pub BTreeMap<String, Option<Vec<u8>>>);

impl Files {
    pub fn set(&mut self, store: &Endpoint, path: &str, bytes: Option<Vec<u8>>) {
        let (method, body) = bytes.as_deref().map_or(("DELETE", &[][..]), |body| ("PUT", body));
        let head = format!("{method} /api/nfs/files/{path} HTTP/1.1\r\nContent-Length: {}", body.len());
        let response = store.raw(&head, body).unwrap();
        assert!(response.status < 300, "{method} {path}: {}", response.text());
        self.0.insert(path.to_owned(), bytes);
    }

    pub fn put(&mut self, store: &Endpoint, path: &str) {
        self.set(store, path, Some(content(path, FILE_BYTES)));
    }

    #[track_caller]
    pub fn assert_served(&self, server: &Server) {
        for (path, bytes) in &self.0 {
            let response = server.raw(&format!("GET /api/nfs/files/{path} HTTP/1.1"), b"").unwrap();
            assert_eq!(response.status, if bytes.is_some() { 200 } else { 404 }, "{path}");
            assert!(bytes.as_ref().is_none_or(|bytes| *bytes == response.body), "{path} has wrong contents");
        }
    }
}

#[track_caller]
pub fn wait_collected(server: &Server, contents: u64) {
    Admin(server.endpoint()).until_reply("the garbage is collected", "cluster/status", |status| {
        status["filer"]["garbage"]["gone"].as_u64() >= Some(contents)
    });
}

#[track_caller]
pub fn wait_status(server: &Server, description: &str, predicate: impl Fn(&Value) -> bool) {
    Admin(server.endpoint()).until_reply(description, "cluster/status", |status| {
        status["ready"] == true && predicate(&status["offsite"])
    });
}

#[track_caller]
pub fn wait_problem(server: &Server, text: &str) {
    wait_status(server, &format!("the status reports {text:?}"), |status| status.to_string().contains(text));
}

/// Requests a point, and returns its time.
#[track_caller]
pub fn request_point(server: &Server) -> String {
    Admin(server.endpoint()).json(&["offsite", "wait"])["time"].as_str().unwrap().to_owned()
}

/// The number of the point that an object was written for.
pub fn point_of(name: &str) -> u64 {
    name.rsplit('/').next().unwrap()[..10].parse().unwrap()
}

pub struct Site {
    dir: TempDir,
    url: String,
    pub variables: Vec<(String, String)>,
    remote: Option<(GcsMock, Proxy)>,
}

impl Site {
    /// Unlike the mock, a directory has timestamps and refuses to overwrite objects.
    pub fn on_directory() -> Self {
        let dir = tempfile::Builder::new().prefix("hay-offsite-").tempdir().unwrap();
        fs::create_dir(dir.path().join("bucket")).unwrap();
        let variables = vec![("TMPDIR".to_owned(), dir.path().display().to_string())];
        Self { url: format!("file://{}/bucket", dir.path().display()), dir, variables, remote: None }
    }

    pub fn on_mock() -> Self {
        let (mut site, mock) = (Self::on_directory(), GcsMock::start("backup"));
        let proxy = Proxy::start(mock.endpoint().trim_start_matches("http://").parse().unwrap());
        let (key, endpoint) = (mock.write_key_file(site.dir.path()), format!("http://{}", proxy.address));
        fs::write(&key, fs::read_to_string(&key).unwrap().replace(&mock.endpoint(), &endpoint)).unwrap();
        site.variables.push(("HAY_OFFSITE_GOOGLE_APPLICATION_CREDENTIALS".into(), key.display().to_string()));
        site.variables.push(("HAY_OFFSITE_ENDPOINT".into(), endpoint));
        Self { url: "gs://backup/bucket".into(), remote: Some((mock, proxy)), ..site }
    }

    pub fn mock(&self) -> &GcsMock {
        &self.remote.as_ref().unwrap().0
    }

    pub fn proxy(&self) -> &Proxy {
        &self.remote.as_ref().unwrap().1
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// The sorted names that contain `part`, without holds. In a directory, they are arguments for [`Site::path`].
    pub fn objects(&self, part: &str) -> Vec<String> {
        let mut names = self.names(part);
        names.retain(|name| !name.contains("/holds/"));
        names
    }

    pub fn holds(&self) -> Vec<String> {
        self.names("/holds/")
    }

    /// The mock has no timestamps, so its holds are always expired.
    pub fn expire_holds(&self) {
        for name in self.holds().iter().filter(|_| self.remote.is_none()) {
            fs::File::open(self.path(name)).unwrap().set_modified(UNIX_EPOCH).unwrap();
        }
    }

    /// Makes an object in a directory `missing`, `truncated` or `altered`.
    pub fn damage(&self, name: &str, kind: &str) {
        let mut bytes = fs::read(self.path(name)).unwrap();
        let middle = bytes.len() / 2;
        match kind {
            "missing" => return fs::remove_file(self.path(name)).unwrap(),
            "truncated" => bytes.truncate(middle),
            _ => bytes[middle] ^= 1,
        }
        self.set_object(name, &bytes);
    }

    fn names(&self, part: &str) -> Vec<String> {
        let mut names: Vec<String> = match &self.remote {
            Some((mock, _)) => mock.objects().into_keys().collect(),
            None => regular_files(&self.path("bucket"))
                .iter()
                .map(|file| format!("bucket/{}", file.relative.display()))
                .collect(),
        };
        // An unfinished upload has a `#`.
        names.retain(|name| name.contains(part) && !name.contains('#'));
        names
    }

    pub fn set_object(&self, name: &str, bytes: &[u8]) {
        if let Some((mock, _)) = &self.remote {
            return mock.set_object(name, bytes);
        }
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), bytes).unwrap();
    }

    /// Makes the commands use the cluster key in `dir`.
    pub fn use_key(&self, dir: &Path) {
        fs::copy(dir.join("cluster.key"), self.path("cluster.key")).unwrap();
    }

    /// Starts a server that does not ship. The commands use the first server's key.
    pub fn serve(&self, dir: &str, args: &[&str]) -> Server {
        crate::offsite::supply_key(&self.path(dir));
        let args = ["--gc-grace=0s"].iter().chain(args).map(|arg| (*arg).to_owned()).collect();
        let start = StartOptions { dir: Some(self.path(dir)), args, ..StartOptions::default() };
        let server = Server::start_in(
            start,
            Environment { variables: self.variables.clone(), ..Environment::default() },
        );
        if !self.path("cluster.key").exists() {
            self.use_key(server.dir());
        }
        server
    }

    pub fn shipping_args(&self) -> [&str; 3] {
        ["--offsite-url", &self.url, "--offsite-every=200ms"]
    }

    /// Starts a server that publishes its first point, and then only the requested ones.
    pub fn ship_on_request(&self, dir: &str) -> Server {
        self.serve(dir, &["--offsite-url", &self.url, "--offsite-every=1h"])
    }

    pub fn ship(&self, dir: &str, args: &[&str]) -> Server {
        self.serve(dir, &[&self.shipping_args(), args].concat())
    }

    /// A word that starts with `./` is a path in the site's directory.
    fn arguments(&self, line: &str) -> Vec<String> {
        let words = ["offsite"].into_iter().chain(line.split_whitespace());
        let resolve = |word: &str| {
            word.strip_prefix("./").map_or(word.to_owned(), |name| self.path(name).display().to_string())
        };
        words.chain(["--from", &self.url, "--cluster-key", "./cluster.key"]).map(resolve).collect()
    }

    /// Runs a subcommand of `hay offsite`.
    pub fn run(&self, line: &str) -> CommandOutput {
        let variables = Vec::from_iter(self.variables.iter().map(|(name, value)| (&**name, &**value)));
        hay(&Vec::from_iter(self.arguments(line).iter().map(String::as_str)), &variables)
    }

    pub fn spawn(&self, line: &str) -> ChildGuard {
        let mut command = Command::new(hay_binary());
        command.args(self.arguments(line)).envs(NO_PROFILE_ENV).envs(self.variables.clone());
        ChildGuard(command.stdin(Stdio::null()).stdout(Stdio::null()).spawn().unwrap())
    }

    /// The time of the `oldest` or the `newest` point.
    #[track_caller]
    pub fn time(&self, which: &str) -> String {
        self.run("status --json").ok().json()[which].as_str().unwrap().to_owned()
    }

    pub fn last_point(&self) -> u64 {
        self.objects("/points/").last().map_or(0, |name| point_of(name))
    }

    /// Waits for a point with all earlier writes. The next one may have begun before them.
    pub fn wait_point(&self) {
        self.wait_number(self.last_point() + 2);
    }

    pub fn wait_number(&self, wanted: u64) {
        eventually("a point is published", TIMEOUT, || {
            if self.last_point() >= wanted { Ok(()) } else { Err(format!("no point {wanted}")) }
        });
    }

    /// Waits for a second base, which lets pruning delete the first.
    pub fn wait_prunable(&self) {
        eventually("a base is published", TIMEOUT, || {
            self.wait_point();
            let plan = self.run("prune --keep 0s --dry-run --json").ok().json();
            if plan["points"] != 0 { Ok(()) } else { Err(plan.to_string()) }
        });
    }

    /// Reads the oldest and the newest point in full, and in a soak run all between them.
    #[track_caller]
    pub fn verify_points(&self) {
        let (oldest, mut at) = (self.time("oldest"), self.time("newest"));
        self.run(&format!("verify --data --at {oldest}")).ok();
        for _ in 0..test_size("HAY_POINTS", 1, u64::MAX) {
            if at <= oldest {
                break;
            }
            let verified = self.run(&format!("verify --data --json --at {at}")).ok().json();
            at = rfc3339(parse_timestamp(verified["time"].as_str().unwrap()).unwrap() - 1);
        }
    }

    /// Restores into the directory `restored`, reads the files from there, and removes it.
    #[track_caller]
    pub fn assert_restores(&self, flags: &str, files: &Files) {
        self.run(&format!("restore --dir ./restored {flags}")).ok();
        files.assert_served(&self.serve("restored", &[]));
        fs::remove_dir_all(self.path("restored")).unwrap();
        self.expire_holds();
    }
}
