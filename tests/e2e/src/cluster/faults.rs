//! Process failures lose no acknowledged write, and clients see no errors while enough other processes
//! survive.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::repairs::{volumes_with_dead_member, wait_dead_server_volumes_sealed};
use crate::harness::{
    Cluster, Condition, Link, START_TIMEOUT, Stopwatch, Topology, budgeted_rounds, cluster_permit,
    eventually, recovery_timeout, seed, test_size, wait_for_progress,
};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

/// The fault applied to a process under load.
#[derive(Debug, Clone, Copy)]
enum Fault {
    Killed,
    Paused,
    Partitioned,
    /// Partitioned from the masters only; gateways and the other volume servers still reach it.
    PartitionedFromMasters,
    /// Its replies are dropped, but it still receives requests.
    RepliesDropped,
    /// Its links have very low bandwidth.
    Slow,
    /// Its links have high latency.
    HighLatency,
}

/// Waits for `count` further writes of `load` to be acknowledged, with a time limit for each.
pub(super) async fn assert_progress(load: &Load, count: u64, description: &str) {
    wait_for_progress(description, recovery_timeout(), count, || load.acknowledged()).await;
}

/// Writes while the masters seal the volumes of a server that only they cannot reach. Gateways still hold
/// leases on these volumes, and the server accepts their appends until the other replicas reject them.
async fn write_during_sealing(cluster: &Cluster, history: History, seed: u64, context: &str) -> History {
    // Do not write during the wait: it would amount to gigabytes, and overwritten data occupies space for an
    // hour.
    eventually("the masters declare the server dead", START_TIMEOUT, || volumes_with_dead_member(cluster));
    let load = Load::start_on(&cluster.apis(), Errors::Never, history, seed);
    wait_dead_server_volumes_sealed(cluster);
    assert_progress(&load, 60, &format!("{context}: writes continue after its volumes were sealed")).await;
    load.stop().await
}

/// In each round, applies the fault to one process of `role` and then lets it recover.
async fn run_with_fault(role: &str, fault: Fault, rounds: u64) {
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let victims = cluster.names(role);
    let mut history = History::new(seed);
    let mut times = Vec::new();
    for round in budgeted_rounds(rounds) {
        let context = format!("round {round}, {fault:?} {role}, seed {seed}");
        let victim = victims[random.random_range(0..victims.len())].clone();
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
        assert_progress(&load, 30, "the load starts").await;
        let watch = Stopwatch::start();
        match fault {
            Fault::Killed => cluster.process(&victim).kill(),
            Fault::Paused => cluster.process(&victim).pause(),
            Fault::Partitioned => cluster.partition(&victim, "", Link::CUT),
            Fault::PartitionedFromMasters => cluster.partition(&victim, "master", Link::CUT),
            Fault::RepliesDropped => cluster.partition(&victim, "", Link::NO_REPLIES),
            Fault::Slow => cluster.partition(&victim, "", Link::both(Condition::Slow(2_000))),
            Fault::HighLatency => {
                cluster.partition(&victim, "", Link::both(Condition::Delayed(Duration::from_millis(100))))
            }
        }
        assert_progress(&load, 60, &format!("{context}: writes continue without {victim}")).await;
        times.push(watch.elapsed());
        history = load.stop().await;
        if let Fault::PartitionedFromMasters = fault {
            history = write_during_sealing(&cluster, history, random.random(), &context).await;
            cluster.partition(&victim, "", Link::CUT);
        }
        // All acknowledged writes are readable without the victim. The rounds alternate between gateways.
        let stats = history.verify(&cluster.api(round as usize), &context).await;
        println!("{context}: {victim}, {:.2} s for 60 writes; {stats}", times[times.len() - 1].as_secs_f64());
        match fault {
            Fault::Killed => cluster.start_one(&victim),
            Fault::Paused => cluster.process(&victim).resume(),
            _ => cluster.network.heal(),
        }
        cluster.wait_healthy().await;
        history.verify(&cluster.api(round as usize + 1), &format!("{context}, after recovery")).await;
    }
    times.sort();
    println!(
        "{fault:?} {role}: time to 60 further writes: median {:?}, longest {:?}",
        times[times.len() / 2],
        times.last()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_killed_volume_server() {
    let _permit = cluster_permit().await;
    run_with_fault("volume-server", Fault::Killed, test_size("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_paused_volume_server() {
    let _permit = cluster_permit().await;
    run_with_fault("volume-server", Fault::Paused, test_size("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_partitioned_volume_server() {
    let _permit = cluster_permit().await;
    run_with_fault("volume-server", Fault::Partitioned, test_size("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_volume_server_partitioned_from_masters() {
    let _permit = cluster_permit().await;
    // Each round lasts as long as the masters' heartbeat timeout.
    run_with_fault("volume-server", Fault::PartitionedFromMasters, test_size("HAY_ROUNDS", 2, 100)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_degraded_links() {
    let _permit = cluster_permit().await;
    for fault in [Fault::RepliesDropped, Fault::Slow, Fault::HighLatency] {
        run_with_fault("volume-server", fault, test_size("HAY_ROUNDS", 1, 10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_tolerates_killed_master() {
    let _permit = cluster_permit().await;
    run_with_fault("master", Fault::Killed, test_size("HAY_ROUNDS", 2, 20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_crash_of_all_processes_keeps_acknowledged_writes() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let mut history = History::new(seed);
    for round in budgeted_rounds(test_size("HAY_ROUNDS", 2, 20)) {
        let load = Load::start_on(&cluster.apis(), Errors::Expected, history, random.random());
        tokio::time::sleep(Duration::from_millis(random.random_range(300..2_000))).await;
        cluster.kill_all();
        history = load.stop().await;
        cluster.start_all();
        cluster.wait_ready().await;
        let stats =
            history.verify(&cluster.api(round as usize), &format!("round {round}, seed {seed}")).await;
        println!("round {round}: {stats}");
    }
}
