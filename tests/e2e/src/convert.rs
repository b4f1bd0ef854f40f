//! Converts the metadata between engines while killing the command with SIGKILL, and builds PostgreSQL's
//! index of shared contents while tenants write.

mod distributed;

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_real_postgres::Postgres;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use crate::harness::{
    ChildGuard, Pattern, START_TIMEOUT, Server, StartOptions, eventually_async, hay, hay_binary, load_permit,
    seed, test_size, wait_for_progress,
};

fn path_str(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Creates a database and returns a file that contains its URL.
fn create_database(dir: &Path, name: &str) -> PathBuf {
    let url = dir.join(name);
    fs::write(&url, Postgres::shared().database()).unwrap();
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    url
}

/// Runs `hay` repeatedly, killing it a little later each time, until it finishes. Returns the number of
/// kills.
fn run_with_kills(args: &[&str], random: &mut StdRng) -> u32 {
    let (mut kill_delay, mut kills) = (Duration::from_millis(5), 0);
    loop {
        let mut command = Command::new(hay_binary());
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut running = ChildGuard(command.spawn().unwrap());
        std::thread::sleep(kill_delay);
        running.0.kill().unwrap();
        let stderr = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        match running.0.wait().unwrap().code() {
            Some(0) => return kills,
            Some(code) => panic!("hay {args:?} exited with {code} after {kills} kills: {stderr}"),
            None => kills += 1,
        }
        kill_delay = kill_delay.mul_f64(random.random_range(1.05..1.4));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn convert_between_all_engines_survives_kills() {
    let _permit = load_permit().await;
    let (temp_dir, seed) = (tempfile::tempdir().unwrap(), seed());
    let dir = temp_dir.path().join("data");
    let start = StartOptions { dir: Some(dir.clone()), ..StartOptions::default() };
    let files = || {
        let file = move |n| (format!("d{}/{n}", n % 7), Pattern::new(seed.wrapping_add(n), n % 200));
        stream::iter((0..test_size("HAY_FILES", 3_000, 30_000)).map(file))
    };
    let mut server = Server::start_with(start.clone());
    let api = &server.api();
    files().for_each_concurrent(16, async |(path, file)| _ = api.put(&path, file.bytes()).await.ok()).await;
    assert!(server.stop().success());

    let convert =
        |args: &[&'static str]| [&["filer", "convert", "--json", "--dir", path_str(&dir)], args].concat();
    let digest = |args: &[&str]| hay(args, &[]).ok().json()["digest"].as_str().expect("a digest").to_owned();
    let mut random = StdRng::seed_from_u64(seed);
    let mut convert_with_kills = |args: &[&str]| {
        let kills = run_with_kills(args, &mut random);
        println!("{}: killed {kills} times", args[5..].join(" "));
        assert!(kills > 0);
    };
    let before = digest(&convert(&["--to", "leveldb"]));
    for to in [&["--to", "memory"][..], &["--to", "rocksdb", "--layout", "per-tenant"], &["--to", "leveldb"]]
    {
        convert_with_kills(&convert(to));
    }
    convert_with_kills(&convert(&["--to", "rocksdb"]));
    assert_eq!(digest(&convert(&["--to", "leveldb"])), before);

    // These digests omit rows that only a Raft log needs, so compare the first of these conversions with the
    // last.
    let urls = ["first.url", "second.url"].map(|name| create_database(temp_dir.path(), name));
    let (to_postgres, from_postgres) = (["--to", "postgres"], ["--from", "postgres", "--to", "rocksdb"]);
    let convert_with_database = |args: &[&'static str], n: usize| {
        [convert(args), vec!["--postgres-url-file", path_str(&urls[n])]].concat()
    };
    let before = digest(&convert_with_database(&to_postgres, 0));
    convert_with_kills(&convert_with_database(&from_postgres, 0));
    convert_with_kills(&convert_with_database(&to_postgres, 1));
    assert_eq!(digest(&convert_with_database(&from_postgres, 1)), before);

    let server = Server::start_with(start);
    let api = &server.api();
    let assert_intact = async |(path, file): (String, Pattern)| {
        assert!(file.matches(&api.get(&path).await.ok().body), "{path}")
    };
    files().for_each_concurrent(16, assert_intact).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn convert_builds_shared_content_index_under_writes() {
    let _permit = load_permit().await;
    let (temp_dir, seed) = (tempfile::tempdir().unwrap(), seed());
    let url = create_database(temp_dir.path(), "postgres.url");
    let args =
        ["--path-index-mode", "postgres", "--postgres-url-file", path_str(&url), "--merge-every", "100ms"];
    let server =
        Server::start_with(StartOptions { args: args.map(str::to_owned).into(), ..StartOptions::default() });
    let (credentials, key) = (server.credentials(), server.dir().join("cluster.key"));
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", path_str(&credentials))]).ok();
    let tenant = run(&["--json", "tenant", "create", "other"]).json();
    let token = run(&["key", "create", "other", "first"]).text();
    let tenants = [server.api(), server.api().with_token(Some(token.trim()))];
    let run_index_command = |args: &[&str]| -> Value {
        let database = ["--cluster-key", path_str(&key), "--postgres-url-file", path_str(&url)];
        tokio::task::block_in_place(|| {
            run(&[&["--json", "filer", "shared-content"], args, &database].concat()).json()
        })
    };
    tenants[0].put("reports/", "").await.ok();
    run(&["permission", "grant", "/reports", "--to", "tenant:other"]);
    let (stored, stop) =
        (std::sync::Arc::new(AtomicU64::new(0)), std::sync::Arc::new(AtomicBool::new(false)));
    let (count, stop_flag) = (stored.clone(), stop.clone());
    let load = tokio::spawn(async move {
        while !stop_flag.load(Ordering::Relaxed) {
            let n = count.load(Ordering::Relaxed);
            for api in &tenants {
                api.put(&format!("reports/{n}"), Pattern::new(seed.wrapping_add(n), 100).bytes()).await.ok();
            }
            count.fetch_add(1, Ordering::Relaxed);
            // Stay slow enough for the job that merges duplicate copies to keep up.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    for (step, status_field) in
        [("deploy", "deployed"), ("fill", "filled"), ("write", "written"), ("read", "read")]
    {
        let merged = || server.metrics().sum("hay_filer_copies_merged_total") as u64;
        wait_for_progress("more copies are merged", START_TIMEOUT, 3, merged).await;
        assert_eq!(run_index_command(&[step])[status_field], true, "{step}");
    }
    stop.store(true, Ordering::Relaxed);
    load.await.unwrap();
    let stored = stored.load(Ordering::Relaxed);
    let wait_for_index_size = async |expected: u64| {
        eventually_async(&format!("the index has {expected} contents"), START_TIMEOUT, || async {
            let listed = run_index_command(&[
                "list",
                "--tenant",
                tenant["tenant"].as_str().unwrap(),
                "--limit",
                "10000",
            ]);
            let listed = listed.as_array().unwrap().len() as u64;
            if listed == expected { Ok(()) } else { Err(listed.to_string()) }
        })
        .await;
    };
    wait_for_index_size(stored).await;
    // After the revocation, a background job removes the directory's index rows. Both tenants still store
    // the same bytes, but the index lists only contents that were shared explicitly.
    run(&["permission", "revoke", "/reports", "--to", "tenant:other"]);
    wait_for_index_size(0).await;
}
