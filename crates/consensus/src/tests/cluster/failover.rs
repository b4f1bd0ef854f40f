//! Tests with leaders that crash or are partitioned.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use hay_common::model::Durability;

use super::{Cluster, eventually};
use crate::{GroupConfig, ProposeError, ReadError};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn failover_keeps_acknowledged_writes() {
    let mut cluster = Cluster::bootstrapped(3, 1).await;
    let all = [0, 1, 2];
    let mut expected = Vec::new();
    for round in 0..4 {
        for n in 0..10 {
            let command = format!("{round}.{n}");
            cluster.write_among(&cluster.running(), &command).await;
            expected.push(command);
        }
        let leader = cluster.leader().await;
        cluster.kill(leader).await;
        let others: Vec<usize> = all.into_iter().filter(|n| *n != leader).collect();
        let command = format!("{round} after");
        cluster.write_among(&others, &command).await;
        expected.push(command);
        cluster.start(leader).await;
    }
    cluster.wait_converged(&all).await;
    // A write retried after an unknown outcome may appear twice. Nothing else may differ.
    let mut applied_commands = cluster.applied_commands(0);
    applied_commands.dedup();
    assert_eq!(applied_commands, expected);
    cluster.stop().await;
}

/// Concurrent writes make the leader withhold its commit index, and answer its own announcements.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn withheld_commits_reach_followers_and_confirm_no_read() {
    let cluster = Cluster::bootstrapped(3, 9).await;
    let all = [0, 1, 2];
    let write_concurrently = async |prefix: &str| {
        for round in 0..10 {
            let commands: Vec<String> = (0..8).map(|n| format!("{prefix}{round}.{n}")).collect();
            join_all(commands.iter().map(|command| cluster.write_among(&all, command))).await;
        }
    };
    write_concurrently("a").await;
    cluster.wait_converged(&all).await;

    write_concurrently("b").await;
    let old = cluster.leader().await;
    let others: Vec<usize> = all.into_iter().filter(|n| *n != old).collect();
    let address = |n: usize| cluster.slots[n].address.as_str();
    cluster.network.partition(&[address(old)], &[address(others[0]), address(others[1])]);
    let isolated = cluster.group(old);
    tokio::select! {
        biased;
        Ok(()) = isolated.read_barrier() => panic!("the isolated leader confirmed a read"),
        applied = cluster.read_among(&others) => {
            assert_eq!(applied.into_iter().collect::<BTreeSet<_>>().len(), 2 * 10 * 8);
        }
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_reports_leader_address() {
    let cluster = Cluster::bootstrapped(3, 2).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let address = cluster.slots[leader].address.clone();
    eventually("the follower knows the leader", || cluster.group(follower).leader()).await;
    let error = cluster.group(follower).propose(Bytes::from_static(b"x")).await.unwrap_err();
    let ProposeError::NotLeader { leader: Some(hint), .. } = &error else { panic!("{error}") };
    assert_eq!((hint.member, &hint.address), (cluster.group(leader).member(), &address));
    let error = cluster.group(follower).read_barrier().await.unwrap_err();
    assert!(
        matches!(&error, ReadError::NotLeader { leader: Some(hint), .. } if hint.address == address),
        "{error}"
    );
    assert_eq!(cluster.group(follower).leader_address(), Some(address));
    let status = cluster.group(leader).status();
    assert_eq!(status.members.len(), 3);
    assert!(status.members.iter().all(|m| m.voter));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn partitioned_leader_serves_no_writes_or_reads() {
    for seed in 0..3 {
        let cluster = Cluster::bootstrapped(3, seed).await;
        let all = [0, 1, 2];
        cluster.write_among(&all, "before").await;
        let old = cluster.leader().await;
        let others: Vec<usize> = all.into_iter().filter(|n| *n != old).collect();
        let address = |n: usize| cluster.slots[n].address.as_str();
        cluster.network.partition(&[address(old)], &[address(others[0]), address(others[1])]);
        let (written, read) = (cluster.group(old), cluster.group(old));
        let written = tokio::spawn(async move { written.propose(Bytes::from_static(b"minority")).await });
        let read = tokio::spawn(async move { read.read_barrier().await });
        cluster.write_among(&others, "majority").await;
        // The old leader must not serve a stale read.
        let stale_read = cluster.group(old).read_barrier().await;
        assert!(stale_read.is_err(), "seed {seed}: a read without a majority");
        eventually("the old leader stops leading", || {
            cluster.group(old).leading().borrow().is_none().then_some(())
        })
        .await;
        assert!(!cluster.applied_commands(old).contains(&"majority".to_owned()), "seed {seed}");
        cluster.network.heal();
        // The write in flight may time out or be answered after the partition heals, but it must not succeed.
        let written = written.await.unwrap();
        assert!(written.is_err(), "seed {seed}: {written:?}");
        let _ = read.await.unwrap();
        cluster.write_among(&all, "after").await;
        cluster.wait_converged(&all).await;
        assert_eq!(cluster.applied_commands(old), ["before", "majority", "after"], "seed {seed}");
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn full_restart_keeps_all_writes() {
    let mut cluster = Cluster::bootstrapped(3, 4).await;
    for round in 0..3 {
        for n in 0..20 {
            cluster.write_among(&[0, 1, 2], &format!("{round}.{n}")).await;
        }
        let acknowledged = cluster.read_among(&[0, 1, 2]).await;
        for n in 0..3 {
            cluster.kill(n).await;
        }
        for n in 0..3 {
            cluster.start(n).await;
        }
        assert_eq!(cluster.read_among(&[0, 1, 2]).await, acknowledged);
    }
    cluster.stop().await;
}

/// A group of three in which every member has applied ten commands.
async fn cluster_with_ten_commands(seed: u64) -> Cluster {
    let cluster = Cluster::bootstrapped(3, seed).await;
    for n in 0..10 {
        cluster.write_among(&[0, 1, 2], &format!("{n}")).await;
    }
    cluster.wait_converged(&[0, 1, 2]).await;
    cluster
}

/// Writes one more command and asserts that every member has all of them.
async fn assert_all_commands_replicated(cluster: &Cluster) {
    cluster.write_among(&[0, 1, 2], "10").await;
    cluster.wait_converged(&[0, 1, 2]).await;
    let mut applied_commands = cluster.applied_commands(0);
    // A write with an unknown outcome may have been retried.
    applied_commands.dedup();
    assert_eq!(applied_commands, (0..=10).map(|n| n.to_string()).collect::<Vec<_>>());
}

/// If it resumed its old term, it would reuse the ids of its lost entries, and the followers would mistake
/// the new entries for ones they already have.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restarted_leader_does_not_resume_its_term() {
    let mut cluster = cluster_with_ten_commands(6).await;
    let leader = cluster.leader().await;
    // Kill the leader last, so that no other member is elected.
    for n in [leader + 1, leader + 2, leader] {
        cluster.kill(n % 3).await;
    }
    cluster.drop_log_tail(leader, 5).await;
    for n in 0..3 {
        cluster.start(n).await;
    }
    assert_all_commands_replicated(&cluster).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_refetches_lost_entries() {
    let mut cluster = cluster_with_ten_commands(7).await;
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    cluster.kill(follower).await;
    cluster.drop_log_tail(follower, 5).await;
    cluster.start(follower).await;
    assert_all_commands_replicated(&cluster).await;
    assert_eq!(cluster.group(leader).status().stopped, None, "the leader keeps running");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_is_alone_until_another_joins() {
    let mut cluster = Cluster::new(1, 8);
    cluster.adjust_config = |config| GroupConfig { durability: Durability::Async, ..config };
    let is_alone = |cluster: &Cluster, n| cluster.group(n).inner.log.shared.is_alone.load(Ordering::Relaxed);
    cluster.start(0).await;
    assert!(is_alone(&cluster, 0));
    let new = cluster.add_slot();
    cluster.peers.push(cluster.slots[new].address.clone());
    cluster.start(new).await;
    cluster.write_among(&[0], "a").await;
    cluster.wait_converged(&[0, new]).await;
    assert!(!is_alone(&cluster, 0) && !is_alone(&cluster, new));
    cluster.kill(0).await;
    cluster.start(0).await;
    assert!(!is_alone(&cluster, 0), "the only voter has a learner");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn waiting_reads_share_confirmations() {
    let cluster = Cluster::bootstrapped(3, 5).await;
    let leader = cluster.group(cluster.leader().await);
    let reads = (0..200).map(|_| {
        let leader = leader.clone();
        tokio::spawn(async move { leader.read_barrier().await })
    });
    for read in futures::future::join_all(reads).await {
        read.unwrap().unwrap();
    }
    // Sharing is not otherwise observable from outside, and latency is not asserted.
    let done = tokio::time::timeout(Duration::from_secs(20), leader.read_barrier()).await;
    done.unwrap().unwrap();
    cluster.stop().await;
}
