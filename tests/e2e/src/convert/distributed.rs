//! Moves a store between the distributed mode and the others, and restores its backups.

use std::fs;
use std::ops::Range;

use futures::{StreamExt, stream};
use rand::SeedableRng;
use rand::rngs::StdRng;
use reqwest::Method;
use tempfile::TempDir;

use super::{create_database, path_str, run_with_kills};
use crate::harness::{CommandOutput, Pattern, Server, StartOptions, hay, load_permit, seed, test_size};

/// A data directory, and a database for each mode that needs one.
struct Store(TempDir);

impl Store {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        for mode in ["postgres", "distributed"] {
            create_database(dir.path(), mode);
        }
        Self(dir)
    }

    fn path(&self, name: &str) -> String {
        path_str(&self.0.path().join(name)).to_owned()
    }

    fn url_flags(&self, modes: &[&str]) -> Vec<String> {
        let databases = modes.iter().filter(|mode| ["postgres", "distributed"].contains(mode));
        let flags = ["--postgres-url-file", "--to-url-file"].iter().zip(databases);
        flags.map(|pair| format!("{}={}", pair.0, self.path(pair.1))).collect()
    }

    fn start(&self, mode: &str) -> Server {
        let args = [self.url_flags(&[mode]), vec![format!("--path-index-mode={mode}")]].concat();
        Server::start_with(StartOptions {
            dir: Some(self.path("data").into()),
            args,
            ..StartOptions::default()
        })
    }

    fn convert_args(&self, from: &str, to: &str) -> Vec<String> {
        let args = ["filer", "convert", "--json", "--dir", &self.path("data"), "--from", from, "--to", to];
        [args.map(str::to_owned).into(), self.url_flags(&[from, to])].concat()
    }

    fn on_database(&self, args: &[&str]) -> CommandOutput {
        let (key, url) = (self.path("data/cluster.key"), self.path("distributed"));
        hay(args, &[("HAY_CLUSTER_KEY", &key), ("HAY_POSTGRES_URL_FILE", &url)])
    }
}

fn run(server: &Server, args: &[&str]) -> CommandOutput {
    hay(args, &[("HAY_CREDENTIALS", path_str(&server.credentials()))]).ok()
}

async fn put(server: &Server, numbers: Range<u64>) {
    let api = server.api();
    let put = async |n| _ = api.put(&format!("d/{n}"), Pattern::new(n, 100).bytes()).await.ok();
    stream::iter(numbers).for_each_concurrent(16, put).await;
}

async fn assert_files(server: &Server, numbers: Range<u64>) {
    let api = server.api();
    assert_eq!(api.list_all("d", true, 1_000).await.len(), numbers.clone().count());
    let check = async |n| assert!(Pattern::new(n, 100).matches(&api.get(&format!("d/{n}")).await.ok().body));
    stream::iter(numbers).for_each_concurrent(16, check).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn convert_through_the_distributed_mode_survives_kills() {
    let _permit = load_permit().await;
    let (store, mut random) = (Store::new(), StdRng::seed_from_u64(seed()));
    let (mut from, mut files) = ("rocksdb", 0..test_size("HAY_FILES", 250, 30_000));
    let mut server = store.start(from);
    put(&server, files.clone()).await;
    for to in ["distributed", "postgres", "distributed", "rocksdb"] {
        let (convert, backup) = (store.convert_args(from, to), store.path(&format!("{from}-{to}")));
        let convert: Vec<_> = convert.iter().map(String::as_str).collect();
        run(&server, &["filer", "backup", "--to", &backup]);
        let preload = [&convert[..], &["--preload", &backup]].concat();
        // Once is enough, because the final run shares the code.
        if from == "rocksdb" {
            run_with_kills(&preload, &mut random);
        } else {
            hay(&preload, &[]).ok();
        }
        let report = hay(&preload, &[]).ok().json();
        assert!(report["written"] == 0 && report["active"] == from, "{report}");
        hay(&convert, &[]).assert_fails_with(&["in use", "stop"]);

        server.api().send(Method::DELETE, &format!("/api/nfs/files/d/{}", files.start), &[], "").await.ok();
        put(&server, files.end..files.end + 5).await;
        files = files.start + 1..files.end + 5;
        assert!(server.stop().success());
        println!("{from} to {to}: killed {} times", run_with_kills(&convert, &mut random));
        (server, from) = (store.start(to), to);
        assert_files(&server, files.clone()).await;
    }
    run(&server, &["audit", "verify"]);
    assert!(server.stop().success());
    hay(&["fsck", &store.path("data")], &[]).ok();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distributed_mode_is_backed_up_restored_and_checked() {
    let store = Store::new();
    let (mut server, data, backup) = (store.start("distributed"), store.path("data"), store.path("backup"));
    put(&server, 0..10).await;
    let tenant = run(&server, &["--json", "tenant", "create", "other"]).json();
    run(&server, &["permission", "grant", "/d", "--to", "tenant:other"]);
    let list = ["filer", "shared-content", "list", "--tenant", tenant["tenant"].as_str().unwrap()];
    assert_eq!(store.on_database(&list).ok().text().lines().count(), 10);
    store.on_database(&["filer", "shared-content", "deploy"]).assert_fails_with(&["no shared-content index"]);
    run(&server, &["filer", "backup", "--into-volumes"]);
    put(&server, 10..12).await;
    run(&server, &["fsck", "--cluster"]);
    store.on_database(&["filer", "restored"]).assert_fails_with(&["stop all filers"]);
    assert!(server.stop().success());
    hay(&["fsck", &data], &[]).ok();

    fs::remove_dir_all(store.path("data/filer")).unwrap();
    hay(&["filer", "find-backup", "--dir", &data, "--to", &backup], &[]).ok();
    hay(&["filer", "restore", "--from", &backup, "--dir", &data], &[]).ok();
    let convert = ["filer", "convert", "--dir", &data, "--to", "distributed"];
    store.on_database(&convert).assert_fails_with(&["specify an empty database"]);
    create_database(store.0.path(), "distributed");
    store.on_database(&convert).ok();
    let marked = store.on_database(&["filer", "restored", "--json"]).ok().json();
    let server = store.start("distributed");
    assert_files(&server, 0..10).await;
    assert!(run(&server, &["filer", "backup", "--list"]).text().contains(marked["backup"].as_str().unwrap()));
}
