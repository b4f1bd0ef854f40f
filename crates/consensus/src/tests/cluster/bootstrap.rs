//! Bootstrap tests: at most one group forms, regardless of start order and lost members.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_common::random::SeededRandom;

use super::{Cluster, eventually, fast_heartbeat, promote};
use crate::memory_network::NetworkFaults;
use crate::storage::group_id::{BootstrapRecord, GroupId, RECORD_FILE};
use crate::transport::{CallKind, Envelope};
use crate::{Group, GroupConfig, ProposeError, Rejection};

/// The group ids of the running members that have a log.
fn group_ids(cluster: &Cluster) -> BTreeSet<String> {
    let groups = cluster.running().into_iter().map(|n| cluster.group(n));
    let with_log = groups.filter(|group| !group.inner.receiver.group_id_store.has_no_log());
    with_log.filter_map(|group| group.status().group_id.map(|id| id.to_string())).collect()
}

/// One bootstrap race. Members start in random order, and are killed and restarted midway, some with an empty
/// directory.
async fn race(seed: u64) {
    let mut cluster = Cluster::new(3, seed);
    cluster.adjust_config = fast_heartbeat;
    let random = SeededRandom::shared(seed ^ 0x000f_04ed);
    let below = |n: u32| random.u32() % n;
    cluster.network.set_faults(NetworkFaults {
        delay_max: Duration::from_millis(u64::from(below(40))),
        ..NetworkFaults::default()
    });
    let mut all_group_ids = BTreeSet::new();
    let mut acknowledged = BTreeSet::new();
    // Wipe at most one member, because no group survives the loss of a quorum's data.
    let mut may_wipe = true;
    let mut groups_max = 2;
    for step in 0..12 {
        let n = below(3) as usize;
        match (cluster.slots[n].group.is_some(), below(6)) {
            (false, _) => cluster.start(n).await,
            (true, 0) => {
                let had_group = !group_ids(&cluster).is_empty();
                cluster.kill(n).await;
                // An initiator reports its log before the first entry is written, so its group can vanish with it.
                groups_max += usize::from(had_group && group_ids(&cluster).is_empty());
            }
            (true, 1) if may_wipe => {
                cluster.wipe(n).await;
                may_wipe = false;
            }
            (true, 2) => {
                let command = format!("{step}");
                let group = cluster.group(n);
                let written = tokio::time::timeout(
                    Duration::from_millis(100),
                    group.propose(Bytes::from(command.clone())),
                );
                if written.await.is_ok_and(|written| written.is_ok()) {
                    acknowledged.insert(command);
                }
            }
            (true, _) => tokio::time::sleep(Duration::from_millis(u64::from(below(250)))).await,
        }
        all_group_ids.extend(group_ids(&cluster));
        assert!(group_ids(&cluster).len() <= 1, "seed {seed}: {:?} at once", group_ids(&cluster));
    }
    cluster.network.set_faults(NetworkFaults::default());
    for n in 0..3 {
        if cluster.slots[n].group.is_none() {
            cluster.start(n).await;
        }
    }
    let leader = eventually(&format!("seed {seed}: a leader"), || {
        cluster.running().into_iter().find(|n| cluster.group(*n).leading().borrow().is_some())
    })
    .await;
    cluster.write_among(&[0, 1, 2], "the end").await;
    all_group_ids.extend(group_ids(&cluster));
    assert_eq!(group_ids(&cluster).len(), 1, "seed {seed}");
    // A group known only to the wiped member may have existed, but all acknowledged writes must be in the
    // surviving one.
    if !acknowledged.is_empty() {
        let applied_commands: BTreeSet<String> = cluster.applied_commands(leader).into_iter().collect();
        assert!(
            acknowledged.is_subset(&applied_commands),
            "seed {seed}: {acknowledged:?} of {applied_commands:?}"
        );
    }
    assert!(all_group_ids.len() <= groups_max, "seed {seed}: {all_group_ids:?}");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_races_yield_one_group() {
    let races = std::env::var("HAY_RAFT_RACES").ok().and_then(|n| n.parse().ok()).unwrap_or(200);
    let mut seeds = 0..races;
    let mut running = tokio::task::JoinSet::new();
    loop {
        while running.len() < 8
            && let Some(seed) = seeds.next()
        {
            running.spawn(race(seed));
        }
        match running.join_next().await {
            Some(done) => done.unwrap(),
            None => return,
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bootstrap_waits_for_every_peer() {
    let mut cluster = Cluster::new(3, 1);
    cluster.start(0).await;
    cluster.start(1).await;
    eventually("both members report the missing peer", || {
        let reports_peer =
            |n: usize| cluster.group(n).status().bootstrap_wait.is_some_and(|reason| reason.contains("m2:1"));
        (reports_peer(0) && reports_peer(1)).then_some(())
    })
    .await;
    assert!(group_ids(&cluster).is_empty());
    let error = cluster.group(0).propose(Bytes::from_static(b"x")).await.unwrap_err();
    assert!(matches!(error, ProposeError::NotLeader { leader: None, .. }), "{error}");
    cluster.start(2).await;
    cluster.write_among(&[0, 1, 2], "x").await;
    assert!(
        (0..3).all(|n| cluster.group(n).status().bootstrap_wait.is_none()) || group_ids(&cluster).len() == 1
    );
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn wiped_member_rejoins_as_learner_with_new_id() {
    let mut cluster = Cluster::bootstrapped(3, 2).await;
    cluster.write_among(&[0, 1, 2], "before").await;
    let leader = cluster.leader().await;
    let lost = (leader + 1) % 3;
    let old = cluster.group(lost).member();
    cluster.wipe(lost).await;
    cluster.start(lost).await;
    let new = cluster.group(lost).member();
    assert_ne!(old, new);
    eventually("the learner replicates the log", || {
        (cluster.applied_commands(lost) == ["before"]).then_some(())
    })
    .await;
    let leader = cluster.leader().await;
    let members = cluster.group(leader).status().members;
    assert_eq!(members.len(), 4, "{members:?}");
    let voter = |id| members.iter().find(|m| m.id == id).map(|m| m.voter);
    assert_eq!((voter(old), voter(new)), (Some(true), Some(false)));
    // Messages for the old id are rejected, and the status shows why.
    eventually("messages for the old id are rejected", || {
        let members = cluster.group(leader).status().members;
        members
            .into_iter()
            .find(|m| m.id == old)
            .and_then(|m| m.problem)
            .filter(|reason| reason.contains("but this is member"))
    })
    .await;
    let group = cluster.group(leader);
    eventually("the learner catches up", || {
        let members = cluster.group(leader).status().members;
        members.into_iter().find(|m| m.id == new).and_then(|m| m.lag).filter(|lag| *lag == 0)
    })
    .await;
    promote(&group, new).await;
    group.remove_member(old).await.unwrap();
    let members = group.status().members;
    assert_eq!(members.len(), 3);
    assert!(members.iter().all(|m| m.voter && m.id != old));
    // The new member now counts towards the quorum.
    let third = (0..3).find(|n| *n != leader && *n != lost).unwrap();
    cluster.kill(third).await;
    cluster.write_among(&[leader, lost], "after").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn separate_groups_reject_each_other() {
    // Two independently bootstrapped groups with the same cluster and name. One member is then pointed at the
    // other group.
    let mut ours = Cluster::bootstrapped(3, 3).await;
    ours.write_among(&[0, 1, 2], "ours").await;
    let theirs = Cluster::bootstrapped(3, 4).await;
    theirs.write_among(&[0, 1, 2], "theirs").await;
    // A follower applies a write after its acknowledgement.
    eventually("the first members have the writes", || {
        [&ours, &theirs].iter().all(|cluster| !cluster.applied_commands(0).is_empty()).then_some(())
    })
    .await;
    // Members of `theirs` take over all addresses of `ours` except one.
    for n in [1, 2] {
        ours.kill(n).await;
        ours.network.attach(&ours.slots[n].address, theirs.group(n));
    }
    let envelope = Envelope {
        cluster: ClusterId::from_random(super::CLUSTER),
        group: "test".to_owned(),
        group_id: ours.group(0).status().group_id,
        from: ours.group(0).member(),
        to: Some(theirs.group(1).member()),
        body: crate::network::wire::encode_vote(&openraft::raft::VoteRequest::new(
            crate::storage::types::Vote::new(99, 1),
            None,
        ))
        .unwrap(),
    };
    let term = theirs.group(1).status().term;
    let reply = theirs.group(1).receive(CallKind::Vote, envelope.clone()).await;
    assert_eq!(reply, Err(Rejection::WrongGroupId));
    let wrong_member = Envelope { to: Some(ours.group(0).member()), ..envelope.clone() };
    let reply = theirs.group(1).receive(CallKind::Vote, wrong_member).await;
    assert!(matches!(reply, Err(Rejection::WrongMember { .. })), "{reply:?}");
    let wrong_cluster = Envelope { cluster: ClusterId::from_random(7), ..envelope.clone() };
    let reply = theirs.group(1).receive(CallKind::Vote, wrong_cluster).await;
    assert!(matches!(reply, Err(Rejection::WrongCluster { .. })), "{reply:?}");
    let same_member_id = Envelope { from: theirs.group(1).member(), ..envelope.clone() };
    let reply = theirs.group(1).receive(CallKind::Vote, same_member_id).await;
    assert!(matches!(reply, Err(Rejection::DuplicateMember(_))), "{reply:?}");
    let wrong_group = Envelope { group: "filer".to_owned(), ..envelope };
    let reply = theirs.group(1).receive(CallKind::Vote, wrong_group).await;
    assert!(matches!(reply, Err(Rejection::WrongGroup { .. })), "{reply:?}");
    assert_eq!(theirs.group(1).status().term, term, "rejected votes do not change the term");
    eventually("the other group rejects the messages", || {
        let members = ours.group(0).status().members;
        let refused = members
            .iter()
            .filter(|m| m.problem.as_ref().is_some_and(|reason| reason.contains("but this is member")));
        (refused.count() == 2).then_some(())
    })
    .await;
    // A write that was retried may have been applied twice.
    for (cluster, own) in [(&ours, "ours"), (&theirs, "theirs")] {
        let applied = cluster.applied_commands(0);
        assert!(applied.iter().all(|command| command == own), "{applied:?}");
    }
    ours.stop().await;
    theirs.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_member_joins_neither_of_two_groups() {
    let mut cluster = Cluster::new(3, 5);
    for n in [0, 1] {
        let config = cluster.config(n);
        cluster.adjust_config = |config| GroupConfig { peers: Vec::new(), ..config };
        drop(config);
        cluster.start(n).await;
        cluster.group(n).propose(Bytes::from(format!("{n}"))).await.unwrap();
    }
    cluster.adjust_config = |config| config;
    cluster.start(2).await;
    let reason = eventually("the status reports it", || cluster.group(2).status().bootstrap_wait).await;
    assert!(reason.contains("different groups"), "{reason}");
    assert_eq!(group_ids(&cluster).len(), 2);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn standalone_directory_accepts_new_members() {
    let mut cluster = Cluster::new(1, 6);
    // Create the directory as a release that supported only one member did.
    let old = GroupConfig { peers: Vec::new(), address: String::new(), ..cluster.config(0) };
    let old = GroupConfig { member: Some(hay_common::ids::MemberId(1)), ..old };
    let group =
        Group::start(old, Box::new(crate::tests::Journal::default()), RealDisk::shared()).await.unwrap();
    group.propose(Bytes::from_static(b"old")).await.unwrap();
    group.shutdown().await.unwrap();
    let one = cluster.add_slot();
    cluster.peers = vec![cluster.slots[0].address.clone(), cluster.slots[one].address.clone()];
    cluster.start(0).await;
    assert_eq!(cluster.group(0).member().0, 1);
    cluster.start(one).await;
    eventually("the new member replicates the log", || {
        (cluster.applied_commands(one) == ["old"]).then_some(())
    })
    .await;
    let is_known = || cluster.group(0).leader_address().as_ref() == Some(&cluster.slots[0].address);
    eventually("the first member's address is recorded", || is_known().then_some(())).await;
    cluster.stop().await;
}

/// Two members with the same state, like two filers restored from one backup. The first has started a group,
/// and the second has given up.
async fn two_restored_members(seed: u64) -> Cluster {
    let mut cluster = Cluster::new(2, seed);
    for n in 0..2 {
        let restored = GroupConfig { peers: Vec::new(), address: String::new(), ..cluster.config(n) };
        let restored = GroupConfig { member: Some(hay_common::ids::MemberId(1)), ..restored };
        let journal = Box::new(crate::tests::Journal::default());
        let group = Group::start(restored, journal, RealDisk::shared()).await.unwrap();
        group.propose(Bytes::from_static(b"old")).await.unwrap();
        group.shutdown().await.unwrap();
    }
    cluster.start(0).await;
    cluster.start(1).await;
    cluster.write_among(&[0], "new").await;
    eventually("the second member reports the conflict", || {
        cluster.group(1).status().problem().filter(|reason| reason.contains("found another group at m0:1"))
    })
    .await;
    eventually("the bootstrap task ends", || {
        let is_finished =
            cluster.group(1).inner.tasks.last().is_some_and(|bootstrapper| bootstrapper.is_finished());
        is_finished.then_some(())
    })
    .await;
    cluster
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_one_restored_member_starts_a_group() {
    let mut cluster = two_restored_members(9).await;
    // It no longer polls, so it does not start a group while the first member is down.
    cluster.kill(0).await;
    let refused = cluster.group(1).propose(Bytes::from_static(b"lost")).await.unwrap_err();
    assert!(matches!(refused, ProposeError::NotLeader { leader: None, .. }), "{refused}");
    cluster.start(0).await;
    cluster.write_among(&[0], "newer").await;
    assert_eq!(cluster.group(1).status().group_id, None);
    // With an empty directory, it can join.
    cluster.wipe(1).await;
    cluster.start(1).await;
    cluster.wait_converged(&[0, 1]).await;
    assert_eq!(cluster.applied_commands(1), ["old", "new", "newer"]);
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn recorded_conflict_blocks_start_until_overridden() {
    let mut cluster = two_restored_members(10).await;
    cluster.kill(0).await;
    // Restart twice, to check that reading the recorded conflict does not clear it.
    for _ in 0..2 {
        cluster.kill(1).await;
        cluster.start(1).await;
        eventually("the conflict survives the restart", || {
            cluster
                .group(1)
                .status()
                .problem()
                .filter(|reason| reason.contains("found another group at m0:1"))
        })
        .await;
        assert_eq!(cluster.group(1).status().group_id, None);
    }
    // Follow the message's advice: start once with itself as the only peer, then with the full list.
    cluster.kill(1).await;
    cluster.adjust_config = |config| GroupConfig { peers: vec![config.address.clone()], ..config };
    cluster.start(1).await;
    cluster.write_among(&[1], "chosen").await;
    cluster.kill(1).await;
    cluster.adjust_config = |config| config;
    cluster.start(1).await;
    cluster.write_among(&[1], "as before").await;
    cluster.wipe(0).await;
    cluster.start(0).await;
    cluster.wait_converged(&[0, 1]).await;
    assert_eq!(cluster.applied_commands(0), ["old", "chosen", "as before"]);
    cluster.stop().await;
}

fn promise(cluster: &Cluster, to: usize, id: u128, peer_list: &[&str]) -> Envelope {
    let me = cluster.group(to).member();
    let ids = [me.0, 5, 6, 7];
    let others = peer_list.iter().filter(|address| **address != cluster.slots[to].address);
    let members = std::iter::once((me.0, cluster.slots[to].address.clone()))
        .chain(others.zip(&ids[1..]).map(|(address, id)| (*id, (*address).to_owned())));
    let bootstrap = BootstrapRecord { id: GroupId(id), members: members.collect() };
    Envelope {
        cluster: ClusterId::from_random(super::CLUSTER),
        group: "test".to_owned(),
        group_id: None,
        from: hay_common::ids::MemberId(5),
        to: Some(me),
        body: crate::network::wire::encode(&bootstrap).unwrap(),
    }
}

/// Otherwise member 2 could complete one group with members 0 and 1, and another with two other servers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn promise_requires_identical_peer_list() {
    let mut cluster = Cluster::new(3, 7);
    cluster.start(2).await;
    for other in [&["m2:1", "m3:1", "m4:1"][..], &["m0:1", "m2:1"], &["m0:1", "m1:1", "m2:1", "m3:1"]] {
        let refused = cluster.group(2).receive(CallKind::Promise, promise(&cluster, 2, 1, other)).await;
        assert!(matches!(&refused, Err(Rejection::PeerListMismatch { .. })), "{other:?}: {refused:?}");
    }
    assert_eq!(cluster.group(2).status().group_id, None);
    let own = promise(&cluster, 2, 2, &["m0:1", "m1:1", "m2:1"]);
    cluster.group(2).receive(CallKind::Promise, own).await.unwrap();
    assert_eq!(cluster.group(2).status().group_id, Some(GroupId(2)));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cancelled_promise_is_written_before_the_next() {
    let mut cluster = Cluster::new(3, 8);
    cluster.start(2).await;
    let disk = cluster.slots[2].disk.clone();
    disk.block_paths_containing(RECORD_FILE);
    let list = ["m0:1", "m1:1", "m2:1"];
    let request = |id| {
        let (group, envelope) = (cluster.group(2), promise(&cluster, 2, id, &list));
        tokio::spawn(async move { group.receive(CallKind::Promise, envelope).await })
    };
    let first = request(1);
    eventually("the promise is being written", || disk.is_blocked().then_some(())).await;
    first.abort();
    let _ = first.await;
    let second = request(2);
    // Allow enough time for a second, concurrent write to start.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let blocked_writes = disk.blocked_count();
    disk.unblock();
    assert_eq!(blocked_writes, 1);
    second.await.unwrap().unwrap();
    assert_eq!(cluster.group(2).status().group_id, Some(GroupId(2)));
    cluster.kill(2).await;
    cluster.start(2).await;
    assert_eq!(cluster.group(2).status().group_id, Some(GroupId(2)));
    cluster.stop().await;
}

mod decisions {
    use std::collections::BTreeMap;

    use crate::network::wire::PeerState;
    use crate::storage::group_id::GroupId;
    use crate::tasks::bootstrap::decide::{Conflict, LocalState, Step, decide, find_conflict};

    fn me(member: u64) -> LocalState {
        LocalState { member, address: "a:1".to_owned(), voted: false }
    }

    fn new_peer(member: u64) -> Option<PeerState> {
        let members = BTreeMap::new();
        Some(PeerState {
            member,
            address: String::new(),
            has_log: false,
            voted: false,
            group_id: None,
            leader: None,
            members,
            state_version: 1,
            lineage: None,
        })
    }

    fn peer_in_group(member: u64, group_id: u128, members: &[u64]) -> Option<PeerState> {
        let members = members.iter().map(|id| (*id, format!("{id}:1"))).collect();
        let group_id = Some(GroupId(group_id));
        new_peer(member).map(|peer| PeerState { has_log: true, group_id, members, ..peer })
    }

    fn peers(replies: [Option<PeerState>; 2]) -> BTreeMap<String, Option<PeerState>> {
        ["b:1".to_owned(), "c:1".to_owned()].into_iter().zip(replies).collect()
    }

    #[test]
    fn lowest_id_bootstraps_when_all_peers_are_new() {
        let Step::Bootstrap(members) = decide(&me(1), true, &peers([new_peer(2), new_peer(3)])) else {
            panic!()
        };
        assert_eq!(members.into_keys().collect::<Vec<_>>(), [1, 2, 3]);
        for (me_id, replies) in [
            (2, [new_peer(1), new_peer(3)]),
            (1, [new_peer(2), None]),
            (1, [None, None]),
            (1, [new_peer(1), new_peer(2)]),
        ] {
            assert!(matches!(decide(&me(me_id), true, &peers(replies)), Step::Wait(_)));
        }
        assert!(matches!(decide(&me(1), false, &peers([new_peer(2), new_peer(3)])), Step::Wait(_)));
    }

    #[test]
    fn restored_member_with_lowest_address_has_priority() {
        let restored = || peer_in_group(1, 0, &[1]).map(|peer| PeerState { group_id: None, ..peer });
        let conflict = |address, replies| find_conflict(address, &peers(replies), true);
        for (address, replies) in [
            ("a:1", [None, None]),
            ("d:1", [None, new_peer(2)]),
            ("a:1", [restored(), restored()]),
            ("b:1", [new_peer(2), restored()]),
        ] {
            assert_eq!(conflict(address, replies.clone()), None, "{address}: {replies:?}");
        }
        for (address, replies) in [("d:1", [None, restored()]), ("b:2", [restored(), restored()])] {
            let found_conflict = conflict(address, replies.clone());
            assert!(
                matches!(found_conflict, Some(Conflict::PeerHasPriority(_))),
                "{address}: {replies:?}: {found_conflict:?}"
            );
        }
        // The other member may have polled before this one started.
        let first_poll = |replies| find_conflict("a:1", &peers(replies), false);
        assert_eq!(first_poll([None, new_peer(2)]), None);
        let found = first_poll([None, restored()]);
        assert!(
            matches!(&found, Some(Conflict::PeerMayBePolling(reason)) if reason.starts_with("c:1")),
            "{found:?}"
        );
        let existing = conflict("d:1", [restored(), peer_in_group(1, 9, &[1])]);
        assert_eq!(existing, Some(Conflict::GroupExists("c:1".to_owned())));
    }

    #[test]
    fn member_that_voted_does_not_initiate() {
        let voted = |member| new_peer(member).map(|peer| PeerState { voted: true, ..peer });
        let step = decide(&me(3), true, &peers([voted(1), voted(2)]));
        assert!(matches!(step, Step::Bootstrap(members) if members.len() == 3));
        let me_after_voting = LocalState { voted: true, ..me(1) };
        assert!(matches!(decide(&me_after_voting, true, &peers([new_peer(2), new_peer(3)])), Step::Wait(_)));
    }

    #[test]
    fn existing_group_is_joined_despite_unreachable_peers() {
        let group_id = GroupId(9);
        assert_eq!(
            decide(&me(1), true, &peers([peer_in_group(2, 9, &[1, 2, 3]), None])),
            Step::AwaitLeader(group_id)
        );
        let Step::Join(found, _) = decide(&me(1), true, &peers([peer_in_group(2, 9, &[2, 3]), new_peer(3)]))
        else {
            panic!()
        };
        assert_eq!(found, group_id);
        assert!(matches!(
            decide(&me(1), true, &peers([peer_in_group(2, 9, &[1]), peer_in_group(3, 8, &[1])])),
            Step::Wait(_)
        ));
    }
}
