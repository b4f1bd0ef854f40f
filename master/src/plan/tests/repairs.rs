//! Tests of repairs that restore a sealed volume's replica count.

use hay_common::limits::FILL_FAILURES_MAX;

use super::*;
use crate::limits::VOLUME_CREATE_PATIENCE;
use crate::plan::{Cancelled, Irreparable, Repair, RepairStep, give_up, repair};
use crate::state::{Part, Volume};

fn cancelled(plan: &Repair) -> Vec<(NodeId, bool)> {
    plan.cancel.iter().map(|cancelled| (cancelled.target, cancelled.stays)).collect()
}

fn in_place(target: NodeId) -> RepairStep {
    RepairStep { target, replaces: None, in_place: true, running: false, problem: None }
}

fn other_copy(target: NodeId, replaces: Option<NodeId>) -> RepairStep {
    RepairStep { replaces, in_place: false, ..in_place(target) }
}

impl World {
    /// Plans a repair and commits it.
    pub(super) fn repair(&mut self, volume: VolumeId) -> Repair {
        let plan = repair(&self.view(), volume).unwrap();
        self.carry_out(volume, plan)
    }

    pub(super) fn carry_out(&mut self, volume: VolumeId, plan: Repair) -> Repair {
        for Cancelled { target, .. } in &plan.cancel {
            assert_eq!(self.state.apply(Command::CancelFill { volume, target: *target }), Outcome::Done);
        }
        for step in plan.steps.iter().filter(|step| !step.running) {
            let (epoch, target) = (self.state.volumes[&volume].epoch, step.target);
            let done = self.state.apply(match step.in_place {
                true => Command::Complete { volume, epoch, target },
                false => Command::Fill { volume, epoch, target, replaces: step.replaces },
            });
            assert_eq!(done, Outcome::Done, "what is planned can be done: {step:?}");
        }
        plan
    }

    /// Makes a server report a complete, sealed replica in the current epoch, modified by `change`.
    fn says(&mut self, node: NodeId, volume: VolumeId, change: impl FnOnce(&mut VolumeReport)) {
        let Volume { epoch, class, .. } = &self.state.volumes[&volume];
        let state = VolumeState::Sealed;
        let mut report = VolumeReport { state, needles: 1, ..fresh(volume, *epoch, class.size) };
        change(&mut report);
        self.servers.get_mut(&server(node)).unwrap().volumes.insert(volume, report);
        self.report(server(node));
    }

    /// Sets a server's free space to `bytes` above its reserve and the headroom for writers.
    pub(super) fn has_room(&mut self, node: NodeId, bytes: u64) {
        let known = self.servers.get_mut(&server(node)).unwrap();
        known.free_bytes = known.reserve_bytes + self.policy.free_bytes_min + bytes;
        self.report(server(node));
    }

    /// Advances the time until all servers except `living` count as dead.
    fn die(&mut self, living: &[NodeId]) {
        self.now += HEARTBEAT_TIMEOUT;
        self.paused.extend(self.servers.keys().copied().filter(|n| !living.contains(&id(*n))));
        living.iter().for_each(|node| self.report(server(*node)));
    }

    fn members(&self, volume: VolumeId) -> BTreeSet<NodeId> {
        self.state.volumes[&volume].members.iter().map(|member| member.node).collect()
    }

    /// The sources in the fill command for `target`, if one is due.
    fn sources(&self, target: NodeId) -> Option<Vec<NodeId>> {
        decide(&self.view()).down.into_iter().find_map(|(node, down)| match down {
            Down::Fill { sources, .. } if node == target => {
                Some(sources.into_iter().map(|peer| peer.node).collect())
            }
            _ => None,
        })
    }
}

/// A sealed volume with two complete replicas. Returns its two members and the remaining servers.
fn sealed(servers: u8) -> (World, VolumeId, NodeId, NodeId, Vec<NodeId>) {
    let mut world = World::new(servers, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    let (a, b) = (members[0].node, members[1].node);
    world.change(server(a), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    assert_eq!(repair(&world.view(), volume).unwrap().whole, 2);
    let others = (0..servers).map(id).filter(|node| ![a, b].contains(node)).collect();
    (world, volume, a, b, others)
}

fn lacks(report: &mut VolumeReport) {
    report.incomplete = true;
}

fn unfit(report: &mut VolumeReport) {
    report.read_only_reason = Some("a sync failed".to_owned());
}

fn server(node: NodeId) -> u8 {
    (0..20).find(|n| id(*n) == node).unwrap()
}

/// A volume that was sealed because the second of its two members died. Returns the survivor and the dead
/// member.
fn with_a_dead_member(servers: u8) -> (World, VolumeId, NodeId, NodeId) {
    let mut world = World::new(servers, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    let (left, dead) = (members[0].node, members[1].node);
    world.paused.insert(server(dead));
    world.now += HEARTBEAT_TIMEOUT;
    for n in (0..servers).filter(|n| id(*n) != dead) {
        world.report(n);
    }
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    (world, volume, left, dead)
}

#[test]
fn a_dead_members_place_is_taken_once_the_copy_is_whole() {
    let (mut world, volume, left, dead) = with_a_dead_member(3);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.wanted, plan.steps.len()), (1, 2, 1));
    let step = plan.steps[0].clone();
    assert_eq!((step.replaces, step.in_place, step.running), (Some(dead), false, false));
    assert!(step.target != left && step.target != dead);
    let epoch = world.state.volumes[&volume].epoch;
    let command = Command::Repair { volume, epoch, target: step.target, replaces: step.replaces };
    assert_eq!(world.state.apply(command.clone()), Outcome::Done);
    assert!(matches!(world.state.apply(command), Outcome::Refused(_)), "once");
    let filling = &world.state.volumes[&volume];
    assert_eq!(filling.members.len(), 3);
    assert_eq!(world.state.addresses(filling), [left, dead].map(|n| format!("server-{}", server(n))));
    let running = repair(&world.view(), volume).unwrap();
    assert_eq!(running.steps, [RepairStep { running: true, ..step }]);

    // The fill command lists only live sources.
    let plan = decide(&world.view());
    let fill = plan.down.iter().find_map(|(node, down)| match down {
        Down::Fill { sources, members, epoch, .. } => Some((*node, sources.clone(), members.clone(), *epoch)),
        _ => None,
    });
    let (node, sources, members, epoch) = fill.unwrap();
    assert_eq!((node, epoch), (step.target, filling.epoch));
    assert_eq!(sources.iter().map(|peer| peer.node).collect::<Vec<_>>(), [left]);
    assert_eq!(members.iter().map(|peer| peer.node).collect::<Vec<_>>(), [left, step.target]);
    // A report that is still filling, or has an older epoch, does not finish the repair.
    let class = filling.class.size;
    for (epoch, filling) in [(epoch, true), (Epoch(epoch.0 - 1), false)] {
        let report = VolumeReport { state: VolumeState::Sealed, filling, ..fresh(volume, epoch, class) };
        world.servers.get_mut(&server(step.target)).unwrap().volumes.insert(volume, report);
        world.report(server(step.target));
        assert!(!decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Filled { .. })));
    }
    world.change(server(step.target), volume, |report| report.epoch = epoch);
    world.settle();
    let done = &world.state.volumes[&volume];
    let nodes: Vec<NodeId> = done.members.iter().map(|m| m.node).collect();
    assert_eq!(nodes, [left, step.target]);
    assert!(done.members.iter().all(|m| m.part == Part::Replica) && world.state.jobs.is_empty());
    assert_eq!(repair(&world.view(), volume).unwrap().steps, []);
    // The replaced server is a non-member when it returns.
    let had = world.servers[&server(dead)].volumes.clone();
    world.connect(server(dead), had);
    let told = confirm(&world.view(), dead, [volume]);
    assert_eq!(told[0].part, None);
}

#[test]
fn a_target_that_dies_gives_way_to_another() {
    let (mut world, volume, _, dead) = with_a_dead_member(5);
    let first = repair(&world.view(), volume).unwrap().steps[0].clone();
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Repair { volume, epoch, target: first.target, replaces: Some(dead) });
    world.now += HEARTBEAT_TIMEOUT;
    for n in (0..5).filter(|n| ![dead, first.target].contains(&id(*n))) {
        world.report(n);
    }
    let again = repair(&world.view(), volume).unwrap();
    assert_eq!(cancelled(&again), [(first.target, false)]);
    assert!(again.steps[0].target != first.target && !again.steps[0].running);
    assert_eq!(world.state.apply(Command::CancelFill { volume, target: first.target }), Outcome::Done);
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
}

#[test]
fn what_lacks_needles_is_completed_where_it_is() {
    let mut world = World::new(3, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    world.change(server(members[0].node), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    world.change(server(members[1].node), volume, |report| report.incomplete = true);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!(plan.steps, [in_place(members[1].node)]);
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Complete { volume, epoch, target: members[1].node });
    let now = &world.state.volumes[&volume];
    assert_eq!(now.epoch, Epoch(epoch.0 + 1));
    assert!(
        !decide(&world.view()).commands.iter().any(|c| matches!(c, Command::Filled { .. })),
        "the old report"
    );
    let nodes: Vec<_> = members.iter().map(|m| format!("server-{}", server(m.node))).collect();
    assert_eq!(world.state.addresses(now), nodes, "what is being completed is read from, last");
    world.settle();
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
    assert!(world.state.jobs.is_empty());
}

#[test]
fn what_can_not_be_repaired_says_why() {
    let (mut world, volume, left, _) = with_a_dead_member(2);
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
    assert_eq!(repair(&world.view(), VolumeId(9999)), Err(Irreparable::Unknown));
    world.now += HEARTBEAT_TIMEOUT;
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoSource));
    let whole = World::new(3, 2);
    let open = *whole.state.volumes.keys().next().unwrap();
    assert_eq!(repair(&whole.view(), open), Err(Irreparable::NotSealed));
    // The state machine protects the last replica regardless of the planner.
    let other = world.state.volumes[&volume].members.iter().find(|m| m.node != left).unwrap().node;
    let epoch = world.state.volumes[&volume].epoch;
    let done = world.state.apply(Command::Complete { volume, epoch, target: left });
    assert_eq!(done, Outcome::Done);
    let epoch = world.state.volumes[&volume].epoch;
    let replaced = Command::Repair { volume, epoch, target: id(9), replaces: Some(left) };
    world.state.apply(Command::Register { node: id(9), info: info(9) });
    assert!(matches!(world.state.apply(replaced), Outcome::Refused(_)), "it is being completed");
    let replaced = Command::Repair { volume, epoch, target: id(9), replaces: Some(other) };
    assert!(matches!(world.state.apply(replaced), Outcome::Refused(_)), "nobody would be left to copy from");
}

#[test]
fn a_replica_that_has_missed_a_seal_is_told_and_not_filled() {
    let (mut world, volume, left, dead) = with_a_dead_member(3);
    // It returns with its old epoch and has not been confirmed yet.
    let had = world.servers[&server(dead)].volumes.clone();
    world.connect(server(dead), had);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.steps.len()), (1, 0), "no source yet, and nothing to copy either");
    let told = confirm(&world.view(), dead, [volume]);
    assert_eq!(
        (told[0].epoch, told[0].state, told[0].part),
        (Epoch(2), VolumeState::Sealed, Some(Part::Replica))
    );
    // When it is the only replica left, it counts as present rather than lost.
    world.now += HEARTBEAT_TIMEOUT;
    world.report(server(dead));
    let plan = repair(&world.view(), volume);
    assert_eq!(plan.map(|plan| plan.steps.len()), Err(Irreparable::NoTarget), "{left} is gone");
}

#[test]
fn a_target_that_can_not_be_filled_gives_way_to_another() {
    let (mut world, volume, _, dead) = with_a_dead_member(5);
    let first = repair(&world.view(), volume).unwrap().steps[0].clone();
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Repair { volume, epoch, target: first.target, replaces: Some(dead) });
    let filling = VolumeReport { filling: true, ..fresh(volume, Epoch(epoch.0 + 1), SizeClass::Small) };
    world.servers.get_mut(&server(first.target)).unwrap().volumes.insert(volume, filling);
    world.report(server(first.target));
    let running = repair(&world.view(), volume).unwrap();
    assert!(running.cancel.is_empty() && running.steps == [RepairStep { running: true, ..first.clone() }]);
    let fails = |world: &mut World, times| {
        world.change(server(first.target), volume, |report| {
            report.fill_problem = Some("a write failed".to_owned());
            report.fill_failures = times;
        });
    };
    // A transient failure, or a failure of a source, does not change the target.
    fails(&mut world, FILL_FAILURES_MAX - 1);
    let running = repair(&world.view(), volume).unwrap();
    assert!(running.cancel.is_empty() && running.steps[0].problem.as_deref() == Some("a write failed"));
    fails(&mut world, FILL_FAILURES_MAX);
    let again = repair(&world.view(), volume).unwrap();
    assert!(!again.unsure, "a copy is sound");
    assert_eq!((cancelled(&again), again.steps.len()), (vec![(first.target, false)], 1));
    assert_eq!(again.cancel[0].reason, "a write failed");
    assert!(again.steps[0].target != first.target && again.steps[0].replaces == Some(dead));
    // If all other replicas are incomplete, the target may hold the last copy of a needle.
    let left = world.state.volumes[&volume].members[0].node;
    world.change(server(left), volume, |report| report.incomplete = true);
    assert!(repair(&world.view(), volume).unwrap().cancel.is_empty());
}

/// Runs one operator repair and returns its target, which then holds the needles of all replicas.
fn repair_once(world: &mut World, volume: VolumeId, held: &mut BTreeMap<NodeId, BTreeSet<u64>>) -> NodeId {
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.unsure, plan.steps.len()), (0, true, 1), "one at a time");
    let target = plan.steps[0].target;
    for step in plan.steps {
        let epoch = world.state.volumes[&volume].epoch;
        assert!(step.in_place);
        let done = world.state.apply(Command::Complete { volume, epoch, target: step.target });
        assert_eq!(done, Outcome::Done, "what is planned can be done");
    }
    world.settle();
    assert!(world.state.jobs.is_empty());
    let all: BTreeSet<u64> = held.values().flatten().copied().collect();
    held.insert(target, all.clone());
    world.change(server(target), volume, |report| {
        (report.incomplete, report.needles) = (true, all.len() as u64);
    });
    target
}

#[test]
fn two_replicas_that_lack_needles_complete_each_other() {
    let mut world = World::new(3, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    world.change(server(members[0].node), volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    // Both replicas had a torn tail truncated, so each is missing a needle that the other has.
    let mut held = BTreeMap::new();
    for (member, needles) in members.iter().zip([BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])]) {
        world.change(server(member.node), volume, |report| {
            (report.incomplete, report.needles) = (true, needles.len() as u64);
        });
        held.insert(member.node, needles);
    }
    let first = repair_once(&mut world, volume, &mut held);
    let second = repair_once(&mut world, volume, &mut held);
    assert_ne!(first, second);
    assert!(held.values().all(|needles| needles.len() == 4), "{held:?}");
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
}

#[test]
fn the_only_copy_of_a_needle_may_be_the_one_that_is_away() {
    // After all servers were killed, A has lost its tail and B is not back yet.
    let (mut world, volume, a, b, others) = sealed(3);
    world.says(a, volume, lacks);
    world.die(&[a, others[0]]);
    let plan = world.repair(volume);
    assert!(plan.unsure);
    assert_eq!(plan.steps, [other_copy(others[0], None)], "a copy more, in nobody's place");
    world.says(others[0], volume, lacks);
    world.paused.insert(server(others[0]));
    world.settle();
    assert_eq!(world.members(volume), BTreeSet::from([a, b, others[0]]));
    assert_eq!(world.state.fills(volume).count(), 0);
    assert_eq!(repair(&world.view(), volume).unwrap().steps, [in_place(a)], "they complete each other");
    // B returns complete, and the others catch up from it.
    world.paused.remove(&server(b));
    let had = world.servers[&server(b)].volumes.clone();
    world.connect(server(b), had);
    world.says(b, volume, |_| {});
    let plan = world.repair(volume);
    assert!(!plan.unsure && plan.whole == 1);
    assert_eq!(plan.steps, [in_place(a), in_place(others[0])]);
    assert_eq!(world.sources(a), Some(vec![b]));
}

#[test]
fn a_copy_that_lacks_needles_takes_nobodys_place() {
    let (mut world, volume, a, b, others) = sealed(3);
    world.die(&[a, others[0]]);
    let plan = world.repair(volume);
    assert_eq!(plan.steps, [other_copy(others[0], Some(b))]);
    // One needle was unreadable on A, and B may have it.
    world.says(others[0], volume, lacks);
    world.paused.insert(server(others[0]));
    world.settle();
    assert_eq!(world.members(volume), BTreeSet::from([a, b, others[0]]));
    let parts: Vec<Part> = world.state.volumes[&volume].members.iter().map(|m| m.part).collect();
    assert_eq!(parts, [Part::Replica; 3]);
    assert_eq!(world.state.fills(volume).count(), 0);
}

#[test]
fn what_is_being_completed_is_not_thrown_away_when_its_server_is_away() {
    let (mut world, volume, a, b, others) = sealed(3);
    world.says(a, volume, lacks);
    world.says(b, volume, |report| {
        lacks(report);
        report.needles = 5;
    });
    let plan = world.repair(volume);
    assert_eq!(plan.steps, [in_place(a)], "the one that has least");
    world.die(&[b, others[0]]);
    let again = world.repair(volume);
    assert!(again.cancel.is_empty(), "{again:?}");
    assert_eq!(again.steps[0].problem.as_deref(), Some("its server does not answer"));
    assert!(world.members(volume).is_superset(&BTreeSet::from([a, b])));
}

#[test]
fn a_copy_that_is_being_completed_is_what_is_left_when_its_source_dies() {
    let (mut world, volume, a, b, others) = sealed(3);
    world.says(b, volume, lacks);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    world.says(b, volume, |report| {
        lacks(report);
        report.filling = true;
    });
    // A's disk fails permanently.
    world.die(&[b, others[0]]);
    let addresses = world.state.addresses(&world.state.volumes[&volume]);
    assert!(addresses.contains(&format!("server-{}", server(b))), "it is read from: {addresses:?}");
    let plan = world.repair(volume);
    assert_eq!(cancelled(&plan), [(b, true)]);
    assert_eq!(plan.steps, [other_copy(others[0], None)]);
    assert!(world.members(volume).contains(&b));
    let member = world.state.volumes[&volume].members.iter().find(|m| m.node == b).unwrap();
    assert_eq!(member.part, Part::Replica);
    assert_eq!(world.sources(others[0]), Some(vec![b]));
}

#[test]
fn a_copy_that_can_not_be_written_to_is_a_source() {
    let (mut world, volume, a, b, others) = sealed(3);
    world.says(a, volume, unfit);
    world.die(&[a, others[0]]);
    let plan = world.repair(volume);
    assert!(!plan.unsure && plan.whole == 0);
    assert_eq!(plan.steps[0], other_copy(others[0], Some(b)));
    assert_eq!(world.sources(others[0]), Some(vec![a]));
}

#[test]
fn where_no_other_server_is_left_a_copy_is_written_anew_where_it_is() {
    // There are as many servers as replicas, and a sync has failed on one.
    let (mut world, volume, a, b, _) = sealed(2);
    world.says(b, volume, unfit);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    // The server reports its old file until the rebuild finishes.
    world.says(b, volume, |report| {
        unfit(report);
        report.filling = true;
    });
    assert!(repair(&world.view(), volume).unwrap().steps[0].running);
    world.settle();
    world.says(a, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().whole, 2);
    assert_eq!(world.state.fills(volume).count(), 0);

    // Both are corrupt in different places. They are rebuilt one at a time, each from the other.
    world.says(a, volume, unfit);
    world.says(b, volume, unfit);
    let plan = world.repair(volume);
    assert_eq!(plan.steps.len(), 1, "{plan:?}");
    let first = plan.steps[0].target;
    world.settle();
    let plan = world.repair(volume);
    assert_eq!((plan.whole, plan.steps.len()), (1, 1));
    assert_ne!(plan.steps[0].target, first);
    world.settle();
    world.says(first, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().whole, 2);

    // The other server is permanently gone, so the replica is rebuilt from its own readable needles.
    world.says(a, volume, unfit);
    world.die(&[a]);
    assert_eq!(world.repair(volume).steps, [in_place(a)]);
    assert_eq!(world.sources(a), Some(vec![]));

    // A server that has lost only this volume.
    let (mut world, volume, a, b, _) = sealed(2);
    world.servers.get_mut(&server(b)).unwrap().volumes.remove(&volume);
    world.report(server(b));
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    assert_eq!(world.sources(b), Some(vec![a]));
    world.settle();
    world.says(a, volume, |_| {});
    assert_eq!(repair(&world.view(), volume).unwrap().whole, 2);
}

#[test]
fn a_copy_that_waits_for_the_only_other_one_begins_by_itself() {
    // The only live server has an unwritable file. Its rebuild may or may not have started.
    for has_begun in [true, false] {
        let (mut world, volume, a, b, others) = sealed(3);
        world.says(a, volume, unfit);
        world.die(&[a]);
        assert_eq!(world.repair(volume).steps, [in_place(a)]);
        let begun_in = world.state.volumes[&volume].epoch;
        world.says(a, volume, |report| {
            unfit(report);
            report.filling = has_begun;
        });
        // A second server connects and becomes another target.
        world.paused.remove(&server(others[0]));
        world.connect(server(others[0]), BTreeMap::new());
        let plan = world.repair(volume);
        let replaces = (!has_begun).then_some(b);
        assert_eq!(plan.steps[1..], [other_copy(others[0], replaces)]);
        assert_eq!(world.sources(others[0]), None, "nobody can be copied from yet");
        // The first rebuild finishes, in the epoch in which it started.
        world.says(a, volume, |report| report.epoch = begun_in);
        world.settle();
        assert_eq!(world.state.fills(volume).count(), 0, "begun: {has_begun}");
        assert!(world.members(volume).is_superset(&BTreeSet::from([a, others[0]])));
        assert_eq!(repair(&world.view(), volume).unwrap().whole, 2);
    }
}

#[test]
fn a_copy_is_written_anew_only_where_there_is_room_for_it() {
    // There are as many servers as replicas. A sync has failed on one whose disk is nearly full.
    let (mut world, volume, a, b, _) = sealed(2);
    world.says(a, volume, |report| report.size_bytes = 10 * GIB);
    world.says(b, volume, unfit);
    world.has_room(b, 10 * GIB - 1);
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
    world.has_room(b, 10 * GIB);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    let is_told = |(node, down): &(NodeId, Down)| {
        *node == b && matches!(down, Down::Fill { size_bytes, .. } if *size_bytes == 10 * GIB)
    };
    assert!(decide(&world.view()).down.iter().any(is_told), "it looks for itself, too");
    // The rebuild itself uses up the free space, which is no reason to cancel it.
    world.has_room(b, 0);
    world.says(b, volume, |report| {
        unfit(report);
        report.filling = true;
    });
    assert!(repair(&world.view(), volume).unwrap().steps[0].running);
    // Other writes have used space too, so the rebuild cannot finish.
    world.says(b, volume, |report| {
        unfit(report);
        report.fill_failures = 1;
        report.fill_problem = Some("no room".to_owned());
    });
    let plan = world.repair(volume);
    assert_eq!((cancelled(&plan), plan.steps.len()), (vec![(b, true)], 0));
    assert_eq!(plan.cancel[0].reason, "no room");
    assert!(world.state.volumes[&volume].members.iter().all(|member| member.part == Part::Replica));
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoTarget));
}

#[test]
fn a_repair_is_given_up_where_nothing_is_lost_by_it() {
    let (mut world, volume, a, b, _) = sealed(2);
    assert_eq!(give_up(&world.view(), volume).unwrap().cancel, [], "nothing is under way");
    world.says(b, volume, unfit);
    assert_eq!(world.repair(volume).steps, [in_place(b)]);
    let plan = give_up(&world.view(), volume).unwrap();
    let plan = world.carry_out(volume, plan);
    assert_eq!((cancelled(&plan), plan.steps.len()), (vec![(b, true)], 0));
    assert_eq!((world.members(volume), world.state.jobs.len()), (BTreeSet::from([a, b]), 0));
    assert!(world.state.volumes[&volume].members.iter().all(|member| member.part == Part::Replica));

    let (mut world, volume, a, b, others) = sealed(3);
    world.die(&[a, others[0]]);
    assert_eq!(world.repair(volume).steps, [other_copy(others[0], Some(b))]);
    world.says(a, volume, lacks);
    let plan = give_up(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "it may have what A has lost: {plan:?}");
    world.says(a, volume, |_| {});
    let plan = give_up(&world.view(), volume).unwrap();
    assert_eq!(cancelled(&world.carry_out(volume, plan)), [(others[0], false)]);
    assert_eq!(world.members(volume), BTreeSet::from([a, b]));
}

#[test]
fn who_has_said_nothing_yet_to_a_new_leader_keeps_its_place() {
    let (mut world, volume, a, b, others) = sealed(4);
    world.live.begin(world.now);
    let hear = |world: &mut World, node: NodeId| {
        let had = world.servers[&server(node)].volumes.clone();
        world.connect(server(node), had);
    };
    [a, others[0], others[1]].into_iter().for_each(|node| hear(&mut world, node));
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::Unheard));
    hear(&mut world, b);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.steps), (2, vec![]));

    // B dies and a new replica is started. The target reconnects just after the fill begins.
    world.die(&[a, others[0], others[1]]);
    let target = world.repair(volume).steps[0].target;
    let (commands, _told) = mpsc::channel(100);
    world.live.connect(target, commands, world.now);
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::Unheard), "it is not given up");
    hear(&mut world, target);
    let plan = repair(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "{plan:?}");
}

#[test]
fn a_target_goes_on_where_nobody_can_take_over() {
    let (mut world, volume, a, b, others) = sealed(3);
    world.die(&[a, others[0]]);
    assert_eq!(world.repair(volume).steps, [other_copy(others[0], Some(b))]);
    world.die(&[a]);
    let again = repair(&world.view(), volume).unwrap();
    assert!(again.cancel.is_empty(), "it goes on when it is back: {again:?}");
    assert!(again.steps[0].running && again.steps[0].problem.is_some());
}

#[test]
fn a_volume_whose_replica_may_lack_needles_is_sealed() {
    let mut world = World::new(3, 2);
    let volume = world.leased(&[])[0];
    let member = world.state.volumes[&volume].members[1].node;
    world.change(server(member), volume, lacks);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!(repair(&world.view(), volume).unwrap().steps, [in_place(member)]);
    // A sole replica has nothing to be compared with, so it is not sealed.
    let mut world = World::new(1, 1);
    let volume = world.leased(&[])[0];
    world.change(0, volume, lacks);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Writable);
}

#[test]
fn a_volume_that_can_not_be_made_is_given_up() {
    for is_dead in [true, false] {
        let mut world = World::new(3, 2);
        let before: BTreeSet<VolumeId> = world.state.volumes.keys().copied().collect();
        world.paused.insert(2);
        let nodes = vec![id(0), id(2)];
        let class = world.state.volumes.values().next().unwrap().class.clone();
        world.state.apply(Command::Create(vec![crate::state::NewVolume { class, nodes }]));
        world.settle();
        let stuck: Vec<VolumeId> =
            world.state.volumes.keys().copied().filter(|volume| !before.contains(volume)).collect();
        assert_eq!(stuck.len(), 1);
        assert_eq!(repair(&world.view(), stuck[0]), Err(Irreparable::NotOpened));
        if is_dead {
            world.die(&[id(0), id(1)]);
        } else {
            let over = world.now + VOLUME_CREATE_PATIENCE;
            while world.now < over {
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
fn room_that_another_copy_will_take_is_not_given_twice() {
    // Two volumes have lost the same server, and the only possible target has space for one of them.
    let (mut world, first, a, b, others) = sealed(3);
    let are_theirs = |volume: &Volume| volume.members.iter().all(|member| [a, b].contains(&member.node));
    let mut theirs = world.state.volumes.iter().filter(|(id, volume)| **id != first && are_theirs(volume));
    let second = *theirs.next().unwrap().0;
    world.change(server(a), second, |report| report.state = VolumeState::Sealed);
    world.settle();
    for volume in [first, second] {
        world.says(a, volume, |report| report.size_bytes = 10 * GIB);
    }
    world.die(&[a, others[0]]);
    world.has_room(others[0], 19 * GIB);
    assert_eq!(world.repair(first).steps, [other_copy(others[0], Some(b))]);
    assert_eq!(repair(&world.view(), second), Err(Irreparable::NoTarget));
    world.has_room(others[0], 20 * GIB);
    assert_eq!(world.repair(second).steps, [other_copy(others[0], Some(b))]);
}

#[test]
fn a_copy_that_is_stuck_for_want_of_room_is_made_elsewhere_if_there_is_some() {
    let (mut world, volume, a, b, others) = sealed(4);
    world.says(a, volume, |report| report.size_bytes = 10 * GIB);
    world.die(&[a, others[0], others[1]]);
    let target = world.repair(volume).steps[0].target;
    let other = others.into_iter().find(|node| *node != target).unwrap();
    world.says(target, volume, |report| {
        (report.filling, report.fill_failures, report.size_bytes) = (true, 1, GIB);
    });
    world.has_room(target, 9 * GIB);
    assert!(repair(&world.view(), volume).unwrap().steps[0].running, "there is room for the rest");
    world.has_room(target, 9 * GIB - 1);
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((cancelled(&plan), plan.steps), (vec![(target, false)], vec![other_copy(other, Some(b))]));
    assert_eq!(plan.cancel[0].reason, "its disk has no room for it");
    world.has_room(other, 10 * GIB - 1);
    let plan = repair(&world.view(), volume).unwrap();
    assert!(plan.cancel.is_empty() && plan.steps[0].running, "nobody could take over: {plan:?}");
}
