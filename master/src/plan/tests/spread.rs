//! Tests of replica placement, and that writes never depend on any one server.

use super::*;

pub(super) fn labelled_server(n: u8, zone: &str, rack: &str) -> (u8, Node) {
    let info = Node { zone: zone.to_owned(), rack: rack.to_owned(), ..node_info(n) };
    (n, info)
}

pub(super) fn world_of(servers: Vec<(u8, Node)>, replicas: u8) -> World {
    let mut world = World::new(0, replicas);
    for (n, info) in servers {
        world.connect(n, BTreeMap::new());
        world.state.apply(Command::Register { node: node_id(n), info });
    }
    world.settle();
    world
}

pub(super) fn unlabelled_world(servers: u8, replicas: u8) -> World {
    world_of((0..servers).map(|n| labelled_server(n, "", "")).collect(), replicas)
}

/// Asserts that for every server, each lease has a volume of each class that avoids it.
fn assert_no_server_is_essential(world: &World) {
    for rotation in 0..12 {
        let leased = select(&world.view(), &[], rotation);
        assert!(
            covers_all_size_classes(&leased) && leased.len() <= hay_common::limits::WRITE_LEASE_VOLUMES_MAX
        );
        for node in world.servers.keys() {
            let address = format!("server-{node}");
            for size in SIZE_CLASSES {
                let other = leased.iter().find(|l| l.class == size && !l.replicas.contains(&address));
                assert!(
                    other.is_some(),
                    "all {size:?} volumes of lease {rotation} need {address}: {leased:?}"
                );
            }
        }
    }
}

#[test]
fn no_lease_depends_on_one_server() {
    for (servers, replicas) in [(2, 1), (3, 1), (3, 2), (4, 2), (4, 3), (5, 3), (7, 2), (9, 3)] {
        assert_no_server_is_essential(&unlabelled_world(servers, replicas));
    }
}

#[test]
fn leases_start_on_different_servers() {
    let world = unlabelled_world(3, 2);
    let first = |rotation| select(&world.view(), &[], rotation)[0].replicas[0].clone();
    let firsts: BTreeSet<String> = (0..3).map(first).collect();
    assert_eq!(firsts.len(), 3);
}

#[test]
fn replicas_spread_over_zones_then_racks() {
    let servers = vec![
        labelled_server(0, "a", "1"),
        labelled_server(1, "a", "2"),
        labelled_server(2, "b", "1"),
        labelled_server(3, "b", "2"),
        labelled_server(4, "b", "2"),
    ];
    let world = world_of(servers, 2);
    for volume in world.state.volumes.values() {
        let zones: BTreeSet<_> = volume.members.iter().map(|m| &world.state.nodes[&m.node].zone).collect();
        assert_eq!(zones.len(), 2, "{volume:?}");
    }
    let one_zone = vec![
        labelled_server(0, "a", "1"),
        labelled_server(1, "a", "1"),
        labelled_server(2, "a", "2"),
        labelled_server(3, "a", "2"),
    ];
    let world = world_of(one_zone, 2);
    for volume in world.state.volumes.values() {
        let racks: BTreeSet<_> = volume.members.iter().map(|m| &world.state.nodes[&m.node].rack).collect();
        assert_eq!(racks.len(), 2, "{volume:?}");
    }
    assert_no_server_is_essential(&world);
    // Only one server is in the other zone. Spreading over zones takes priority over avoiding that server.
    let uneven_zones = world_of(
        vec![labelled_server(0, "a", "1"), labelled_server(1, "a", "1"), labelled_server(2, "b", "1")],
        2,
    );
    let other_zone_server = node_id(2);
    assert!(
        uneven_zones.state.volumes.values().all(|v| v.members.iter().any(|m| m.node == other_zone_server))
    );
}

#[test]
fn writes_continue_when_a_server_dies() {
    let mut world = unlabelled_world(3, 2);
    let before = world.state.volumes.len();
    world.paused.insert(2);
    for _ in 0..11 {
        world.now += Duration::from_secs(1);
        world.report(0);
        world.report(1);
        let leased = select(&world.view(), &[], 0);
        assert!(covers_all_size_classes(&leased), "a complete lease is available throughout");
    }
    world.settle();
    let dead = node_id(2);
    for (volume, state) in world.state.volumes.iter().map(|(id, v)| (id, v.state)) {
        let members = &world.state.volumes[volume].members;
        let is_on_dead_server = members.iter().any(|m| m.node == dead);
        assert_eq!(state == VolumeState::Sealed, is_on_dead_server, "{volume}");
    }
    assert!(world.state.volumes.len() > before, "replacements were created on the survivors");
    let leased = select(&world.view(), &[], 0);
    assert!(covers_all_size_classes(&leased) && leased.len() == 8);
    // If it was only paused, it finds every seal in its queue when it resumes.
    let paused = &mut world.servers.get_mut(&2).unwrap().commands;
    let mut seals = 0;
    while let Ok(server_command) = paused.try_recv() {
        if let ServerCommand::Confirm(confirmed) = server_command {
            seals += confirmed.iter().filter(|c| c.state == VolumeState::Sealed).count();
        }
    }
    let is_sealed_on_dead_server =
        |v: &&Volume| v.state == VolumeState::Sealed && v.members.iter().any(|m| m.node == dead);
    assert_eq!(seals, world.state.volumes.values().filter(is_sealed_on_dead_server).count());
    // It returns with stale replicas, and the confirmations carry the seals.
    let old_reports = world.servers[&2].volumes.clone();
    world.connect(2, old_reports);
    let mut sent = Vec::new();
    for server_command in decide(&world.view()).server_commands {
        if let (node, ServerCommand::Seal { .. }) = &server_command {
            sent.push(*node);
        }
    }
    assert!(sent.is_empty(), "the seal has finished; the server learns of it when it reports");
    let volume_ids: Vec<VolumeId> = world.servers[&2].volumes.keys().copied().collect();
    let confirmed = confirm(&world.view(), dead, volume_ids);
    assert!(!confirmed.is_empty());
    assert!(confirmed.iter().all(|c| c.state == VolumeState::Sealed && c.epoch == Epoch(2)));
}

#[test]
fn suspected_server_gets_no_volumes_and_is_not_awaited() {
    let mut world = World::new(4, 2);
    let (volume, members) = {
        let (id, volume) = world.state.volumes.iter().next().unwrap();
        (*id, volume.members.clone())
    };
    let server = |node: NodeId| (0..4).find(|n| node_id(*n) == node).unwrap();
    let (primary, failed) = (server(members[0].node), members[1].node);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..4).for_each(|n| world.report(n));
    world.change_report(primary, volume, |report| {
        report.read_only_reason = Some("replica failed".to_owned());
        report.failed_replica = Some(failed);
    });
    let leased = select(&world.view(), &[], 0);
    let address = format!("server-{}", server(failed));
    assert!(
        covers_all_size_classes(&leased) && leased.iter().all(|l| !l.replicas.contains(&address)),
        "{leased:?}"
    );
    let plan = decide(&world.view());
    assert!(plan.commands.contains(&Command::Seal { volume, epoch: Epoch(1), fence: Epoch(1) }));
    for command in plan.commands {
        let before = world.state.volumes.len();
        world.state.apply(command);
        let new = world.state.volumes.iter().skip(before);
        assert!(
            new.flat_map(|(_, v)| &v.members).all(|m| m.node != failed),
            "the suspected server gets no new volumes"
        );
    }
    // The seal is not published until a member has persisted it. The primary alone then suffices, although
    // the failed server still reports.
    assert!(!decide(&world.view()).commands.contains(&Command::Sealed { volume, epoch: Epoch(2) }));
    world.change_report(primary, volume, |report| {
        report.epoch = Epoch(2);
        report.state = VolumeState::Sealed;
    });
    assert!(decide(&world.view()).commands.contains(&Command::Sealed { volume, epoch: Epoch(2) }));
    assert!(!world.live.is_healthy(failed, world.now));
    let old_reports = world.servers[&server(failed)].volumes.clone();
    world.connect(server(failed), old_reports);
    assert!(world.live.is_healthy(failed, world.now), "it has come back");
}

/// Makes server `accuser` report that `failed` failed as a replica of a volume that they share.
fn accuse(world: &mut World, accuser: u8, failed: u8) {
    let shared = |v: &&VolumeReport| {
        let members = &world.state.volumes[&v.id].members;
        v.failed_replica.is_none() && members.iter().any(|m| m.node == node_id(failed))
    };
    let volume = world.servers[&accuser].volumes.values().find(shared).unwrap().id;
    world.change_report(accuser, volume, |report| {
        report.read_only_reason = Some("replica failed".to_owned());
        report.failed_replica = Some(node_id(failed));
    });
}

#[test]
fn failure_reports_from_an_outage_are_ignored() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    accuse(&mut world, 0, 2);
    accuse(&mut world, 1, 2);
    world.settle();
    assert!(!world.live.is_healthy(node_id(2), world.now));
    // Its own calls failed too. It reports them when it returns, on a new stream or on the old one.
    let mut old_reports = world.servers[&2].volumes.clone();
    for report in old_reports.values_mut() {
        report.read_only_reason = Some("replica failed".to_owned());
        report.failed_replica = Some(node_id(0));
    }
    world.connect(2, old_reports);
    assert!((0..3).all(|n| world.live.is_healthy(node_id(n), world.now)), "a new stream");
    world.settle();
    for _ in 0..3 {
        world.now += HEARTBEAT_DISCONNECT_GRACE;
        (0..2).for_each(|n| world.report(n));
    }
    accuse(&mut world, 2, 1);
    assert!((0..3).all(|n| world.live.is_healthy(node_id(n), world.now)), "the old stream");
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    world.settle();
    accuse(&mut world, 2, 1);
    assert!(!world.live.is_healthy(node_id(1), world.now), "its reports count again after the grace period");
}

#[test]
fn resumed_server_is_trusted_on_old_or_new_stream() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..3).for_each(|n| world.report(n));
    world.paused.insert(2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..2).for_each(|n| world.report(n));
    accuse(&mut world, 0, 2);
    accuse(&mut world, 1, 2);
    world.settle();
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..2).for_each(|n| world.report(n));
    assert!(world.live.is_suspected(node_id(2), world.now));
    world.paused.remove(&2);
    world.report(2);
    assert!(world.live.is_healthy(node_id(2), world.now));
    // It is used again immediately, without waiting for the suspicion to expire, because another server may
    // fail next.
    world.settle();
    assert_no_server_is_essential(&world);
}

#[test]
fn writes_continue_when_all_servers_are_suspected() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    for (accuser, failed) in [(0, 1), (1, 2), (2, 0)] {
        accuse(&mut world, accuser, failed);
    }
    assert!((0..3).all(|n| !world.live.is_healthy(node_id(n), world.now)));
    let avoid = world.leased(&[]);
    avoid.iter().for_each(|volume| world.live.avoid(*volume, world.now));
    world.settle();
    assert!(covers_all_size_classes(&select(&world.view(), &avoid, 0)));
}

#[test]
fn failing_disk_gets_limited_number_of_volumes() {
    let mut world = World::new(3, 2);
    for _ in 0..200 {
        let failing_server = node_id(2);
        let Some(volume) = world
            .state
            .open_volumes()
            .find(|(id, v)| {
                v.members.iter().any(|m| m.node == failing_server)
                    && world.servers[&2].volumes.contains_key(id)
            })
            .map(|(id, _)| id)
        else {
            break;
        };
        world.change_report(2, volume, |report| report.read_only_reason = Some("a sync failed".to_owned()));
        world.settle();
    }
    assert!(world.state.volumes.len() < 80, "{}", world.state.volumes.len());
    assert!(covers_all_size_classes(&select(&world.view(), &[], 0)), "the other servers stay writable");
}

#[test]
fn duplicate_server_id_is_distinguished_from_restart() {
    let mut world = World::new(1, 1);
    let now = world.now;
    let deliver_report = |world: &mut World, instance| {
        let server = &world.servers[&0];
        let volumes: Vec<VolumeReport> = server.volumes.values().cloned().collect();
        let report = Report {
            shards: Default::default(),
            full: true,
            node: node_id(0),
            info: node_info(0),
            digest: volumes_digest(volumes.iter().map(|v| (v.id, v.epoch, v.state))),
            volumes,
            removed: Vec::new(),
            free_bytes: 1,
            reserve_bytes: 0,
            total_bytes: 1,
            sequence: 2,
            partial: false,
            instance: Some(instance),
            tiering: None,
            finished_cleanups: Vec::new(),
        };
        let session = server.session;
        world.live.process_report(session, report, now)
    };
    assert_eq!(deliver_report(&mut world, 7), ReportOutcome::Accepted);
    assert!(world.live.is_id_in_use(node_id(0), Some(8), now));
    assert!(!world.live.is_id_in_use(node_id(0), Some(7), now), "its own second stream");
    assert!(
        !world.live.is_id_in_use(node_id(0), Some(8), now + hay_common::limits::HEARTBEAT_DISCONNECT_GRACE),
        "the first process has stopped sending heartbeats"
    );
    let session = world.servers[&0].session;
    world.live.disconnect(node_id(0), session);
    assert!(!world.live.is_id_in_use(node_id(0), Some(8), now), "killed and started again");
}

#[test]
fn paused_server_with_open_stream_gets_no_volumes() {
    let mut world = unlabelled_world(3, 2);
    world.now += HEARTBEAT_DISCONNECT_GRACE;
    (0..2).for_each(|n| world.report(n));
    assert!(world.live.alive(node_id(2), world.now) && !world.live.is_responsive(node_id(2), world.now));
    let leased = select(&world.view(), &[], 0);
    assert!(covers_all_size_classes(&leased));
    let paused = |volume: &VolumeId| world.state.volumes[volume].members.iter().any(|m| m.node == node_id(2));
    assert!(!leased.iter().any(|leased| paused(&leased.volume)), "writers go elsewhere first");
    let before = world.state.volumes.len();
    let avoid: Vec<VolumeId> = leased.iter().map(|leased| leased.volume).collect();
    avoid.iter().for_each(|volume| world.live.avoid(*volume, world.now));
    for command in decide(&world.view()).commands {
        world.state.apply(command);
    }
    let mut new = world.state.volumes.values().skip(before);
    assert!(
        world.state.volumes.len() > before && new.all(|v| v.members.iter().all(|m| m.node != node_id(2)))
    );
    world.report(2);
    assert!(world.live.is_healthy(node_id(2), world.now));
}
