//! Groups whose members answer each other late.

use std::time::Duration;

use super::{Cluster, eventually};

const ALL: [usize; 3] = [0, 1, 2];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn distant_group_serves_and_replaces_its_leader() {
    let mut cluster = Cluster::bootstrapped(3, 41).await;
    cluster.network.set_round_trip(Duration::from_millis(500));
    cluster.write_among(&ALL, "first").await;
    assert!(cluster.read_among(&ALL).await.contains(&"first".to_owned()));

    cluster.wait_converged(&ALL).await;
    let old = cluster.leader().await;
    cluster.kill(old).await;
    let others = cluster.running();
    // This voter no longer campaigns, and its vote takes longer than the other's shortest election timeout.
    cluster.group(others[1]).hand_over().await;
    *cluster.slots[others[1]].disk.sync_delay.lock() = Duration::from_millis(400);
    cluster.write_among(&others, "second").await;
    let mut commands = cluster.read_among(&others).await;
    // A write with an unknown outcome may have been retried.
    commands.dedup();
    assert_eq!(commands, ["first", "second"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stalled_leader_stops_serving_before_its_tenure_ends() {
    let cluster = Cluster::bootstrapped(3, 42).await;
    let leader = cluster.leader().await;
    let group = cluster.group(leader);
    let term = Some(group.status().term);
    for n in ALL.into_iter().filter(|n| *n != leader) {
        cluster.group(n).hand_over().await;
        cluster.network.partition(&[&cluster.slots[leader].address], &[&cluster.slots[n].address]);
    }
    let state = || (*group.leading().borrow(), *group.tenure().borrow());
    eventually("only the tenure lasts", || (state() == (None, term)).then_some(())).await;
    eventually("the tenure ends", || (state() == (None, None)).then_some(())).await;
    cluster.network.heal();
    eventually("the leader resumes", || (state() == (term, term)).then_some(())).await;
    cluster.stop().await;
}
