//! Tests of the pre-vote and of leadership transfer.

use std::convert::identity;
use std::time::Duration;

use bytes::Bytes;

use super::{Cluster, TIMEOUT, eventually, fast_heartbeat};
use crate::{GroupConfig, ProposeError, ReadError};

const ALL: [usize; 3] = [0, 1, 2];

/// Makes leases and election timeouts so long that a stalled machine causes no election.
fn slow_heartbeat(config: GroupConfig) -> GroupConfig {
    GroupConfig { heartbeat: Duration::from_secs(5), ..config }
}

/// A group of three whose members have equal logs, its leader and the term.
async fn settled_cluster(seed: u64, adjust_config: fn(GroupConfig) -> GroupConfig) -> (Cluster, usize, u64) {
    let mut cluster = Cluster::new(3, seed);
    cluster.adjust_config = adjust_config;
    for n in ALL {
        cluster.start(n).await;
    }
    cluster.write_among(&ALL, "before").await;
    cluster.wait_converged(&ALL).await;
    let leader = cluster.leader().await;
    let term = cluster.group(leader).status().term;
    (cluster, leader, term)
}

/// Restarts a follower that can call the others but receives no calls, like a pod whose new IP address is not
/// in DNS yet.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unreachable_member_does_not_depose_leader() {
    let (mut cluster, leader, term) = settled_cluster(21, slow_heartbeat).await;
    let restarted = usize::from(leader == 0);
    let address = cluster.slots[restarted].address.clone();
    cluster.kill(restarted).await;
    cluster.network.drop_calls_to(&address);
    cluster.adjust_config = fast_heartbeat;
    cluster.start(restarted).await;
    // Calls are counted as they start, so several rounds have ended by then.
    let calls = cluster.network.calls_from(&address);
    eventually("several rounds of calls", || {
        (cluster.network.calls_from(&address) >= calls + 16).then_some(())
    })
    .await;
    let status = cluster.group(restarted).status();
    assert_eq!((status.term, status.leader), (term, None));
    cluster.network.heal();
    cluster.write_among(&ALL, "after").await;
    cluster.wait_converged(&ALL).await;
    assert_eq!((cluster.leader().await, cluster.group(leader).status().term), (leader, term));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_without_quorum_forgets_leader_and_keeps_term() {
    let (mut cluster, leader, term) = settled_cluster(23, identity).await;
    let survivor = usize::from(leader == 0);
    for n in ALL.into_iter().filter(|n| *n != survivor) {
        cluster.kill(n).await;
    }
    let group = cluster.group(survivor);
    eventually("both members are reported", || {
        (group.status().members.iter().filter(|member| member.problem.is_some()).count() == 2).then_some(())
    })
    .await;
    assert_eq!((group.status().term, group.status().leader, group.leader()), (term, None, None));
    let read = group.read_barrier().await;
    assert!(matches!(read, Err(ReadError::NotLeader { leader: None, .. })), "{read:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_hands_over_under_load_without_failing_a_write() {
    let (mut cluster, leader, term) = settled_cluster(24, identity).await;
    // Only the transfer can make these followers campaign.
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    cluster.adjust_config = slow_heartbeat;
    for n in followers {
        cluster.kill(n).await;
    }
    for n in followers {
        cluster.start(n).await;
    }
    let old = cluster.group(leader);
    let writers: Vec<_> = (0..8)
        .map(|_| {
            let old = old.clone();
            tokio::spawn(async move {
                let mut written = 0;
                loop {
                    match old.propose(Bytes::from_static(b"x")).await {
                        Ok(_) => written += 1,
                        Err(ProposeError::NotLeader { .. }) => return written,
                        Err(error) => panic!("{error}"),
                    }
                }
            })
        })
        .collect();
    eventually("writes", || (cluster.applied_commands(leader).len() > 50).then_some(())).await;
    old.hand_over_within(TIMEOUT, TIMEOUT).await;
    let successor = if leader == 2 { 1 } else { 2 };
    assert_eq!(old.status().term, term + 1);
    let written: usize = futures::future::try_join_all(writers).await.unwrap().into_iter().sum();
    assert_eq!(cluster.read_among(&[successor]).await.len(), 1 + written);
    assert_eq!(cluster.group(successor).status().term, term + 1);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_successor_lets_others_elect() {
    let (cluster, leader, _) = settled_cluster(25, identity).await;
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    others.iter().for_each(|n| cluster.network.drop_calls_to(&cluster.slots[*n].address));
    cluster.group(leader).hand_over().await;
    cluster.network.heal();
    let read = cluster.group(leader).read_barrier().await;
    assert!(matches!(read, Err(ReadError::NotLeader { .. })), "{read:?}");
    cluster.write_among(&others, "after").await;
    assert_eq!(cluster.read_among(&others).await, ["before", "after"]);
    cluster.stop().await;
}
