//! Deleted bytes leave the disks, the bucket and the off-site copy.

use std::process::Command;

use serde_json::Value;

use super::admin::Admin;
use super::files::{File, LARGE_BYTES, SMALL_BYTES};
use super::store::{MANUAL_TIERING, Store, TierDirs};
use crate::harness::{Api, Cluster, Pattern, Runbook, Topology, cluster_permit, files_containing, hay, seed};

/// Starts every content and name that must be erased.
const SECRET: &str = "confidential";

/// Incompressible bytes that can be searched for.
fn secret_bytes(name: &str, len: u64) -> Vec<u8> {
    [format!("{SECRET} {name}").into_bytes(), Pattern::new(seed() + len, len).bytes()].concat()
}

async fn put_secret(api: &Api, name: &str, len: u64) -> File {
    File::put(api, &format!("tenant:premium/{name}"), secret_bytes(name, len)).await
}

/// Starts a store with the tenant `premium`, and returns that tenant's token.
fn start() -> (Store, String) {
    let tier_dirs = TierDirs::new();
    let config = tier_dirs.configure(&tier_dirs.archive(), Some(MANUAL_TIERING));
    let store = Store::start(tier_dirs, &[&config, "--gc-grace=0s"], Vec::new());
    store.admin().wait_healthy(1);
    store.admin().run(&["tenant", "create", "premium"]);
    let token = store.admin().run(&["key", "create", "premium", "app"]).text().trim().to_owned();
    (store, token)
}

async fn promote(admin: &Admin, token: &str, file: &File) {
    admin.api().with_token(Some(token)).get(&file.path).await.ok();
    admin.wait_tier(&file.path, "hot");
}

#[track_caller]
fn until_space(admin: &Admin, description: &str, predicate: impl Fn(&dyn Fn(&str) -> u64) -> bool) -> Value {
    let status = admin.until_reply(description, "cluster/status", |status| {
        let space = &status["space"];
        space.is_object() && predicate(&|part| space[format!("{part}_bytes")].as_u64().unwrap())
    });
    status["space"].clone()
}

/// Restarts the server with an off-site copy in the new directory `name`, and returns its URL. Only one point is
/// published, so all later entries of the Raft log are held for shipping.
fn ship_to(store: &mut Store, name: &str) -> String {
    std::fs::create_dir(store.tier_dirs.path(name)).unwrap();
    let (url, path) =
        (format!("file://{}", store.tier_dirs.path_text(name)), store.tier_dirs.path("tiers.yaml"));
    let config = std::fs::read_to_string(&path).unwrap();
    let tiers = config.split("offsite:").next().unwrap();
    std::fs::write(path, format!("{tiers}offsite: {{url: {url:?}, every: 1h}}\n")).unwrap();
    store.server.restart();
    store.admin().until_reply("a point is published", "cluster/status", |status| {
        status["offsite"]["point_ms"].is_u64()
    });
    url
}

#[tokio::test]
async fn tiers_erase_a_promoted_copy_when_its_content_is_collected() {
    let (mut store, token) = start();
    let admin = store.admin();
    let files = [
        put_secret(&admin.api(), "gone", SMALL_BYTES).await,
        put_secret(&admin.api(), "kept", SMALL_BYTES).await,
    ];
    admin.move_files(&files, "warm");
    for file in &files {
        promote(&admin, &token, file).await;
    }
    assert!(store.server.stop().success());
    store.server.restart();
    let admin = store.admin();
    let is_cached = |name| {
        !files_containing(&store.tier_dirs.path("ssd/promoted"), &format!("{SECRET} {name}")).is_empty()
    };
    assert!(is_cached("gone"));
    admin.api().delete(&files[0].path).await.ok();
    admin.until_reply("the content is collected", "cluster/status", |status| {
        status["filer"]["garbage"]["gone"] == 1
    });
    assert!(!is_cached("gone") && is_cached("kept"));
    admin.assert_intact(&files[1..], "after the erasure").await;
    admin.assert_tier(&files[1..], "hot");
}

#[tokio::test]
async fn tiers_erasure_procedure_leaves_no_byte_of_a_tenant() {
    const ORPHAN_BYTES: u64 = 2 << 20;
    let (mut store, token) = start();
    // An upload that the metadata has not recorded leaves an orphan. It is written and moved in the past, so
    // that it can be removed.
    assert!(store.server.stop().success());
    let (filer, before) = (store.tier_dirs.path("data/filer"), store.tier_dirs.path("filer-before"));
    assert!(Command::new("cp").arg("-a").args([&filer, &before]).status().unwrap().success());
    store.server.set_clock_skew(-3 * 24 * 3600);
    store.server.restart();
    put_secret(&store.server.api(), "orphan", ORPHAN_BYTES).await;
    assert!(store.server.stop().success());
    std::fs::remove_dir_all(&filer).unwrap();
    std::fs::rename(before, filer).unwrap();
    store.server.restart();

    let (admin, api) = (store.admin(), store.server.api());
    admin.wait_healthy(1);
    let mut kept = Vec::new();
    for tier in ["cold", "warm", "hot"] {
        let file = put_secret(&api, tier, LARGE_BYTES).await;
        kept.push(File::random(&api, seed(), tier, LARGE_BYTES).await);
        let used = admin.until("the volumes are reported", || {
            let hot = admin
                .volumes()
                .into_iter()
                .filter(|volume| volume["tier"] == "hot" && volume["needles"] != 0);
            let ids: Vec<u64> = hot.map(|volume| volume["id"].as_u64().unwrap()).collect();
            let holds_file = admin.volumes_of(std::slice::from_ref(&file)).iter().all(|id| ids.contains(id));
            if holds_file { Ok(ids) } else { Err(format!("{ids:?}")) }
        });
        admin.move_volumes(used, tier);
        promote(&admin, &token, &file).await;
    }
    assert!(store.server.stop().success());
    store.server.set_clock_skew(0);
    ship_to(&mut store, "old-copy");
    let (admin, api) = (store.admin(), store.server.api());
    admin.wait_healthy(1);
    put_secret(&api, "staged", 1_000).await;
    // The audit log would keep the path of an administrator's write.
    api.with_token(Some(&token)).put(&format!("{SECRET} name"), "").await.ok();
    let (tenant, url) = (api.with_token(Some(&token)), store.server.url());
    let as_tenant = |args: &[&str]| hay(args, &[("HAY_SERVER", &url), ("HAY_TOKEN", &token)]).ok();
    // Only a snapshot keeps the first file, and only the trash the second.
    for (name, keep) in [
        ("pinned/file", &["snapshot", "create", "v1", "/pinned"][..]),
        ("trashed", &["trash", "period", "30d"]),
    ] {
        put_secret(&api, name, SMALL_BYTES).await;
        as_tenant(keep);
        tenant.delete(name).await.ok();
    }
    assert!(as_tenant(&["trash", "list"]).text().contains("trashed"));
    let backup = admin.json(&["filer", "backup", "--into-volumes"])["id"].as_str().unwrap().to_owned();
    for (dir, name) in [
        ("archive", "orphan"),
        ("archive", "cold"),
        ("hdd", "warm"),
        ("ssd/volume", "hot"),
        ("ssd/volume", "pinned"),
        ("ssd/volume", "trashed"),
        ("ssd/promoted", "cold"),
        ("data/filer/raft", "staged"),
    ] {
        assert_ne!(
            files_containing(&store.tier_dirs.path(dir), &format!("{SECRET} {name}")),
            "",
            "{name} in {dir}"
        );
    }

    let mut runbook = Runbook::read("docs/operations/administration.md", "Erase a tenant");
    let follow = |args: &[String]| admin.run(&args.iter().map(String::as_str).collect::<Vec<_>>());
    follow(&runbook.next("hay tenant delete", &[("acme", "premium")]));
    follow(&runbook.next("hay filer backup", &[("ID", &backup)]));
    until_space(&admin, "only the other tenant's files and the orphan remain", |bytes| {
        let orphan_is_shown = bytes("orphan").abs_diff(ORPHAN_BYTES) < ORPHAN_BYTES / 10;
        bytes("in_use") == 3 * LARGE_BYTES && bytes("awaiting_collection") == 0 && orphan_is_shown
    });
    let status = admin.run(&["cluster", "status"]).text();
    assert!(status.contains("\norphans ") && status.contains("hay fsck --cluster --repair"), "{status}");
    let seal = runbook.next("hay volume seal", &[]);
    for volume in admin.volumes().iter().filter(|volume| volume["state"] == "writable") {
        follow(
            &seal.iter().map(|word| word.replace("VOLUME", &volume["id"].to_string())).collect::<Vec<_>>(),
        );
    }
    // The clock was set back after the first start, so this orphan seems older than the metadata.
    follow(&[runbook.next("hay fsck", &[]), vec!["--delete-older".to_owned()]].concat());
    until_space(&admin, "the garbage is reported", |bytes| bytes("orphan") + bytes("unconfirmed") == 0);
    follow(&runbook.next("hay volume compact", &[]));
    follow(&runbook.next("hay filer compact", &[]));
    let root = store.tier_dirs.path_text("");
    let quarantined =
        Command::new("find").args(runbook.next("find", &[("/srv/haystore", &root)])).output().unwrap();
    assert!(quarantined.status.success());
    String::from_utf8(quarantined.stdout)
        .unwrap()
        .lines()
        .for_each(|file| std::fs::remove_file(file).unwrap());

    admin.until("the volumes without a live needle are deleted too", || {
        let found = files_containing(root.as_ref(), SECRET);
        if found.is_empty() { Ok(()) } else { Err(found) }
    });

    let (url, key) = (ship_to(&mut store, "new-copy"), store.tier_dirs.path_text("data/cluster.key"));
    let verify = runbook.next("hay offsite verify", &[("s3://backup/hay-2", &url), ("cluster.key", &key)]);
    runbook.assert_finished();
    std::fs::remove_dir_all(store.tier_dirs.path("old-copy")).unwrap();
    hay(&verify.iter().map(String::as_str).collect::<Vec<_>>(), &[]).ok();
    // The copy is encrypted, so its data is measured, and its metadata is searched in a standby.
    let offsite = |args: &[&str]| {
        hay(&[&["offsite"], args, &["--from", &url, "--cluster-key", &key]].concat(), &[]).ok()
    };
    let data_bytes = offsite(&["status", "--json"]).json()["data_bytes"].as_u64().unwrap();
    assert!(data_bytes.abs_diff(3 * LARGE_BYTES) < 1_000, "{data_bytes}");
    offsite(&["follow", "--once", "--dir", &store.tier_dirs.path_text("standby")]);
    assert_eq!(files_containing(root.as_ref(), SECRET), "");
    store.admin().assert_intact(&kept, "after the erasure").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn filer_compaction_erases_deleted_rows_on_every_member_and_engine() {
    let _permit = cluster_permit().await;
    let mut cluster =
        Cluster::start_with(Topology { filers: 4, gateways: 1, ..Topology::FILERS }, |process| {
            let engine = match process.name.as_str() {
                "filer-1" => "--path-index-mode=rocksdb",
                "filer-2" => "--path-index-mode=leveldb",
                "filer-3" => "--path-index-mode=memory",
                "filer-4" => "--path-index-layout=per-tenant",
                _ => return,
            };
            process.add_args(&[engine, "--metadata-recovery-copy=on", "--gc-grace=0s"]);
        })
        .await;
    let admin = Admin(cluster.endpoint(0));
    admin.run(&["tenant", "create", "premium"]);
    put_secret(&admin.api(), "staged", 1_000).await;
    let token = admin.run(&["key", "create", "premium", "app"]).text();
    admin.api().with_token(Some(token.trim())).put(&format!("{SECRET} name"), "").await.ok();
    admin.api().put("kept", "kept").await.ok();
    cluster.wait_healthy().await;
    // This puts the rows into tables, snapshots and recovery copies.
    admin.run(&["filer", "compact"]);
    let found = |cluster: &Cluster, filer: &str| files_containing(&cluster.directory(filer), SECRET);
    for filer in cluster.names("filer") {
        assert!(found(&cluster, &filer).contains("/recovery/"), "{filer}");
    }
    admin.run(&["tenant", "delete", "premium", "--yes"]);
    admin.until_reply("the content is collected", "cluster/status", |status| status["filer"]["copies"] == 1);
    admin.run(&["filer", "compact"]);
    for filer in cluster.names("filer") {
        assert_eq!(found(&cluster, &filer), "");
    }
    cluster.kill_all();
    cluster.start_all();
    cluster.wait_healthy().await;
    assert_eq!(cluster.api(0).get("kept").await.ok().text(), "kept");
}
