//! Tests of volume removal, and of the cost of tracking many volumes.

use hay_common::limits::{HEARTBEAT_VOLUMES_MAX, PROPOSAL_COMMANDS_MAX};

use super::spread::{labelled_server, unlabelled_world, world_of};
use super::*;
use crate::limits::VOLUME_CREATE_TIMEOUT;
use crate::state::NewVolume;

/// Total number of replicas on all servers.
fn replica_count(world: &World) -> usize {
    world.servers.values().map(|server| server.volumes.len()).sum()
}

#[test]
fn abandoned_volume_is_deleted_from_servers() {
    let mut world = unlabelled_world(3, 2);
    let before = replica_count(&world);
    // One of the three servers cannot create volumes. The other member creates its replica.
    for _ in 0..3 {
        world.paused.insert(2);
        let class = world.state.volumes.values().next().unwrap().class.clone();
        world.state.apply(Command::Create(vec![NewVolume { class, nodes: vec![node_id(0), node_id(2)] }]));
        let deadline = world.now + VOLUME_CREATE_TIMEOUT + HEARTBEAT_TIMEOUT;
        while world.now < deadline {
            world.now += HEARTBEAT_TIMEOUT / 2;
            (0..3).for_each(|n| world.report(n));
            world.step();
        }
        world.settle();
    }
    let open = world.state.open_volumes().filter(|(_, volume)| volume.state == VolumeState::Creating);
    assert_eq!((open.count(), replica_count(&world)), (0, before));
}

#[test]
fn sealed_volume_is_removed_only_if_all_replicas_are_empty() {
    let mut world = unlabelled_world(3, 2);
    world.sealed_replicas_report_data = false;
    let volume = world.leased(&[])[0];
    let members: Vec<u8> = (0..3)
        .filter(|n| world.state.volumes[&volume].members.iter().any(|m| m.node == node_id(*n)))
        .collect();
    // One member is absent during the seal.
    world.paused.insert(members[1]);
    world.now += HEARTBEAT_TIMEOUT;
    (0..3).filter(|n| *n != members[1]).for_each(|n| world.report(n));
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    let mut old_reports = world.servers[&members[1]].volumes.clone();
    let epoch = world.state.volumes[&volume].epoch;
    type Change = fn(&mut VolumeReport);
    let cases: [(&str, Change); 5] = [
        ("one replica has a needle", |report| report.needles = 1),
        ("one replica is incomplete", |report| report.incomplete = true),
        ("one replica is read-only", |report| report.read_only_reason = Some("a sync failed".to_owned())),
        ("one replica is not sealed", |report| report.state = VolumeState::Writable),
        ("one replica has an old epoch", |report| report.epoch = Epoch(1)),
    ];
    let sealed = VolumeReport {
        state: VolumeState::Sealed,
        ..empty_report(volume, epoch, old_reports[&volume].class)
    };
    for (reason, change) in cases {
        let mut report = sealed.clone();
        change(&mut report);
        old_reports.insert(volume, report);
        world.connect(members[1], old_reports.clone());
        let is_removal = |command: &Command| matches!(command, Command::Remove { volume: removed, .. } if *removed == volume);
        assert!(!decide(&world.view()).commands.iter().any(is_removal), "{reason}");
    }
    old_reports.insert(volume, sealed);
    world.connect(members[1], old_reports);
    world.paused.clear();
    world.settle();
    assert!(!world.state.volumes.contains_key(&volume));
    assert!(world.servers.values().all(|server| !server.volumes.contains_key(&volume)));
    assert_eq!(world.survey().under_replicated, 0);
}

#[test]
fn empty_poorly_spread_volumes_are_replaced() {
    let mut world = world_of(
        vec![labelled_server(0, "a", "1"), labelled_server(1, "a", "2"), labelled_server(2, "b", "3")],
        2,
    );
    world.sealed_replicas_report_data = false;
    // The only server in the other zone is temporarily absent.
    world.paused.insert(2);
    world.now += HEARTBEAT_TIMEOUT;
    (0..2).for_each(|n| world.report(n));
    world.settle();
    let poorly_spread = world.leased(&[]);
    assert!(!poorly_spread.is_empty() && world.survey().poorly_spread == 0, "no better placement exists");
    let used = poorly_spread[0];
    world.change_report(0, used, |report| report.needles = 1);
    world.paused.clear();
    let old_reports = world.servers[&2].volumes.clone();
    world.connect(2, old_reports);
    let (_, info) = labelled_server(2, "b", "3");
    world.state.apply(Command::Register { node: node_id(2), info });
    world.settle();
    let remaining: Vec<VolumeId> =
        poorly_spread.iter().copied().filter(|volume| world.state.volumes.contains_key(volume)).collect();
    assert_eq!((remaining, world.survey().poorly_spread), (vec![used], 1));
    assert!(covers_all_size_classes(&select(&world.view(), &[], 0)));
}

/// Three servers with `count` sealed volumes, in addition to the writable ones.
fn world_with_sealed_volumes(count: usize) -> World {
    let mut world = unlabelled_world(3, 2);
    let class = world.state.volumes.values().next().unwrap().class.clone();
    let new = |at: usize| NewVolume {
        class: class.clone(),
        nodes: vec![node_id((at % 3) as u8), node_id(((at + 1) % 3) as u8)],
    };
    let Outcome::Created(ids) = world.state.apply(Command::Create((0..count).map(new).collect())) else {
        panic!("the volumes were not created");
    };
    for volume in ids {
        let epoch = Epoch(1);
        world.state.apply(Command::Opened { volume, epoch });
        world.state.apply(Command::Seal { volume, epoch, fence: epoch });
        world.state.apply(Command::Sealed { volume, epoch: Epoch(2) });
        for member in world.state.volumes[&volume].members.clone() {
            let n = (0..3).find(|n| node_id(*n) == member.node).unwrap();
            let (state, needles) = (VolumeState::Sealed, 9);
            let report = VolumeReport { state, needles, ..empty_report(volume, Epoch(2), SizeClass::Small) };
            world.servers.get_mut(&n).unwrap().volumes.insert(volume, report);
        }
    }
    (0..3).for_each(|n| world.report(n));
    world.settle();
    world
}

#[test]
fn survey_rechecks_only_changed_volumes() {
    let measure_work = |count: usize| {
        let mut world = world_with_sealed_volumes(count);
        let (summary, first) = world.update_survey();
        assert!(summary.under_replicated == 0 && first >= count, "the first survey checks every volume");
        let idle = world.update_survey().1;
        let volume = *world.state.volumes.keys().next_back().unwrap();
        let n = (0..3).find(|n| world.servers[n].volumes.contains_key(&volume)).unwrap();
        world.change_report(n, volume, |report| report.read_only_reason = Some("a sync failed".to_owned()));
        let (summary, changed) = world.update_survey();
        assert_eq!(summary.first_under_replicated, [volume]);
        // These are queried for every server on every heartbeat.
        let failed = world.live.node(node_id(n)).unwrap().volumes.failed().len();
        let empty = world.live.empty_replicas().count();
        (idle, changed, failed, empty)
    };
    let (few, many) = (measure_work(30), measure_work(600));
    assert_eq!(few, many);
    assert_eq!((few.0, few.1, few.2), (0, 1, 1));
}

/// Makes all servers report their sealed volumes as empty.
fn empty_sealed_volumes(world: &mut World) {
    for server in world.servers.values_mut() {
        let sealed = server.volumes.values_mut().filter(|volume| volume.state == VolumeState::Sealed);
        sealed.for_each(|volume| volume.needles = 0);
    }
    (0..3).for_each(|n| world.report(n));
}

fn removals(world: &World) -> usize {
    let commands = decide(&world.view()).commands;
    commands.iter().filter(|command| matches!(command, Command::Remove { .. })).count()
}

#[test]
fn removals_are_split_into_several_proposals() {
    let mut world = world_with_sealed_volumes(PROPOSAL_COMMANDS_MAX + 50);
    let open = world.state.open_volumes().count();
    assert_eq!(removals(&world), 0);
    empty_sealed_volumes(&mut world);
    assert_eq!(removals(&world), PROPOSAL_COMMANDS_MAX, "one command for each volume, not for each replica");
    world.settle();
    assert_eq!((world.state.volumes.len(), replica_count(&world)), (open, open * 2));
}

#[test]
fn empty_volume_is_kept_while_it_has_jobs() {
    let mut world = world_with_sealed_volumes(1);
    let (volume, map_entry) = world.state.volumes.last_key_value().map(|(id, v)| (*id, v.clone())).unwrap();
    let target = map_entry.members[0].node;
    let outcome = world.state.apply(Command::RepairInPlace { volume, epoch: map_entry.epoch, target });
    assert_eq!(outcome, Outcome::Done);
    for report in world.servers.values_mut().filter_map(|server| server.volumes.get_mut(&volume)) {
        report.epoch = Epoch(map_entry.epoch.0 + 1);
    }
    empty_sealed_volumes(&mut world);
    assert_eq!(removals(&world), 0);
    world.settle();
    assert!(!world.state.volumes.contains_key(&volume), "the volume is removed once its job ends");
}

#[test]
fn dropped_volume_is_confirmed_once_per_stream() {
    let mut world = unlabelled_world(1, 1);
    let next_id = VolumeId(world.state.last_volume + 1);
    let confirmations = confirm(&world.view(), node_id(0), [next_id]);
    assert_eq!(
        (confirmations[0].role, confirmations[0].dropped),
        (None, false),
        "an unassigned id is not reported as dropped"
    );
    let class = world.state.volumes.values().next().unwrap().class.clone();
    world.state.apply(Command::Create(vec![NewVolume { class, nodes: vec![node_id(0)] }]));
    let abandoned = world.state.apply(Command::Abandon { volume: next_id, epoch: Epoch(1) });
    assert_eq!(abandoned, Outcome::Done);
    let confirmations = confirm(&world.view(), node_id(0), [next_id]);
    assert!(confirmations[0].dropped);
    let now = world.now;
    world.live.send(node_id(0), ServerCommand::Confirm(confirmations), now);
    assert_eq!(confirm(&world.view(), node_id(0), [next_id]), []);
    let old_reports = world.servers[&0].volumes.clone();
    world.connect(0, old_reports);
    assert!(confirm(&world.view(), node_id(0), [next_id])[0].dropped, "every new stream is notified");
}

#[test]
fn confirmations_are_resent_after_queue_overflow() {
    let mut world = unlabelled_world(1, 1);
    let volume_ids: Vec<VolumeId> = world.servers[&0].volumes.keys().copied().collect();
    let (tx, commands) = mpsc::channel(1);
    let session = world.live.connect(node_id(0), tx, world.now);
    let server = world.servers.get_mut(&0).unwrap();
    (server.session, server.commands) = (session, commands);
    world.report(0);
    let confirmations = confirm(&world.view(), node_id(0), volume_ids.clone());
    assert_eq!(confirmations.len(), volume_ids.len());
    let now = world.now;
    // Fill the queue's only slot.
    world.live.send(node_id(0), ServerCommand::FullReport, now);
    world.live.send(node_id(0), ServerCommand::Confirm(confirmations), now);
    assert!(!world.live.is_reporting(node_id(0), now), "a full report will be requested");
    world.report(0);
    assert_eq!(
        confirm(&world.view(), node_id(0), volume_ids.clone()).len(),
        volume_ids.len(),
        "all confirmations are resent"
    );
}

#[test]
fn confirmations_are_split_into_several_messages() {
    let mut world = world_with_sealed_volumes(HEARTBEAT_VOLUMES_MAX / 2 * 3 + 300);
    let moved = Node { address: "elsewhere".to_owned(), ..world.state.nodes[&node_id(0)].clone() };
    world.state.apply(Command::Register { node: node_id(0), info: moved });
    let parts = decide(&world.view()).server_commands.into_iter().filter_map(|(node, server_command)| {
        match server_command {
            ServerCommand::Confirm(volumes) if node == node_id(0) => Some(volumes.len()),
            _ => None,
        }
    });
    let parts: Vec<usize> = parts.collect();
    assert!(parts.len() == 2 && parts[0] == HEARTBEAT_VOLUMES_MAX, "{parts:?}");
    assert_eq!(parts.iter().sum::<usize>(), world.state.volume_count_on(node_id(0)));
}

#[test]
fn survey_runs_in_bounded_steps() {
    const STEP_VOLUMES: usize = 16;
    let mut world = world_with_sealed_volumes(100);
    let mut health = HealthTracker::default();
    let mut finish_survey = |world: &mut World| {
        let mut steps = 0;
        loop {
            let changed = world.live.take_changed_volumes();
            let checked_max = STEP_VOLUMES + changed.len();
            assert!(health.update(&world.view(), changed, STEP_VOLUMES) <= checked_max);
            steps += 1;
            if health.is_complete(&world.view()) {
                assert_eq!(
                    survey(&world.view(), &health),
                    world.survey(),
                    "the incremental survey matches a full scan"
                );
                return steps;
            }
        }
    };
    assert!(finish_survey(&mut world) > 100 / STEP_VOLUMES, "at the start of a term");
    assert_eq!(finish_survey(&mut world), 1);
    world.paused.insert(0);
    world.now += HEARTBEAT_TIMEOUT;
    (1..3).for_each(|n| world.report(n));
    assert!(
        finish_survey(&mut world) > 60 / STEP_VOLUMES,
        "after a server with two thirds of the volumes dies"
    );
    assert!(world.survey().under_replicated > 60);
    world.paused.clear();
    let old_reports = world.servers[&0].volumes.clone();
    world.connect(0, old_reports);
    assert!(finish_survey(&mut world) > 60 / STEP_VOLUMES, "after the server returns");
    assert_eq!(world.survey().under_replicated, 0);
}
