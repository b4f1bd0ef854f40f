//! Garbage collection on several servers while one of them is down.

use serde_json::Value;

use super::members::admin;
use crate::garbage::wait_for_gc;
use crate::harness::{Cluster, Pattern, START_TIMEOUT, Topology, cluster_permit, eventually, seed};

const VICTIM: &str = "volume-server-2";
/// Allowance for orphans: a write retried because of a slow server may leave a second needle, which stays for
/// days. Far fewer than the 50 deleted files.
const ORPHANS_MAX: u64 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_garbage_collection_waits_for_dead_server() {
    let _permit = cluster_permit().await;
    // Every volume is on all three servers, so the killed server has a replica of every file.
    let mut cluster =
        Cluster::start(Topology { masters: 1, gateways: 1, replicas: 3, ..Topology::DEFAULT }).await;
    let seed = seed();
    let file = |n: u64| (format!("garbage/{n}"), Pattern::new(seed + n, 900 + n * 7_000));
    for n in 0..60 {
        let (path, pattern) = file(n);
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
    }
    cluster.process(VICTIM).kill();
    assert!(cluster.process("filer-1").stop().success());
    cluster.process("filer-1").add_args(&["--gc-grace", "0s"]);
    cluster.start_one("filer-1");
    cluster.wait_process_ready("filer-1").await;
    for n in 0..50 {
        cluster.api(0).delete(&file(n).0).await.ok();
    }
    let garbage = eventually("garbage collection waits for the dead server", START_TIMEOUT, || {
        let status = cluster.status();
        let garbage = &status["filer"]["garbage"];
        let marked_for_deletion = garbage["condemned"].as_u64();
        let is_pending = marked_for_deletion > Some(0) && status["filer"]["delete_queue"] == 0;
        if garbage["problem"].is_string() && is_pending {
            Ok(garbage.clone())
        } else {
            Err(garbage.to_string())
        }
    });
    println!("while the server is down: {garbage}");
    let status_text = admin(&cluster, &["cluster", "status"]).text();
    assert!(
        ["deletion blocked: ", "deletions blocked: "].iter().any(|words| status_text.contains(words)),
        "{status_text}"
    );

    cluster.start_one(VICTIM);
    cluster.wait_ready().await;
    let filer = wait_for_gc(&cluster.api(0)).await;
    let deleted_copies = filer["garbage"]["gone"].as_u64();
    assert_eq!((filer["copies"].as_u64(), deleted_copies), (Some(10), Some(50)), "{filer}");
    // No replica kept a needle that the others deleted.
    eventually("all replicas hold only the remaining needles", START_TIMEOUT, || {
        let listing = admin(&cluster, &["--json", "volume", "list"]).ok().json();
        let volumes = listing["volumes"].as_array().unwrap();
        let needles: u64 = volumes.iter().filter_map(|volume| volume["needles"].as_u64()).sum();
        let is_divergent =
            |volume: &Value| volume["members"].as_array().unwrap().iter().any(|m| m["differs"] == true);
        let is_in_range = (10..=10 + ORPHANS_MAX).contains(&needles);
        if is_in_range && !volumes.iter().any(is_divergent) { Ok(()) } else { Err(listing.to_string()) }
    });
    for n in 50..60 {
        let (path, pattern) = file(n);
        assert!(pattern.matches(&cluster.api(0).get(&path).await.ok().body), "{path}");
    }
}
