//! Liveness under partial failures: while a sound quorum remains, it serves requests with the fault still present.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use hay_common::cluster::MembersChange;

use super::{Cluster, TIMEOUT, eventually};
use crate::limits::SICK_ROUNDS_MIN;
use crate::network::probe::{FreeSpace, Reports};
use crate::tasks::diagnosis::Sickness;
use crate::tasks::stand_down::{Cause, stand_down};
use crate::{ChangeMembersError, MembersError};

/// The time in which a sound quorum must serve again. It needs about 8 s, and the rest is for a busy machine.
const RECOVERY_DEADLINE: Duration = Duration::from_secs(40);
const PACKET_BYTES: usize = 1500;
const ALL: [usize; 3] = [0, 1, 2];

/// A group whose members know that all links are sound, its leader and its followers.
async fn probed_cluster(count: usize, seed: u64) -> (Cluster, usize, Vec<usize>) {
    let cluster = Cluster::bootstrapped(count, seed).await;
    let all = cluster.running();
    cluster.write_among(&all, "before").await;
    let knows_all = |n: &usize| {
        let reports = cluster.group(*n).inner.network.probes.reports();
        reports.values().filter(|report| report.links.len() == count - 1).count() == count
    };
    eventually("the first probes", || all.iter().all(knows_all).then_some(())).await;
    let leader = cluster.leader().await;
    (cluster, leader, all.into_iter().filter(|n| *n != leader).collect())
}

impl Cluster {
    fn address(&self, n: usize) -> &str {
        &self.slots[n].address
    }

    /// Checks that one of `sound` serves a large write and a read, and that nothing was lost.
    async fn assert_served_by(&self, sound: &[usize]) {
        let large = "x".repeat(10 * PACKET_BYTES);
        let served = async {
            self.write_among(sound, &large).await;
            self.read_among(sound).await
        };
        let commands =
            tokio::time::timeout(RECOVERY_DEADLINE, served).await.expect("the quorum does not serve");
        assert!(commands[0] == "before" && commands.contains(&large));
    }

    /// Waits until the leader among `sound` reports a fault that contains `text`.
    async fn wait_for_fault(&self, sound: &[usize], text: &str) {
        let reports = |n: &usize| {
            let status = self.group(*n).status();
            status.leading && status.faults.iter().any(|fault| fault.contains(text))
        };
        eventually(text, || sound.iter().any(reports).then_some(())).await;
    }

    fn delay_syncs(&self, n: usize, ms: u64) {
        *self.slots[n].disk.sync_delay.lock() = Duration::from_millis(ms);
    }

    /// Leaves the members in `short` with less than their reserve and the others with plenty, and waits until all
    /// members know that.
    async fn leave_short_of_space(&self, short: &[usize]) {
        for n in ALL {
            *self.slots[n].disk.free_bytes.lock() = Some(if short.contains(&n) { 1 << 20 } else { 1 << 40 });
        }
        let knows = |observer: usize, n: usize| {
            let expected = if short.contains(&n) { FreeSpace::Short } else { FreeSpace::Ample };
            let reports = self.group(observer).inner.network.probes.reports();
            reports.get(&self.group(n).member().0).is_some_and(|report| report.free_space == expected)
        };
        let all_know = || ALL.into_iter().all(|observer| ALL.into_iter().all(|n| knows(observer, n)));
        eventually("the reports of free space", || all_know().then_some(())).await;
    }
}

/// Heartbeats still pass, so without the probes no follower would ever campaign.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_loses_large_messages_is_replaced() {
    let run = async |count: usize, is_outgoing: bool| {
        let (cluster, old, others) = probed_cluster(count, 31).await;
        for n in &others {
            let (from, to) = if is_outgoing { (old, *n) } else { (*n, old) };
            cluster.network.drop_large(cluster.address(from), cluster.address(to), PACKET_BYTES);
        }
        cluster.assert_served_by(&others).await;
        let fault = format!("test {} cannot exchange large messages", cluster.address(old));
        cluster.wait_for_fault(&others, &fault).await;
        cluster.network.heal();
        cluster.wait_converged(&cluster.running()).await;
        eventually("no faults", || cluster.group(old).status().faults.is_empty().then_some(())).await;
        cluster.stop().await;
    };
    tokio::join!(run(3, true), run(3, false), run(5, true));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_that_cannot_be_called_is_replaced() {
    let (cluster, old, others) = probed_cluster(3, 32).await;
    cluster.network.drop_calls_to(cluster.address(old));
    cluster.assert_served_by(&others).await;
    let fault =
        format!("cannot reach test {}, although calls in the other direction work", cluster.address(old));
    cluster.wait_for_fault(&others, &fault).await;
    // It hears of its successor only when it resumes.
    let is_follower = || !cluster.group(old).inner.raft.server_metrics().borrow().state.is_leader();
    eventually("the old leader follows", || is_follower().then_some(())).await;
    cluster.stop().await;
}

/// The log is idle after the first slow write, so the other samples come from probes of the disk.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_slow_disk_is_replaced() {
    let (cluster, old, others) = probed_cluster(3, 33).await;
    cluster.delay_syncs(old, 400);
    cluster.write_among(&ALL, "slow").await;
    cluster.assert_served_by(&others).await;
    cluster.wait_for_fault(&others, &format!("test {}: its disk is slow", cluster.address(old))).await;
    cluster.delay_syncs(old, 0);
    eventually("no faults", || cluster.group(old).status().faults.is_empty().then_some(())).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_short_of_space_is_replaced() {
    let (cluster, old, others) = probed_cluster(3, 38).await;
    cluster.leave_short_of_space(&[old]).await;
    cluster.assert_served_by(&others).await;
    cluster.wait_for_fault(&others, &format!("test {}: its disk is nearly full", cluster.address(old))).await;
    cluster.wait_converged(&ALL).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_short_of_space_is_passed_over() {
    let run = async |is_killed: bool| {
        let (mut cluster, leader, others) = probed_cluster(3, 39).await;
        // The first follower has the shorter election timeout, and a hand-over prefers the second.
        let (short, ample) = if is_killed { (others[0], others[1]) } else { (others[1], others[0]) };
        cluster.leave_short_of_space(&[leader, short]).await;
        let campaigns_last =
            || cluster.group(short).inner.network.election.campaigns_last.load(Ordering::Relaxed);
        eventually("the follower holds back", || campaigns_last().then_some(())).await;
        cluster.wait_converged(&ALL).await;
        if !is_killed {
            cluster.group(leader).hand_over_within(TIMEOUT, TIMEOUT).await;
        }
        cluster.kill(leader).await;
        assert_eq!(cluster.leader().await, ample);
        cluster.stop().await;
    };
    tokio::join!(run(true), run(false));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn group_short_of_space_everywhere_holds_no_election() {
    let (cluster, leader, _) = probed_cluster(3, 40).await;
    let (group, term) = (cluster.group(leader), cluster.group(leader).status().term);
    cluster.leave_short_of_space(&ALL).await;
    for _ in 0..=SICK_ROUNDS_MIN {
        group.propose(Bytes::from_static(b"delete")).await.unwrap();
        tokio::time::sleep(group.inner.network.probes.interval).await;
    }
    group.read_barrier().await.unwrap();
    assert_eq!(ALL.map(|n| cluster.group(n).status().term), [term; 3]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn sick_member_campaigns_if_it_has_the_only_complete_log() {
    let (mut cluster, leader, others) = probed_cluster(3, 34).await;
    let (slow, behind) = (others[0], others[1]);
    cluster.delay_syncs(slow, 400);
    cluster.kill(behind).await;
    cluster.write_among(&[leader, slow], "only on the slow disk").await;
    cluster.kill(leader).await;
    cluster.start(behind).await;
    cluster.assert_served_by(&[slow, behind]).await;
    assert!(cluster.read_among(&[slow, behind]).await.contains(&"only on the slow disk".to_owned()));
    cluster.stop().await;
}

/// Each write takes at least two slow syncs, so the writes outlast several decisions to stand down.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uniformly_slow_group_holds_no_election() {
    let (cluster, leader, _) = probed_cluster(3, 35).await;
    let term = cluster.group(leader).status().term;
    ALL.iter().for_each(|n| cluster.delay_syncs(*n, 700));
    let write = async || {
        for _ in 0..2 * SICK_ROUNDS_MIN {
            cluster.group(leader).propose(Bytes::from_static(b"slow")).await.unwrap();
        }
    };
    tokio::join!(write(), write(), write());
    assert_eq!(ALL.map(|n| cluster.group(n).status().term), [term; 3]);
    assert_eq!(cluster.group(leader).status().faults.len(), 3, "every disk is reported");
    let (group, from) = (cluster.group(leader), cluster.address(leader));
    let refusal = group.change_members(from, MembersChange::MoveLeader, false).await.unwrap_err();
    assert_eq!(refusal, ChangeMembersError::Group(MembersError::NoSuccessor { able: 0, quorum: 2 }));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_resumes_if_no_other_member_takes_over() {
    let (cluster, leader, others) = probed_cluster(3, 36).await;
    let (group, term) = (cluster.group(leader), cluster.group(leader).status().term);
    for n in others {
        // A member that is about to stop no longer campaigns.
        cluster.group(n).hand_over().await;
    }
    let standing_down = stand_down(&group.inner.raft, &group.inner.network, Cause::Sick(Sickness::Disk));
    let refused = async { (group.propose(Bytes::from_static(b"refused")).await, group.read_barrier().await) };
    let (successor, (write, read)) = tokio::join!(biased; standing_down, refused);
    assert!(matches!(write, Err(crate::ProposeError::NotLeader { leader: None, .. })), "{write:?}");
    assert!(matches!(read, Err(crate::ReadError::NotLeader { leader: None, .. })), "{read:?}");
    assert_eq!(successor, None);
    cluster.assert_served_by(&[leader]).await;
    assert_eq!(group.status().term, term);
    assert!(!cluster.applied_commands(leader).contains(&"refused".to_owned()));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn operator_moves_the_leader_once() {
    let (mut cluster, old, others) = probed_cluster(3, 37).await;
    let from = cluster.address(old).to_owned();
    let change = async |group: crate::Group, from: &str, dry_run: bool| {
        let changed = group.change_members(from, MembersChange::MoveLeader, dry_run).await;
        changed.map(|changed| changed.member.address)
    };
    assert_eq!(change(cluster.group(old), &from, true).await.as_ref(), Ok(&from));
    let successor = change(cluster.group(old), &from, false).await.unwrap();
    let new = cluster.leader_among(&others).await;
    assert_eq!(successor, cluster.address(new));
    assert_eq!(
        change(cluster.group(new), &from, false).await.as_ref(),
        Ok(&successor),
        "nothing moves again"
    );
    cluster.assert_served_by(&[new]).await;

    cluster.kill(old).await;
    let lacks_successor = || cluster.group(new).inner.members.check_successor(&Reports::new()).err();
    eventually("the stopped member is missed", lacks_successor).await;
    let refusal = ChangeMembersError::Group(MembersError::NoSuccessor { able: 1, quorum: 2 });
    assert_eq!(change(cluster.group(new), &successor, false).await, Err(refusal));
    cluster.stop().await;
}
