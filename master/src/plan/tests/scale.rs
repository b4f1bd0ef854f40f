//! Bounds the work of planning in a large cluster that has lost a rack.

use hay_common::clock::SystemClock;

use super::heal::sealed_report;
use super::*;
use crate::limits::{COPIES_PER_SOURCE_MAX, HEAL_STEP_WORK};
use crate::state::{Class, Member, MemberRole};

const RACK_SERVERS: usize = 25;
const ZONES: usize = 4;

fn server(n: usize) -> NodeId {
    NodeId::from_random(n as u128 + 1)
}

fn location(n: usize) -> Node {
    let rack = n / RACK_SERVERS;
    let (zone, rack) = (format!("zone-{}", rack % ZONES), format!("rack-{rack}"));
    Node { address: format!("server-{n}"), zone, rack, ..Node::default() }
}

fn heartbeat(n: usize, full: bool, volumes: Vec<VolumeReport>) -> Report {
    Report {
        shards: Default::default(),
        full,
        node: server(n),
        info: location(n),
        volumes,
        removed: Vec::new(),
        free_bytes: 1000 * GIB,
        reserve_bytes: GIB,
        total_bytes: 0,
        digest: 0,
        sequence: 1,
        partial: false,
        instance: None,
        tiering: None,
        finished_cleanups: Vec::new(),
    }
}

/// A cluster whose first rack has been silent for an hour. Its volumes have two or three replicas, in
/// neighbouring racks and therefore in different zones.
fn with_lost_rack(servers: usize, volumes: usize) -> World {
    let mut world = World::new(0, 2);
    (0..servers)
        .for_each(|n| drop(world.state.apply(Command::Register { node: server(n), info: location(n) })));
    let mut reports = vec![Vec::new(); servers];
    for number in 0..volumes {
        let (first, round) = (number % servers, number / servers);
        let in_rack = |offset: usize| {
            let rack_start = (first / RACK_SERVERS + offset) * RACK_SERVERS % servers;
            rack_start + (first + offset * round / 2) % RACK_SERVERS
        };
        let members: Vec<usize> = (0..2 + round % 2).map(in_rack).collect();
        let (id, epoch) = (VolumeId(number as u32 + 1), Epoch(2));
        members.iter().for_each(|n| reports[*n].push(sealed_report(id, epoch, 1)));
        let (replicas, tier, collection) = (members.len() as u8, "".into(), String::new());
        let volume = Volume {
            class: Class { size: SizeClass::Small, replicas, tier, collection },
            state: VolumeState::Sealed,
            epoch,
            members: members.iter().map(|n| Member { node: server(*n), role: MemberRole::Replica }).collect(),
            changed_version: id.0.into(),
        };
        world.state.volumes.insert(id, volume);
    }
    (world.state.last_volume, world.state.version) = (volumes as u32, volumes as u64);
    world.state.rebuild_index();
    world.now += Duration::from_hours(1);
    for (n, volumes) in reports.into_iter().enumerate().skip(RACK_SERVERS) {
        let session = world.live.connect(server(n), mpsc::channel(1).0, world.now);
        world.live.process_report(session, heartbeat(n, true, volumes), world.now);
    }
    world
}

#[test]
fn lost_rack_is_planned_with_bounded_work() {
    let is_soak_run = hay_simulated_disk::is_soak_run();
    let (servers, volumes) = if is_soak_run { (1_000, 1_000_000) } else { (400, 16_000) };
    let mut world = with_lost_rack(servers, volumes);
    let clock = SystemClock::shared();
    let started_at = clock.monotonic();
    let (survey, _) = world.update_survey();
    let surveyed_at = clock.monotonic();
    assert_eq!((survey.under_replicated, survey.unreadable), (volumes / servers * RACK_SERVERS * 5 / 2, 0));

    let (mut pass, mut started) = (HealPass::default(), Vec::new());
    let (mut steps, mut longest_step) = (0, Duration::ZERO);
    while !pass.is_finished {
        let (work_before, step_started_at) = (pass.work, clock.monotonic());
        let healings = pass.step(&world.view(), &world.health, HEAL_STEP_WORK);
        longest_step = longest_step.max(clock.monotonic() - step_started_at);
        assert!(pass.work - work_before <= HEAL_STEP_WORK + servers, "a step holds the locks");
        started.extend(healings.into_iter().flat_map(|healing| world.commit_healing(healing)));
        steps += 1;
    }
    println!(
        "{servers} servers, {volumes} volumes, {} under-replicated: survey {:.2?}; pass {:.2?} in {steps} steps, the \
         longest {longest_step:.2?}; {} repairs started",
        survey.under_replicated,
        surveyed_at - started_at,
        clock.monotonic() - surveyed_at,
        started.len()
    );
    assert_eq!(pass.examined as usize, survey.under_replicated);
    assert!(pass.work <= survey.under_replicated * (3 + 2 * servers / RACK_SERVERS), "{}", pass.work);

    // The surviving replicas are in the two neighbouring racks, all of whose servers become sources.
    assert_eq!(started.len(), 2 * RACK_SERVERS * COPIES_PER_SOURCE_MAX);
    assert_eq!(started.iter().map(|(_, target)| target).collect::<BTreeSet<_>>().len(), started.len());
    for (id, target) in &started {
        let volume = &world.state.volumes[id];
        let survivors: Vec<_> = volume.replicas().filter(|node| world.live.alive(*node, world.now)).collect();
        assert_eq!(survivors.len(), 1, "a lost rack is a mass failure");
        assert_ne!(world.state.nodes[&survivors[0]].zone, world.state.nodes[target].zone);
    }
    let summary = pass.summary(&world.view());
    assert_eq!(
        (summary.running as usize, summary.held_back as usize),
        (started.len(), survey.under_replicated * 3 / 5)
    );
    assert_eq!(
        HealPass::default().step(&world.view(), &world.health, HEAL_STEP_WORK),
        [],
        "all sources are busy"
    );
}

/// Heartbeats wait for the locks under which the leader surveys and plans.
#[test]
fn work_under_the_locks_does_not_grow_with_the_map() {
    const STEP_VOLUMES: usize = 100;
    let [small, large] = [2_000, 16_000].map(|volumes| {
        let mut world = with_lost_rack(200, volumes);
        world.live.mark_confirmed(world.state.version);
        let view = world.view();
        // In the worst case, the leader is new and every report has changed.
        let mut health = crate::plan::HealthTracker::default();
        let mut changed: BTreeSet<_> = world.state.volumes.keys().copied().collect();
        let mut step_lookups_max = 0;
        while !health.is_complete(&view) {
            world.live.lookups.set(0);
            assert!(health.update(&view, std::mem::take(&mut changed), STEP_VOLUMES) <= 2 * STEP_VOLUMES);
            step_lookups_max = step_lookups_max.max(world.live.lookups.take());
        }
        let found = world.state.volumes.keys().filter(|id| health.is_under_replicated(**id)).count();
        assert_eq!(found, volumes / 200 * RACK_SERVERS * 5 / 2);
        crate::plan::decide(&view);
        (step_lookups_max, world.live.lookups.take())
    });
    assert!(large.0 < 2 * small.0, "a survey step: {small:?}, then {large:?}");
    assert!(large.1 < 2 * small.1, "a plan: {small:?}, then {large:?}");
}
