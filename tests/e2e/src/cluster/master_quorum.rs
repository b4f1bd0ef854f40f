//! Operation with only one of three masters. Reads continue, even through a newly started gateway, and so do
//! writes under an existing lease. Normal operation resumes when the masters return.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use reqwest::Method;

use super::faults::assert_progress;
use super::master_failover::{wait_for_new_volumes, writable_volumes};
use super::members::leader;
use crate::harness::{
    Api, Cluster, START_TIMEOUT, Topology, eventually_async, load_permit, recovery_timeout, seed,
};
use crate::kill::history::History;
use crate::kill::load::{Errors, Load};

/// Waits until `path` returns 200 if `expect_ok` is true, or any other status if it is false.
async fn wait_for_status(api: &Api, path: &str, expect_ok: bool, description: &str) {
    eventually_async(description, START_TIMEOUT, || async {
        let response = api.try_send(Method::GET, path, &[], "").await.map_err(|error| error.to_string())?;
        if (response.status == 200) == expect_ok { Ok(()) } else { Err(response.text()) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_serves_reads_and_leased_writes_without_master_quorum() {
    let _permit = load_permit().await;
    let seed = seed();
    let mut random = StdRng::seed_from_u64(seed);
    let mut cluster = Cluster::start(Topology::DEFAULT).await;
    let mut history = History::new(seed);
    let masters = cluster.names("master");
    // Test both cases: an isolated leader still considers itself leader, while a follower has none.
    for survivor_leads in [true, false] {
        let context = format!("survivor was leader: {survivor_leads}, seed {seed}");
        cluster.wait_healthy().await;
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
        assert_progress(&load, 60, &format!("{context}: the load starts")).await;
        history = load.stop().await;

        let current_leader = leader(&cluster);
        cluster.process("gateway-2").kill();
        let survivor = masters.iter().find(|name| (**name == current_leader) == survivor_leads).unwrap();
        for name in masters.iter().filter(|name| *name != survivor) {
            cluster.process(name).kill();
        }
        let operations_api =
            Api::new(&format!("http://{}", cluster.process(survivor).operations_address), None);
        wait_for_status(
            &operations_api,
            "/readyz",
            false,
            &format!("{context}: {survivor} reports that it is not ready"),
        )
        .await;

        let load = Load::start_on(&[cluster.api(0)], Errors::Never, history, random.random());
        assert_progress(&load, 200, &format!("{context}: leased writes continue")).await;
        history = load.stop().await;
        history.verify(&cluster.api(0), &format!("{context}, through the running gateway")).await;

        cluster.start_one("gateway-2");
        wait_for_status(&cluster.api(1), "/healthz", true, &format!("{context}: the other gateway starts"))
            .await;
        let stats =
            history.verify(&cluster.api(1), &format!("{context}, through a newly started gateway")).await;
        println!("{context}: {stats}");

        cluster.start_all();
        cluster.wait_healthy().await;
        let load = Load::start_on(&cluster.apis(), Errors::Never, history, random.random());
        assert_progress(&load, 60, &format!("{context}: the masters are back")).await;
        history = load.stop().await;
        history.verify(&cluster.api(1), &format!("{context}, after the masters returned")).await;
    }
    // The masters grant leases and create volumes again.
    let masters = cluster.master_client();
    let known_volumes = writable_volumes(&masters).await;
    known_volumes.iter().for_each(|volume| masters.avoid(*volume));
    let created_volumes: Result<(), _> =
        tokio::time::timeout(recovery_timeout(), wait_for_new_volumes(&masters, &known_volumes)).await;
    assert!(created_volumes.is_ok(), "no new volumes within {:?}, seed {seed}", recovery_timeout());
    masters.shutdown().await;
}
