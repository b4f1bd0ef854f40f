//! Tests of volume creation and shortage reports when servers are partitioned, full or too few.

use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, NODE_SUSPICION_PERIOD};

use super::spread::{labelled_server, unlabelled_world, world_of};
use super::*;
use crate::limits::GROWTH_BACKOFF_MAX;

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn size_classes_are_created_alternately() {
    let world = World::new(2, 2);
    let classes: Vec<SizeClass> = world.state.volumes.values().map(|volume| volume.class.size).collect();
    assert_eq!(classes.len(), 8);
    assert!(classes.chunks(2).all(|pair| pair == SIZE_CLASSES), "{classes:?}");
}

fn server_number(node: NodeId) -> u8 {
    (0..20).find(|n| node_id(*n) == node).unwrap()
}

fn members(world: &World, volume: VolumeId) -> Vec<u8> {
    world.state.volumes[&volume].members.iter().map(|member| server_number(member.node)).collect()
}

/// Simulates one second with a write to every leased volume. An append fails if `is_partitioned` returns true
/// for the primary and a replica.
fn write_for_one_second(world: &mut World, is_partitioned: impl Fn(u8, u8) -> bool) {
    world.now += SECOND;
    for n in world.servers.keys().copied().collect::<Vec<_>>() {
        world.report(n);
    }
    for volume in world.leased(&[]) {
        let (primary, others) = members(world, volume).split_first().map(|(p, o)| (*p, o.to_vec())).unwrap();
        if let Some(failed) = others.into_iter().find(|other| is_partitioned(primary, *other)) {
            world.change_report(primary, volume, |report| {
                report.read_only_reason = Some(format!("replica {failed}: connection refused"));
                report.failed_replica = Some(node_id(failed));
            });
        }
    }
    world.settle();
    // Sealed volumes are irrelevant from here on.
    for server in world.servers.values_mut() {
        server.volumes.retain(|_, report| report.state != VolumeState::Sealed);
    }
}

#[test]
fn failing_appends_back_off_volume_creation() {
    for (servers, replicas) in [(2, 2), (3, 2), (6, 3)] {
        let mut world = unlabelled_world(servers, replicas);
        let mut created_per_round = Vec::new();
        for _ in 0..6 {
            let before = world.state.volumes.len();
            (0..600).for_each(|_| write_for_one_second(&mut world, |_, _| true));
            created_per_round.push(world.state.volumes.len() - before);
        }
        // By the last ten minutes of the hour, the backoff is five minutes. Servers also get volumes whenever
        // their suspicion expires.
        assert!(
            created_per_round[5] <= usize::from(servers) * 30,
            "{servers} servers, {replicas} replicas: {created_per_round:?}"
        );
        let reason = (0..600).find_map(|_| {
            write_for_one_second(&mut world, |_, _| true);
            match shortage(&world.view(), &select(&world.view(), &[], 0)) {
                Some(Shortage::Failing { reason, .. }) => Some(reason),
                _ => None,
            }
        });
        assert!(reason.unwrap().contains("connection refused"));
        // After the network heals, writes resume within the maximum backoff.
        let can_write = (0..=GROWTH_BACKOFF_MAX.as_secs()).any(|_| {
            write_for_one_second(&mut world, |_, _| false);
            covers_all_size_classes(&select(&world.view(), &[], 0))
        });
        assert!(can_write, "{servers} servers, {replicas} replicas");
    }
}

#[test]
fn partitioned_pair_does_not_stop_writes() {
    let mut world = unlabelled_world(3, 2);
    for second in 0..3600 {
        write_for_one_second(&mut world, |one, other| one != 2 && other != 2);
        assert!(covers_all_size_classes(&select(&world.view(), &[], 0)), "after {second} s");
    }
    assert!(world.state.volumes.len() < 200, "{}", world.state.volumes.len());
}

#[test]
fn partitioned_halves_each_stay_writable() {
    let mut world = unlabelled_world(6, 3);
    for second in 0..3600 {
        write_for_one_second(&mut world, |one, other| (one < 3) != (other < 3));
        let can_write = covers_all_size_classes(&select(&world.view(), &[], 0));
        assert!(can_write || second < 60, "after {second} s");
    }
    assert!(world.state.volumes.len() < 600, "{}", world.state.volumes.len());
}

#[test]
fn server_at_its_reserve_gets_no_volumes() {
    let mut world = unlabelled_world(3, 2);
    let set_space = |world: &mut World, n: u8, free: u64, reserve: u64| {
        let server = world.servers.get_mut(&n).unwrap();
        (server.free_bytes, server.reserve_bytes) = (free, reserve);
        world.report(n);
    };
    // Free space is above the default reserve but below this server's own.
    let (free, reserve) = (8 * GIB, 10 * GIB);
    assert!(free > FREE_SPACE_RESERVE_BYTES + world.policy.free_bytes_min);
    set_space(&mut world, 2, free, reserve);
    assert_eq!(excluded(&world.view(), node_id(2)), Some(Excluded::NoSpace));
    let leased = world.leased(&[]);
    assert!(!leased.is_empty() && leased.iter().all(|volume| !members(&world, *volume).contains(&2)));
    let before = world.state.volumes.len();
    leased.iter().for_each(|volume| world.live.avoid(*volume, world.now));
    world.settle();
    let new: Vec<VolumeId> = world.state.volumes.keys().skip(before).copied().collect();
    assert!(!new.is_empty() && new.iter().all(|volume| !members(&world, *volume).contains(&2)));
    // Now only one server has free space.
    set_space(&mut world, 1, free, reserve);
    let volumes = world.state.volumes.len();
    world.state.volumes.keys().for_each(|volume| world.live.avoid(*volume, world.now));
    world.settle();
    assert_eq!(world.state.volumes.len(), volumes);
    assert!(matches!(
        shortage(&world.view(), &[]),
        Some(Shortage::NoSpace { with_space: 1, required: 2, .. })
    ));
    // A reserve below the default is honoured too.
    set_space(&mut world, 1, FREE_SPACE_RESERVE_BYTES, 0);
    assert_eq!(excluded(&world.view(), node_id(1)), None);
}

#[test]
fn leases_avoid_full_servers() {
    for full in [[0, 1], [0, 2], [0, 3], [1, 2], [1, 3], [2, 3]] {
        let mut world = unlabelled_world(4, 2);
        for n in full {
            world.servers.get_mut(&n).unwrap().free_bytes = GIB;
            world.report(n);
        }
        world.settle();
        let leased = select(&world.view(), &[], 0);
        assert!(covers_all_size_classes(&leased));
        for volume in leased {
            let members = members(&world, volume.volume);
            assert!(!members.iter().any(|n| full.contains(n)), "{full:?} are full, {members:?} get a volume");
        }
    }
}

#[test]
fn shortage_reports_too_few_servers() {
    let too_few = |world: &World| match shortage(&world.view(), &[]) {
        Some(Shortage::TooFew { tier, available, required, .. }) => (tier, available, required),
        other => panic!("{other:?}"),
    };
    assert_eq!(too_few(&unlabelled_world(2, 3)), (String::new(), 2, 3));
    let tiered = |n: u8, tier: &str| (n, Node { tier: tier.into(), ..node_info(n) });
    let world = world_of(vec![tiered(0, "hot"), tiered(1, "hot"), tiered(2, "warm")], 3);
    assert_eq!(too_few(&world), ("hot".to_owned(), 2, 3));
}

#[test]
fn tier_falls_back_to_suspected_servers() {
    let tiered = |n: u8, tier: &str| (n, Node { tier: tier.into(), ..labelled_server(n, "", "").1 });
    let mut world = world_of(vec![tiered(0, "hot"), tiered(1, "hot"), tiered(2, "warm")], 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    let hot: Vec<VolumeId> = world.state.volumes.keys().copied().collect();
    assert!(!hot.is_empty() && hot.iter().all(|volume| !members(&world, *volume).contains(&2)));
    for volume in hot.iter().copied() {
        let failing = members(&world, volume)[0];
        let failed = members(&world, volume)[1];
        if failing == 0 {
            world.change_report(0, volume, |report| {
                report.read_only_reason = Some("replica failed".to_owned());
                report.failed_replica = Some(node_id(failed));
            });
        } else {
            world.live.avoid(volume, world.now);
        }
    }
    assert!(!world.live.is_healthy(node_id(1), world.now) && world.live.is_healthy(node_id(2), world.now));
    world.settle();
    let leased = select(&world.view(), &hot, 0);
    assert!(covers_all_size_classes(&leased), "the two healthy servers are in different tiers: {leased:?}");
}

#[test]
fn suspicion_causes_minimal_poor_placement() {
    let mut world = world_of(
        vec![labelled_server(0, "a", "1"), labelled_server(1, "a", "2"), labelled_server(2, "b", "3")],
        2,
    );
    let initial_count = world.state.volumes.len();
    assert_eq!(world.survey().poorly_spread, 0);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    let volume_with_primary = |world: &World, primary: u8| {
        let found = world.state.volumes.keys().find(|volume| members(world, **volume)[0] == primary);
        *found.unwrap()
    };
    let volume = volume_with_primary(&world, 0);
    world.change_report(0, volume, |report| {
        report.read_only_reason = Some("replica failed".to_owned());
        report.failed_replica = Some(node_id(2));
    });
    assert!(!world.live.is_healthy(node_id(2), world.now));
    world.settle();
    let poorly_spread = |world: &World, volume: VolumeId| !members(world, volume).contains(&2);
    let badly_placed: Vec<VolumeId> =
        world.state.volumes.keys().copied().filter(|volume| poorly_spread(&world, *volume)).collect();
    assert_eq!(badly_placed.len(), SIZE_CLASSES.len(), "only one volume of each class is created");
    assert_eq!(world.survey().poorly_spread, badly_placed.len());
    assert!(covers_all_size_classes(&select(&world.view(), &[], 0)));
    // Once the suspicion expires, the badly placed volumes are no longer leased.
    for _ in 0..=NODE_SUSPICION_PERIOD.as_secs() {
        write_for_one_second(&mut world, |_, _| false);
    }
    assert!(world.live.is_healthy(node_id(2), world.now));
    assert!(world.leased(&[]).iter().all(|volume| !poorly_spread(&world, *volume)));
    assert!(world.state.volumes.len() > initial_count);
}

#[test]
fn append_rejected_by_seal_is_not_a_failure() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    let volume = world.leased(&[])[0];
    let [primary, other] = members(&world, volume)[..] else { panic!("two replicas") };
    world.paused.extend([primary, other]);
    let full = world.policy.volume_bytes_max;
    world.change_report(primary, volume, |report| report.size_bytes = full);
    world.settle();
    assert!(world.state.sealing(volume).is_some());
    // The other replica sealed first and rejects the primary's appends in flight.
    world.change_report(primary, volume, |report| {
        report.read_only_reason = Some("replica failed: the volume is sealed".to_owned());
        report.failed_replica = Some(node_id(other));
    });
    assert!(world.live.is_healthy(node_id(other), world.now));
}

#[test]
fn volumes_without_an_intact_replica_are_unreadable_even_if_writable() {
    let mut world = World::new(1, 1);
    world.settle();
    let all: Vec<VolumeId> = world.state.volumes.keys().copied().collect();
    let volume = all[0];
    world.change_report(0, volume, |report| (report.damaged, report.first_damaged) = (1, 0));
    assert_eq!(world.survey().unreadable, 0, "reads do not need the superblock");
    world.change_report(0, volume, |report| report.damaged = 2);
    assert_eq!(world.survey().first_unreadable, [volume]);
    world.change_report(0, volume, |report| report.damaged = 0);
    assert_eq!(world.survey(), Survey::default());

    world.now += HEARTBEAT_TIMEOUT;
    let summary = world.survey();
    assert_eq!(
        (&summary.first_unreadable, &summary.first_under_replicated),
        (&all, &all),
        "the server is dead"
    );
    assert_eq!(repair(&world.view(), volume), Err(Irreparable::NoSource));
    let mut remaining_volumes = world.servers[&0].volumes.clone();
    remaining_volumes.remove(&volume);
    world.connect(0, remaining_volumes);
    assert_eq!(world.survey().first_unreadable, [volume], "the server is back without it");
}

#[test]
fn survey_lists_under_replicated_volumes() {
    let mut world = unlabelled_world(3, 2);
    assert_eq!(world.survey(), Survey::default());
    let volume = *world.state.volumes.keys().find(|volume| members(&world, **volume).contains(&2)).unwrap();
    let full = world.policy.volume_bytes_max;
    world.change_report(2, volume, |report| report.size_bytes = full);
    world.settle();
    assert_eq!(world.state.volumes[&volume].state, VolumeState::Sealed);
    assert_eq!(world.survey().under_replicated, 0, "both replicas are healthy");
    world.change_report(2, volume, |report| report.incomplete = true);
    let summary = world.survey();
    assert_eq!((summary.under_replicated, summary.first_under_replicated), (1, vec![volume]));
    world.change_report(2, volume, |report| report.incomplete = false);
    world.now += HEARTBEAT_TIMEOUT;
    (0..2).for_each(|n| world.report(n));
    assert!(world.survey().first_under_replicated.contains(&volume), "its server is dead");
    assert_eq!(excluded(&world.view(), node_id(2)), Some(Excluded::Unresponsive));
}

#[test]
fn minimum_keeps_writes_going_beside_a_server_that_cannot_be_called() {
    let mut world = World::with_minimum(3, 3, Some(2));
    let mut stalled_seconds = 0;
    for _ in 0..300 {
        write_for_one_second(&mut world, |_, replica| replica == 2);
        let mut leased = select(&world.view(), &[], 0);
        leased.retain(|volume| !volume.replicas.contains(&"server-2".to_owned()));
        stalled_seconds += u32::from(!covers_all_size_classes(&leased));
    }
    // Full volumes are tried again whenever the suspicion expires.
    assert!(stalled_seconds < 30, "{stalled_seconds}");
    assert!(world.state.volumes.len() < 150, "{}", world.state.volumes.len());
}
