//! The off-site copy: shipping, and the ways back from the bucket. `offsite_faults` covers crashes and damage.

#[cfg(feature = "interop")]
mod guide;
mod layouts;
mod partial;
mod scale;

use hay_common::clock::SystemClock;
use hay_common::date::rfc3339;

use crate::harness::{CommandOutput, Environment, Runbook, Server, StartOptions, hay};
use crate::tiers::admin::Admin;
use crate::tiers::store::TierDirs;

const BACKUP_PAGE: &str = "docs/operations/backup.md";
const RECOVERY_PAGE: &str = "docs/operations/recovery.md";

/// The current time. Such strings sort like the times.
fn now() -> String {
    rfc3339(SystemClock::shared().wall_ms())
}

/// Gives a new store a cluster key, so that it is healthy without a confirmation.
pub(crate) fn supply_key(dir: &std::path::Path) {
    let file = dir.join("cluster.key");
    if !file.exists() {
        std::fs::create_dir_all(dir).unwrap();
        hay(&["cluster", "new-key", file.to_str().unwrap()], &[]).ok();
    }
}

/// What survives the loss of a store: its bucket and its keys. Restored stores get directories beside them.
struct Site {
    dirs: TierDirs,
    url: String,
    /// The bucket's endpoint and credentials.
    variables: Vec<(String, String)>,
}

impl Site {
    fn on_directory() -> Self {
        let dirs = TierDirs::new();
        std::fs::create_dir(dirs.path("bucket")).unwrap();
        Self { url: format!("file://{}", dirs.path_text("bucket")), dirs, variables: Vec::new() }
    }

    /// Starts a `hay server` that ships nothing, unless `args` say so.
    fn start(&self, dir: &str, args: &[&str]) -> Server {
        let args = args.iter().map(|arg| (*arg).to_owned()).collect();
        Server::start_in(
            StartOptions { dir: Some(self.dirs.path(dir)), args, ..StartOptions::default() },
            Environment { variables: self.variables.clone(), ..Environment::default() },
        )
    }

    fn shipping_flags(&self) -> [&str; 3] {
        ["--offsite-url", &self.url, "--offsite-every=300ms"]
    }

    fn start_shipping(&self, dir: &str, args: &[&str]) -> Server {
        supply_key(&self.dirs.path(dir));
        let server = self.start(dir, &[&self.shipping_flags(), args].concat());
        self.keep_key(&server);
        server
    }

    fn keep_key(&self, server: &Server) {
        std::fs::copy(server.dir().join("cluster.key"), self.dirs.path("cluster.key")).unwrap();
    }

    /// Runs `hay` with the bucket's credentials.
    fn hay<'a>(&self, args: impl IntoIterator<Item = &'a str>, env: &[(&str, &str)]) -> CommandOutput {
        let own: Vec<_> = self.variables.iter().map(|(name, value)| (&**name, &**value)).collect();
        hay(&Vec::from_iter(args), &[&own, env].concat())
    }

    /// Runs `hay offsite` on the bucket.
    fn run(&self, args: &[&str]) -> CommandOutput {
        let key = self.dirs.path_text("cluster.key");
        self.hay([&["offsite"], args, &["--json", "--from", &self.url, "--cluster-key", &key]].concat(), &[])
    }

    #[track_caller]
    fn restore(&self, dir: &str, args: &[&str]) {
        self.run(&[&["restore", "--dir", &self.dirs.path_text(dir)], args].concat()).ok();
    }

    /// Waits for a recovery point that holds everything acknowledged so far, and returns its time.
    #[track_caller]
    fn wait_point(&self, admin: &Admin) -> String {
        let since = now();
        admin.until("the bucket has a new point", || {
            let status = self.run(&["status"]);
            let newest =
                (status.code == Some(0)).then(|| status.json()["newest"].as_str().unwrap().to_owned());
            newest.filter(|newest| *newest > since).ok_or(status.text() + &status.stderr)
        })
    }
}

/// Kills a server and deletes its directory.
fn destroy(mut server: Server) {
    server.kill();
    std::fs::remove_dir_all(server.dir()).unwrap();
}

#[track_caller]
fn wait_fetched(admin: &Admin) {
    admin.until_reply("all contents are fetched", "cluster/status", |status| {
        status["offsite"]["unfetched"] == 0
    });
}

/// A section of the manual, whose commands get the site's bucket and key.
struct Procedure<'a> {
    site: &'a Site,
    admin: &'a Admin,
    runbook: Runbook,
}

impl<'a> Procedure<'a> {
    fn read(site: &'a Site, admin: &'a Admin, heading: &str) -> Self {
        Self { site, admin, runbook: Runbook::read(RECOVERY_PAGE, heading) }
    }

    fn read_backup_page(site: &'a Site, admin: &'a Admin, heading: &str) -> Self {
        Self { site, admin, runbook: Runbook::read(BACKUP_PAGE, heading) }
    }

    /// See [`Runbook::next`].
    #[track_caller]
    fn next(&mut self, start: &str, values: &[(&str, &str)]) -> Vec<String> {
        let key = self.site.dirs.path_text("cluster.key");
        self.runbook
            .next(start, &[values, &[("s3://backup/hay", &self.site.url), ("cluster.key", &key)]].concat())
    }

    fn execute(&self, args: &[String]) -> CommandOutput {
        let url = format!("http://{}", self.admin.0.http);
        self.site
            .hay(args.iter().map(String::as_str), &[("HAY_SERVER", &url), ("HAY_TOKEN", &self.admin.0.token)])
    }

    #[track_caller]
    fn run(&mut self, start: &str, values: &[(&str, &str)]) -> CommandOutput {
        let args = self.next(start, values);
        self.execute(&args).ok()
    }

    /// Polls the next command, a status, until its exit code is 0.
    #[cfg(feature = "interop")]
    #[track_caller]
    fn wait(&mut self, start: &str) {
        let args = self.next(start, &[]);
        self.admin.until(start, || {
            let status = self.execute(&args);
            if status.code == Some(0) { Ok(()) } else { Err(status.text() + &status.stderr) }
        });
    }

    #[track_caller]
    fn finish(self) {
        self.runbook.assert_finished();
    }
}
