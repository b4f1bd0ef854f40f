//! Tests of the operator commands that create and seal volumes.

use super::spread::{labelled_server, unlabelled_world, world_of};
use super::*;
use crate::plan::{Unsealable, extra_volumes, seal_now};
use crate::state::NewVolume;

const SMALL: SizeClass = SizeClass::Small;

/// Number of existing volumes of the small size class.
fn small_volume_count(world: &World) -> usize {
    world.state.volumes.values().filter(|volume| volume.class.size == SMALL).count()
}

fn primaries(new: &[NewVolume]) -> BTreeSet<NodeId> {
    new.iter().map(|volume| volume.nodes[0]).collect()
}

#[test]
fn extra_volumes_are_balanced_and_limited() {
    let mut world = unlabelled_world(3, 2);
    let new = extra_volumes(&world.view(), SMALL, 3);
    assert_eq!((new.len(), primaries(&new).len()), (3, 3), "one each: {new:?}");
    assert!(new.iter().all(|volume| volume.nodes.len() == 2 && volume.class.size == SMALL));
    let all = 3 * world.policy.active_per_class_max;
    let new = extra_volumes(&world.view(), SMALL, 1000);
    assert_eq!(new.len(), all - small_volume_count(&world));
    assert!(matches!(world.state.apply(Command::Create(new)), Outcome::Created(_)));
    world.settle();
    assert_eq!((small_volume_count(&world), extra_volumes(&world.view(), SMALL, 1).len()), (all, 0));
    let is_open = |volume: &Volume| volume.state == VolumeState::Writable;
    assert!(world.state.volumes.values().all(is_open), "the planner keeps the extra volumes");
}

#[test]
fn extra_volumes_need_healthy_servers_with_space() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..2).for_each(|n| world.report(n));
    let new = extra_volumes(&world.view(), SMALL, 4);
    assert!(
        new.len() == 4 && new.iter().all(|volume| !volume.nodes.contains(&node_id(2))),
        "the unresponsive server gets none"
    );
    for n in 0..2 {
        world.servers.get_mut(&n).unwrap().free_bytes = GIB + 3 * world.policy.free_bytes_min;
        world.report(n);
    }
    assert_eq!(extra_volumes(&world.view(), SMALL, 4).len(), 3);
}

#[test]
fn extra_volumes_are_never_poorly_spread() {
    let mut world = world_of(
        vec![labelled_server(0, "a", "1"), labelled_server(1, "a", "2"), labelled_server(2, "b", "3")],
        2,
    );
    let is_spread = |volume: &NewVolume| volume.nodes.contains(&node_id(2));
    assert!(extra_volumes(&world.view(), SMALL, 2).iter().all(is_spread));
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    let nodes = |volume: &Volume| volume.members.iter().map(|member| member.node).collect::<Vec<_>>();
    let shared = world.state.volumes.iter().find(|(_, volume)| nodes(volume) == [node_id(0), node_id(2)]);
    let volume = *shared.unwrap().0;
    world.change_report(0, volume, |report| {
        report.read_only_reason = Some("replica failed".to_owned());
        report.failed_replica = Some(node_id(2));
    });
    assert!(!world.live.is_healthy(node_id(2), world.now));
    assert_eq!(
        extra_volumes(&world.view(), SMALL, 2),
        [],
        "a brief suspicion must not cause a permanently poor placement"
    );
}

#[test]
fn operator_seal_removes_volume_from_leases() {
    let mut world = unlabelled_world(3, 2);
    let leased = world.leased(&[]);
    for volume in leased.iter().copied() {
        let command = seal_now(&world.view(), volume).unwrap().unwrap();
        assert_eq!(world.state.apply(command), Outcome::Done);
        assert_eq!(seal_now(&world.view(), volume), Ok(None), "the seal is in progress");
        assert!(!world.leased(&[]).contains(&volume), "the volume is no longer leased");
    }
    world.settle();
    assert!(covers_all_size_classes(&select(&world.view(), &[], 0)), "replacements were created");
    let sealed = world.state.volumes.values().filter(|volume| volume.state == VolumeState::Sealed);
    assert_eq!(sealed.count(), leased.len());
    assert_eq!(seal_now(&world.view(), leased[0]), Ok(None), "the volume is already sealed");
}

#[test]
fn unsealable_volume_reports_reason() {
    let mut world = unlabelled_world(3, 2);
    assert_eq!(seal_now(&world.view(), VolumeId(999)), Err(Unsealable::Unknown));
    let new = extra_volumes(&world.view(), SMALL, 1);
    let Outcome::Created(ids) = world.state.apply(Command::Create(new)) else {
        panic!("the volume was not created")
    };
    assert_eq!(seal_now(&world.view(), ids[0]), Err(Unsealable::NotOpened));
    world.settle();
    world.now += HEARTBEAT_TIMEOUT;
    assert_eq!(seal_now(&world.view(), ids[0]), Err(Unsealable::NoServer), "no member can fence it");
}
