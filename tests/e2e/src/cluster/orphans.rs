//! Kills a filer during uploads, deletes and garbage collection. No file is lost, and the reconciler reclaims
//! the orphan needles left in the volumes.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::members::admin;
use crate::garbage::wait_for_gc;
use crate::harness::{
    Cluster, START_TIMEOUT, Topology, budgeted_rounds, eventually, load_permit, seed, test_size,
    wait_for_progress,
};
use crate::kill::history::History;
use crate::kill::load::Load;

/// Moves the clocks into the past, so that the needles written then are later old enough to count as orphans.
const PAST_SKEW_S: i64 = -3 * 24 * 3600;

async fn restart_with_skew(cluster: &mut Cluster, clock_skew_s: i64) {
    cluster.kill_all();
    for name in cluster.names("") {
        cluster.process(&name).clock_skew_s = clock_skew_s;
    }
    cluster.start_all();
    cluster.wait_healthy().await;
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    admin(cluster, &["--json", "volume", "list"]).ok().json()["volumes"].as_array().unwrap().clone()
}

/// Seals every non-empty volume, runs the reconciler and returns its report.
fn seal_and_reconcile(cluster: &Cluster, args: &[&str]) -> Value {
    eventually("all non-empty volumes are sealed", START_TIMEOUT, || {
        let needs_sealing = |volume: &Value| volume["state"] != "sealed" && volume["needles"] != 0;
        let Some(unsealed) = volumes(cluster).into_iter().find(needs_sealing) else { return Ok(()) };
        admin(cluster, &["volume", "seal", "--yes", &unsealed["id"].to_string()]);
        Err(unsealed.to_string())
    });
    admin(cluster, &[&["--json", "fsck", "--cluster"], args].concat()).json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_reconciler_reclaims_orphans_after_filer_crashes() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology { filers: 1, gateways: 1, ..Topology::FILERS }).await;
    cluster.process("filer-1").add_args(&["--gc-grace", "0s"]);
    restart_with_skew(&mut cluster, PAST_SKEW_S).await;
    let mut history = History::new(seed);
    for round in budgeted_rounds(test_size("HAY_ROUNDS", 5, 50)) {
        let load = Load::start(cluster.api(0), history, random.random());
        wait_for_progress("the load starts", START_TIMEOUT, 20, || load.acknowledged()).await;
        // The garbage collector runs twice a second.
        tokio::time::sleep(Duration::from_millis(random.random_range(0..600))).await;
        cluster.process("filer-1").kill();
        // A surviving gateway would report all its needles to the next filer, leaving no orphans.
        cluster.process("gateway-1").kill();
        history = load.stop().await;
        cluster.start_all();
        cluster.wait_ready().await;
        println!(
            "round {round}: {}",
            history.verify(&cluster.api(0), &format!("round {round}, seed {seed}")).await
        );
    }

    restart_with_skew(&mut cluster, 0).await;
    // The cluster was created before its clocks went back.
    let refused = seal_and_reconcile(&cluster, &["--repair", "--yes"]);
    assert!(
        refused["removed"] == 0 && refused["problems"].to_string().contains("--delete-older"),
        "{refused}"
    );
    let repair_report = seal_and_reconcile(&cluster, &["--repair", "--yes", "--delete-older"]);
    println!("{repair_report}");
    assert!(repair_report["orphans"].as_u64() > Some(0), "the kills left no orphans: {repair_report}");
    let unreadable_copies = &repair_report["unread_copies"];
    assert_eq!(
        (&repair_report["removed"], unreadable_copies),
        (&repair_report["orphans"], &0.into()),
        "{repair_report}"
    );
    let reconciler = cluster.status()["filer"]["reconciler"].clone();
    assert_eq!(reconciler["removed"], repair_report["removed"], "{reconciler}");
    println!("at the end: {}", history.verify(&cluster.api(0), "after the reconciler").await);

    // Deleting the files frees everything except the chunks of uploads that may still be completed.
    admin(&cluster, &["rm", "-r", "--yes", "/kill"]).ok();
    let filer = wait_for_gc(&cluster.api(0)).await;
    let report = seal_and_reconcile(&cluster, &[]);
    assert_eq!((&report["orphans"], &report["needles"]), (&0.into(), &filer["copies"]), "{report}, {filer}");
    for volume in volumes(&cluster).iter().filter(|volume| volume["state"] == "sealed") {
        // An empty volume may already have been removed.
        admin(&cluster, &["volume", "compact", "--wait", &volume["id"].to_string()]);
    }
    let needed = filer["copy_bytes"].as_u64().unwrap();
    eventually("the space is reclaimed", START_TIMEOUT, || {
        let used: u64 = volumes(&cluster).iter().filter_map(|volume| volume["size_bytes"].as_u64()).sum();
        if used < needed + (1 << 20) { Ok(()) } else { Err(format!("{used} bytes used, {needed} needed")) }
    });
}
