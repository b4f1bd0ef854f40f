//! `hay sync` in both directions.

use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use crate::harness::{CommandOutput, Server, compare_trees, eventually, hay, regular_files, shared_server};

/// A server, a stored directory, and a local directory for each direction.
struct Sides {
    server: Arc<Server>,
    /// The address that `hay` connects to.
    url: String,
    stored: String,
    up: PathBuf,
    down: PathBuf,
    dir: tempfile::TempDir,
}

impl Sides {
    fn new(server: Arc<Server>, name: &str, files: &[&str]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (up, down) = (dir.path().join("up"), dir.path().join("down"));
        create(&up, files);
        Self { url: server.url(), server, stored: format!("hay:/sync-{name}"), up, down, dir }
    }

    fn hay(&self, args: &[&str]) -> CommandOutput {
        let cache = self.dir.path().to_str().unwrap();
        hay(args, &[("HAY_SERVER", &self.url), ("HAY_TOKEN", self.server.token()), ("XDG_CACHE_HOME", cache)])
    }

    fn upload(&self, flags: &[&str]) -> CommandOutput {
        self.hay(&[&["sync", "--json", self.up.to_str().unwrap(), &self.stored], flags].concat())
    }

    fn download(&self, flags: &[&str]) -> CommandOutput {
        self.hay(&[&["sync", "--json", &self.stored, self.down.to_str().unwrap()], flags].concat())
    }

    /// Uploads and then downloads, and asserts that each makes the `expected` changes and that a second run
    /// makes none. `copy` stands for the direction's verb.
    #[track_caller]
    fn assert_both_ways(&self, flags: &[&str], expected: &[&str]) {
        for (run, verb) in
            [(Self::upload as fn(&Self, &[&str]) -> CommandOutput, "upload"), (Self::download, "download")]
        {
            let mut expected: Vec<String> =
                expected.iter().map(|change| change.replace("copy", verb)).collect();
            expected.sort();
            assert_eq!(changes(&run(self, &[flags, &["--dry-run"]].concat()).ok()), expected, "dry {verb}");
            assert_eq!(changes(&run(self, flags).ok()), expected);
            assert_eq!(changes(&run(self, flags).ok()), NONE, "second {verb}");
        }
    }

    /// Sends later commands through a proxy that shortens listing pages to two entries. Before it forwards a
    /// request, it passes the text to `allow`, and answers with an error if that returns `false`.
    fn intercept(&mut self, allow: impl Fn(&str) -> bool + Send + Sync + 'static) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        self.url = format!("http://{}", listener.local_addr().unwrap());
        let (address, allow) = (self.server.address(), Arc::new(allow));
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let allow = allow.clone();
                std::thread::spawn(move || forward(client, TcpStream::connect(address)?, allow.as_ref()));
            }
        });
    }
}

fn forward(
    mut client: TcpStream,
    mut server: TcpStream,
    allow: &dyn Fn(&str) -> bool,
) -> std::io::Result<()> {
    let (mut from, mut to) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || std::io::copy(&mut from, &mut to));
    let mut buffer = vec![0; 1 << 16];
    while let length @ 1.. = client.read(&mut buffer)? {
        let request = String::from_utf8_lossy(&buffer[..length]).replace("limit=1000", "limit=2");
        if allow(&request) {
            server.write_all(request.as_bytes())?;
        } else {
            let body = r#"{"error":{"code":"not_found","message":"injected failure"}}"#;
            let head = "HTTP/1.1 404 Not Found\r\nx-haystore-gateway: ?1;protocol=1";
            write!(client, "{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len())?;
        }
    }
    server.shutdown(Shutdown::Both)
}

const NONE: [&str; 0] = [];

/// Creates directories (with a trailing slash) and files, each of which contains its path.
fn create(root: &Path, paths: &[&str]) {
    for path in paths {
        fs::create_dir_all(root.join(path.rsplit_once('/').map_or("", |(parent, _)| parent))).unwrap();
        if !path.ends_with('/') {
            fs::write(root.join(path), path).unwrap();
        }
    }
}

/// The sorted changes that a run reported.
fn changes(output: &CommandOutput) -> Vec<String> {
    let report = output.json();
    let changes = report["changes"].as_array().unwrap_or_else(|| panic!("no changes in {report}")).iter();
    let mut changes: Vec<String> = changes
        .map(|c| format!("{} {}", c["action"].as_str().unwrap(), c["path"].as_str().unwrap()))
        .collect();
    changes.sort();
    changes
}

fn names(root: &Path) -> Vec<String> {
    regular_files(root).iter().map(|file| file.relative.display().to_string()).collect()
}

fn set_time(path: &Path, since_1970: Duration) {
    File::open(path).unwrap().set_modified(SystemTime::UNIX_EPOCH + since_1970).unwrap();
}

fn attributes(path: &Path) -> (u32, SystemTime) {
    let metadata = path.metadata().unwrap();
    (metadata.mode() & 0o7777, metadata.modified().unwrap())
}

#[test]
fn copies_changes_with_mode_and_time() {
    let sides = Sides::new(shared_server(), "copy", &["run.sh", "a/b/ü %?#", "empty/"]);
    let (up, down) = (sides.up.join("run.sh"), sides.down.join("run.sh"));
    let time = Duration::new(1_600_000_001, 123_456_789);
    fs::set_permissions(&up, Permissions::from_mode(0o755)).unwrap();
    set_time(&up, time);
    sides.assert_both_ways(&[], &["copy run.sh", "copy a/b/ü %?#", "mkdir empty/"]);
    assert_eq!(attributes(&down), attributes(&up));
    assert_eq!(compare_trees(&sides.up, &sides.down), NONE);

    // What a file system with a resolution of 2 s would have kept.
    set_time(&down, Duration::from_secs(1_600_000_000));
    assert_eq!(changes(&sides.download(&[]).ok()), NONE);

    fs::write(&up, "RUN.SH").unwrap();
    set_time(&up, time);
    sides.assert_both_ways(&[], &["copy run.sh"]);
    fs::write(&up, "Run.sh").unwrap();
    sides.assert_both_ways(&[], &["copy run.sh"]);

    fs::set_permissions(&up, Permissions::from_mode(0o400)).unwrap();
    assert_eq!(changes(&sides.upload(&[]).ok()), ["update run.sh"]);
    let text = sides.hay(&["sync", &sides.stored, sides.down.to_str().unwrap()]).ok().text();
    assert!(text.starts_with("update    run.sh\n0 files") && text.contains("1 updated"), "{text}");
    assert_eq!((attributes(&down), fs::read(&down).unwrap()), (attributes(&up), b"Run.sh".to_vec()));
}

#[test]
fn remembered_comparison_ends_with_a_change_on_either_side() {
    let mut sides = Sides::new(shared_server(), "cache", &["local", "stored"]);
    let data = vec![1; (8 << 20) + 1];
    for name in ["local", "stored"] {
        fs::write(sides.up.join(name), &data).unwrap();
    }
    sides.upload(&[]).ok();
    // A large file is compared with its chunk list.
    let (compared, direct) = (Arc::new(AtomicBool::new(false)), sides.url.clone());
    let flag = compared.clone();
    sides.intercept(move |request| {
        flag.fetch_or(request.contains("/chunks/"), Ordering::Relaxed);
        true
    });
    eventually("the files are old enough to be remembered", Duration::from_secs(60), || {
        assert_eq!(changes(&sides.upload(&[]).ok()), NONE);
        if compared.swap(false, Ordering::Relaxed) { Err("they are still read".into()) } else { Ok(()) }
    });
    sides.upload(&["--checksum"]).ok();
    assert!(compared.load(Ordering::Relaxed));

    sides.url = direct;
    let local = sides.up.join("local");
    let time = attributes(&local).1;
    let mut file = File::options().write(true).open(&local).unwrap();
    file.write_all(b"x").unwrap();
    file.set_modified(time).unwrap();
    sides.hay(&["put", local.to_str().unwrap(), "/sync-cache/stored"]).ok();
    assert_eq!(changes(&sides.upload(&[]).ok()), ["upload local", "upload stored"]);
}

#[test]
fn converges_without_stored_times() {
    let sides = Sides::new(shared_server(), "plain", &["a"]);
    // A time in the future, as with a wrong clock.
    set_time(&sides.up.join("a"), Duration::from_secs(4_000_000_001));
    sides.assert_both_ways(&["--no-preserve"], &["copy a"]);
    assert_ne!(attributes(&sides.down.join("a")), attributes(&sides.up.join("a")));
    fs::set_permissions(sides.down.join("a"), Permissions::from_mode(0o640)).unwrap();
    fs::write(sides.up.join("a"), "b").unwrap();
    set_time(&sides.up.join("a"), Duration::from_secs(1));
    sides.assert_both_ways(&["--no-preserve"], &["copy a"]);
    assert_eq!(attributes(&sides.down.join("a")).0, 0o640);
    set_time(&sides.down.join("a"), Duration::from_secs(1));
    assert_eq!(changes(&sides.download(&[]).ok()), ["update a"]);
    assert_eq!(changes(&sides.download(&[]).ok()), NONE);
    // Only the private mode is worth storing, and only once it is not the result of a download.
    let back = || sides.hay(&["sync", "--json", sides.down.to_str().unwrap(), &sides.stored]).ok();
    assert_eq!(changes(&back()), NONE);
    set_time(&sides.down.join("a"), Duration::from_secs(1));
    assert_eq!(changes(&back()), ["update a"]);
    assert_eq!(changes(&back()), NONE);
}

#[test]
fn deletes_only_selected_entries_and_replaces_changed_types() {
    let sides =
        Sides::new(shared_server(), "delete", &["file", "dir/x", "old/e/x.c", "logs/x.c", "logs/x.log"]);
    sides.upload(&[]).ok();
    sides.download(&[]).ok();
    fs::remove_dir_all(&sides.up).unwrap();
    create(&sides.up, &["file/x", "dir", "new.c", "new.log"]);
    sides.assert_both_ways(&["--include", "*.c"], &["copy new.c"]);
    sides.upload(&["--exclude", "*.log"]).assert_fails_with(&["dir: ", "file: ", "--delete"]);
    let deleted =
        ["file", "dir/x", "dir/", "old/e/x.c", "old/e/", "old/", "logs/x.c"].map(|p| format!("delete {p}"));
    let expected: Vec<&str> = deleted.iter().map(String::as_str).chain(["copy dir", "copy file/x"]).collect();
    sides.assert_both_ways(&["--delete", "--exclude", "*.log"], &expected);
    assert_eq!(names(&sides.down), ["dir", "file/x", "logs/x.log", "new.c"]);
}

#[test]
fn deletes_nothing_after_a_failed_listing_or_transfer() {
    let mut sides = Sides::new(shared_server(), "failure", &["a", "b", "c", "d"]);
    let missing = sides.download(&["--delete"]).assert_fails_with(&["no such directory"]);
    assert_eq!((missing.code, sides.down.exists()), (Some(3), false));
    sides.upload(&[]).ok();
    sides.download(&[]).ok();
    fs::remove_dir_all(&sides.up).unwrap();
    sides.upload(&["--delete"]).assert_fails_with(&["no such directory"]);

    // Unlike a directory without permissions, one that is too deep cannot be listed by root either.
    create(&sides.up, &[&"deep/".repeat(130), "new"]);
    sides
        .upload(&["--delete", "--dry-run"])
        .assert_fails_with(&["directories deep", "4 entries not deleted"]);
    let too_long = format!("{}x", format!("{}/", "n".repeat(250)).repeat(5));
    create(&sides.up, &[&too_long]);
    let partial =
        sides.upload(&["--delete", "--exclude", "deep"]).assert_fails_with(&["4 entries not deleted"]);
    assert_eq!((partial.code, changes(&partial)), (Some(6), vec!["upload new".to_owned()]));
    fs::write(sides.up.join(OsStr::from_bytes(b"bad\xff")), "").unwrap();
    sides
        .upload(&["--delete", "--exclude", "deep", "--exclude", "nn*"])
        .assert_fails_with(&["UTF-8", "not deleted"]);

    sides.intercept(|request| !request.contains("after="));
    sides.download(&["--delete"]).assert_fails_with(&["injected failure"]);
    sides.upload(&["--delete", "--exclude", "deep"]).assert_fails_with(&["injected failure"]);
    assert_eq!(names(&sides.down), ["a", "b", "c", "d"]);
    sides.intercept(|_| true);
    assert_eq!(changes(&sides.download(&["--delete"]).ok()), ["download new"]);
}

#[test]
fn files_that_change_during_the_run_are_kept() {
    let mut sides = Sides::new(shared_server(), "race", &["new"]);
    sides.upload(&[]).ok();
    create(&sides.down, &["extra"]);
    let (extra, credentials) = (sides.down.join("extra"), sides.server.credentials().display().to_string());
    sides.intercept(move |request| {
        if request.starts_with("GET /api/nfs/files/") {
            fs::write(&extra, "edited meanwhile").unwrap();
        } else if request.starts_with("DELETE ") {
            hay(&["put", extra.to_str().unwrap(), "/sync-race/new"], &[("HAY_CREDENTIALS", &credentials)])
                .ok();
        }
        true
    });
    sides.download(&["--delete"]).assert_fails_with(&["extra: changed during the sync"]);
    fs::remove_file(sides.up.join("new")).unwrap();
    sides.upload(&["--delete", "--yes"]).assert_fails_with(&["new: changed during the sync"]);
    assert_eq!(sides.hay(&["cat", "/sync-race/new"]).ok().text(), "edited meanwhile");
}

/// A file system that ignores case shows the same symptom: a file exists under a name that was not listed.
#[test]
fn unlisted_local_file_is_kept_and_prevents_deletion() {
    let mut sides = Sides::new(shared_server(), "unlisted", &["a", "b"]);
    sides.upload(&[]).ok();
    create(&sides.down, &["extra"]);
    let unlisted = sides.down.join("b");
    sides.intercept(move |request| {
        if request.starts_with("GET /api/nfs/files/sync-unlisted/a") {
            fs::write(&unlisted, "local").unwrap();
        }
        true
    });
    sides.download(&["--delete", "--jobs", "1"]).assert_fails_with(&["b: was created during the sync"]);
    assert_eq!(names(&sides.down), ["a", "b", "extra"]);
    assert_eq!(fs::read(sides.down.join("b")).unwrap(), b"local");
}

#[test]
fn local_links_are_not_written_or_deleted_through() {
    let sides = Sides::new(shared_server(), "links", &["dir/x", "file", "hard", "same"]);
    let outside = sides.dir.path().join("outside");
    create(&outside, &["kept", "same"]);
    set_time(&outside.join("same"), Duration::from_secs(1));
    let before = attributes(&outside.join("same"));
    sides.upload(&[]).ok();
    fs::create_dir(&sides.down).unwrap();
    for (link, target) in [("dir", ""), ("extra", ""), ("file", "kept")] {
        symlink(outside.join(target), sides.down.join(link)).unwrap();
    }
    fs::hard_link(outside.join("kept"), sides.down.join("hard")).unwrap();
    fs::hard_link(outside.join("same"), sides.down.join("same")).unwrap();
    let output = sides.download(&["--delete"]).assert_fails_with(&["dir: the target has a link", "file: "]);
    assert_eq!(changes(&output), ["download hard", "download same"]);
    assert_eq!(changes(&sides.download(&["--delete", "--exclude", "dir", "--exclude", "file"]).ok()), NONE);
    assert_eq!(names(&outside), ["kept", "same"]);
    assert_eq!(fs::read(outside.join("kept")).unwrap(), b"kept");
    assert_eq!(attributes(&outside.join("same")), before);

    // A symlink in the source protects what is stored under its name.
    let reverse =
        sides.hay(&["sync", "--json", "--delete", sides.down.to_str().unwrap(), &sides.stored]).ok();
    assert_eq!((changes(&reverse).len(), reverse.json()["skipped"]["symlinks"].as_u64()), (0, Some(3)));
}

#[test]
fn at_least_one_side_is_stored() {
    let sides = Sides::new(shared_server(), "usage", &[]);
    let output = sides.hay(&["sync", "/a", "/b"]);
    assert_eq!(output.assert_fails_with(&["./docs hay:/docs", "hay:/docs ./docs"]).code, Some(2));
}

#[test]
fn run_without_changes_is_one_listing_and_other_trees_are_left_alone() {
    let mut sides = Sides::new(Arc::new(Server::start()), "count", &[]);
    let requests = || {
        let mut by_route = sides.server.metrics().by_label("hay_http_requests_total", "route");
        by_route.remove("operations");
        by_route.values().sum::<f64>()
    };
    for count in [3, 60] {
        for n in 0..count {
            create(&sides.up, &[&format!("d{}/f{n}", n % 5)]);
        }
        sides.upload(&[]).ok();
        sides.download(&[]).ok();
        let before = requests();
        for output in
            [sides.upload(&["--delete"]), sides.download(&["--delete"]), sides.upload(&["--checksum"])]
        {
            assert_eq!(output.ok().json()["skipped"]["unchanged"], count);
        }
        // Each upload also asks for the lost files. A download asks for its tenant, and twice for the feed.
        assert_eq!((requests() - before) as u64, 3 + 2 + 3, "{count} files");
    }

    let file = sides.up.join("d0/f0").display().to_string();
    sides.hay(&["tenant", "create", "other"]).ok();
    sides.hay(&["namespace", "create", "team"]).ok();
    for path in ["/tenant:other/docs/kept", "/shared/team/kept"] {
        sides.hay(&["put", &file, path]).ok();
    }
    sides.hay(&["link", "/tenant:other/docs", "/link"]).ok();
    (sides.stored, sides.up) = ("hay:/".to_owned(), sides.dir.path().join("root"));
    create(&sides.up, &["link/x", "shared/team/x", "tenant:other/docs/x"]);
    let output = sides.upload(&["--delete", "--yes"]).assert_fails_with(&[
        "link: ",
        "shared/team: ",
        "another tenant",
    ]);
    assert_eq!(changes(&output), NONE);
    fs::remove_dir_all(&sides.up).unwrap();
    fs::create_dir(&sides.up).unwrap();
    assert_eq!(changes(&sides.upload(&["--delete", "--exclude", "sync-count"]).ok()), NONE);
    for directory in ["/tenant:other/docs", "/shared/team"] {
        assert_eq!(sides.hay(&["ls", directory]).ok().text().trim(), "kept");
    }
}
