//! When automatic repairs start, and in which order.

use hay_common::limits::FILL_FAILURES_MAX;

use super::*;
use crate::limits::{COPIES_PER_SOURCE_MAX, COPY_START_TIMEOUT, HEAL_CANCELLED_PAUSE};

fn started_volumes(site: &Site) -> Vec<VolumeId> {
    site.started.iter().map(|(id, _)| *id).collect()
}

#[test]
fn absent_server_is_replaced_after_a_delay_that_restarts_with_a_new_leader() {
    let mut site = Site::new(8);
    let (three, two) = (site.add_volume(&[0, 2, 4]), site.add_volume(&[0, 2]));
    site.stopped.insert(0);
    site.run(2 * MINUTE - 1);
    assert_eq!((site.summary.waiting, site.started.len()), (2, 0));
    assert_eq!(site.summary.starts_at, Some(site.world.now + Duration::from_secs(1)));
    assert_eq!(site.summary.remaining_bytes, 2 * 4 * NEEDLE_BYTES);
    site.run(5);
    assert_eq!(started_volumes(&site), [two]);
    site.change_leader();
    site.run(10 * MINUTE - 1);
    assert_eq!(started_volumes(&site), [two]);
    site.run(5);
    assert_eq!(started_volumes(&site), [two, three]);
    site.assert_healed();
}

#[test]
fn restart_and_maintenance_window_move_no_data() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    for n in [0, 1, 0] {
        site.stopped.insert(n);
        site.run(100);
        site.restart(n);
        site.run(1);
        site.assert_healed();
    }
    let end_ms = Some(site.world.view().wall_ms + 30 * MINUTE * 1000);
    site.apply(Command::SetWindow { end_ms });
    site.stopped.insert(0);
    site.run(30 * MINUTE - 1);
    site.assert_problem("maintenance window");
    assert_eq!(site.started, []);
    site.run(5);
    assert_eq!(site.members(id), [1, 2], "the window has expired");
}

#[test]
fn server_whose_address_is_taken_is_replaced_at_once() {
    let mut site = Site::new(2);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.world.connect(2, BTreeMap::new());
    site.apply(Command::Register { node: node_id(2), info: node_info(0) });
    site.run(HEARTBEAT_TIMEOUT.as_secs() + 5);
    site.assert_healed();
    assert_eq!(site.members(id), [1, 2]);
}

#[test]
fn server_whose_address_is_taken_is_kept_during_a_window() {
    let mut site = Site::new(2);
    site.add_volume(&[0, 1]);
    site.apply(Command::SetWindow { end_ms: Some(u64::MAX) });
    site.stopped.insert(0);
    site.world.connect(2, BTreeMap::new());
    site.apply(Command::Register { node: node_id(2), info: node_info(0) });
    site.run(MINUTE);
    site.assert_problem("maintenance window");
    assert_eq!(site.started, []);
}

#[test]
fn survey_is_provisional_until_the_servers_with_volumes_have_reported() {
    let mut site = Site::new(3);
    site.add_volume(&[0, 1]);
    assert!(survey(&site.world.view(), &HealthTracker::default()).is_provisional);
    site.stopped.extend([0, 2]);
    site.change_leader();
    assert!(site.world.survey().is_provisional);
    site.restart(0);
    assert!(!site.world.survey().is_provisional);
    site.world.live.disconnect(node_id(0), site.world.servers[&0].session);
    assert!(site.world.survey().is_provisional);
}

#[test]
fn other_fault_does_not_hasten_the_replacement_of_an_absent_member() {
    let mut site = Site::new(8);
    let id = site.add_volume(&[0, 2, 4]);
    site.stopped.insert(0);
    site.run(15);
    site.change(2, id, corrupt);
    site.run(5 * MINUTE);
    let members = site.members(id);
    assert!(members.contains(&0) && !members.contains(&2) && members.len() == 3, "{members:?}");
}

#[test]
fn mass_failure_heals_only_last_copies() {
    // A whole rack, over a quarter of all servers, and neither.
    for (servers, second, is_mass_failure) in [(12, 1, true), (7, 6, true), (8, 6, false)] {
        let mut site = Site::new(servers);
        let (three, two) = (site.add_volume(&[0, 2, 4]), site.add_volume(&[second, 2]));
        site.stopped.extend([0, second]);
        site.run(15 * MINUTE);
        // Once the second server holds nothing, the first is a single failure.
        assert_eq!(started_volumes(&site), [two, three]);

        let mut site = Site::new(servers);
        let ids =
            [site.add_volume(&[second, 2]), site.add_volume(&[0, 2, 4]), site.add_volume(&[second, 2, 4])];
        site.stopped.extend([0, second]);
        site.run(15 * MINUTE);
        assert_eq!(started_volumes(&site), ids[..if is_mass_failure { 1 } else { 3 }]);
        if is_mass_failure {
            site.assert_problem("2 volume servers are down at once");
        }
    }
}

#[test]
fn successive_failures_are_no_mass_failure() {
    let mut site = Site::new(5);
    let id = site.add_volume(&[0, 1, 2]);
    for n in [0, 1] {
        site.stopped.insert(n);
        site.run(11 * MINUTE);
        site.assert_healed();
    }
    assert_eq!(site.members(id), [2, 3, 4]);
}

#[test]
fn least_redundant_volumes_go_first_within_the_limits() {
    let mut site = Site::new(10);
    site.world.policy.healing =
        HealingPolicy { after: Some(Duration::ZERO), last_copy_after: Duration::ZERO, bytes_per_s: Some(7) };
    let three: Vec<_> = (0..4).map(|_| site.add_volume(&[0, 2, 4])).collect();
    let two: Vec<_> = (0..4).map(|_| site.add_volume(&[0, 2])).collect();
    site.stopped.insert(0);
    site.stalled.extend(0..10);
    site.run(MINUTE);
    assert_eq!(started_volumes(&site), two[..COPIES_PER_SOURCE_MAX]);
    assert_ne!(site.started[0].1, site.started[1].1);
    assert_eq!((site.summary.running, site.summary.waiting), (2, 6));
    let (pass, _) = site.world.heal();
    assert_eq!(
        pass.reserved_targets(&site.world.view()),
        site.started.iter().map(|(_, node)| *node).collect()
    );
    site.world.now += COMMAND_RESEND_INTERVAL;
    let has_rate = |(_, command): &(NodeId, ServerCommand)| {
        matches!(command, ServerCommand::Backfill { bytes_per_s: 7, .. })
    };
    assert_eq!(decide(&site.world.view()).server_commands.into_iter().filter(has_rate).count(), 2);
    site.stalled.clear();
    site.run(MINUTE);
    assert_eq!(started_volumes(&site), [two, three].concat());
    site.assert_healed();
}

#[test]
fn repair_waits_for_a_busy_target_rather_than_share_a_rack() {
    let mut site = Site::new(4);
    let ids = [site.add_volume(&[0, 2]), site.add_volume(&[0, 2])];
    site.stopped.insert(0);
    site.run(3 * MINUTE);
    assert_eq!(site.started, ids.map(|id| (id, node_id(1))));
}

/// A repair that has started on server 1, and cannot finish there.
fn with_stalled_repair() -> (Site, VolumeId) {
    let mut site = Site::new(12);
    let id = site.add_volume(&[0, 2]);
    site.stopped.insert(0);
    site.stalled.insert(1);
    site.run(2 * MINUTE + 1);
    assert_eq!(site.started, [(id, node_id(1))]);
    (site, id)
}

#[test]
fn stuck_repair_gets_another_target() {
    type Fault = fn(&mut Site, VolumeId);
    let fail: Fault = |site, id| {
        let (backfill_failures, backfill_problem) = (FILL_FAILURES_MAX, Some("a write failed".to_owned()));
        let copy = sealed_report(id, Epoch(3), 1);
        let copy =
            VolumeReport { backfilling: true, incomplete: true, backfill_failures, backfill_problem, ..copy };
        site.world.servers.get_mut(&1).unwrap().volumes.insert(id, copy);
    };
    let faults: [(Fault, u64); 3] =
        [(fail, 0), (|_, _| (), COPY_START_TIMEOUT.as_secs() - 5), (|site, _| site.stopped.extend([1]), 110)];
    for (fault, patience) in faults {
        let (mut site, id) = with_stalled_repair();
        fault(&mut site, id);
        site.run(patience);
        assert_eq!(site.started.len(), 1);
        site.run(20);
        site.assert_healed();
        assert_eq!((site.members(id), site.needles(1, id)), (vec![2, 4], None));
    }
}

#[test]
fn repair_is_cancelled_when_the_server_returns() {
    let (mut site, id) = with_stalled_repair();
    site.restart(0);
    site.run(3);
    site.assert_healed();
    assert_eq!(site.members(id), [0, 2]);
}

#[test]
fn repair_that_an_operator_cancelled_is_not_restarted_at_once() {
    let (mut site, id) = with_stalled_repair();
    site.apply(Command::CancelBackfill { volume: id, target: node_id(1) });
    site.world.live.repairs.set_cancelled(id, true, site.world.now);
    site.stalled.clear();
    site.run(HEAL_CANCELLED_PAUSE.as_secs() - 1);
    site.assert_problem("an operator cancelled");
    site.run(10);
    site.assert_healed();
}

#[test]
fn volume_that_keeps_failing_is_repaired_ever_more_slowly() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    for _ in 0..10 * MINUTE {
        let volume = &site.world.state.volumes[&id];
        let n = [0, 2].into_iter().find(|n| volume.replicas().any(|node| node == node_id(*n))).unwrap();
        site.change(n, id, make_read_only);
        site.run(1);
    }
    assert!((5..=11).contains(&site.started.len()), "{} repairs", site.started.len());
}
