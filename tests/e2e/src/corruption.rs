//! A single server recovers from a flipped byte in any of its metadata files, or reports what is lost.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use reqwest::Method;

use crate::harness::{
    Api, Server, StartOptions, eventually, eventually_async, free_address, hay, is_soak_run, pattern_bytes,
    recovery_timeout, regular_files,
};

const FILES: u64 = 350;
const ROCKSDB: &[&str] = &["--path-index-mode=rocksdb"];
const PER_TENANT: &[&str] = &["--path-index-mode=rocksdb", "--path-index-layout=per-tenant"];
const LEVELDB: &[&str] = &["--path-index-mode=leveldb"];
const MEMORY: &[&str] = &["--path-index-mode=memory"];
/// Makes the filer purge its log while the files are stored, so that it needs its recovery copy.
const PURGING: &str = "--snapshot-every=100";
/// Keeps the filer from rewriting entries in the background, so that each entry is in one table.
const UNSTAGED: &str = "--stage-max=0";

/// The names are long, so that the entries fill more blocks of each table than background jobs read and cache.
fn name(n: u64) -> String {
    format!("dir/{n:03}-{}-file-{n:03}.txt", "x".repeat(200))
}

fn content(n: u64) -> Vec<u8> {
    pattern_bytes(n, 0, 200)
}

/// The options of a server that keeps its address when it restarts itself.
fn options(args: &[&str]) -> StartOptions {
    let address = ["--http".to_owned(), free_address().to_string()];
    let args = args.iter().map(|arg| (*arg).to_owned()).chain(address).collect();
    StartOptions { args, ..StartOptions::default() }
}

/// Stores the files and stops the server cleanly.
async fn stopped_server(args: &[&str]) -> Server {
    let mut server = Server::start_with(options(args));
    let api = server.api();
    for n in 0..FILES {
        api.put(&name(n), content(n)).await.ok();
    }
    if args.contains(&PURGING) {
        eventually("the filer has a recovery copy", recovery_timeout(), || {
            let files = regular_files(&server.dir().join("filer/raft/recovery"));
            files
                .iter()
                .find(|file| file.relative.to_str().unwrap().starts_with("snap-"))
                .map(drop)
                .ok_or("none".into())
        });
    }
    assert!(server.stop().success());
    server
}

/// Changes the file in place, so that its hard links and open handles see the change.
fn flip(path: &Path, at: u64) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, at).unwrap();
    file.write_all_at(&[byte[0] ^ 0x41], at).unwrap();
}

/// The table files of the filer's database with their sizes, smallest first.
fn tables(server: &Server) -> Vec<(u64, PathBuf)> {
    let dir = server.dir().join("filer");
    let is_table = |path: &Path| path.extension().is_some_and(|e| e == "sst" || e == "ldb");
    let files = regular_files(&dir).into_iter();
    let files = files
        .filter(|file| file.relative.to_str().unwrap().starts_with("state-") && is_table(&file.relative));
    let mut tables: Vec<_> = files.map(|file| (file.bytes, dir.join(file.relative))).collect();
    tables.sort();
    tables
}

async fn readyz(api: &Api) -> (u16, String) {
    let response = api.send(Method::GET, "/readyz", &[], "").await;
    (response.status, response.text())
}

/// Asserts that every file reads back, and that writes and backups work.
async fn assert_works(server: &Server) {
    let api = server.api();
    for n in 0..FILES {
        assert_eq!(api.get(&name(n)).await.ok().body, content(n), "{}", name(n));
    }
    for n in (0..FILES).step_by(50) {
        api.put(&name(n), content(n)).await.ok();
    }
    let backup = tempfile::tempdir().unwrap();
    let to = backup.path().join("backup");
    let credentials = server.credentials();
    hay(
        &["filer", "backup", "--to", to.to_str().unwrap()],
        &[("HAY_CREDENTIALS", credentials.to_str().unwrap())],
    )
    .ok();
    assert_eq!(readyz(&api).await.0, 200);
}

/// Waits until the server is ready and its status reports a recovery from `source`.
async fn wait_for_recovery(server: &Server, source: &str) {
    let api = server.api();
    eventually_async("the server reports its recovery", recovery_timeout(), async || {
        let response = api.try_send(Method::GET, "/api/nfs/cluster/status", &[], "").await;
        let status = response.map_err(|error| error.to_string())?.text();
        let is_recovered =
            status.contains(&format!("recovered from {source}")) && status.contains("unused-state-");
        if is_recovered && readyz(&api).await.0 == 200 { Ok(()) } else { Err(status) }
    })
    .await;
}

#[tokio::test]
async fn flipped_byte_in_the_largest_table_is_repaired_at_the_start() {
    let mut server = stopped_server(&[]).await;
    let (bytes, table) = tables(&server).pop().unwrap();
    flip(&table, bytes / 10);
    let fsck = |server: &Server| hay(&["fsck", server.dir().to_str().unwrap()], &[]);
    let report = fsck(&server);
    assert!(report.code != Some(0) && report.text().contains(table.to_str().unwrap()), "{}", report.text());
    server.restart();
    wait_for_recovery(&server, "the log").await;
    assert_works(&server).await;
    assert!(server.stop().success());
    fsck(&server).ok();
}

/// The largest file of each kind under `filer` and `master`. Names that differ only in numbers are one kind.
fn files_by_kind(dir: &Path) -> BTreeMap<String, PathBuf> {
    let mut files = regular_files(dir);
    files.retain(|file| {
        file.bytes > 0 && ["filer", "master", "format"].iter().any(|top| file.relative.starts_with(top))
    });
    files.sort_by_key(|file| file.bytes);
    let kind = |path: &Path| path.to_str().unwrap().replace(|c: char| c.is_ascii_digit() || c == '-', "");
    files.into_iter().map(|file| (kind(&file.relative), file.relative)).collect()
}

/// Flips a byte at `percent` of each kind of file that `is_chosen`, each time in a new copy of the directory.
async fn flip_each_kind(args: &[&str], percents: &[u64], is_chosen: impl Fn(&str) -> bool) -> usize {
    let original = stopped_server(args).await;
    let files = files_by_kind(original.dir());
    let chosen: Vec<_> = files.iter().filter(|(kind, _)| is_chosen(kind)).map(|(_, file)| file).collect();
    for (file, percent) in chosen.iter().flat_map(|file| percents.iter().map(move |percent| (file, percent)))
    {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().join("data");
        // `cp -a` keeps the hard links between the database and its snapshot.
        assert!(
            std::process::Command::new("cp")
                .arg("-a")
                .arg(original.dir())
                .arg(&dir)
                .status()
                .unwrap()
                .success()
        );
        // A log segment ends with zeros.
        let last_used =
            std::fs::read(dir.join(file)).unwrap().iter().rposition(|byte| *byte != 0).unwrap_or(0);
        let at = last_used as u64 * percent / 100;
        println!("{args:?}: flipping byte {at} of {}", file.display());
        flip(&dir.join(file), at);
        assert_works(&Server::start_with(StartOptions { dir: Some(dir), ..options(args) })).await;
    }
    chosen.len()
}

/// Flips a byte in the files of the given kinds. A soak run takes all kinds, with and without a purged log.
async fn assert_flips_lose_nothing(engine: &[&str], kinds: &[&str]) {
    let purging = [engine, &[PURGING]].concat();
    if is_soak_run() {
        assert!(flip_each_kind(engine, &[50], |_| true).await > 10);
        assert!(flip_each_kind(&purging, &[10, 100], |_| true).await > 10);
    } else {
        assert_eq!(flip_each_kind(&purging, &[50], |kind| kinds.contains(&kind)).await, kinds.len());
    }
}

#[tokio::test]
async fn flipped_byte_loses_nothing_on_rocksdb() {
    let kinds = ["filer/current", "filer/state/.sst", "master/snapshots/snap/state/state"];
    assert_flips_lose_nothing(ROCKSDB, &kinds).await;
}

#[tokio::test]
async fn flipped_byte_loses_nothing_on_per_tenant_rocksdb() {
    assert_flips_lose_nothing(PER_TENANT, &["filer/state/MANIFEST"]).await;
}

#[tokio::test]
async fn flipped_byte_loses_nothing_on_leveldb() {
    assert_flips_lose_nothing(LEVELDB, &["filer/state/.ldb"]).await;
}

#[tokio::test]
async fn flipped_byte_loses_nothing_on_memory() {
    assert_flips_lose_nothing(MEMORY, &["filer/state/rows"]).await;
}

#[tokio::test]
async fn corruption_that_a_read_finds_is_repaired_by_a_restart() {
    // LevelDB's cache holds a small database from the start, so its reads would not notice.
    for engine in if is_soak_run() { vec![ROCKSDB, PER_TENANT] } else { vec![ROCKSDB] } {
        let mut server = stopped_server(&[engine, &[PURGING, UNSTAGED]].concat()).await;
        server.restart();
        // Hit every block, because the start has cached some.
        for (bytes, table) in tables(&server) {
            (0..bytes * 9 / 10).step_by(4_000).for_each(|at| flip(&table, at));
        }
        let api = server.api();
        for n in 0..FILES {
            match api.try_get(&name(n)).await {
                Ok(response) if response.is_success() => assert_eq!(response.body, content(n)),
                Ok(response) => {
                    assert_eq!(response.status, 503, "{}", response.text());
                    break;
                }
                Err(_) => break,
            }
        }
        wait_for_recovery(&server, "the recovery copy").await;
        assert_works(&server).await;
    }
}

#[tokio::test]
async fn corruption_that_the_scrub_finds_is_repaired_by_a_restart() {
    for engine in if is_soak_run() { vec![ROCKSDB, PER_TENANT, LEVELDB] } else { vec![LEVELDB] } {
        let mut server = stopped_server(&[engine, &[PURGING]].concat()).await;
        server.add_args(&["--metadata-scrub-every=2s"]);
        server.restart();
        for (bytes, table) in tables(&server) {
            flip(&table, bytes / 10);
        }
        // Either the snapshot or the recovery copy may be the newest intact source.
        wait_for_recovery(&server, "").await;
        assert_works(&server).await;
    }
}

/// Corrupts the table block that holds one file's entry, and returns the file's number. The files must have been
/// stored with [`UNSTAGED`].
fn flip_entry(server: &Server) -> u64 {
    let mut entries = Vec::new();
    for (_, table) in tables(server) {
        let bytes = std::fs::read(&table).unwrap();
        for n in 0..FILES {
            // A path comes before its change record in a table.
            let suffix = format!("-file-{n:03}.txt");
            let at = bytes.windows(suffix.len()).position(|bytes| bytes == suffix.as_bytes());
            entries.extend(at.map(|at| (at as u64, n, table.clone())));
        }
    }
    // Startup and background jobs read a table's first block, so take the entry furthest from it.
    let (at, n, table) = entries.into_iter().max().unwrap();
    println!("flipping byte {at} of {}, in the entry of file {n}", table.display());
    flip(&table, at);
    n
}

#[tokio::test]
async fn online_check_reports_a_corrupt_table_file() {
    let mut server = stopped_server(&[UNSTAGED]).await;
    server.restart();
    flip_entry(&server);
    let credentials = server.credentials();
    let report = hay(&["fsck", "--cluster"], &[("HAY_CREDENTIALS", credentials.to_str().unwrap())]);
    assert!(
        report.code == Some(1) && report.text().contains("metadata of filer: DAMAGED"),
        "{}",
        report.text()
    );
    wait_for_recovery(&server, "").await;
}

#[tokio::test]
async fn server_without_a_second_copy_reports_what_is_unreadable() {
    let original = stopped_server(&[PURGING, UNSTAGED]).await;
    let lost = flip_entry(&original);
    std::fs::remove_dir_all(original.dir().join("filer/raft/recovery")).unwrap();
    let dir = Some(original.dir().to_owned());
    let mut server =
        Server::start_with(StartOptions { dir, wait_for_port_only: true, ..options(&[PURGING]) });
    for _ in 0..2 {
        let api = server.api();
        api.get(&name(lost)).await.refused(500, "corrupt");
        assert!(!api.put(&name(lost), "new").await.is_success());
        let mut readable = 0;
        for n in 0..FILES {
            match api.get(&name(n)).await {
                response if response.is_success() => {
                    assert_eq!(response.body, content(n));
                    readable += 1;
                }
                response => response.refused(500, "corrupt"),
            }
        }
        assert!(readable > FILES / 2, "{readable}");
        let (status, reason) = readyz(&api).await;
        assert!(status == 503, "{status}: {reason}");
        let status = api.status().await;
        assert!(status["health"] == "critical" && status.to_string().contains(".sst"), "{status}");
        server.stop();
        let report = hay(&["fsck", server.dir().to_str().unwrap()], &[]);
        let text = report.text();
        assert!(
            report.code != Some(0) && text.contains("unreadable rows") && text.contains("/dir/"),
            "{text}"
        );
        server.restart();
    }
}
