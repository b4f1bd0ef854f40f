//! Tests of changes of the replica count. Servers `2n` and `2n + 1` share a rack.

use super::*;
use crate::limits::{SURPLUS_SCRUB_AGE_MAX, SURPLUS_SCRUBS_PER_SERVER};
use crate::plan::redistribution::replica_count::surplus_member;
use crate::plan::{Irreparable, MoveRejection, plan_restored_count, resolve_goal};

impl World {
    fn set_all_counts(&mut self, replicas: u8) -> CountChange {
        let change = plan_count(&self.view(), None, replicas).unwrap();
        self.commit_command(Command::SetDefaultReplicas(replicas));
        self.commit_command(Command::SetReplicas { replicas, volumes: change.to_set.clone() });
        change
    }

    /// Makes the members of sealed volumes report the map's epoch and equal needles.
    fn report_equal_replicas(&mut self) {
        for n in self.servers.keys().copied().collect::<Vec<_>>() {
            for (id, report) in &mut self.servers.get_mut(&n).unwrap().volumes {
                let volume = &self.state.volumes[id];
                if volume.state == VolumeState::Sealed && volume.has_member(node_id(n)) {
                    (report.epoch, report.names_digest) = (volume.epoch, Some(7));
                }
            }
            self.report(n);
        }
    }

    /// Three servers whose volumes have three sealed replicas and this replica count, and one such volume.
    fn lowered_to(replicas: u8) -> (Self, VolumeId) {
        let mut world = Self::with_data(3, 3);
        let volume = world.set_all_counts(replicas).to_set[0];
        world.settle_with_writers();
        world.report_equal_replicas();
        (world, volume)
    }
}

#[test]
fn raised_count_seals_the_volumes_and_repair_adds_replicas() {
    let mut world = World::with_data(2, 1);
    let change = world.set_all_counts(2);
    assert_eq!((change.pending, change.copy_bytes, change.freed_bytes), (8, 8 * 64, 0));
    world.settle_with_writers();
    assert!(world.state.open_volumes().all(|(_, volume)| volume.members.len() == 2));
    assert_eq!(world.survey().under_replicated, 8);
    assert_eq!(plan_count(&world.view(), None, 2).unwrap(), CountChange { to_set: Vec::new(), ..change });
    for volume in world.state.maintenance.raised.clone() {
        let (epoch, target) =
            (world.state.volumes[&volume].epoch, repair(&world.view(), volume).unwrap().steps[0].target);
        world.commit_command(Command::Backfill { volume, epoch, target, replaces: None });
    }
    world.settle();
    assert_eq!(plan_count(&world.view(), None, 2).unwrap(), CountChange::default());
}

#[test]
fn restored_count_only_raises_volumes() {
    let mut world = World::with_data(3, 1);
    let mut ids = Vec::from_iter(world.state.volumes.keys().copied());
    world.commit_command(Command::SetReplicas { replicas: 3, volumes: vec![ids.remove(0)] });
    assert_eq!(plan_restored_count(&world.view(), 2).unwrap(), ids);
    assert!(plan_restored_count(&world.view(), 4).is_err());
}

#[test]
fn volume_with_the_highest_count_names_the_way_to_replace_a_replica() {
    let mut world = World::with_data(17, 16);
    let (&volume, known) = world.state.volumes.iter().next().unwrap();
    let spare = (0..17).map(node_id).find(|node| !known.has_member(*node)).unwrap();
    let lost = (0..17).find(|n| known.has_member(node_id(*n))).unwrap();
    world.change_report(lost, volume, |report| report.state = VolumeState::Sealed);
    world.settle();
    let refusal = MoveRejection::Blocked(Irreparable::TooManyMembers.to_string());
    assert_eq!(resolve_goal(&world.view(), volume, &spare.to_string()), Err(refusal));

    world.paused.insert(lost);
    world.now += HEARTBEAT_TIMEOUT;
    world.servers.remove(&lost);
    world.report_equal_replicas();
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::TooManyMembers));
    world.commit_command(Command::SetReplicas { replicas: 15, volumes: vec![volume] });
    world.now += Duration::from_secs(3600);
    world.report_equal_replicas();
    let (epoch, node) = (world.state.volumes[&volume].epoch, node_id(lost));
    let removal = Command::RemoveSurplus { volume, epoch, node };
    assert_eq!(plan_surplus(&world.view(), VolumeId(0)).commands, [removal]);
}

#[test]
fn count_that_the_servers_cannot_hold_is_refused() {
    let mut world = World::with_data(2, 1);
    let volume = world.state.volumes_on(node_id(0)).next().unwrap();
    assert_eq!(plan_count(&world.view(), None, 3), Err(Shortfall::NewVolumes { replicas: 3, servers: 2 }));
    assert!(matches!(
        plan_count(&world.view(), Some(&[volume]), 3),
        Err(Shortfall::Servers { servers: 2, .. })
    ));
    world.change_report(0, volume, |report| report.size_bytes = 100 * GIB);
    assert!(matches!(plan_count(&world.view(), Some(&[volume]), 2), Err(Shortfall::Space { .. })));
    world.start_drain(1);
    assert!(matches!(
        plan_count(&world.view(), Some(&[volume]), 2),
        Err(Shortfall::Servers { servers: 1, .. })
    ));
}

#[test]
fn lowered_count_keeps_the_best_placement_and_releases_the_rest() {
    let (mut world, _) = World::lowered_to(2);
    let volumes: Vec<VolumeId> = world.state.surplus_after(VolumeId(0)).collect();
    assert_eq!(plan_count(&world.view(), None, 2).unwrap().freed_bytes, 64 * volumes.len() as u64);
    world.finish_scrubs();
    let SurplusPlan { commands, next, .. } = plan_surplus(&world.view(), VolumeId(0));
    assert_eq!((commands.len(), next), (volumes.len(), VolumeId(0)));
    commands.into_iter().for_each(|command| world.commit_command(command));
    let holders =
        |world: &World, id| world.servers.values().filter(|server| server.volumes.contains_key(id)).count();
    world.settle();
    assert!(
        volumes.iter().all(|id| holders(&world, id) == 3),
        "the members have not confirmed the new epoch"
    );
    world.report_equal_replicas();
    world.settle();
    assert!(volumes.iter().all(|id| holders(&world, id) == 2 && world.servers_of(*id).contains(&2)));
    assert_eq!((world.state.surplus_count(), world.state.moves.releases.len()), (0, 0));
}

#[test]
fn unhealthy_or_draining_member_leaves_first() {
    let faults: [fn(&mut World, VolumeId); 4] = [
        |world, volume| world.change_report(2, volume, |report| report.incomplete = true),
        |world, volume| world.change_report(2, volume, |report| report.damaged = 1),
        |world, _| world.start_drain(2),
        |world, _| {
            world.now += HEARTBEAT_TIMEOUT;
            [0, 1].into_iter().for_each(|n| world.report(n));
        },
    ];
    for fault in faults {
        let (mut world, volume) = World::lowered_to(2);
        fault(&mut world, volume);
        assert_eq!(surplus_member(&world.view(), volume), Some(node_id(2)));
        assert!(plan_drain(&world.view(), usize::MAX).iter().all(|(id, _)| *id != volume));
    }
}

#[test]
fn no_member_leaves_unless_enough_are_complete_healthy_and_equal() {
    let faults: [fn(&mut World, VolumeId); 6] = [
        |world, volume| {
            world.change_report(0, volume, |report| (report.needles, report.names_digest) = (9, Some(8)));
            world.now += HEARTBEAT_TIMEOUT;
            [1, 2].into_iter().for_each(|n| world.report(n));
        },
        |world, volume| world.change_report(0, volume, |report| report.names_digest = Some(8)),
        |world, volume| world.change_report(0, volume, |report| report.names_digest = None),
        |world, volume| world.change_report(0, volume, |report| report.epoch = Epoch(1)),
        |world, volume| {
            world.change_report(0, volume, |report| report.incomplete = true);
            world.change_report(1, volume, |report| report.damaged = 1);
        },
        |world, _| {
            world.live.connect(node_id(0), mpsc::channel(1).0, world.now);
        },
    ];
    for (index, fault) in faults.into_iter().enumerate() {
        let (mut world, volume) = World::lowered_to(2);
        assert!(surplus_member(&world.view(), volume).is_some());
        fault(&mut world, volume);
        assert_eq!(surplus_member(&world.view(), volume), None, "fault {index}");
    }
}

#[test]
fn live_member_leaves_only_after_the_others_were_scrubbed() {
    let (mut world, volume) = World::lowered_to(2);
    let plan = |world: &World| plan_surplus(&world.view(), VolumeId(0));
    let removed = |world: &World| {
        plan(world).commands.into_iter().find_map(|command| match command {
            Command::RemoveSurplus { volume: id, node, .. } if id == volume => Some(node),
            _ => None,
        })
    };
    let SurplusPlan { commands, scrubs, .. } = plan(&world);
    assert_eq!(commands, []);
    // Server 2 is alone in its rack, so it keeps every volume.
    assert_eq!(scrubs.iter().filter(|(node, _)| *node == node_id(2)).count(), SURPLUS_SCRUBS_PER_SERVER);
    assert_eq!(scrubs.iter().filter(|(_, id)| *id == volume).count(), 2);
    world.live.send(node_id(2), ServerCommand::Scrub { volume }, world.now);
    assert!(!plan(&world).scrubs.contains(&(node_id(2), volume)), "the command is not repeated at once");

    // The scrub finds corruption, so the replica that was to leave stays instead.
    let wall_ms = world.view().wall_ms;
    world.change_report(2, volume, |report| (report.scrubbed_ms, report.damaged) = (wall_ms, 1));
    assert_eq!(removed(&world), None);
    world.finish_scrubs();
    assert_eq!(removed(&world), Some(node_id(2)));

    world.now += SURPLUS_SCRUB_AGE_MAX;
    (0..3).for_each(|n| world.report(n));
    assert_eq!(removed(&world), None, "the scrubs are too old");
    world.now += HEARTBEAT_TIMEOUT;
    (0..2).for_each(|n| world.report(n));
    assert_eq!(removed(&world), Some(node_id(2)), "a dead member needs none");
}
