//! Tests of membership changes.

use hay_common::ids::MemberId;

use super::{Cluster, eventually, promote};
use crate::MembersError;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_are_added_promoted_and_removed_online() {
    let mut cluster = Cluster::bootstrapped(1, 1).await;
    cluster.write_among(&[0], "one").await;
    for _ in 0..2 {
        let n = cluster.add_slot();
        cluster.peers.push(cluster.slots[n].address.clone());
        cluster.start(n).await;
        let id = cluster.group(n).member();
        eventually("the learner catches up", || {
            (cluster.applied_commands(n) == cluster.applied_commands(0)).then_some(())
        })
        .await;
        let leader = cluster.group(0);
        promote(&leader, id).await;
        assert_eq!(leader.promote(id).await, Err(MembersError::Voter(id)));
        cluster.write_among(&[0], &format!("with {n}")).await;
    }
    assert!(cluster.group(0).status().members.iter().all(|m| m.voter));
    // Remove the leader. The others elect a new one.
    let id = cluster.group(0).member();
    cluster.group(0).remove_member(id).await.unwrap();
    cluster.write_among(&[1, 2], "without").await;
    eventually("the removed leader stops serving", || {
        cluster.group(0).leading().borrow().is_none().then_some(())
    })
    .await;
    cluster.wait_converged(&[1, 2]).await;
    assert_eq!(cluster.applied_commands(1), ["one", "with 1", "with 2", "without"]);
    assert_eq!(cluster.group(cluster.leader_among(&[1, 2]).await).status().members.len(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unsafe_membership_changes_are_rejected() {
    let mut cluster = Cluster::bootstrapped(3, 2).await;
    let leader = cluster.leader().await;
    let others: Vec<usize> = (0..3).filter(|n| *n != leader).collect();
    let group = cluster.group(leader);
    let error = group.promote(MemberId(12345)).await.unwrap_err();
    assert!(matches!(error, MembersError::Unknown { .. }), "{error}");
    let error = group.add_learner(MemberId(5), "nowhere").await.unwrap_err();
    assert!(matches!(error, MembersError::Address(_)), "{error}");
    let error = cluster.group(others[0]).remove_member(group.member()).await.unwrap_err();
    assert!(matches!(error, MembersError::NotLeader { leader: Some(_), .. }), "{error}");
    // No server is at this address, so the learner never catches up.
    group.add_learner(MemberId(77), "void:1").await.unwrap();
    let error = group.promote(MemberId(77)).await.unwrap_err();
    assert!(matches!(error, MembersError::Lagging { .. }), "{error}");
    group.remove_member(MemberId(77)).await.unwrap();
    // With one member dead, removing a live one would leave no quorum.
    cluster.kill(others[0]).await;
    let live_member = cluster.group(others[1]).member();
    let refused = remove_without_quorum(&cluster, leader, live_member).await;
    assert!(matches!(refused, MembersError::NoQuorum { voters: 2, reachable: 1 }), "{refused}");
    cluster.write_among(&[leader, others[1]], "still").await;
    cluster.stop().await;

    let alone = Cluster::bootstrapped(1, 3).await;
    let id = alone.group(0).member();
    assert_eq!(alone.group(0).remove_member(id).await, Err(MembersError::LastVoter(id)));
    alone.stop().await;
}

/// Tries to remove `live_member`. A dead member counts as reachable for a short time, so its contact is
/// cleared instead of waiting.
async fn remove_without_quorum(cluster: &Cluster, leader: usize, live_member: MemberId) -> MembersError {
    let group = cluster.group(leader);
    let dead: Vec<u64> = {
        let running: Vec<u64> = cluster.running().iter().map(|n| cluster.group(*n).member().0).collect();
        group.status().members.iter().map(|m| m.id.0).filter(|id| !running.contains(id)).collect()
    };
    for id in dead {
        group.inner.network.contacts.lock().remove(&id);
    }
    group.remove_member(live_member).await.unwrap_err()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replaced_learners_do_not_accumulate() {
    let mut cluster = Cluster::bootstrapped(1, 4).await;
    let n = cluster.add_slot();
    cluster.peers.push(cluster.slots[n].address.clone());
    cluster.write_among(&[0], "x").await;
    for _ in 0..3 {
        cluster.start(n).await;
        eventually("the learner replicates the log", || (cluster.applied_commands(n) == ["x"]).then_some(()))
            .await;
        cluster.wipe(n).await;
    }
    assert_eq!(cluster.group(0).status().members.len(), 2);
    cluster.stop().await;
}
