//! Tests of corrupt replicas and of replicas that hold different needles.

use super::*;
use crate::limits::{COPIES_DIFFER_AFTER, COPIES_EVENED_AFTER};
use crate::plan::{differing, even_out, repair};

/// A sealed volume with two identical replicas, and the numbers of their servers.
fn sealed(servers: u8) -> (World, VolumeId, u8, u8) {
    let mut world = World::new(servers, 2);
    let (volume, a, b) = world.seal_one();
    (world, volume, a, b)
}

impl World {
    /// Seals one more volume with identical replicas. Returns its id and the numbers of its servers.
    fn seal_one(&mut self) -> (VolumeId, u8, u8) {
        let mut writable = self.state.volumes.iter().filter(|(_, v)| v.state == VolumeState::Writable);
        let (volume, members) = writable.next().map(|(id, volume)| (*id, volume.members.clone())).unwrap();
        let number = |at: usize| *self.servers.keys().find(|n| id(**n) == members[at].node).unwrap();
        let (a, b) = (number(0), number(1));
        self.change(a, volume, |report| report.state = VolumeState::Sealed);
        self.settle();
        [a, b].into_iter().for_each(|n| self.holds(n, volume, 5, 77));
        (volume, a, b)
    }

    /// The volumes that are due for a catch-up repair.
    fn uneven(&mut self) -> Vec<VolumeId> {
        self.look();
        self.lacking.uneven(&self.view())
    }

    fn holds(&mut self, n: u8, volume: VolumeId, needles: u64, names: u64) {
        self.change(n, volume, |report| (report.needles, report.names) = (needles, Some(names)));
    }

    /// Advances the time. All servers repeat their reports.
    fn pass(&mut self, time: Duration) {
        self.now += time;
        self.servers.keys().copied().collect::<Vec<_>>().into_iter().for_each(|n| self.report(n));
    }

    fn differing(&self, volume: VolumeId) -> Vec<NodeId> {
        differing(&self.view(), volume, &self.state.volumes[&volume])
    }
}

#[test]
fn a_delete_that_reaches_one_copy_later_is_no_difference() {
    let (mut world, volume, a, b) = sealed(3);
    world.pass(COPIES_DIFFER_AFTER);
    world.holds(a, volume, 4, 78);
    assert!(world.differing(volume).is_empty());
    world.pass(COPIES_DIFFER_AFTER / 2);
    // The other replica's digest is old, but this delete is recent, so they are not compared yet.
    assert!(world.differing(volume).is_empty() && world.survey().differing == 0);
    world.holds(b, volume, 4, 78);
    world.pass(COPIES_DIFFER_AFTER);
    assert!(world.differing(volume).is_empty() && world.survey().differing == 0);
}

#[test]
fn copies_that_stay_different_complete_each_other_and_are_named_where_that_does_not_help() {
    let (mut world, volume, a, b) = sealed(3);
    world.holds(a, volume, 4, 78);
    assert!(world.uneven().is_empty(), "a delete may be under way");
    world.pass(COPIES_EVENED_AFTER);
    assert_eq!((world.uneven(), world.survey().differing), (vec![volume], 0));
    let steps = even_out(&world.view(), volume).unwrap().steps;
    assert_eq!(steps.len(), 1);
    assert_eq!((steps[0].target, steps[0].in_place, steps[0].replaces), (id(a), true, None));
    assert_eq!(repair(&world.view(), volume).unwrap().steps, steps, "the same for who asks");
    // The catch-up repair did not run or did not help.
    world.pass(COPIES_DIFFER_AFTER);
    assert_eq!(world.differing(volume), [id(a)]);
    let seen = world.survey();
    assert_eq!((seen.differing, seen.differing_first, seen.lacking), (1, vec![volume], 0));
    assert_eq!(world.lacking.repairable(&world.view(), VolumeId(0), 9), [volume]);
    assert_eq!(world.lacking.repairable(&world.view(), volume, 9), []);
    let epoch = world.state.volumes[&volume].epoch;
    assert_eq!(world.state.apply(Command::Complete { volume, epoch, target: id(a) }), Outcome::Done);
    assert!(world.differing(volume).is_empty(), "who is being completed is not compared");
    let is_told = |(node, down): &(NodeId, Down)| *node == id(a) && matches!(down, Down::Fill { .. });
    assert!(decide(&world.view()).down.iter().any(is_told), "though it calls itself whole");
    world.settle();
    assert_eq!(world.state.volumes[&volume].members.len(), 2);
    // The other replica takes the repair's epoch from its confirmation.
    let epoch = world.state.volumes[&volume].epoch;
    world.change(b, volume, |report| report.epoch = epoch);
    // The repaired replica had a needle that the larger one was missing.
    world.holds(a, volume, 6, 79);
    world.pass(COPIES_DIFFER_AFTER);
    assert_eq!(repair(&world.view(), volume).unwrap().steps[0].target, id(b));
    world.holds(b, volume, 6, 79);
    world.pass(COPIES_DIFFER_AFTER);
    assert!(repair(&world.view(), volume).unwrap().steps.is_empty());
}

/// A volume that was writable until the first server's directory was rolled back, and the numbers of its
/// servers.
fn set_back(servers: u8) -> (World, VolumeId, u8, u8) {
    let mut world = World::new(servers, 2);
    let volume = world.leased(&[])[0];
    let members = world.state.volumes[&volume].members.clone();
    let number = |at: usize| (0..servers).find(|n| id(*n) == members[at].node).unwrap();
    let (a, b) = (number(0), number(1));
    let old = world.servers[&a].volumes.clone();
    for n in [a, b] {
        world.change(n, volume, |report| (report.needles, report.size_bytes) = (9, 9000));
    }
    assert!(!world.step(), "both have all");
    world.connect(a, old);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    (world, volume, a, b)
}

#[test]
fn a_copy_that_was_set_back_is_completed_at_once() {
    let (mut world, volume, a, b) = set_back(3);
    assert_eq!((world.uneven(), world.survey().lacking_first), (vec![volume], vec![volume]));
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.unsure, plan.steps.len()), (1, false, 1));
    assert_eq!((plan.steps[0].target, plan.steps[0].in_place), (id(a), true));
    assert_eq!(even_out(&world.view(), volume).unwrap().steps, plan.steps, "nobody has to ask for it");
    world.carry_out(volume, plan);
    world.settle();
    // The other replica takes the repair's epoch from its confirmation.
    let epoch = world.state.volumes[&volume].epoch;
    world.change(b, volume, |report| report.epoch = epoch);
    assert_eq!((world.uneven(), world.survey().lacking), (vec![], 0));
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.steps.len()), (2, 0));
}

#[test]
fn a_copy_that_was_set_back_lets_nobody_go_who_has_more() {
    let (mut world, volume, a, b) = set_back(3);
    world.paused.insert(b);
    world.now += HEARTBEAT_TIMEOUT;
    (0..3).filter(|n| *n != b).for_each(|n| world.report(n));
    world.settle();
    let plan = repair(&world.view(), volume).unwrap();
    assert_eq!((plan.whole, plan.unsure, plan.steps.len()), (0, true, 1));
    assert_eq!(plan.steps[0].replaces, None);
    assert!(![id(a), id(b)].contains(&plan.steps[0].target));
}

#[test]
fn a_volume_of_which_all_copies_were_set_back_to_nothing_is_not_forgotten() {
    let mut world = World::new(2, 2);
    world.is_written = false;
    let volume = world.leased(&[])[0];
    let old = [0u8, 1].map(|n| (n, world.servers[&n].volumes.clone()));
    for n in [0, 1] {
        world.change(n, volume, |report| (report.needles, report.size_bytes) = (9, 9000));
    }
    for (n, volumes) in old {
        world.connect(n, volumes);
    }
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!((world.uneven(), world.survey().lacking_first), (vec![], vec![volume]));
}

#[test]
fn a_server_completes_one_copy_at_a_time_and_only_where_it_has_room() {
    let (mut world, volume, a, _) = sealed(2);
    let (other, _, _) = world.seal_one();
    [volume, other].into_iter().for_each(|id| world.holds(a, id, 4, 78));
    world.pass(COPIES_EVENED_AFTER);
    assert_eq!(world.uneven(), [volume, other]);
    let is_due = |world: &World| !even_out(&world.view(), other).unwrap().steps.is_empty();
    assert!(is_due(&world));
    let epoch = world.state.volumes[&volume].epoch;
    assert_eq!(world.state.apply(Command::Complete { volume, epoch, target: id(a) }), Outcome::Done);
    assert!(!is_due(&world), "its turn comes");
    world.settle();
    assert!(is_due(&world));
    let server = world.servers.get_mut(&a).unwrap();
    server.free_bytes = server.reserve_bytes;
    world.report(a);
    assert!(!is_due(&world));
}

#[test]
fn only_whole_copies_that_have_taken_the_seal_are_compared() {
    type Change = fn(&mut VolumeReport);
    let changes: [Change; 6] = [
        |report| report.incomplete = true,
        |report| report.filling = true,
        |report| report.damaged = 1,
        |report| report.read_only_reason = Some("a sync failed".to_owned()),
        |report| report.epoch = Epoch(report.epoch.0 - 1),
        |report| report.names = None,
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let (mut world, volume, a, _) = sealed(3);
        world.holds(a, volume, 4, 78);
        world.pass(COPIES_DIFFER_AFTER);
        assert_eq!(world.differing(volume), [id(a)]);
        world.change(a, volume, change);
        assert!(world.differing(volume).is_empty(), "change {number}");
    }
}

#[test]
fn a_damaged_copy_is_left_to_its_server_until_somebody_asks_for_more() {
    for servers in [2, 3] {
        let (mut world, volume, a, _) = sealed(servers);
        world.change(a, volume, |report| report.damaged = 2);
        assert_eq!(world.survey().lacking, 1);
        assert!(!world.step(), "its server sees to it");
        let steps = repair(&world.view(), volume).unwrap().steps;
        assert_eq!(steps.len(), 1);
        // It is replaced if another server has space, and otherwise rebuilt in place.
        let replaced = (servers == 3).then_some(id(a));
        assert_eq!((steps[0].in_place, steps[0].replaces), (servers == 2, replaced));
        world.change(a, volume, |report| report.damaged = 0);
        assert_eq!(world.survey().lacking, 0);
        assert!(repair(&world.view(), volume).unwrap().steps.is_empty());
    }
}

#[test]
fn a_damaged_volume_that_takes_appends_is_sealed_also_the_only_copy() {
    for (servers, replicas) in [(3, 2), (1, 1)] {
        let mut world = World::new(servers, replicas);
        let volume = world.leased(&[])[0];
        let member = world.state.volumes[&volume].members[0].node;
        let number = (0..servers).find(|n| id(*n) == member).unwrap();
        world.change(number, volume, |report| {
            report.damaged = 1;
            report.read_only_reason = Some("1 needle is damaged, at offset 4128".to_owned());
        });
        assert!(!world.leased(&[]).contains(&volume), "nobody is sent there any more");
        world.settle();
        assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    }
}
