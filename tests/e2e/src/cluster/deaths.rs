//! Process failures lose no acknowledged write, and clients see no errors while enough other processes
//! survive.

use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::repairs::{lacking_a_server, sealed_without_a_server};
use crate::harness::{
    Cluster, Link, START_WITHIN, Shape, Stopwatch, Way, amount, back_within, cluster_turn, eventually, grows,
    seed,
};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

/// The fault applied to a process under load.
#[derive(Debug, Clone, Copy)]
enum Harm {
    Killed,
    Paused,
    CutOff,
    /// Partitioned from the masters only; gateways and the other volume servers still reach it.
    CutOffFromMasters,
    /// Its replies are dropped, but it still receives requests.
    Mute,
    /// Its links have very low bandwidth.
    Slow,
    /// Its links have high latency.
    Late,
}

/// Waits for `more` further writes of `load` to be acknowledged, with a time limit for each.
pub(super) async fn goes_on(load: &Load, more: u64, what: &str) {
    grows(what, back_within(), more, || load.acknowledged()).await;
}

/// Writes while the masters seal the volumes of a server that only they cannot reach. Gateways still hold
/// leases on these volumes, and the server accepts their appends until the other replicas reject them.
async fn written_while_sealed(cluster: &Cluster, history: History, seed: u64, when: &str) -> History {
    // Do not write during the wait: it would amount to gigabytes, and overwritten data occupies space for an
    // hour.
    eventually("the masters give it up", START_WITHIN, || lacking_a_server(cluster));
    let load = Load::start_on(&cluster.apis(), Errors::Never, history, seed);
    sealed_without_a_server(cluster);
    goes_on(&load, 60, &format!("{when}: writing goes on after its volumes were sealed")).await;
    load.stop().await
}

/// In each round, applies the fault to one process of `role` and then lets it recover.
async fn harmed(role: &str, harm: Harm, rounds: u64) {
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Shape::USUAL).await;
    let victims = cluster.names(role);
    let mut history = History::new(seed);
    let mut times = Vec::new();
    for round in 0..rounds {
        let when = format!("round {round}, {harm:?} {role}, seed {seed}");
        let victim = victims[random.random_range(0..victims.len())].clone();
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
        goes_on(&load, 30, "the load begins").await;
        let watch = Stopwatch::start();
        match harm {
            Harm::Killed => cluster.process(&victim).kill(),
            Harm::Paused => cluster.process(&victim).pause(),
            Harm::CutOff => cluster.cut_off(&victim, "", Link::CUT),
            Harm::CutOffFromMasters => cluster.cut_off(&victim, "master", Link::CUT),
            Harm::Mute => cluster.cut_off(&victim, "", Link::NO_ANSWERS),
            Harm::Slow => cluster.cut_off(&victim, "", Link::both(Way::Slow(2_000))),
            Harm::Late => cluster.cut_off(&victim, "", Link::both(Way::Delayed(Duration::from_millis(100)))),
        }
        goes_on(&load, 60, &format!("{when}: writing goes on without {victim}")).await;
        times.push(watch.elapsed());
        history = load.stop().await;
        if let Harm::CutOffFromMasters = harm {
            history = written_while_sealed(&cluster, history, random.random(), &when).await;
            cluster.cut_off(&victim, "", Link::CUT);
        }
        // All acknowledged writes are readable without the victim. The rounds alternate between gateways.
        let seen = history.verify(&cluster.api(round as usize), &when).await;
        println!("{when}: {victim}, {:.2} s for 60 writes; {seen}", times[times.len() - 1].as_secs_f64());
        match harm {
            Harm::Killed => cluster.start_one(&victim),
            Harm::Paused => cluster.process(&victim).resume(),
            _ => cluster.network.heal(),
        }
        cluster.wait_whole().await;
        history.verify(&cluster.api(round as usize + 1), &format!("{when}, after its return")).await;
    }
    times.sort();
    println!(
        "{harm:?} {role}: time to 60 further writes: median {:?}, longest {:?}",
        times[times.len() / 2],
        times.last()
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_killed_volume_server_is_noticed_by_no_client() {
    let _turn = cluster_turn().await;
    harmed("volume-server", Harm::Killed, amount("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_paused_volume_server_is_noticed_by_no_client() {
    let _turn = cluster_turn().await;
    harmed("volume-server", Harm::Paused, amount("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_volume_server_that_is_cut_off_is_noticed_by_no_client() {
    let _turn = cluster_turn().await;
    harmed("volume-server", Harm::CutOff, amount("HAY_ROUNDS", 2, 50)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_volume_server_without_masters_loses_nothing() {
    let _turn = cluster_turn().await;
    // Each round lasts as long as the masters' heartbeat timeout.
    harmed("volume-server", Harm::CutOffFromMasters, amount("HAY_ROUNDS", 2, 100)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_links_of_all_kinds_are_noticed_by_no_client() {
    let _turn = cluster_turn().await;
    for harm in [Harm::Mute, Harm::Slow, Harm::Late] {
        harmed("volume-server", harm, amount("HAY_ROUNDS", 1, 10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_a_killed_master_is_noticed_by_no_client() {
    let _turn = cluster_turn().await;
    harmed("master", Harm::Killed, amount("HAY_ROUNDS", 2, 20)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_everything_killed_at_once_loses_nothing_acknowledged() {
    let _turn = cluster_turn().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Shape::USUAL).await;
    let mut history = History::new(seed);
    for round in 0..amount("HAY_ROUNDS", 2, 20) {
        let load = Load::start_on(&cluster.apis(), Errors::Expected, history, random.random());
        tokio::time::sleep(Duration::from_millis(random.random_range(300..2_000))).await;
        cluster.kill_all();
        history = load.stop().await;
        cluster.start_all();
        cluster.wait_ready().await;
        let seen = history.verify(&cluster.api(round as usize), &format!("round {round}, seed {seed}")).await;
        println!("round {round}: {seen}");
    }
}
