//! Tests of masters whose map is missing volumes that servers hold.

use super::*;
use crate::limits::VOLUME_IDS_SKIPPED;
use crate::state::{Class, NewVolume, Rejection, TierLabel};

/// A non-empty replica of a volume that is unknown to these masters.
pub(super) fn report_with_data(id: u32, epoch: u64, state: VolumeState) -> VolumeReport {
    VolumeReport { state, needles: 4, ..empty_report(VolumeId(id), Epoch(epoch), SizeClass::Small) }
}

pub(super) fn by_id(reports: impl IntoIterator<Item = VolumeReport>) -> BTreeMap<VolumeId, VolumeReport> {
    reports.into_iter().map(|report| (report.id, report)).collect()
}

/// New masters with an empty map, and servers that already hold the given volumes.
pub(super) fn world_with_new_masters(replicas: u8, servers: Vec<Vec<VolumeReport>>) -> World {
    let mut world = World::new(0, replicas);
    world.sealed_replicas_report_data = false;
    for (n, reports) in servers.into_iter().enumerate() {
        world.connect(n as u8, by_id(reports));
    }
    world.settle();
    world
}

pub(super) fn adopt(world: &mut World) -> Vec<VolumeId> {
    let plan = adoptions(&world.view());
    assert_eq!(plan.skipped, []);
    for adoption in &plan.adopted {
        assert_eq!(world.state.apply(adoption.command.clone()), Outcome::Done, "{adoption:?}");
    }
    world.settle();
    plan.adopted.into_iter().map(|adoption| adoption.volume).collect()
}

fn members(world: &World, volume: u32) -> Vec<NodeId> {
    let mut members: Vec<_> = world.state.volumes[&VolumeId(volume)].members.iter().map(|m| m.node).collect();
    members.sort_unstable();
    members
}

const SEALED: VolumeState = VolumeState::Sealed;
const WRITABLE: VolumeState = VolumeState::Writable;

#[test]
fn reported_ids_are_never_assigned() {
    let world = world_with_new_masters(
        1,
        vec![vec![report_with_data(1, 1, WRITABLE), report_with_data(9, 2, SEALED)]],
    );
    let first = world.state.volumes.keys().next().unwrap();
    assert_eq!(first.0, 9 + VOLUME_IDS_SKIPPED + 1);
    assert_eq!(unknown_volumes(&world.view()), [VolumeId(1), VolumeId(9)]);
    assert_eq!(stale_replicas(&world.view()), [], "unknown volumes are not stale replicas");
    assert_eq!(
        world.servers[&0].volumes[&VolumeId(9)],
        report_with_data(9, 2, SEALED),
        "unknown volumes are left unchanged"
    );
    // An empty replica of a skipped id is not reported as dropped, because an absent server may hold data for
    // it.
    let confirmations = confirm(&world.view(), node_id(3), [VolumeId(5)]);
    assert!(!confirmations[0].dropped);
}

#[test]
fn adoption_picks_holders_with_highest_epoch() {
    let empty = |id| empty_report(VolumeId(id), Epoch(1), SizeClass::Small);
    let mut world = world_with_new_masters(
        2,
        vec![
            vec![
                report_with_data(1, 1, WRITABLE),
                report_with_data(2, 6, SEALED),
                report_with_data(3, 2, SEALED),
                empty(4),
            ],
            vec![
                report_with_data(1, 1, WRITABLE),
                report_with_data(2, 6, SEALED),
                report_with_data(3, 1, WRITABLE),
                empty(4),
            ],
            // A stale replica that a repair has replaced.
            vec![report_with_data(2, 4, SEALED), empty(3)],
        ],
    );
    assert_eq!(adopt(&mut world), [1, 2, 3, 4].map(VolumeId));
    let mut expected_members = vec![node_id(0), node_id(1)];
    expected_members.sort_unstable();
    for volume in 1..4 {
        assert_eq!(members(&world, volume), expected_members, "volume {volume}");
        assert_eq!(world.state.volumes[&VolumeId(volume)].state, SEALED);
        let highest = world.servers.values().filter_map(|server| server.volumes.get(&VolumeId(volume)));
        let highest = highest.map(|report| report.epoch).max().unwrap();
        assert!(world.state.volumes[&VolumeId(volume)].epoch >= highest);
    }
    assert!(!world.state.volumes.contains_key(&VolumeId(4)), "the empty volume is dropped");
    assert!(world.servers.values().all(|server| !server.volumes.contains_key(&VolumeId(4))));
    assert_eq!(unknown_volumes(&world.view()), []);
    assert_eq!(adopt(&mut world), []);
}

/// An extra replica is harmless, but an omitted one may hold the last copy of a needle.
#[test]
fn adoption_keeps_replicas_that_may_hold_unique_needles() {
    let incomplete = |id, epoch| VolumeReport { incomplete: true, ..report_with_data(id, epoch, SEALED) };
    let backfilling =
        VolumeReport { backfilling: true, incomplete: true, ..report_with_data(3, 9, WRITABLE) };
    let mut world = world_with_new_masters(
        1,
        vec![
            vec![incomplete(1, 5), report_with_data(2, 5, SEALED), backfilling],
            vec![report_with_data(1, 2, SEALED), report_with_data(2, 2, SEALED)],
        ],
    );
    adopt(&mut world);
    assert_eq!([1, 2, 3].map(|volume| members(&world, volume).len()), [2, 1, 1]);
    assert_eq!(world.state.volumes[&VolumeId(3)].state, SEALED, "only sealed volumes are backfilled");
}

#[test]
fn adoption_skips_replicas_of_different_classes() {
    let large = VolumeReport { class: SizeClass::Large, ..report_with_data(1, 1, SEALED) };
    let world = world_with_new_masters(1, vec![vec![report_with_data(1, 1, SEALED)], vec![large]]);
    assert_eq!(adoptions(&world.view()).skipped, [(VolumeId(1), SkipReason::ClassMismatch)]);
}

#[test]
fn late_server_replicas_are_adopted() {
    let mut world = world_with_new_masters(2, vec![vec![report_with_data(1, 3, SEALED)]]);
    assert!(adoptions(&world.view()).adopted[0].is_under_replicated);
    adopt(&mut world);
    assert_eq!((members(&world, 1).len(), adoptions(&world.view()).adopted.len()), (1, 0));
    let before = world.state.volumes[&VolumeId(1)].epoch;
    world.connect(1, by_id([report_with_data(1, 3, SEALED)]));
    assert_eq!(adopt(&mut world), [VolumeId(1)]);
    assert_eq!(members(&world, 1).len(), 2);
    assert!(world.state.volumes[&VolumeId(1)].epoch > before, "every change of members raises it");
    world.connect(2, by_id([report_with_data(1, 2, SEALED)]));
    assert_eq!(adopt(&mut world), [], "the volume has enough replicas");
}

/// An empty server reports first, so the masters assign ids that other servers already use.
#[test]
fn duplicate_id_goes_to_the_volume_with_data() {
    let mut world = World::new(1, 1);
    world.sealed_replicas_report_data = false;
    assert!(world.state.volumes.contains_key(&VolumeId(3)));
    world.connect(1, by_id([report_with_data(3, 1, WRITABLE), report_with_data(500, 1, WRITABLE)]));
    world.settle();
    assert!(!world.state.volumes.contains_key(&VolumeId(3)));
    assert!(!world.servers[&0].volumes.contains_key(&VolumeId(3)), "the empty replica is deleted");
    assert_eq!(unknown_volumes(&world.view()), [VolumeId(3), VolumeId(500)]);
    // The server reports the volume again.
    let confirmations = confirm(&world.view(), node_id(1), [VolumeId(3)]);
    assert!(confirmations[0].dropped, "the masters dropped their own volume");
    let now = world.now;
    world.live.send(node_id(1), ServerCommand::Confirm(confirmations), now);
    assert_eq!(adopt(&mut world), [VolumeId(3), VolumeId(500)]);
    assert_eq!(members(&world, 3), [node_id(1)]);
    assert_eq!(confirm(&world.view(), node_id(1), [VolumeId(3)]), [], "the adoption has been confirmed");
    assert_ne!(
        world.live.last_confirmation(node_id(1), VolumeId(3)),
        Some(crate::live::LastConfirmation::Dropped)
    );
}

/// As above, but no server has a higher id that would reveal the collision.
#[test]
fn duplicate_id_is_detected_without_higher_ids() {
    let mut world = World::new(2, 2);
    world.sealed_replicas_report_data = false;
    assert!(world.state.volumes.contains_key(&VolumeId(3)));
    world.connect(2, by_id([report_with_data(3, 1, WRITABLE)]));
    world.settle();
    assert_eq!(unknown_volumes(&world.view()), [VolumeId(3)]);
    assert_eq!(adopt(&mut world), [VolumeId(3)]);
    // Servers that report the same volume later are added too.
    world.connect(3, by_id([report_with_data(3, 1, WRITABLE)]));
    assert_eq!(adopt(&mut world), [VolumeId(3)]);
    assert_eq!(members(&world, 3).len(), 2);
}

#[test]
fn merge_joins_two_volumes_with_one_id() {
    let mut world = World::new(1, 1);
    let (volume, merged) = (VolumeId(3), |world: &World| merges(&world.view()));
    let class = world.state.volumes[&volume].class.size;
    world.change_report(0, volume, |report| report.needles = 5);
    let other_volume = VolumeReport { class, ..report_with_data(3, 7, SEALED) };
    world.connect(1, by_id([other_volume.clone()]));
    world.settle();
    assert_eq!(adoptions(&world.view()), AdoptionPlan::default(), "it is in the map already");
    assert_eq!(stale_replicas(&world.view()).len(), 1);
    assert_eq!(merged(&world).skipped, [(volume, SkipReason::Writable)]);
    let epoch = world.state.volumes[&volume].epoch;
    world.state.apply(Command::Seal { volume, epoch, fence: epoch });
    world.settle();
    let plan = merged(&world);
    assert_eq!((plan.adopted.len(), plan.skipped.len(), plan.adopted[0].needles), (1, 0, 4));
    assert_eq!(world.state.apply(plan.adopted[0].command.clone()), Outcome::Done);
    assert!(
        matches!(world.state.apply(plan.adopted[0].command.clone()), Outcome::Refused(_)),
        "a repeat has no effect"
    );
    let merge_dropped = Command::Merge { volume: VolumeId(99), epoch: Epoch(7), nodes: vec![] };
    assert_eq!(
        world.state.apply(merge_dropped),
        Outcome::Refused(Rejection::Stale),
        "merging a dropped volume is only stale"
    );
    world.settle();
    assert_eq!(members(&world, 3).len(), 2);
    assert!(world.state.volumes[&volume].epoch > Epoch(7), "earlier leases are fenced");
    assert_eq!((stale_replicas(&world.view()), merged(&world)), (vec![], AdoptionPlan::default()));
    assert_eq!(world.servers[&1].volumes[&volume].needles, 4, "no needle is lost");

    // Small and large contents never share a volume.
    let other = if class == SizeClass::Small { SizeClass::Large } else { SizeClass::Small };
    world.connect(2, by_id([VolumeReport { class: other, ..other_volume }]));
    assert_eq!(merged(&world).skipped, [(volume, SkipReason::ClassMismatch)]);
}

#[test]
fn new_masters_await_full_reports_before_creating() {
    let mut world = World::new(0, 1);
    let (commands, _received) = mpsc::channel(100);
    world.live.connect(node_id(1), commands, world.now);
    world.connect(0, BTreeMap::new());
    world.settle();
    assert!(world.state.volumes.is_empty(), "the other server has not finished its report");
    assert_eq!(extra_volumes(&world.view(), SizeClass::Small, 1), []);
    world.connect(1, by_id([report_with_data(2, 1, SEALED)]));
    world.settle();
    assert!(!world.state.volumes.is_empty() && world.state.volumes.keys().all(|id| id.0 > 2));
}

/// A surviving master after forced recovery. Its map has two volumes on servers 0 and 1, one of them sealed,
/// and a third that was being created on server 0.
fn after_forced_recovery() -> World {
    let mut world = World::new(0, 2);
    for n in 0..3 {
        world.state.apply(Command::Register { node: node_id(n), info: node_info(n) });
    }
    let volume = |nodes: Vec<NodeId>| {
        let replicas = nodes.len() as u8;
        let class =
            Class { size: SizeClass::Small, replicas, tier: TierLabel::default(), collection: String::new() };
        NewVolume { class, nodes }
    };
    let both = || volume(vec![node_id(0), node_id(1)]);
    let (first, epoch) = (VolumeId(1), Epoch(1));
    let commands = [
        Command::Create(vec![both(), both(), volume(vec![node_id(0)])]),
        Command::Opened { volume: first, epoch },
        Command::Opened { volume: VolumeId(2), epoch },
        Command::Seal { volume: first, epoch, fence: epoch },
        Command::Sealed { volume: first, epoch: Epoch(2) },
        Command::ForceRecovery,
    ];
    for command in commands {
        assert!(!matches!(world.state.apply(command), Outcome::Refused(_)));
    }
    world
}

/// The lost masters may have opened, written to and moved it, or its id may belong to another volume.
#[test]
fn forced_recovery_does_not_resume_creation() {
    let mut world = after_forced_recovery();
    world.connect(0, BTreeMap::new());
    world.connect(2, by_id([report_with_data(3, 3, SEALED)]));
    world.settle();
    assert!(!world.servers[&0].volumes.contains_key(&VolumeId(3)), "creating it would duplicate the id");
    assert_eq!(unknown_volumes(&world.view()), [VolumeId(3)]);
    assert!(!confirm(&world.view(), node_id(1), [VolumeId(3)])[0].dropped);
    adopt(&mut world);
    assert_eq!(members(&world, 3), [node_id(2)]);
}

/// Repairs by the lost masters moved the replicas, and the servers in the survivor's map are gone.
#[test]
fn replicas_moved_by_lost_masters_are_adopted() {
    let mut world = after_forced_recovery();
    world.connect(2, by_id([report_with_data(1, 5, SEALED), report_with_data(2, 6, SEALED)]));
    world.settle();
    assert_eq!(adopt(&mut world), [1, 2].map(VolumeId));
    for (volume, epoch) in [(1, 5), (2, 6)] {
        let known = &world.state.volumes[&VolumeId(volume)];
        assert!(known.members.iter().any(|member| member.node == node_id(2)), "volume {volume}");
        assert!(known.state == SEALED && known.epoch > Epoch(epoch), "{known:?}");
    }
    assert_eq!(adopt(&mut world), [], "a repeat has no effect");
    // If a known member has a complete replica, nothing is adopted. A repair restores the replica count
    // instead.
    let mut world = after_forced_recovery();
    world.connect(0, by_id([report_with_data(1, 2, SEALED)]));
    world.connect(2, by_id([report_with_data(1, 5, SEALED)]));
    world.settle();
    assert_eq!(adopt(&mut world), []);
}
