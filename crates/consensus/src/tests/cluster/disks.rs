//! Tests with hung or full disks, and with members killed during a write.

use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::ClusterId;
use openraft::EntryPayload;
use openraft::raft::AppendEntriesRequest;

use super::{CLUSTER, Cluster, eventually};
use crate::limits::RAFT_APPENDS_WAITING_MAX;
use crate::network::wire::encode_append;
use crate::storage::types::{Entry, LogId};
use crate::transport::{CallKind, Envelope};
use crate::{GroupConfig, Rejection};

fn frequent_snapshots(config: GroupConfig) -> GroupConfig {
    GroupConfig { snapshot_every_entries: 4, ..config }
}

/// A group of three in which one stopped member is missing entries that the others have purged. Also returns
/// that member's index.
async fn cluster_with_lagging_member(seed: u64) -> (Cluster, usize) {
    let mut cluster = Cluster::new(3, seed);
    cluster.adjust_config = frequent_snapshots;
    for n in 0..3 {
        cluster.start(n).await;
    }
    cluster.write_among(&[0, 1, 2], "before").await;
    let lagging = (cluster.leader().await + 1) % 3;
    cluster.kill(lagging).await;
    let running = cluster.running();
    for n in 0..30 {
        cluster.write_among(&running, &format!("{n}")).await;
    }
    cluster.purge(&running, 15).await;
    (cluster, lagging)
}

/// The log must not be purged until the received snapshot has been published.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_restarts_after_crash_during_snapshot_install() {
    for (seed, path_fragment) in [(1, "building/meta"), (2, "snapshots/snap-")] {
        let (mut cluster, lagging) = cluster_with_lagging_member(seed).await;
        cluster.slots[lagging].blocked_path_fragment = Some(path_fragment);
        let before = cluster.network.snapshots_sent();
        cluster.start(lagging).await;
        let is_storing =
            || cluster.network.snapshots_sent() > before && cluster.slots[lagging].disk.is_blocked();
        eventually("the member is storing a snapshot", || is_storing().then_some(())).await;
        // Give any work that does not wait for the snapshot time to finish.
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.kill(lagging).await;
        cluster.slots[lagging].blocked_path_fragment = None;
        cluster.start(lagging).await;
        cluster.wait_converged(&[0, 1, 2]).await;
        cluster.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_hung_disk_is_replaced() {
    let cluster = Cluster::bootstrapped(3, 3).await;
    let all = [0, 1, 2];
    cluster.write_among(&all, "before").await;
    let old = cluster.leader().await;
    let others: Vec<usize> = all.into_iter().filter(|n| *n != old).collect();
    cluster.slots[old].disk.block_all();
    let stuck = cluster.group(old);
    let stuck = tokio::spawn(async move { stuck.propose(Bytes::from_static(b"stuck")).await });
    let stopped_leading = || cluster.group(old).leading().borrow().is_none().then_some(());
    eventually("the old leader stops serving", stopped_leading).await;
    cluster.write_among(&others, "meanwhile").await;
    assert!(cluster.slots[old].disk.is_blocked() && stopped_leading().is_some());
    cluster.slots[old].disk.unblock();
    // The write in flight was never acknowledged, so it may or may not be committed.
    let _ = stuck.await.unwrap();
    cluster.write_among(&all, "after").await;
    cluster.wait_converged(&all).await;
    let mut applied_commands = cluster.applied_commands(old);
    applied_commands.retain(|command| command != "stuck");
    // A write with an unknown outcome may have been retried.
    applied_commands.dedup();
    assert_eq!(applied_commands, ["before", "meanwhile", "after"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_voter_stays_leader_with_hung_disk() {
    let cluster = Cluster::bootstrapped(1, 4).await;
    cluster.slots[0].disk.block_all();
    let slow = cluster.group(0);
    let slow = tokio::spawn(async move { slow.propose(Bytes::from_static(b"slow")).await });
    eventually("the write blocks", || cluster.slots[0].disk.is_blocked().then_some(())).await;
    // A leader of a larger group would have stopped serving by now.
    tokio::time::sleep(cluster.config(0).heartbeat * 6).await;
    assert!(cluster.group(0).leading().borrow().is_some());
    cluster.slots[0].disk.unblock();
    slow.await.unwrap().unwrap();
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_full_disk_is_replaced() {
    let cluster = Cluster::bootstrapped(3, 5).await;
    let all = [0, 1, 2];
    let old = cluster.leader().await;
    let others: Vec<usize> = all.into_iter().filter(|n| *n != old).collect();
    cluster.slots[old].disk.set_full(true);
    let leader = cluster.group(old);
    let filling =
        tokio::spawn(async move { while leader.propose(Bytes::from(vec![b'x'; 3000])).await.is_ok() {} });
    eventually("the old leader stops serving", || {
        cluster.group(old).leading().borrow().is_none().then_some(())
    })
    .await;
    cluster.write_among(&others, "meanwhile").await;
    assert!(cluster.group(old).status().disk_full);
    cluster.slots[old].disk.set_full(false);
    filling.await.unwrap();
    cluster.write_among(&all, "after").await;
    cluster.wait_converged(&all).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn vote_waits_for_free_space() {
    let mut cluster = Cluster::bootstrapped(3, 6).await;
    cluster.write_among(&[0, 1, 2], "before").await;
    let leader = cluster.leader().await;
    let (full, other) = ((leader + 1) % 3, (leader + 2) % 3);
    cluster.slots[full].disk.set_full(true);
    // The next election needs the vote of the member with the full disk.
    cluster.kill(leader).await;
    eventually("the member reports a full disk", || cluster.group(full).status().disk_full.then_some(()))
        .await;
    cluster.slots[full].disk.set_full(false);
    cluster.write_among(&[full, other], "after").await;
    assert_eq!(cluster.group(full).status().stopped, None);
    cluster.start(leader).await;
    cluster.wait_converged(&[0, 1, 2]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_install_waits_for_free_space() {
    let (mut cluster, lagging) = cluster_with_lagging_member(7).await;
    cluster.slots[lagging].blocked_path_fragment = Some("building/meta");
    let before = cluster.network.snapshots_sent();
    cluster.start(lagging).await;
    let disk = cluster.slots[lagging].disk.clone();
    let is_storing = || (cluster.network.snapshots_sent() > before && disk.is_blocked()).then_some(());
    eventually("the member is storing a snapshot", is_storing).await;
    disk.set_full(true);
    disk.unblock();
    eventually("the member reports a full disk", || cluster.group(lagging).status().disk_full.then_some(()))
        .await;
    disk.set_full(false);
    cluster.wait_converged(&[0, 1, 2]).await;
    assert_eq!(cluster.group(lagging).status().stopped, None);
    cluster.stop().await;
}

/// openraft's queue is unbounded, and a leader keeps resending unanswered entries.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_with_hung_disk_limits_queued_appends() {
    let cluster = Cluster::bootstrapped(3, 8).await;
    cluster.write_among(&[0, 1, 2], "before").await;
    let leader = cluster.leader().await;
    let slow = (leader + 1) % 3;
    let disk = cluster.slots[slow].disk.clone();
    disk.block_all();
    cluster.write_among(&[leader], "meanwhile").await;
    eventually("the disk blocks", || disk.is_blocked().then_some(())).await;
    let (vote, last) = {
        let metrics = cluster.group(leader).inner.raft.metrics();
        let current = metrics.borrow();
        (current.vote, current.last_applied.unwrap())
    };
    // These indexes are far past the end of its log, so the entry is never accepted.
    let past_log_end = |distance| LogId::new(last.leader_id, last.index + distance);
    let request = AppendEntriesRequest {
        vote,
        prev_log_id: Some(past_log_end(1000)),
        entries: vec![Entry { log_id: past_log_end(1001), payload: EntryPayload::Blank }],
        leader_commit: None,
    };
    let envelope = Envelope {
        cluster: ClusterId::from_random(CLUSTER),
        group: "test".to_owned(),
        group_id: cluster.group(leader).status().group_id,
        from: cluster.group(leader).member(),
        to: Some(cluster.group(slow).member()),
        body: encode_append(&request).unwrap(),
    };
    let send = || {
        let (group, envelope) = (cluster.group(slow), envelope.clone());
        tokio::spawn(async move { group.receive(CallKind::Append, envelope).await })
    };
    let sent: Vec<_> = (0..RAFT_APPENDS_WAITING_MAX + 1).map(|_| send()).collect();
    eventually("a message is rejected", || sent.iter().any(|call| call.is_finished()).then_some(())).await;
    // Cancel the senders. Their messages stay queued.
    for call in sent {
        call.abort();
        let _ = call.await;
    }
    assert_eq!(send().await.unwrap(), Err(Rejection::Backlogged));
    disk.unblock();
    cluster.write_among(&[0, 1, 2], "after").await;
    cluster.wait_converged(&[0, 1, 2]).await;
    cluster.stop().await;
}
