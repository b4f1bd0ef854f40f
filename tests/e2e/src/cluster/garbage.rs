//! Garbage collection on several servers while one of them is down.

use serde_json::Value;

use super::members::admin;
use crate::garbage::all_collected;
use crate::harness::{Cluster, Pattern, START_WITHIN, Shape, cluster_turn, eventually, seed};

const AWAY: &str = "volume-server-2";
/// Allowance for orphans: a write retried because of a slow server may leave a second needle, which stays for
/// days. Far fewer than the 50 deleted files.
const TRIED_AGAIN_MAX: u64 = 20;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_garbage_waits_for_a_server_that_was_killed_and_goes_when_it_is_back() {
    let _turn = cluster_turn().await;
    // Every volume is on all three servers, so the killed server has a replica of every file.
    let mut cluster = Cluster::start(Shape { masters: 1, gateways: 1, replicas: 3, ..Shape::USUAL }).await;
    let seed = seed();
    let file = |n: u64| (format!("garbage/{n}"), Pattern::new(seed + n, 900 + n * 7_000));
    for n in 0..60 {
        let (path, pattern) = file(n);
        cluster.api(0).put(&path, pattern.bytes()).await.ok();
    }
    cluster.process(AWAY).kill();
    assert!(cluster.process("filer-1").stop().success());
    cluster.process("filer-1").give(&["--gc-grace", "0s"]);
    cluster.start_one("filer-1");
    cluster.wait_up("filer-1").await;
    for n in 0..50 {
        cluster.api(0).delete(&file(n).0).await.ok();
    }
    let garbage = eventually("the garbage of the server that is away waits", START_WITHIN, || {
        let status = cluster.status();
        let garbage = &status["filer"]["garbage"];
        let waits = garbage["condemned"].as_u64() > Some(0) && status["filer"]["delete_queue"] == 0;
        if garbage["problem"].is_string() && waits { Ok(garbage.clone()) } else { Err(garbage.to_string()) }
    });
    println!("meanwhile: {garbage}");
    let shown = admin(&cluster, &["cluster", "status"]).text();
    assert!(shown.contains("can't be deleted yet"), "{shown}");

    cluster.start_one(AWAY);
    cluster.wait_ready().await;
    let filer = all_collected(&cluster.api(0)).await;
    assert_eq!(
        (filer["copies"].as_u64(), filer["garbage"]["gone"].as_u64()),
        (Some(10), Some(50)),
        "{filer}"
    );
    // No replica kept a needle that the others deleted.
    eventually("all servers report the needles that are left, and no others", START_WITHIN, || {
        let listed = admin(&cluster, &["--json", "volume", "list"]).ok().json();
        let volumes = listed["volumes"].as_array().unwrap();
        let needles: u64 = volumes.iter().filter_map(|volume| volume["needles"].as_u64()).sum();
        let differ =
            |volume: &Value| volume["members"].as_array().unwrap().iter().any(|m| m["differs"] == true);
        let are_few = (10..=10 + TRIED_AGAIN_MAX).contains(&needles);
        if are_few && !volumes.iter().any(differ) { Ok(()) } else { Err(listed.to_string()) }
    });
    for n in 50..60 {
        let (path, pattern) = file(n);
        assert!(pattern.is(&cluster.api(0).get(&path).await.ok().body), "{path}");
    }
}
