//! Tests of repairs that restore a sealed volume's replica count.
//!
//! An *incomplete* replica may be missing needles.

use hay_common::limits::FILL_FAILURES_MAX;

use super::*;
use crate::limits::VOLUME_CREATE_TIMEOUT;
use crate::plan::{Cancelled, Irreparable, Repair, RepairStep, cancel_repair};
use crate::state::{MemberRole, Volume};

fn cancelled(plan: &Repair) -> Vec<(NodeId, bool)> {
    plan.cancel.iter().map(|cancelled| (cancelled.target, cancelled.remains_member)).collect()
}

fn in_place(target: NodeId) -> RepairStep {
    RepairStep { target, replaces: None, in_place: true, running: false, problem: None }
}

fn new_replica(target: NodeId, replaces: Option<NodeId>) -> RepairStep {
    RepairStep { replaces, in_place: false, ..in_place(target) }
}

impl World {
    /// Plans a repair and commits it.
    pub(super) fn repair(&mut self, volume: VolumeId) -> Repair {
        let plan = repair(&self.view(), volume).unwrap();
        self.execute(volume, plan)
    }

    pub(super) fn execute(&mut self, volume: VolumeId, plan: Repair) -> Repair {
        for Cancelled { target, .. } in &plan.cancel {
            assert_eq!(self.state.apply(Command::CancelBackfill { volume, target: *target }), Outcome::Done);
        }
        for step in plan.steps.iter().filter(|step| !step.running) {
            let (epoch, target) = (self.state.volumes[&volume].epoch, step.target);
            let done = self.state.apply(match step.in_place {
                true => Command::RepairInPlace { volume, epoch, target },
                false => Command::Backfill { volume, epoch, target, replaces: step.replaces },
            });
            assert_eq!(done, Outcome::Done, "a planned step must apply: {step:?}");
        }
        plan
    }

    /// Makes a server report a complete, sealed replica in the current epoch, modified by `change`.
    fn report_replica(&mut self, node: NodeId, volume: VolumeId, change: impl FnOnce(&mut VolumeReport)) {
        let Volume { epoch, class, .. } = &self.state.volumes[&volume];
        let state = VolumeState::Sealed;
        let mut report = VolumeReport { state, needles: 1, ..empty_report(volume, *epoch, class.size) };
        change(&mut report);
        self.servers.get_mut(&server_number(node)).unwrap().volumes.insert(volume, report);
        self.report(server_number(node));
    }

    /// Sets a server's free space to `bytes` above its reserve and the headroom for writers.
    pub(super) fn set_available_space(&mut self, node: NodeId, bytes: u64) {
        let known = self.servers.get_mut(&server_number(node)).unwrap();
        known.free_bytes = known.reserve_bytes + self.policy.free_bytes_min + bytes;
        self.report(server_number(node));
    }

    /// Advances the time until all servers except `survivors` count as dead.
    fn kill_all_except(&mut self, survivors: &[NodeId]) {
        self.now += HEARTBEAT_TIMEOUT;
        self.paused.extend(self.servers.keys().copied().filter(|n| !survivors.contains(&node_id(*n))));
        survivors.iter().for_each(|node| self.report(server_number(*node)));
    }

    fn members(&self, volume: VolumeId) -> BTreeSet<NodeId> {
        self.state.volumes[&volume].members.iter().map(|member| member.node).collect()
    }

    /// The sources in the backfill command for `target`, if one is due.
    fn sources(&self, target: NodeId) -> Option<Vec<NodeId>> {
        decide(&self.view()).server_commands.into_iter().find_map(|(node, server_command)| {
            match server_command {
                ServerCommand::Backfill { sources, .. } if node == target => {
                    Some(sources.into_iter().map(|peer| peer.node).collect())
                }
                _ => None,
            }
        })
    }
}

/// A sealed volume with two complete replicas. Returns its two members and the remaining servers.
fn with_sealed_volume(servers: u8) -> (World, VolumeId, NodeId, NodeId, Vec<NodeId>) {
    let mut world = World::new(servers, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    let (a, b) = (members[0].node, members[1].node);
    world.change_report(server_number(a), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    assert_eq!(repair(&world.view(), volume).unwrap().complete_replicas, 2);
    let others = (0..servers).map(node_id).filter(|node| ![a, b].contains(node)).collect();
    (world, volume, a, b, others)
}

fn set_incomplete(report: &mut VolumeReport) {
    report.incomplete = true;
}

fn set_read_only(report: &mut VolumeReport) {
    report.read_only_reason = Some("a sync failed".to_owned());
}

fn server_number(node: NodeId) -> u8 {
    (0..20).find(|n| node_id(*n) == node).unwrap()
}

/// A volume that was sealed because the second of its two members died. Returns the survivor and the dead
/// member.
fn with_dead_member(servers: u8) -> (World, VolumeId, NodeId, NodeId) {
    let mut world = World::new(servers, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    let (survivor, dead) = (members[0].node, members[1].node);
    world.paused.insert(server_number(dead));
    world.now += HEARTBEAT_TIMEOUT;
    for n in (0..servers).filter(|n| node_id(*n) != dead) {
        world.report(n);
    }
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    (world, volume, survivor, dead)
}

#[test]
fn dead_member_is_replaced_after_complete_copy() {
    let (mut world, volume, survivor, dead) = with_dead_member(3);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.complete_replicas, plan.target_replicas, plan.steps.len()), (1, 2, 1));
    let step = plan.steps[0].clone();
    assert_eq!((step.replaces, step.in_place, step.running), (Some(dead), false, false));
    assert!(step.target != survivor && step.target != dead);
    let epoch = world.state.volumes[&volume].epoch;
    let command = Command::Repair { volume, epoch, target: step.target, replaces: step.replaces };
    assert_eq!(world.state.apply(command.clone()), Outcome::Done);
    assert!(matches!(world.state.apply(command), Outcome::Refused(_)), "a repeat has no effect");
    let backfilling = &world.state.volumes[&volume];
    assert_eq!(backfilling.members.len(), 3);
    assert_eq!(
        world.state.addresses(backfilling),
        [survivor, dead].map(|n| format!("server-{}", server_number(n)))
    );
    let running = repair(&world.view(), volume).unwrap();
    assert_eq!(running.steps, [RepairStep { running: true, ..step }]);

    // The backfill command lists only live sources.
    let plan = decide(&world.view());
    let backfill = plan.server_commands.iter().find_map(|(node, server_command)| match server_command {
        ServerCommand::Backfill { sources, members, epoch, .. } => {
            Some((*node, sources.clone(), members.clone(), *epoch))
        }
        _ => None,
    });
    let (node, sources, members, epoch) = backfill.unwrap();
    assert_eq!((node, epoch), (step.target, backfilling.epoch));
    assert_eq!(sources.iter().map(|peer| peer.node).collect::<Vec<_>>(), [survivor]);
    assert_eq!(members.iter().map(|peer| peer.node).collect::<Vec<_>>(), [survivor, step.target]);
    // A report that is still backfilling, or has an older epoch, does not finish the repair.
    let class = backfilling.class.size;
    for (epoch, backfilling) in [(epoch, true), (Epoch(epoch.0 - 1), false)] {
        let report =
            VolumeReport { state: VolumeState::Sealed, backfilling, ..empty_report(volume, epoch, class) };
        world.servers.get_mut(&server_number(step.target)).unwrap().volumes.insert(volume, report);
        world.report(server_number(step.target));
        assert!(!decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Backfilled { .. })));
    }
    world.change_report(server_number(step.target), volume, |report| report.epoch = epoch);
    world.settle();
    let done = &world.state.volumes[&volume];
    let nodes: Vec<NodeId> = done.members.iter().map(|m| m.node).collect();
    assert_eq!(nodes, [survivor, step.target]);
    assert!(done.members.iter().all(|m| m.role == MemberRole::Replica) && world.state.jobs.is_empty());
    assert_eq!(repair(&world.view(), volume).unwrap().steps, []);
    // The replaced server is a non-member when it returns.
    let old_reports = world.servers[&server_number(dead)].volumes.clone();
    world.connect(server_number(dead), old_reports);
    let confirmations = confirm(&world.view(), dead, [volume]);
    assert_eq!(confirmations[0].role, None);
}

#[test]
fn dead_target_is_replaced() {
    let (mut world, volume, _, dead) = with_dead_member(5);
    let first = repair(&world.view(), volume).unwrap().steps[0].clone();
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Repair { volume, epoch, target: first.target, replaces: Some(dead) });
    world.now += HEARTBEAT_TIMEOUT;
    for n in (0..5).filter(|n| ![dead, first.target].contains(&node_id(*n))) {
        world.report(n);
    }
    let again = repair(&world.view(), volume).unwrap();
    assert_eq!(cancelled(&again), [(first.target, false)]);
    assert!(again.steps[0].target != first.target && !again.steps[0].running);
    assert_eq!(world.state.apply(Command::CancelBackfill { volume, target: first.target }), Outcome::Done);
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
}

#[test]
fn incomplete_replica_is_repaired_in_place() {
    let mut world = World::new(3, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    world.change_report(server_number(members[0].node), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    world.change_report(server_number(members[1].node), volume, |report| report.incomplete = true);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!(plan.steps, [in_place(members[1].node)]);
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::RepairInPlace { volume, epoch, target: members[1].node });
    let repairing = &world.state.volumes[&volume];
    assert_eq!(repairing.epoch, Epoch(epoch.0 + 1));
    assert!(
        !decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Backfilled { .. })),
        "an outdated report does not finish the backfill"
    );
    let nodes: Vec<_> = members.iter().map(|m| format!("server-{}", server_number(m.node))).collect();
    assert_eq!(world.state.addresses(repairing), nodes, "a member under repair is listed last");
    world.settle();
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
    assert!(world.state.jobs.is_empty());
}

#[test]
fn irreparable_volume_reports_reason() {
    let (mut world, volume, survivor, _) = with_dead_member(2);
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
    assert_eq!(repair(&world.view(), VolumeId(9999)), Err(Irreparable::Unknown));
    world.now += HEARTBEAT_TIMEOUT;
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoSource));
    let healthy = World::new(3, 2);
    let open = *healthy.state.volumes.keys().next().unwrap();
    assert_eq!(repair(&healthy.view(), open), Err(Irreparable::NotSealed));
    // The state machine protects the last replica regardless of the planner.
    let other = world.state.volumes[&volume].members.iter().find(|m| m.node != survivor).unwrap().node;
    let epoch = world.state.volumes[&volume].epoch;
    let done = world.state.apply(Command::RepairInPlace { volume, epoch, target: survivor });
    assert_eq!(done, Outcome::Done);
    let epoch = world.state.volumes[&volume].epoch;
    let replaced = Command::Repair { volume, epoch, target: node_id(9), replaces: Some(survivor) };
    world.state.apply(Command::Register { node: node_id(9), info: node_info(9) });
    assert!(
        matches!(world.state.apply(replaced), Outcome::Refused(_)),
        "the member is being repaired in place"
    );
    let replaced = Command::Repair { volume, epoch, target: node_id(9), replaces: Some(other) };
    assert!(matches!(world.state.apply(replaced), Outcome::Refused(_)), "no source would remain");
}

#[test]
fn missed_seal_is_confirmed_without_backfill() {
    let (mut world, volume, survivor, dead) = with_dead_member(3);
    // It returns with its old epoch and has not been confirmed yet.
    let old_reports = world.servers[&server_number(dead)].volumes.clone();
    world.connect(server_number(dead), old_reports);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!(
        (plan.complete_replicas, plan.steps.len()),
        (1, 0),
        "the returned replica is not counted as complete, but needs no backfill"
    );
    let confirmations = confirm(&world.view(), dead, [volume]);
    assert_eq!(
        (confirmations[0].epoch, confirmations[0].state, confirmations[0].role),
        (Epoch(2), VolumeState::Sealed, Some(MemberRole::Replica))
    );
    // When it is the only replica left, it counts as present rather than lost.
    world.now += HEARTBEAT_TIMEOUT;
    world.report(server_number(dead));
    let plan = repair(&world.view(), volume);
    assert_eq!(plan.map(|plan| plan.steps.len()), Err(Irreparable::NoTarget), "{survivor} is gone");
}

#[test]
fn failing_target_is_replaced() {
    let (mut world, volume, _, dead) = with_dead_member(5);
    let first = repair(&world.view(), volume).unwrap().steps[0].clone();
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Repair { volume, epoch, target: first.target, replaces: Some(dead) });
    let backfilling =
        VolumeReport { backfilling: true, ..empty_report(volume, Epoch(epoch.0 + 1), SizeClass::Small) };
    world.servers.get_mut(&server_number(first.target)).unwrap().volumes.insert(volume, backfilling);
    world.report(server_number(first.target));
    let running = repair(&world.view(), volume).unwrap();
    assert!(running.cancel.is_empty() && running.steps == [RepairStep { running: true, ..first.clone() }]);
    let report_failures = |world: &mut World, times| {
        world.change_report(server_number(first.target), volume, |report| {
            report.backfill_problem = Some("a write failed".to_owned());
            report.backfill_failures = times;
        });
    };
    // A transient failure, or a failure of a source, does not change the target.
    report_failures(&mut world, FILL_FAILURES_MAX - 1);
    let running = repair(&world.view(), volume).unwrap();
    assert!(running.cancel.is_empty() && running.steps[0].problem.as_deref() == Some("a write failed"));
    report_failures(&mut world, FILL_FAILURES_MAX);
    let again = repair(&world.view(), volume).unwrap();
    assert!(!again.all_incomplete, "one replica is complete");
    assert_eq!((cancelled(&again), again.steps.len()), (vec![(first.target, false)], 1));
    assert_eq!(again.cancel[0].reason, "a write failed");
    assert!(again.steps[0].target != first.target && again.steps[0].replaces == Some(dead));
    // If all other replicas are incomplete, the target may hold the last copy of a needle.
    let survivor = world.state.volumes[&volume].members[0].node;
    world.change_report(server_number(survivor), volume, |report| report.incomplete = true);
    assert!(repair(&world.view(), volume).unwrap().cancel.is_empty());
}

/// Runs one operator repair and returns its target, which then holds the needles of all replicas.
fn repair_once(
    world: &mut World,
    volume: VolumeId,
    needles_by_server: &mut BTreeMap<NodeId, BTreeSet<u64>>,
) -> NodeId {
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!(
        (plan.complete_replicas, plan.all_incomplete, plan.steps.len()),
        (0, true, 1),
        "one at a time"
    );
    let target = plan.steps[0].target;
    for step in plan.steps {
        let epoch = world.state.volumes[&volume].epoch;
        assert!(step.in_place);
        let done = world.state.apply(Command::RepairInPlace { volume, epoch, target: step.target });
        assert_eq!(done, Outcome::Done, "a planned step must apply");
    }
    world.settle();
    assert!(world.state.jobs.is_empty());
    let all: BTreeSet<u64> = needles_by_server.values().flatten().copied().collect();
    needles_by_server.insert(target, all.clone());
    world.change_report(server_number(target), volume, |report| {
        (report.incomplete, report.needles) = (true, all.len() as u64);
    });
    target
}

#[test]
fn incomplete_replicas_copy_from_each_other() {
    let mut world = World::new(3, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    world.change_report(server_number(members[0].node), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    // Both replicas had a torn tail truncated, so each is missing a needle that the other has.
    let mut needles_by_server = BTreeMap::new();
    for (member, needles) in members.iter().zip([BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])]) {
        world.change_report(server_number(member.node), volume, |report| {
            (report.incomplete, report.needles) = (true, needles.len() as u64);
        });
        needles_by_server.insert(member.node, needles);
    }
    let first = repair_once(&mut world, volume, &mut needles_by_server);
    let second = repair_once(&mut world, volume, &mut needles_by_server);
    assert_ne!(first, second);
    assert!(needles_by_server.values().all(|needles| needles.len() == 4), "{needles_by_server:?}");
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
}

#[test]
fn absent_member_is_kept_if_survivor_is_incomplete() {
    // After all servers were killed, A has lost its tail and B is not back yet.
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.report_replica(a, volume, set_incomplete);
    world.kill_all_except(&[a, others[0]]);
    let plan = world.repair(volume);
    assert!(plan.all_incomplete);
    assert_eq!(plan.steps, [new_replica(others[0], None)], "a replica is added and none is replaced");
    world.report_replica(others[0], volume, set_incomplete);
    world.paused.insert(server_number(others[0]));
    world.settle();
    assert_eq!(world.members(volume), BTreeSet::from([a, b, others[0]]));
    assert_eq!(world.state.backfills(volume).count(), 0);
    assert_eq!(
        repair(&world.view(), volume).unwrap().steps,
        [in_place(a)],
        "the replicas copy from each other"
    );
    // B returns complete, and the others catch up from it.
    world.paused.remove(&server_number(b));
    let old_reports = world.servers[&server_number(b)].volumes.clone();
    world.connect(server_number(b), old_reports);
    world.report_replica(b, volume, |_| {});
    let plan = world.repair(volume);
    assert!(!plan.all_incomplete && plan.complete_replicas == 1);
    assert_eq!(plan.steps, [in_place(a), in_place(others[0])]);
    assert_eq!(world.sources(a), Some(vec![b]));
}

#[test]
fn incomplete_target_replaces_no_member() {
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.kill_all_except(&[a, others[0]]);
    let plan = world.repair(volume);
    assert_eq!(plan.steps, [new_replica(others[0], Some(b))]);
    // One needle was unreadable on A, and B may have it.
    world.report_replica(others[0], volume, set_incomplete);
    world.paused.insert(server_number(others[0]));
    world.settle();
    assert_eq!(world.members(volume), BTreeSet::from([a, b, others[0]]));
    let roles: Vec<MemberRole> = world.state.volumes[&volume].members.iter().map(|m| m.role).collect();
    assert_eq!(roles, [MemberRole::Replica; 3]);
    assert_eq!(world.state.backfills(volume).count(), 0);
}

#[test]
fn in_place_repair_survives_server_outage() {
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.report_replica(a, volume, set_incomplete);
    world.report_replica(b, volume, |report| {
        set_incomplete(report);
        report.needles = 5;
    });
    let plan = world.repair(volume);
    assert_eq!(plan.steps, [in_place(a)], "the smallest replica goes first");
    world.kill_all_except(&[b, others[0]]);
    let again = world.repair(volume);
    assert!(again.cancel.is_empty(), "{again:?}");
    assert_eq!(again.steps[0].problem.as_deref(), Some("its server does not respond"));
    assert!(world.members(volume).is_superset(&BTreeSet::from([a, b])));
}

#[test]
fn in_place_target_stays_when_source_dies() {
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.report_replica(b, volume, set_incomplete);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    world.report_replica(b, volume, |report| {
        set_incomplete(report);
        report.backfilling = true;
    });
    // A's disk fails permanently.
    world.kill_all_except(&[b, others[0]]);
    let addresses = world.state.addresses(&world.state.volumes[&volume]);
    assert!(
        addresses.contains(&format!("server-{}", server_number(b))),
        "it still serves reads: {addresses:?}"
    );
    let plan = world.repair(volume);
    assert_eq!(cancelled(&plan), [(b, true)]);
    assert_eq!(plan.steps, [new_replica(others[0], None)]);
    assert!(world.members(volume).contains(&b));
    let member = world.state.volumes[&volume].members.iter().find(|m| m.node == b).unwrap();
    assert_eq!(member.role, MemberRole::Replica);
    assert_eq!(world.sources(others[0]), Some(vec![b]));
}

#[test]
fn read_only_replica_can_be_a_source() {
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.report_replica(a, volume, set_read_only);
    world.kill_all_except(&[a, others[0]]);
    let plan = world.repair(volume);
    assert!(!plan.all_incomplete && plan.complete_replicas == 0);
    assert_eq!(plan.steps[0], new_replica(others[0], Some(b)));
    assert_eq!(world.sources(others[0]), Some(vec![a]));
}

#[test]
fn replica_is_rebuilt_in_place_without_other_target() {
    // There are as many servers as replicas, and a sync has failed on one.
    let (mut world, volume, a, b, _) = with_sealed_volume(2);
    world.report_replica(b, volume, set_read_only);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    // The server reports its old file until the rebuild finishes.
    world.report_replica(b, volume, |report| {
        set_read_only(report);
        report.backfilling = true;
    });
    assert!(repair(&world.view(), volume).unwrap().steps[0].running);
    world.settle();
    world.report_replica(a, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().complete_replicas, 2);
    assert_eq!(world.state.backfills(volume).count(), 0);

    // Both are corrupt in different places. They are rebuilt one at a time, each from the other.
    world.report_replica(a, volume, set_read_only);
    world.report_replica(b, volume, set_read_only);
    let plan = world.repair(volume);
    assert_eq!(plan.steps.len(), 1, "{plan:?}");
    let first = plan.steps[0].target;
    world.settle();
    let plan = world.repair(volume);
    assert_eq!((plan.complete_replicas, plan.steps.len()), (1, 1));
    assert_ne!(plan.steps[0].target, first);
    world.settle();
    world.report_replica(first, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().complete_replicas, 2);

    // The other server is permanently gone, so the replica is rebuilt from its own readable needles.
    world.report_replica(a, volume, set_read_only);
    world.kill_all_except(&[a]);
    assert_eq!(world.repair(volume).steps, [in_place(a)]);
    assert_eq!(world.sources(a), Some(vec![]));

    // A server that has lost only this volume.
    let (mut world, volume, a, b, _) = with_sealed_volume(2);
    world.servers.get_mut(&server_number(b)).unwrap().volumes.remove(&volume);
    world.report(server_number(b));
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    world.settle();
    world.report_replica(a, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().complete_replicas, 2);
}

#[test]
fn backfill_starts_when_its_source_becomes_available() {
    // The only live server has an unwritable file. Its rebuild may or may not have started.
    for has_begun in [true, false] {
        let (mut world, volume, a, b, others) = with_sealed_volume(3);
        world.report_replica(a, volume, set_read_only);
        world.kill_all_except(&[a]);
        assert_eq!(world.repair(volume).steps, [in_place(a)]);
        let start_epoch = world.state.volumes[&volume].epoch;
        world.report_replica(a, volume, |report| {
            set_read_only(report);
            report.backfilling = has_begun;
        });
        // A second server connects and becomes another target.
        world.paused.remove(&server_number(others[0]));
        world.connect(server_number(others[0]), BTreeMap::new());
        let plan = world.repair(volume);
        let replaces = (!has_begun).then_some(b);
        assert_eq!(plan.steps[1..], [new_replica(others[0], replaces)]);
        assert_eq!(world.sources(others[0]), None, "no source is available yet");
        // The first rebuild finishes, in the epoch in which it started.
        world.report_replica(a, volume, |report| report.epoch = start_epoch);
        world.settle();
        assert_eq!(world.state.backfills(volume).count(), 0, "begun: {has_begun}");
        assert!(world.members(volume).is_superset(&BTreeSet::from([a, others[0]])));
        assert_eq!(repair(&world.view(), volume).unwrap().complete_replicas, 2);
    }
}

#[test]
fn rebuild_needs_free_space() {
    // There are as many servers as replicas. A sync has failed on one whose disk is nearly full.
    let (mut world, volume, a, b, _) = with_sealed_volume(2);
    world.report_replica(a, volume, |report| report.size_bytes = 10 * GIB);
    world.report_replica(b, volume, set_read_only);
    world.set_available_space(b, 10 * GIB - 1);
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
    world.set_available_space(b, 10 * GIB);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    let is_sent = |(node, server_command): &(NodeId, ServerCommand)| {
        *node == b
            && matches!(server_command, ServerCommand::Backfill { size_bytes, .. } if *size_bytes == 10 * GIB)
    };
    assert!(
        decide(&world.view()).server_commands.iter().any(is_sent),
        "the target checks its free space too"
    );
    // The rebuild itself uses up the free space, which is no reason to cancel it.
    world.set_available_space(b, 0);
    world.report_replica(b, volume, |report| {
        set_read_only(report);
        report.backfilling = true;
    });
    assert!(repair(&world.view(), volume).unwrap().steps[0].running);
    // Other writes have used space too, so the rebuild cannot finish.
    world.report_replica(b, volume, |report| {
        set_read_only(report);
        report.backfill_failures = 1;
        report.backfill_problem = Some("no space".to_owned());
    });
    let plan = world.repair(volume);
    assert_eq!((cancelled(&plan), plan.steps.len()), (vec![(b, true)], 0));
    assert_eq!(plan.cancel[0].reason, "no space");
    assert!(world.state.volumes[&volume].members.iter().all(|member| member.role == MemberRole::Replica));
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
}

#[test]
fn repair_is_cancelled_only_without_data_loss() {
    let (mut world, volume, a, b, _) = with_sealed_volume(2);
    assert_eq!(cancel_repair(&world.view(), volume).unwrap().cancel, [], "no repair is in progress");
    world.report_replica(b, volume, set_read_only);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    let plan = cancel_repair(&world.view(), volume).unwrap();
    let plan = world.execute(volume, plan);
    assert_eq!((cancelled(&plan), plan.steps.len()), (vec![(b, true)], 0));
    assert_eq!((world.members(volume), world.state.jobs.len()), (BTreeSet::from([a, b]), 0));
    assert!(world.state.volumes[&volume].members.iter().all(|member| member.role == MemberRole::Replica));

    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.kill_all_except(&[a, others[0]]);
    assert_eq!(world.repair(volume).steps, [new_replica(others[0], Some(b))]);
    world.report_replica(a, volume, set_incomplete);
    let plan = cancel_repair(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "it may have what A has lost: {plan:?}");
    world.report_replica(a, volume, |_| {});
    let plan = cancel_repair(&world.view(), volume).unwrap();
    assert_eq!(cancelled(&world.execute(volume, plan)), [(others[0], false)]);
    assert_eq!(world.members(volume), BTreeSet::from([a, b]));
}

#[test]
fn repair_waits_for_pending_reports() {
    let (mut world, volume, a, b, others) = with_sealed_volume(4);
    world.live.reset(world.now);
    let deliver_report = |world: &mut World, node: NodeId| {
        let old_reports = world.servers[&server_number(node)].volumes.clone();
        world.connect(server_number(node), old_reports);
    };
    [a, others[0], others[1]].into_iter().for_each(|node| deliver_report(&mut world, node));
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::ReportPending));
    deliver_report(&mut world, b);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.complete_replicas, plan.steps), (2, vec![]));

    // B dies and a new replica is started. The target reconnects just after the backfill begins.
    world.kill_all_except(&[a, others[0], others[1]]);
    let target = world.repair(volume).steps[0].target;
    let (commands, _commands) = mpsc::channel(100);
    world.live.connect(target, commands, world.now);
    assert_eq!(
        repair(&world.view(), volume),
        Err(Irreparable::ReportPending),
        "the backfill is not cancelled"
    );
    deliver_report(&mut world, target);
    let plan = repair(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "{plan:?}");
}

#[test]
fn target_is_kept_without_alternative() {
    let (mut world, volume, a, b, others) = with_sealed_volume(3);
    world.kill_all_except(&[a, others[0]]);
    assert_eq!(world.repair(volume).steps, [new_replica(others[0], Some(b))]);
    world.kill_all_except(&[a]);
    let again = repair(&world.view(), volume).unwrap();
    assert!(again.cancel.is_empty(), "the backfill resumes when the target returns: {again:?}");
    assert!(again.steps[0].running && again.steps[0].problem.is_some());
}

#[test]
fn volume_with_incomplete_replica_is_sealed() {
    let mut world = World::new(3, 2);
    let volume = world.leased(&[])[0];
    let member = world.state.volumes[&volume].members[1].node;
    world.change_report(server_number(member), volume, set_incomplete);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!(repair(&world.view(), volume).unwrap().steps, [in_place(member)]);
    // A sole replica has nothing to be compared with, so it is not sealed.
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    world.change_report(0, volume, set_incomplete);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Writable);
}

#[test]
fn failed_creation_is_abandoned() {
    for is_dead in [true, false] {
        let mut world = World::new(3, 2);
        let before: BTreeSet<VolumeId> = world.state.volumes.keys().copied().collect();
        world.paused.insert(2);
        let nodes = vec![node_id(0), node_id(2)];
        let class = world.state.volumes.values().next().unwrap().class.clone();
        world.state.apply(Command::Create(vec![crate::state::NewVolume { class, nodes }]));
        world.settle();
        let stuck: Vec<VolumeId> =
            world.state.volumes.keys().copied().filter(|volume| !before.contains(volume)).collect();
        assert_eq!(stuck.len(), 1);
        assert_eq!(repair(&world.view(), stuck[0]), Err(Irreparable::NotOpened));
        if is_dead {
            world.kill_all_except(&[node_id(0), node_id(1)]);
        } else {
            let deadline = world.now + VOLUME_CREATE_TIMEOUT;
            while world.now < deadline {
                assert!(world.state.volumes.contains_key(&stuck[0]));
                world.now += HEARTBEAT_TIMEOUT / 2;
                (0..3).for_each(|n| world.report(n));
                world.step();
            }
        }
        world.settle();
        assert!(!world.state.volumes.contains_key(&stuck[0]), "dead: {is_dead}");
        let late = world.state.apply(Command::Opened { volume: stuck[0], epoch: Epoch(1) });
        assert!(matches!(late, Outcome::Refused(_)));
    }
}

#[test]
fn running_backfills_count_against_free_space() {
    // Two volumes have lost the same server, and the only possible target has space for one of them.
    let (mut world, first, a, b, others) = with_sealed_volume(3);
    let is_on_a_and_b = |volume: &Volume| volume.members.iter().all(|member| [a, b].contains(&member.node));
    let mut candidates =
        world.state.volumes.iter().filter(|(id, volume)| **id != first && is_on_a_and_b(volume));
    let second = *candidates.next().unwrap().0;
    world.change_report(server_number(a), second, |report| report.state = VolumeState::Sealed);
    world.settle();
    for volume in [first, second] {
        world.report_replica(a, volume, |report| report.size_bytes = 10 * GIB);
    }
    world.kill_all_except(&[a, others[0]]);
    world.set_available_space(others[0], 19 * GIB);
    assert_eq!(world.repair(first).steps, [new_replica(others[0], Some(b))]);
    assert_eq!(repair(&world.view(), second), Err(Irreparable::NoTarget));
    world.set_available_space(others[0], 20 * GIB);
    assert_eq!(world.repair(second).steps, [new_replica(others[0], Some(b))]);
}

#[test]
fn backfill_without_space_moves_to_another_server() {
    let (mut world, volume, a, b, others) = with_sealed_volume(4);
    world.report_replica(a, volume, |report| report.size_bytes = 10 * GIB);
    world.kill_all_except(&[a, others[0], others[1]]);
    let target = world.repair(volume).steps[0].target;
    let other = others.into_iter().find(|node| *node != target).unwrap();
    world.report_replica(target, volume, |report| {
        (report.backfilling, report.backfill_failures, report.size_bytes) = (true, 1, GIB);
    });
    world.set_available_space(target, 9 * GIB);
    assert!(repair(&world.view(), volume).unwrap().steps[0].running, "the remaining data fits");
    world.set_available_space(target, 9 * GIB - 1);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((cancelled(&plan), plan.steps), (vec![(target, false)], vec![new_replica(other, Some(b))]));
    assert_eq!(plan.cancel[0].reason, "its disk does not have enough free space");
    world.set_available_space(other, 10 * GIB - 1);
    let plan = repair(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "no other server could take over: {plan:?}");
}
