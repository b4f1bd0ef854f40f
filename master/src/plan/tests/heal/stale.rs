//! The files of a replaced server are released when it returns, unless data could be lost.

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
