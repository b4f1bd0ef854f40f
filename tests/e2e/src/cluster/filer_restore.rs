//! Recovery after all filers lose their data while the masters and volume servers survive.

use serde_json::Value;

use super::members::admin;
use crate::harness::{
    Cluster, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, free_address, hay,
    hay_with_timeout, seed,
};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_filers_are_restored_from_backup_in_volumes() {
    let _permit = cluster_permit().await;
    let mut cluster =
        Cluster::start(Topology { replicas: 2, volume_servers: 2, filers: 1, ..Topology::FILERS }).await;
    let seed = seed();
    let files: Vec<(String, Pattern)> =
        (0..8u64).map(|n| (format!("d/{n}"), Pattern::new(seed + n, 1_000 + n * n * 200_000))).collect();
    for (path, content) in &files {
        cluster.api(0).put(path, content.bytes()).await.ok();
    }
    let created = admin(&cluster, &["--json", "filer", "backup", "--into-volumes"]).ok().json();
    eventually("the masters report a non-empty volume", START_TIMEOUT, || {
        let listing = admin(&cluster, &["--json", "volume", "list"]).ok().json();
        let has_needles = |volume: &Value| volume["needles"].as_u64() > Some(0);
        if listing["volumes"].as_array().unwrap().iter().any(has_needles) {
            Ok(())
        } else {
            Err(listing.to_string())
        }
    });
    cluster.process("filer-1").kill();
    cluster.wipe("filer-1");
    // One of the two replicas must be enough.
    cluster.process("volume-server-2").kill();

    let (key, backup_dir) = (cluster.directory("cluster.key"), cluster.directory("found"));
    let (key, backup_dir) = (key.to_str().unwrap().to_owned(), backup_dir.to_str().unwrap().to_owned());
    let masters = cluster.masters().join(",");
    let dir = cluster.directory("filer-1");
    // The filer refuses to start empty, which would silently lose all files.
    let listen = free_address().to_string();
    let start_empty = ["filer", "--dir", dir.to_str().unwrap(), "--listen", &listen];
    let start_empty = [&start_empty[..], &["--masters", &masters, "--cluster-key", &key]].concat();
    hay_with_timeout(START_TIMEOUT, &start_empty).assert_fails_with(&[
        "contents",
        "--peers",
        "--begin-empty",
    ]);
    let find =
        ["filer", "find-backup", "--masters", &masters, "--cluster-key", &key, "--to", &backup_dir, "--json"];
    let fetched = hay(&find, &[]).ok().json();
    assert_eq!((&fetched["id"], &fetched["sha256"]), (&created["id"], &created["sha256"]));
    hay(&["filer", "restore", "--from", &backup_dir, "--dir", dir.to_str().unwrap()], &[]).ok();
    cluster.start_one("volume-server-2");
    cluster.start_one("filer-1");
    cluster.wait_healthy().await;
    for (path, content) in &files {
        assert!(content.matches(&cluster.api(1).get(path).await.ok().body), "{path}");
    }
    let id = created["id"].as_str().unwrap();
    eventually("the backup is released", START_TIMEOUT, || {
        let released = admin(&cluster, &["filer", "backup", "--release", id, "--yes"]);
        if released.code == Some(0) { Ok(()) } else { Err(released.stderr) }
    });
}
