//! The files of a replaced server are released when it returns, unless data could be lost.

use hay_common::tiers::{BUCKET_LABEL, BucketUse};

use super::*;

/// A volume whose replica on server 0 was replaced by one on server 2. Server 0 is still down.
fn with_replaced_server() -> (Site, VolumeId) {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.run(3 * MINUTE);
    assert_eq!(site.members(id), [1, 2]);
    (site, id)
}

fn on_members(site: &mut Site, id: VolumeId, change: fn(&mut VolumeReport)) {
    [1, 2].into_iter().for_each(|n| site.change(n, id, change));
}

fn delete_needle(report: &mut VolumeReport) {
    (report.names_digest, report.needles, report.garbage_bytes) = (Some(0b111), 3, NEEDLE_BYTES);
}

/// Looks the same after a delete and a compaction as after a rollback.
fn shrink(report: &mut VolumeReport) {
    set_needles(report, 0b111);
}

#[test]
fn stale_file_is_released_only_if_nothing_can_be_lost() {
    type Event = fn(&mut Site, VolumeId);
    // Whether the file is released by the leader that replaced the server, and by a later one.
    let cases: [(&str, Event, [bool; 2]); 10] = [
        ("nothing", |_, _| (), [true, true]),
        ("deletes", |site, id| on_members(site, id, delete_needle), [true, true]),
        ("fewer needles", |site, id| on_members(site, id, shrink), [true, false]),
        ("incomplete members", |site, id| on_members(site, id, |r| tear(0b111)(r)), [false, false]),
        (
            "corrupt members",
            |site, id| on_members(site, id, |r| (r.damaged, r.first_damaged) = (1, 9)),
            [false, false],
        ),
        ("an absent member", |site, _| site.stopped.extend([1]), [false, false]),
        ("mixed", |site, id| site.world.state.mixed.extend([id]), [false, false]),
        (
            "reused ids",
            |site, id| {
                site.apply(Command::SkipIds { upto: VolumeId(100) });
                on_members(site, id, delete_needle);
            },
            [true, false],
        ),
        ("off", |site, _| site.world.policy.healing.after = None, [false, false]),
        (
            "off, but draining",
            |site, _| {
                site.world.policy.healing.after = None;
                site.apply(Command::SetDraining { node: node_id(0), draining: true });
            },
            [true, true],
        ),
    ];
    for (name, event, expected) in cases {
        for (has_new_leader, is_released) in [false, true].into_iter().zip(expected) {
            let (mut site, id) = with_replaced_server();
            event(&mut site, id);
            if has_new_leader {
                site.change_leader();
            }
            site.run(15);
            site.restart(0);
            let released = scan_stale(&site.world.view(), None).commands.len();
            assert_eq!(released, usize::from(is_released), "{name}, new leader: {has_new_leader}");
            assert_eq!(stale_replicas(&site.world.view()).len(), 1);
            if is_released {
                site.run(5);
                assert_eq!((site.needles(0, id), site.world.state.moves.releases.len()), (None, 0), "{name}");
            }
        }
    }
}

#[test]
fn file_that_held_more_than_the_source_of_its_replacement_is_kept() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.change(1, id, shrink);
    site.run(3 * MINUTE);
    site.restart(0);
    site.run(MINUTE);
    assert_eq!((site.members(id), site.needles(0, id)), (vec![1, 2], Some(NEEDLES)));
    assert_eq!(stale_replicas(&site.world.view()).len(), 1);
}

#[test]
fn garbage_that_the_old_file_shares_does_not_explain_missing_needles() {
    for later_garbage_bytes in [0, 1] {
        let (mut site, id) = with_replaced_server();
        let add_garbage = |report: &mut VolumeReport| {
            report.garbage_bytes = 2 * NEEDLE_BYTES;
            report.size_bytes += report.garbage_bytes;
        };
        on_members(&mut site, id, shrink);
        on_members(&mut site, id, add_garbage);
        site.change(1, id, |report| report.garbage_bytes += later_garbage_bytes);
        site.change_leader();
        site.restart(0);
        site.change(0, id, add_garbage);
        assert_eq!(scan_stale(&site.world.view(), None).commands, []);
    }
}

fn drop_volume(site: &mut Site, id: VolumeId) {
    on_members(site, id, |report| set_needles(report, 0));
    site.run(3);
    assert!(site.world.state.is_dropped(id));
}

#[test]
fn stale_file_of_a_dropped_volume_is_released_if_it_is_known_to_be_redundant() {
    for (has_new_leader, needles, is_released) in
        [(false, NEEDLES, true), (true, NEEDLES, false), (true, 0, true)]
    {
        let (mut site, id) = with_replaced_server();
        drop_volume(&mut site, id);
        if has_new_leader {
            site.change_leader();
        }
        site.restart(0);
        site.change(0, id, tear(needles));
        site.run(5);
        assert_eq!(site.needles(0, id).is_none(), is_released, "new leader: {has_new_leader}, {needles:b}");
    }
}

#[test]
fn emptied_file_is_released_without_waiting_for_a_compaction() {
    for (garbage_bytes, is_released) in [(0, false), (120, true)] {
        let mut site = Site::new(3);
        let id = site.add_volume(&[1, 2]);
        drop_volume(&mut site, id);
        site.change(1, id, |report| report.garbage_bytes = garbage_bytes);
        site.run(3);
        assert_eq!(site.needles(1, id).is_none(), is_released, "{garbage_bytes}");
    }
}

#[test]
fn cancelled_copy_is_released_although_needles_were_deleted_since() {
    let mut site = Site::new(3);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.stalled.insert(2);
    site.run(3 * MINUTE);
    let copy = VolumeReport { backfilling: true, incomplete: true, ..sealed_report(id, Epoch(3), NEEDLES) };
    site.world.servers.get_mut(&2).unwrap().volumes.insert(id, copy);
    site.run(1);
    site.stopped.insert(2);
    site.run(15);
    site.restart(0);
    site.run(3);
    assert_eq!(site.members(id), [0, 1]);
    [0, 1].into_iter().for_each(|n| site.change(n, id, shrink));
    site.restart(2);
    site.run(5);
    assert_eq!(site.needles(2, id), None);
}

/// A volume on servers 1 and 2, of which the cold server 0 has a stale index. Since then a needle was deleted, and
/// the objects were purged.
fn with_stale_index(cold_servers: &[u8]) -> (Site, VolumeId) {
    let mut site = Site::new(3);
    for n in cold_servers {
        site.world.directories.insert(*n, (BUCKET_LABEL, ServerTiering::default()));
        site.restart(*n);
    }
    let id = site.add_volume(&[1, 2]);
    on_members(&mut site, id, shrink);
    let mut index = sealed_report(id, Epoch(2), NEEDLES);
    let problem = Some("object 1 is missing from the bucket".to_owned());
    index.tiering.bucket = Some(BucketUse { problem, ..BucketUse::default() });
    site.world.servers.get_mut(&0).unwrap().volumes.insert(id, index);
    site.world.report(0);
    (site, id)
}

#[test]
fn stale_index_in_the_cold_tier_is_released() {
    type Event = fn(&mut Site, VolumeId);
    let cases: [(&str, &[u8], Event, bool); 7] = [
        ("in another tier", &[0], |_, _| (), true),
        ("in another tier, incomplete", &[0], |site, id| on_members(site, id, |r| r.incomplete = true), true),
        ("dropped", &[0], drop_volume, true),
        ("cold", &[0, 1, 2], |_, _| (), true),
        ("cold, incomplete", &[0, 1, 2], |site, id| on_members(site, id, |r| r.incomplete = true), false),
        ("cold, corrupt", &[0, 1, 2], |site, id| on_members(site, id, corrupt), false),
        ("reused ids", &[0], |site, _| site.apply(Command::SkipIds { upto: VolumeId(100) }), false),
    ];
    for (name, cold_servers, event, is_released) in cases {
        let (mut site, id) = with_stale_index(cold_servers);
        site.stopped.insert(0);
        site.world.now += HEARTBEAT_TIMEOUT;
        event(&mut site, id);
        site.restart(0);
        site.run(5);
        assert_eq!(site.needles(0, id).is_none(), is_released, "{name}");
    }
}

#[test]
fn only_members_report_missing_objects() {
    let (mut site, id) = with_stale_index(&[0, 1, 2]);
    let report_problem = |site: &mut Site, n: u8, problem: &str| {
        site.world.directories.get_mut(&n).unwrap().1.bucket_problem = Some(problem.to_owned());
        site.world.report(n);
    };
    // A cancelled move also leaves a stale file. A failure of the bucket itself is reported all the same.
    report_problem(&mut site, 0, "connection refused");
    assert_eq!(bucket_problems(&site.world.view()).len(), 1);

    report_problem(&mut site, 0, hay_common::tiers::EMPTY_BUCKET_PROBLEM);
    assert_eq!(bucket_problems(&site.world.view()), [""; 0]);

    let tiering = site.world.servers[&0].volumes[&id].tiering.clone();
    site.change(1, id, |report| report.tiering = tiering);
    report_problem(&mut site, 1, hay_common::tiers::EMPTY_BUCKET_PROBLEM);
    assert_eq!(bucket_problems(&site.world.view()).len(), 2);
}

#[test]
fn returned_file_of_an_abandoned_volume_is_kept_in_every_tier() {
    for cold_servers in [&[][..], &[0]] {
        // The members were lost too, and server 0 had been replaced by one of them.
        let (mut site, id) = with_stale_index(cold_servers);
        site.world.live.repairs.set_superseded(id, node_id(0), true);
        site.stopped.extend([1, 2]);
        site.apply(Command::DropLost { volume: id, epoch: Epoch(2) });
        site.run(MINUTE);
        assert_eq!(site.needles(0, id), Some(NEEDLES), "{cold_servers:?}");
        assert!(adoptions(&site.world.view()).adopted.iter().any(|adoption| adoption.volume == id));
    }
}

#[test]
fn returned_file_of_an_abandoned_volume_is_no_target_of_a_repair() {
    let mut site = Site::new(2);
    let id = site.add_volume(&[0, 1]);
    site.stopped.insert(0);
    site.change(1, id, tear(0b111));
    site.run(MINUTE);
    site.apply(Command::AcceptLoss {
        volume: id,
        epoch: site.world.state.volumes[&id].epoch,
        survivors: vec![node_id(1)],
    });
    site.run(5);
    site.change(1, id, |report| report.incomplete = false);
    site.restart(0);
    site.run(MINUTE);
    site.assert_problem("hay cluster adopt-volumes");
    assert_eq!((site.members(id), site.needles(0, id)), (vec![1], Some(NEEDLES)));
}
