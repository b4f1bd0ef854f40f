//! Tests of corrupt replicas and of replicas that hold different needles.

use super::*;
use crate::limits::{DIVERGENCE_WARN_AFTER, REPLICA_CATCH_UP_AFTER};
use crate::plan::{catch_up, divergent};

/// A sealed volume with two identical replicas, and the numbers of their servers.
fn with_sealed_volume(servers: u8) -> (World, VolumeId, u8, u8) {
    let mut world = World::new(servers, 2);
    let (volume, a, b) = world.seal_one();
    (world, volume, a, b)
}

impl World {
    /// Seals one more volume with identical replicas. Returns its id and the numbers of its servers.
    fn seal_one(&mut self) -> (VolumeId, u8, u8) {
        let mut writable = self.state.volumes.iter().filter(|(_, v)| v.state == VolumeState::Writable);
        let (volume, members) = writable.next().map(|(id, volume)| (*id, volume.members.clone())).unwrap();
        let server_number =
            |at: usize| *self.servers.keys().find(|n| node_id(**n) == members[at].node).unwrap();
        let (a, b) = (server_number(0), server_number(1));
        self.change_report(a, volume, |report| report.state = VolumeState::Sealed);
        self.settle();
        [a, b].into_iter().for_each(|n| self.set_needles(n, volume, 5, 77));
        (volume, a, b)
    }

    /// The volumes that are due for a catch-up repair.
    fn due_for_catch_up(&mut self) -> Vec<VolumeId> {
        self.update_survey();
        self.health.due_for_catch_up(&self.view())
    }

    fn set_needles(&mut self, n: u8, volume: VolumeId, needles: u64, names_digest: u64) {
        self.change_report(n, volume, |report| {
            (report.needles, report.names_digest) = (needles, Some(names_digest))
        });
    }

    /// Advances the time. All servers repeat their reports.
    fn advance(&mut self, time: Duration) {
        self.now += time;
        self.servers.keys().copied().collect::<Vec<_>>().into_iter().for_each(|n| self.report(n));
    }

    fn divergent(&self, volume: VolumeId) -> Vec<NodeId> {
        divergent(&self.view(), volume, &self.state.volumes[&volume])
    }
}

#[test]
fn delayed_delete_is_not_divergence() {
    let (mut world, volume, a, b) = with_sealed_volume(3);
    world.advance(DIVERGENCE_WARN_AFTER);
    world.set_needles(a, volume, 4, 78);
    assert!(world.divergent(volume).is_empty());
    world.advance(DIVERGENCE_WARN_AFTER / 2);
    // The other replica's digest is old, but this delete is recent, so they are not compared yet.
    assert!(world.divergent(volume).is_empty() && world.survey().divergent == 0);
    world.set_needles(b, volume, 4, 78);
    world.advance(DIVERGENCE_WARN_AFTER);
    assert!(world.divergent(volume).is_empty() && world.survey().divergent == 0);
}

#[test]
fn divergent_replicas_catch_up_then_warn() {
    let (mut world, volume, a, b) = with_sealed_volume(3);
    world.set_needles(a, volume, 4, 78);
    assert!(world.due_for_catch_up().is_empty(), "a delete may be in progress");
    world.advance(REPLICA_CATCH_UP_AFTER);
    assert_eq!((world.due_for_catch_up(), world.survey().divergent), (vec![volume], 0));
    let steps = catch_up(&world.view(), volume).unwrap().steps;
    assert_eq!(steps.len(), 1);
    assert_eq!((steps[0].target, steps[0].in_place, steps[0].replaces), (node_id(a), true, None));
    assert_eq!(
        repair(&world.view(), volume).unwrap().steps,
        steps,
        "an operator's repair plans the same steps"
    );
    // The catch-up repair did not run or did not help.
    world.advance(DIVERGENCE_WARN_AFTER);
    assert_eq!(world.divergent(volume), [node_id(a)]);
    let summary = world.survey();
    assert_eq!((summary.divergent, summary.first_divergent, summary.under_replicated), (1, vec![volume], 0));
    assert_eq!(world.health.repairable(&world.view(), VolumeId(0), 9), [volume]);
    assert_eq!(world.health.repairable(&world.view(), volume, 9), []);
    let epoch = world.state.volumes[&volume].epoch;
    assert_eq!(
        world.state.apply(Command::RepairInPlace { volume, epoch, target: node_id(a) }),
        Outcome::Done
    );
    assert!(world.divergent(volume).is_empty(), "a repair target is not compared");
    let is_sent = |(node, server_command): &(NodeId, ServerCommand)| {
        *node == node_id(a) && matches!(server_command, ServerCommand::Backfill { .. })
    };
    assert!(
        decide(&world.view()).server_commands.iter().any(is_sent),
        "the backfill is sent although the target reports no loss"
    );
    world.settle();
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
    // The other replica takes the repair's epoch from its confirmation.
    let epoch = world.state.volumes[&volume].epoch;
    world.change_report(b, volume, |report| report.epoch = epoch);
    // The repaired replica had a needle that the larger one was missing.
    world.set_needles(a, volume, 6, 79);
    world.advance(DIVERGENCE_WARN_AFTER);
    assert_eq!(repair(&world.view(), volume).unwrap().steps[0].target, node_id(b));
    world.set_needles(b, volume, 6, 79);
    world.advance(DIVERGENCE_WARN_AFTER);
    assert!(repair(&world.view(), volume).unwrap().steps.is_empty());
}

/// A volume that was writable until the first server's directory was rolled back, and the numbers of its
/// servers.
fn rolled_back(servers: u8) -> (World, VolumeId, u8, u8) {
    let mut world = World::new(servers, 2);
    let volume = world.leased(&[])[0];
    let members = world.state.volumes[&volume].members.clone();
    let server_number = |at: usize| (0..servers).find(|n| node_id(*n) == members[at].node).unwrap();
    let (a, b) = (server_number(0), server_number(1));
    let old = world.servers[&a].volumes.clone();
    for n in [a, b] {
        world.change_report(n, volume, |report| (report.needles, report.size_bytes) = (9, 9000));
    }
    assert!(!world.step(), "both replicas are complete");
    world.connect(a, old);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    (world, volume, a, b)
}

#[test]
fn rolled_back_replica_catches_up_immediately() {
    let (mut world, volume, a, b) = rolled_back(3);
    assert_eq!(
        (world.due_for_catch_up(), world.survey().first_under_replicated),
        (vec![volume], vec![volume])
    );
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.complete_replicas, plan.all_incomplete, plan.steps.len()), (1, false, 1));
    assert_eq!((plan.steps[0].target, plan.steps[0].in_place), (node_id(a), true));
    assert_eq!(catch_up(&world.view(), volume).unwrap().steps, plan.steps, "the repair is automatic");
    world.execute(volume, plan);
    world.settle();
    // The other replica takes the repair's epoch from its confirmation.
    let epoch = world.state.volumes[&volume].epoch;
    world.change_report(b, volume, |report| report.epoch = epoch);
    assert_eq!((world.due_for_catch_up(), world.survey().under_replicated), (vec![], 0));
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.complete_replicas, plan.steps.len()), (2, 0));
}

#[test]
fn rolled_back_source_replaces_no_member() {
    let (mut world, volume, a, b) = rolled_back(3);
    world.paused.insert(b);
    world.now += HEARTBEAT_TIMEOUT;
    (0..3).filter(|n| *n != b).for_each(|n| world.report(n));
    world.settle();
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.complete_replicas, plan.all_incomplete, plan.steps.len()), (0, true, 1));
    assert_eq!(plan.steps[0].replaces, None);
    assert!(![node_id(a), node_id(b)].contains(&plan.steps[0].target));
}

#[test]
fn fully_rolled_back_volume_is_not_dropped() {
    let mut world = World::new(2, 2);
    world.sealed_replicas_report_data = false;
    let volume = world.leased(&[])[0];
    let old = [0u8, 1].map(|n| (n, world.servers[&n].volumes.clone()));
    for n in [0, 1] {
        world.change_report(n, volume, |report| (report.needles, report.size_bytes) = (9, 9000));
    }
    for (n, volumes) in old {
        world.connect(n, volumes);
    }
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!((world.due_for_catch_up(), world.survey().first_under_replicated), (vec![], vec![volume]));
}

#[test]
fn catch_up_needs_idle_server_with_space() {
    let (mut world, volume, a, _) = with_sealed_volume(2);
    let (other, _, _) = world.seal_one();
    [volume, other].into_iter().for_each(|id| world.set_needles(a, id, 4, 78));
    world.advance(REPLICA_CATCH_UP_AFTER);
    assert_eq!(world.due_for_catch_up(), [volume, other]);
    let is_due = |world: &World| !catch_up(&world.view(), other).unwrap().steps.is_empty();
    assert!(is_due(&world));
    let epoch = world.state.volumes[&volume].epoch;
    assert_eq!(
        world.state.apply(Command::RepairInPlace { volume, epoch, target: node_id(a) }),
        Outcome::Done
    );
    assert!(!is_due(&world), "one backfill at a time on each server");
    world.settle();
    assert!(is_due(&world));
    let server = world.servers.get_mut(&a).unwrap();
    server.free_bytes = server.reserve_bytes;
    world.report(a);
    assert!(!is_due(&world));
}

#[test]
fn only_healthy_sealed_replicas_are_compared() {
    type Change = fn(&mut VolumeReport);
    let changes: [Change; 6] = [
        |report| report.incomplete = true,
        |report| report.backfilling = true,
        |report| report.damaged = 1,
        |report| report.read_only_reason = Some("a sync failed".to_owned()),
        |report| report.epoch = Epoch(report.epoch.0 - 1),
        |report| report.names_digest = None,
    ];
    for (server_number, change) in changes.into_iter().enumerate() {
        let (mut world, volume, a, _) = with_sealed_volume(3);
        world.set_needles(a, volume, 4, 78);
        world.advance(DIVERGENCE_WARN_AFTER);
        assert_eq!(world.divergent(volume), [node_id(a)]);
        world.change_report(a, volume, change);
        assert!(world.divergent(volume).is_empty(), "change {server_number}");
    }
}

#[test]
fn corrupt_replica_is_replaced_only_on_request() {
    for servers in [2, 3] {
        let (mut world, volume, a, _) = with_sealed_volume(servers);
        world.change_report(a, volume, |report| report.damaged = 2);
        assert_eq!(world.survey().under_replicated, 1);
        assert!(!world.step(), "its server rebuilds it without the master");
        let steps = repair(&world.view(), volume).unwrap().steps;
        assert_eq!(steps.len(), 1);
        // It is replaced if another server has space, and otherwise rebuilt in place.
        let replaced = (servers == 3).then_some(node_id(a));
        assert_eq!((steps[0].in_place, steps[0].replaces), (servers == 2, replaced));
        world.change_report(a, volume, |report| report.damaged = 0);
        assert_eq!(world.survey().under_replicated, 0);
        assert!(repair(&world.view(), volume).unwrap().steps.is_empty());
    }
}

#[test]
fn corrupt_writable_volume_is_sealed() {
    for (servers, replicas) in [(3, 2), (1, 1)] {
        let mut world = World::new(servers, replicas);
        let volume = world.leased(&[])[0];
        let member = world.state.volumes[&volume].members[0].node;
        let server_number = (0..servers).find(|n| node_id(*n) == member).unwrap();
        world.change_report(server_number, volume, |report| {
            report.damaged = 1;
            report.read_only_reason = Some("1 needle is damaged, at offset 4128".to_owned());
        });
        assert!(!world.leased(&[]).contains(&volume), "the volume is no longer leased");
        world.settle();
        assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    }
}
