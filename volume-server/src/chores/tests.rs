//! Tests the scheduling of background jobs, without a disk.

use hay_common::ids::{Epoch, Incarnation};
use hay_common::model::{SizeClass, VolumeState};

use super::*;
use crate::limits::{CHORE_AGAIN, CHORE_AGAIN_MAX};
use crate::store::VolumeInfo;

const RULES: Rules = Rules { garbage_percent: 30, is_garbage_urgent: false, scrub_every: Duration::ZERO };
const NOW: Duration = Duration::from_secs(1000);

fn info(id: u32, garbage_bytes: u64) -> VolumeInfo {
    VolumeInfo {
        id: VolumeId(id),
        epoch: Epoch(1),
        class: SizeClass::Small,
        state: VolumeState::Sealed,
        read_only: None,
        size_bytes: 10_000,
        needles: 10,
        garbage_bytes,
        incarnation: Incarnation::from_random(1),
        reads: 0,
        filling: false,
        incomplete: false,
        damaged: false,
        damaged_needles: 0,
        first_damaged: None,
        scrubbing: false,
        scrubbed_ms: 0,
        made_ms: 0,
        names: None,
        failed_replica: None,
        fill_problem: None,
        fill_failures: 0,
        tiering: Default::default(),
    }
}

fn next(infos: &[VolumeInfo], ledger: &Ledger, now: Duration) -> Option<u32> {
    due::next(infos, ledger, &RULES, now, 0).map(|(id, chore)| {
        assert_eq!(chore, Chore::Compact);
        id.0
    })
}

#[test]
fn a_sealed_volume_with_enough_garbage_is_compacted_the_one_with_most_first() {
    let ledger = Ledger::default();
    assert_eq!(next(&[info(1, 0), info(2, 2_999)], &ledger, NOW), None);
    assert_eq!(next(&[info(1, 3_000), info(2, 5_000), info(3, 4_000)], &ledger, NOW), Some(2));
    let writable = VolumeInfo { state: VolumeState::Writable, ..info(1, 9_000) };
    let filling = VolumeInfo { filling: true, ..info(2, 9_000) };
    let failed = VolumeInfo { read_only: Some("a sync failed".to_owned()), ..info(3, 9_000) };
    assert_eq!(next(&[writable, filling, failed], &ledger, NOW), None);
    let empty = VolumeInfo { size_bytes: 0, ..info(1, 0) };
    assert_eq!(next(&[empty], &ledger, NOW), None);
}

#[test]
fn on_a_full_disk_little_garbage_is_enough() {
    let urgent = Rules { is_garbage_urgent: true, ..RULES };
    let is_due = |garbage_mib: u64, rules: &Rules| {
        let volume = VolumeInfo { size_bytes: 700 << 20, ..info(1, garbage_mib << 20) };
        due::next(&[volume], &Ledger::default(), rules, NOW, 0).is_some()
    };
    assert!(is_due(7, &urgent) && !is_due(6, &urgent) && !is_due(175, &RULES));
}

#[test]
fn a_compaction_that_lacked_space_is_retried_once_deletes_have_shrunk_the_volume() {
    let mut ledger = Ledger::default();
    let refused = Undone { reason: "no room".to_owned(), no_room_for: Some(6_000) };
    ledger.ended(VolumeId(1), Chore::Compact, Err(refused), 5, NOW);
    let soon = NOW + CHORES_POLL_WHEN_FULL;
    assert_eq!(next(&[info(1, 4_000)], &ledger, soon), None);
    assert_eq!(next(&[info(1, 9_000)], &ledger, soon), Some(1));
}

#[test]
fn a_damaged_volume_is_written_anew_whatever_garbage_it_has() {
    let reason = Some("1 damaged places".to_owned());
    let damaged = VolumeInfo { damaged: true, read_only: reason, ..info(1, 0) };
    assert_eq!(next(&[damaged, info(2, 9_000)], &Ledger::default(), NOW), Some(1));
}

#[test]
fn volumes_are_read_through_in_their_turn_and_nothing_waits_for_that() {
    const EVERY: Duration = Duration::from_secs(100);
    let rules = Rules { scrub_every: EVERY, ..RULES };
    let wall_ms = 1_000_000_000;
    let read = |id, seconds_ago: u64| VolumeInfo { scrubbed_ms: wall_ms - seconds_ago * 1000, ..info(id, 0) };
    let mut ledger = Ledger::default();
    let next = |infos: &[VolumeInfo], ledger: &Ledger, now| {
        due::next(infos, ledger, &rules, now, wall_ms).map(|(id, chore)| (id.0, chore))
    };
    assert_eq!(next(&[read(1, 99)], &ledger, NOW), None);
    let written = |seconds_ago: u64| VolumeInfo { made_ms: wall_ms - seconds_ago * 1000, ..info(1, 0) };
    assert_eq!(next(&[written(99)], &ledger, NOW), None);
    assert_eq!(next(&[written(100)], &ledger, NOW), Some((1, Chore::Verify)));
    // The order is: an unfinished scrub, a volume never scrubbed, then the one scrubbed longest ago.
    let never = info(3, 0);
    let begun = VolumeInfo { scrubbing: true, ..read(4, 10) };
    let mut all = vec![read(1, 100), read(2, 200), never, begun];
    for id in [4, 3, 2, 1] {
        assert_eq!(next(&all, &ledger, NOW), Some((id, Chore::Verify)));
        all.pop();
    }
    // The clock was set back after the last scrub.
    let later = VolumeInfo { scrubbed_ms: wall_ms + 100_000, ..info(1, 0) };
    assert_eq!(next(&[later], &ledger, NOW), Some((1, Chore::Verify)));
    let empty = VolumeInfo { needles: 0, ..info(1, 0) };
    let filling = VolumeInfo { filling: true, scrubbing: true, ..info(2, 0) };
    assert_eq!(next(&[empty, filling], &ledger, NOW), None);
    // Compaction comes first, and a failed scrub does not block other volumes.
    assert_eq!(next(&[info(1, 0), info(2, 9_000)], &ledger, NOW), Some((2, Chore::Compact)));
    ledger.ended(VolumeId(1), Chore::Verify, Err("no".to_owned().into()), 5, NOW);
    assert_eq!(next(&[info(1, 0), info(2, 0)], &ledger, NOW), Some((2, Chore::Verify)));
    ledger.want(VolumeId(1), Chore::Verify);
    assert_eq!(next(&[info(1, 0), info(2, 9_000)], &ledger, NOW), Some((1, Chore::Verify)));
    assert!(ledger.begin(VolumeId(1), Chore::Verify) && !ledger.begin(VolumeId(1), Chore::Verify));
}

#[test]
fn what_somebody_asks_for_comes_first_and_in_their_order() {
    let mut ledger = Ledger::default();
    let infos = [info(1, 0), info(2, 0), info(3, 9_000)];
    for id in [2, 1, 2] {
        ledger.want(VolumeId(id), Chore::Compact);
    }
    for id in [2, 1] {
        assert_eq!(next(&infos, &ledger, NOW), Some(id));
        ledger.begin(VolumeId(id), Chore::Compact);
        // The job is already running, so this request is ignored.
        ledger.want(VolumeId(id), Chore::Compact);
        ledger.ended(VolumeId(id), Chore::Compact, Ok("done".to_owned()), 5, NOW);
    }
    assert_eq!(next(&infos, &ledger, NOW), Some(3));
    let status = ledger.status();
    assert_eq!(status.len(), 2);
    assert!(status.iter().all(|s| s.state == ChoreState::Done && s.ended_ms == Some(5)), "{status:?}");
    ledger.keep(|id| id == VolumeId(1));
    assert_eq!(ledger.status().len(), 1);
}

#[test]
fn what_fails_is_tried_again_ever_later_or_when_somebody_asks() {
    let mut ledger = Ledger::default();
    let infos = [info(1, 9_000)];
    let mut now = NOW;
    for pause in [CHORE_AGAIN, CHORE_AGAIN * 2, CHORE_AGAIN * 4] {
        ledger.begin(VolumeId(1), Chore::Compact);
        ledger.ended(VolumeId(1), Chore::Compact, Err("no".to_owned().into()), 5, now);
        assert_eq!(next(&infos, &ledger, now + pause - Duration::from_secs(1)), None);
        now += pause;
        assert_eq!(next(&infos, &ledger, now), Some(1));
    }
    for _ in 0..40 {
        ledger.ended(VolumeId(1), Chore::Compact, Err("no".to_owned().into()), 5, now);
    }
    assert_eq!(next(&infos, &ledger, now), None);
    assert_eq!(next(&infos, &ledger, now + CHORE_AGAIN_MAX), Some(1));
    ledger.want(VolumeId(1), Chore::Compact);
    assert_eq!(next(&infos, &ledger, now), Some(1));
}

#[test]
fn what_finds_no_room_is_tried_again_each_minute_and_nothing_that_needs_as_much_before() {
    let mut ledger = Ledger::default();
    // The first volume has 1,000 live bytes, and the second 2,000.
    let infos = [info(1, 9_000), info(2, 8_000)];
    let smaller = VolumeInfo { size_bytes: 1_500, ..info(3, 600) };
    let mut now = NOW;
    let refuse = |ledger: &mut Ledger, now| {
        let refused = Undone { reason: "no room".to_owned(), no_room_for: Some(1_000) };
        ledger.ended(VolumeId(1), Chore::Compact, Err(refused), 5, now);
    };
    for _ in 0..20 {
        assert_eq!(next(&infos, &ledger, now), Some(1));
        refuse(&mut ledger, now);
        assert_eq!(next(&infos, &ledger, now), None);
        assert_eq!(next(&[info(2, 8_000), smaller.clone()], &ledger, now), Some(3));
        now += CHORE_AGAIN;
    }
    refuse(&mut ledger, now);
    ledger.ended(VolumeId(3), Chore::Compact, Ok("done".to_owned()), 5, now);
    assert_eq!(next(&infos, &ledger, now), Some(2), "there may be room now");
}

#[test]
fn the_disk_is_left_to_others_by_the_rate_and_longer_where_they_use_it() {
    let ms = Duration::from_millis;
    assert_eq!(rest(1 << 20, ms(10), 10 << 20), ms(90));
    assert_eq!(rest(1 << 20, ms(60), 10 << 20), ms(120));
    assert_eq!(rest(0, ms(0), 10 << 20), ms(0));
    assert_eq!(rest(1 << 20, ms(10), 0), ms(20), "no rate");
}
