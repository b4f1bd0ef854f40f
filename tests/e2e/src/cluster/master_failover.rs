//! Master failover: a new leader soon grants leases and creates volumes, and clients see no errors.

use std::time::Duration;

use hay_cluster_client::master::MasterClient;
use hay_common::ids::VolumeId;
use hay_common::model::{SizeClass, VolumeState};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::members::leader;
use crate::harness::{
    Cluster, START_TIMEOUT, Stopwatch, Topology, cluster_permit, eventually_async, recovery_timeout, seed,
    test_size,
};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

/// Rounds before a fresh cluster is started. Each round makes the masters create extra writable volumes, and
/// they cap how many a server may have.
const ROUNDS_PER_CLUSTER: u64 = 3;

/// Waits for a first lease, then returns the writable volumes.
pub(super) async fn writable_volumes(masters: &MasterClient) -> Vec<VolumeId> {
    eventually_async("a first lease", START_TIMEOUT, || async {
        masters.writable(SizeClass::Small).await.map(drop).map_err(|failure| failure.message)
    })
    .await;
    let page = masters.volumes(VolumeId(0), 1_000).await.unwrap();
    page.volumes.iter().filter(|info| info.state == VolumeState::Writable).map(|info| info.id).collect()
}

/// Waits for a new volume of each size class, telling the client not to write to the `known_volumes` ones.
pub(super) async fn wait_for_new_volumes(masters: &MasterClient, known_volumes: &[VolumeId]) {
    for class in [SizeClass::Small, SizeClass::Large] {
        loop {
            match masters.writable(class).await {
                Ok(leased) if !known_volumes.contains(&leased.volume.volume) => break,
                Ok(leased) => masters.avoid(leased.volume.volume),
                Err(_) => {}
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_new_master_leader_grants_leases_and_creates_volumes() {
    let _permit = cluster_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let rounds = test_size("HAY_ROUNDS", 2, 50);
    let mut times = Vec::new();
    while (times.len() as u64) < rounds {
        let mut cluster = Cluster::start(Topology::DEFAULT).await;
        let mut history = History::new(random.random());
        for _ in 0..ROUNDS_PER_CLUSTER.min(rounds - times.len() as u64) {
            let context = format!("round {}, seed {seed}", times.len());
            cluster.wait_healthy().await;
            let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
            let masters = cluster.master_client();
            let known_volumes = writable_volumes(&masters).await;
            let victim = leader(&cluster);
            let watch = Stopwatch::start();
            cluster.process(&victim).kill();
            known_volumes.iter().for_each(|volume| masters.avoid(*volume));
            let created_volumes =
                tokio::time::timeout(recovery_timeout(), wait_for_new_volumes(&masters, &known_volumes))
                    .await;
            assert!(
                created_volumes.is_ok(),
                "{context}: no new volumes {:?} after killing {victim}",
                recovery_timeout()
            );
            times.push(watch.elapsed());
            masters.shutdown().await;
            history = load.stop().await;
            let stats = history.verify(&cluster.api(times.len()), &context).await;
            println!("{context}: {victim} dead, new volumes after {:.2?}; {stats}", times[times.len() - 1]);
            cluster.start_one(&victim);
        }
    }
    times.sort();
    let percentile = |percent: usize| times[(times.len() - 1) * percent / 100];
    println!(
        "time from killing the leader to new volumes of both classes: shortest {:.2?}, median {:.2?}, 90 % {:.2?}, longest {:.2?}",
        times[0],
        percentile(50),
        percentile(90),
        percentile(100)
    );
}
