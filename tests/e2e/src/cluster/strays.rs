//! Kills a filer during uploads, deletes and garbage collection. No file is lost, and the reconciler reclaims
//! the orphan needles left in the volumes.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::Value;

use super::members::admin;
use crate::garbage::all_collected;
use crate::harness::{Cluster, START_WITHIN, Shape, amount, eventually, grows, heavy, seed};
use crate::kill::history::History;
use crate::kill::load::Load;

/// A clock offset greater than the minimum age of an orphan needle.
const LONG_AGO_S: i64 = -3 * 24 * 3600;

async fn start_again(cluster: &mut Cluster, clock_ahead_s: i64) {
    cluster.kill_all();
    for name in cluster.names("") {
        cluster.process(&name).clock_ahead_s = clock_ahead_s;
    }
    cluster.start_all();
    cluster.wait_whole().await;
}

fn volumes(cluster: &Cluster) -> Vec<Value> {
    admin(cluster, &["--json", "volume", "list"]).ok().json()["volumes"].as_array().unwrap().clone()
}

/// Seals every non-empty volume, runs the reconciler and returns its report.
fn compared(cluster: &Cluster, args: &[&str]) -> Value {
    eventually("what holds something is sealed", START_WITHIN, || {
        let is_open = |volume: &Value| volume["state"] != "sealed" && volume["needles"] != 0;
        let Some(open) = volumes(cluster).into_iter().find(is_open) else { return Ok(()) };
        admin(cluster, &["volume", "seal", "--yes", &open["id"].to_string()]);
        Err(open.to_string())
    });
    admin(cluster, &[&["--json", "fsck", "--cluster"], args].concat()).json()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_what_a_killed_filer_leaves_costs_no_file_and_its_room_comes_back() {
    let _turn = heavy().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Shape { filers: 1, gateways: 1, ..Shape::FILERS }).await;
    cluster.process("filer-1").give(&["--gc-grace", "0s"]);
    start_again(&mut cluster, LONG_AGO_S).await;
    let mut history = History::new(seed);
    for round in 0..amount("HAY_ROUNDS", 5, 50) {
        let load = Load::start(cluster.api(0), history, random.random());
        grows("the load begins", START_WITHIN, 20, || load.acknowledged()).await;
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

    start_again(&mut cluster, 0).await;
    let found = compared(&cluster, &["--repair", "--yes"]);
    println!("{found}");
    assert!(found["strays"].as_u64() > Some(0), "no kill has left anything: {found}");
    assert_eq!((&found["removed"], &found["unread_copies"]), (&found["strays"], &0.into()), "{found}");
    let told = cluster.status()["filer"]["reconciler"].clone();
    assert_eq!(told["removed"], found["removed"], "{told}");
    println!("at the end: {}", history.verify(&cluster.api(0), "after the reconciler").await);

    // Deleting the files frees everything except the chunks of uploads that may still be completed.
    admin(&cluster, &["rm", "-r", "--yes", "/kill"]).ok();
    let filer = all_collected(&cluster.api(0)).await;
    let left = compared(&cluster, &[]);
    assert_eq!((&left["strays"], &left["needles"]), (&0.into(), &filer["copies"]), "{left}, {filer}");
    for volume in volumes(&cluster).iter().filter(|volume| volume["state"] == "sealed") {
        // An empty volume may already have been removed.
        admin(&cluster, &["volume", "compact", "--wait", &volume["id"].to_string()]);
    }
    let needed = filer["copy_bytes"].as_u64().unwrap();
    eventually("the room is back", START_WITHIN, || {
        let taken: u64 = volumes(&cluster).iter().filter_map(|volume| volume["size_bytes"].as_u64()).sum();
        if taken < needed + (1 << 20) { Ok(()) } else { Err(format!("{taken} bytes for {needed}")) }
    });
}
