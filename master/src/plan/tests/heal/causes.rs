//! Every cause of under-replication is repaired, or explained.

use super::*;
use crate::limits::HEAL_ATTEMPTS_MAX;

/// Makes a server return with an earlier, still writable state of its replica.
fn roll_back(site: &mut Site, n: u8, id: VolumeId) {
    let report = site.world.servers.get_mut(&n).unwrap().volumes.get_mut(&id).unwrap();
    set_needles(report, 0b11);
    report.state = VolumeState::Writable;
    site.restart(n);
    site.change(n, id, |report| report.state = VolumeState::Sealed);
}

#[test]
fn faults_on_a_live_server_are_repaired_without_delay() {
    type Fault = fn(&mut Site, VolumeId);
    let faults: [(&str, Fault); 5] = [
        ("missing", |site, id| drop(site.world.servers.get_mut(&0).unwrap().volumes.remove(&id))),
        ("incomplete", |site, id| site.change(0, id, tear(0b111))),
        ("read-only", |site, id| site.change(0, id, make_read_only)),
        ("corrupt", |site, id| site.change(0, id, corrupt)),
        ("rolled back", |site, id| roll_back(site, 0, id)),
    ];
    // With two servers, the replica must be rebuilt where it is.
    for (servers, (name, fault)) in [2, 3].into_iter().flat_map(|n| faults.map(|fault| (n, fault))) {
        let mut site = Site::new(servers);
        let id = site.add_volume(&[0, 1]);
        fault(&mut site, id);
        site.run(1);
        assert_eq!((site.started.len(), site.summary.running), (1, 1), "{name}, {servers} servers");
        site.run(10);
        site.assert_healed();
        let held: Vec<_> = (0..servers).filter_map(|n| site.needles(n, id)).collect();
        assert_eq!((held, site.started.len()), (vec![NEEDLES; 2], 1), "{name}, {servers} servers");
    }
}

#[test]
fn replica_stopped_by_a_failed_append_is_not_replaced() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.change(0, id, make_read_only);
    site.change(0, id, |report| report.failed_replica = Some(node_id(1)));
    site.run(20);
    assert_eq!(site.started, []);
}

#[test]
fn replicas_that_are_all_incomplete_are_merged() {
    for servers in [&[0][..], &[0, 1], &[0, 1, 2]] {
        let mut site = Site::new(4);
        let id = site.add_volume(servers);
        servers.iter().for_each(|n| site.change(*n, id, tear(1 | 2 << n)));
        site.run(MINUTE);
        site.assert_healed();
        let union = (2 << servers.len()) - 1;
        assert!(servers.iter().all(|n| site.needles(*n, id) == Some(union)), "{servers:?}");
        assert_eq!(site.members(id), servers);
        assert_eq!(site.world.survey().first_incomplete, Vec::from_iter((servers.len() > 1).then_some(id)));
        assert!(site.started.len() <= servers.len());
    }
}

#[test]
fn dead_member_of_an_incomplete_volume_leaves_only_if_it_held_nothing_more() {
    for (needles, is_kept) in [(0b111, false), (NEEDLES, true)] {
        let mut site = Site::new(3);
        let id = site.add_volume(&[0, 1]);
        site.change(0, id, tear(needles));
        site.change(1, id, tear(0b111));
        site.stopped.insert(0);
        // The leader must not count on the dead server meanwhile.
        site.world.now += HEARTBEAT_TIMEOUT;
        site.run(10 * MINUTE);
        assert_eq!(site.started, [(id, node_id(2))]);
        if is_kept {
            site.assert_problem(&format!("--lost-server {}", node_id(0)));
            assert_eq!((site.members(id), site.world.survey().under_replicated), (vec![0, 1, 2], 1));
            let (command, _) = plan_member_loss(&site.world.view(), id, "server-0").unwrap().unwrap();
            site.apply(command);
            site.run(5);
        }
        site.assert_healed();
        assert_eq!(site.members(id), [1, 2]);
    }
}

#[test]
fn extra_member_of_a_partial_repair_is_removed_after_the_complete_one_returns() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.world.now += HEARTBEAT_TIMEOUT;
    site.change(1, id, tear(0b111));
    site.run(3 * MINUTE);
    assert_eq!(site.members(id), [0, 1, 2]);
    site.restart(0);
    site.run(MINUTE);
    site.assert_healed();
    assert_eq!((0..3).filter_map(|n| site.needles(n, id)).collect::<Vec<_>>(), [NEEDLES; 2]);
}

#[test]
fn sole_replica_is_rebuilt_unless_that_would_hide_a_loss() {
    for servers in [1, 2] {
        let mut site = Site::new(servers);
        let id = site.add_volume(&[0]);
        site.change(0, id, make_read_only);
        site.run(MINUTE);
        site.assert_healed();
        assert_eq!(site.members(id), [servers - 1]);

        let mut site = Site::new(servers);
        let id = site.add_volume(&[0]);
        site.change(0, id, corrupt);
        site.run(60 * MINUTE);
        site.assert_problem("a replica is corrupt and no other is intact");
        assert_eq!((site.needles(0, id), site.world.survey().unreadable), (Some(NEEDLES), 1));
        if servers == 2 {
            assert_eq!(site.needles(1, id), Some(NEEDLES - 1), "the readable needles are saved");
        }
        let repairs = if servers == 2 { 1 + HEAL_ATTEMPTS_MAX as usize } else { 0 };
        assert_eq!(site.started.len(), repairs, "the attempts end");
    }
}

#[test]
fn volume_without_a_trustworthy_source_is_explained() {
    let mut site = Site::new(4);
    let (lost, rolled_back) = (site.add_volume(&[0]), site.add_volume(&[0, 2]));
    site.stopped.insert(0);
    site.world.now += HEARTBEAT_TIMEOUT;
    roll_back(&mut site, 2, rolled_back);
    site.run(11 * MINUTE);
    site.assert_problem(&format!("volume {lost}: no server that holds the volume is available"));
    site.assert_problem(&format!("volume {rolled_back}: every available replica is shorter"));
    assert_eq!((site.started.len(), site.summary.held_back), (0, 2));
    let under_replicated = site.world.survey().under_replicated;
    assert_eq!((under_replicated, site.summary.irreparable), (2, 2));
    site.world.live.repairs.summary = site.summary.clone();
    assert_eq!(
        balance_blocker(&site.world.view(), under_replicated),
        None,
        "balancing does not wait for them"
    );
    assert!(balance_blocker(&site.world.view(), under_replicated + 1).is_some());
}

#[test]
fn draining_server_is_a_source_but_no_target() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    [1, 2].into_iter().for_each(|n| site.apply(Command::SetDraining { node: node_id(n), draining: true }));
    site.stopped.insert(0);
    site.run(3 * MINUTE);
    site.assert_problem("add one");
    site.world.connect(3, BTreeMap::new());
    site.run(5);
    site.assert_healed();
    assert_eq!(site.members(id), [1, 3]);
}

#[test]
fn raised_replica_count_is_filled_even_without_automatic_repair() {
    for after in [None, Some(Duration::from_mins(10))] {
        let mut site = Site::new(6);
        site.world.policy.healing.after = after;
        let id = site.add_volume(&[0, 2]);
        site.stopped.insert(0);
        site.run(15);
        site.apply(Command::SetReplicas { replicas: 3, volumes: vec![id] });
        site.run(15);
        assert_eq!(site.members(id), [0, 2, 4], "the absent member is not due");
        site.run(11 * MINUTE);
        match after {
            None => site.assert_problem("automatic repair is off"),
            Some(_) => site.assert_healed(),
        }
        assert_eq!(site.members(id).contains(&0), after.is_none());
    }
}

#[test]
fn mixed_volume_gets_a_replica_and_keeps_its_absent_member() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.world.state.mixed.insert(id);
    site.stopped.insert(0);
    site.run(11 * MINUTE);
    assert_eq!((site.members(id), site.started.len()), (vec![0, 1, 2], 1));
    site.assert_problem("merged or adopted");
}
