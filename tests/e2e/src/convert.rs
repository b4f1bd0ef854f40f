//! Converts the metadata between engines while killing the command with SIGKILL, and builds PostgreSQL's
//! index of shared contents while tenants write.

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
    Pattern, Running, START_WITHIN, Server, Start, amount, eventually_async, grows, hay, hay_binary, heavy,
    seed,
};

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

/// Creates a database and returns a file that contains its URL.
fn database(beside: &Path, name: &str) -> PathBuf {
    let url = beside.join(name);
    fs::write(&url, Postgres::shared().database()).unwrap();
    fs::set_permissions(&url, fs::Permissions::from_mode(0o600)).unwrap();
    url
}

/// Runs `hay` repeatedly, killing it a little later each time, until it finishes. Returns the number of
/// kills.
fn killed_until_done(args: &[&str], random: &mut StdRng) -> u32 {
    let (mut after, mut kills) = (Duration::from_millis(5), 0);
    loop {
        let mut command = Command::new(hay_binary());
        command.args(args).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
        let mut running = Running(command.spawn().unwrap());
        std::thread::sleep(after);
        running.0.kill().unwrap();
        let said = std::io::read_to_string(running.0.stderr.take().unwrap()).unwrap();
        match running.0.wait().unwrap().code() {
            Some(0) => return kills,
            Some(code) => panic!("hay {args:?} ended with {code} after {kills} kills: {said}"),
            None => kills += 1,
        }
        after = after.mul_f64(random.random_range(1.05..1.4));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn convert_goes_through_every_engine_and_postgresql_however_often_it_is_killed() {
    let _turn = heavy().await;
    let (holder, seed) = (tempfile::tempdir().unwrap(), seed());
    let dir = holder.path().join("data");
    let start = Start { dir: Some(dir.clone()), ..Start::default() };
    let files = || {
        let file = move |n| (format!("d{}/{n}", n % 7), Pattern::new(seed.wrapping_add(n), n % 200));
        stream::iter((0..amount("HAY_FILES", 3_000, 30_000)).map(file))
    };
    let mut server = Server::start_with(start.clone());
    let api = &server.api();
    files().for_each_concurrent(16, async |(path, file)| _ = api.put(&path, file.bytes()).await.ok()).await;
    assert!(server.stop().success());

    let convert =
        |args: &[&'static str]| [&["filer", "convert", "--json", "--dir", text(&dir)], args].concat();
    let digest = |args: &[&str]| hay(args, &[]).ok().json()["digest"].as_str().expect("a digest").to_owned();
    let mut random = StdRng::seed_from_u64(seed);
    let mut killed = |args: &[&str]| {
        let kills = killed_until_done(args, &mut random);
        println!("{}: killed {kills} times", args[5..].join(" "));
        assert!(kills > 0);
    };
    let before = digest(&convert(&["--to", "leveldb"]));
    for to in [&["--to", "memory"][..], &["--to", "rocksdb", "--layout", "per-tenant"], &["--to", "leveldb"]]
    {
        killed(&convert(to));
    }
    killed(&convert(&["--to", "rocksdb"]));
    assert_eq!(digest(&convert(&["--to", "leveldb"])), before);

    // These digests omit rows that only a Raft log needs, so compare the first of these conversions with the
    // last.
    let urls = ["first.url", "second.url"].map(|name| database(holder.path(), name));
    let (there, back) = (["--to", "postgres"], ["--from", "postgres", "--to", "rocksdb"]);
    let with = |args: &[&'static str], n: usize| {
        [convert(args), vec!["--postgres-url-file", text(&urls[n])]].concat()
    };
    let before = digest(&with(&there, 0));
    killed(&with(&back, 0));
    killed(&with(&there, 1));
    assert_eq!(digest(&with(&back, 1)), before);

    let server = Server::start_with(start);
    let api = &server.api();
    let is_whole =
        async |(path, file): (String, Pattern)| assert!(file.is(&api.get(&path).await.ok().body), "{path}");
    files().for_each_concurrent(16, is_whole).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn convert_brings_in_the_index_of_shared_contents_while_tenants_write() {
    let _turn = heavy().await;
    let (holder, seed) = (tempfile::tempdir().unwrap(), seed());
    let url = database(holder.path(), "postgres.url");
    let args = ["--path-index-mode", "postgres", "--postgres-url-file", text(&url), "--merge-every", "100ms"];
    let server = Server::start_with(Start { args: args.map(str::to_owned).into(), ..Start::default() });
    let (credentials, key) = (server.credentials(), server.dir().join("cluster.key"));
    let run = |args: &[&str]| hay(args, &[("HAY_CREDENTIALS", text(&credentials))]).ok();
    let tenant = run(&["--json", "tenant", "create", "other"]).json();
    let token = run(&["key", "create", "other", "first"]).text();
    let tenants = [server.api(), server.api().with_token(Some(token.trim()))];
    let index = |args: &[&str]| -> Value {
        let database = ["--cluster-key", text(&key), "--postgres-url-file", text(&url)];
        tokio::task::block_in_place(|| {
            run(&[&["--json", "filer", "shared-content"], args, &database].concat()).json()
        })
    };
    tenants[0].put("reports/", "").await.ok();
    run(&["permission", "grant", "/reports", "--to", "tenant:other"]);
    let (stored, stop) =
        (std::sync::Arc::new(AtomicU64::new(0)), std::sync::Arc::new(AtomicBool::new(false)));
    let (count, is_over) = (stored.clone(), stop.clone());
    let load = tokio::spawn(async move {
        while !is_over.load(Ordering::Relaxed) {
            let n = count.load(Ordering::Relaxed);
            for api in &tenants {
                api.put(&format!("reports/{n}"), Pattern::new(seed.wrapping_add(n), 100).bytes()).await.ok();
            }
            count.fetch_add(1, Ordering::Relaxed);
            // Stay slow enough for the merger to keep up.
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    });
    for (step, done) in [("deploy", "deployed"), ("fill", "filled"), ("write", "written"), ("read", "read")] {
        let joined = || server.metrics().sum("hay_filer_copies_merged_total") as u64;
        grows("more contents are in common", START_WITHIN, 3, joined).await;
        assert_eq!(index(&[step])[done], true, "{step}");
    }
    stop.store(true, Ordering::Relaxed);
    load.await.unwrap();
    let stored = stored.load(Ordering::Relaxed);
    let lists = async |expected: u64| {
        eventually_async(&format!("the index has {expected} contents"), START_WITHIN, || async {
            let listed = index(&["list", "--tenant", tenant["tenant"].as_str().unwrap(), "--limit", "10000"]);
            let listed = listed.as_array().unwrap().len() as u64;
            if listed == expected { Ok(()) } else { Err(listed.to_string()) }
        })
        .await;
    };
    lists(stored).await;
    // The filer's job removes the directory's rows. Equal bytes alone are not listed.
    run(&["permission", "revoke", "/reports", "--to", "tenant:other"]);
    lists(0).await;
}
