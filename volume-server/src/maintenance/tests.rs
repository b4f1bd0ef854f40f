//! Tests the scheduling of maintenance tasks, without a disk.

use std::time::Duration;

use hay_common::ids::{Epoch, Incarnation, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use super::select::{self, Thresholds};
use super::table::TaskTable;
use super::task::{TaskFailure, TaskKind, TaskState};
use crate::limits::{MAINTENANCE_POLL_WHEN_FULL, MAINTENANCE_RETRY_DELAY, MAINTENANCE_RETRY_DELAY_MAX};
use crate::pacing::pause_after_step;
use crate::store::VolumeInfo;

const THRESHOLDS: Thresholds =
    Thresholds { garbage_percent: 30, is_garbage_urgent: false, scrub_every: Duration::ZERO };
const NOW: Duration = Duration::from_secs(1000);

pub(crate) fn info(id: u32, garbage_bytes: u64) -> VolumeInfo {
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
        opened_corrupt: false,
        damaged_needles: 0,
        first_damaged: None,
        scrubbing: false,
        scrubbed_ms: 0,
        created_ms: 0,
        names: None,
        failed_replica: None,
        fill_problem: None,
        fill_failures: 0,
        tiering: Default::default(),
    }
}

fn next(infos: &[VolumeInfo], table: &TaskTable, now: Duration) -> Option<u32> {
    select::next(infos, table, &THRESHOLDS, now, 0).map(|(id, kind)| {
        assert_eq!(kind, TaskKind::Compact);
        id.0
    })
}

#[test]
fn volume_with_most_garbage_is_compacted_first() {
    let table = TaskTable::default();
    assert_eq!(next(&[info(1, 0), info(2, 2_999)], &table, NOW), None);
    assert_eq!(next(&[info(1, 3_000), info(2, 5_000), info(3, 4_000)], &table, NOW), Some(2));
    let writable = VolumeInfo { state: VolumeState::Writable, ..info(1, 9_000) };
    let filling = VolumeInfo { filling: true, ..info(2, 9_000) };
    let failed = VolumeInfo { read_only: Some("a sync failed".to_owned()), ..info(3, 9_000) };
    assert_eq!(next(&[writable, filling, failed], &table, NOW), None);
    let empty = VolumeInfo { size_bytes: 0, ..info(1, 0) };
    assert_eq!(next(&[empty], &table, NOW), None);
}

#[test]
fn full_disk_lowers_the_garbage_threshold() {
    let urgent = Thresholds { is_garbage_urgent: true, ..THRESHOLDS };
    let is_due = |garbage_mib: u64, thresholds: &Thresholds| {
        let volume = VolumeInfo { size_bytes: 700 << 20, ..info(1, garbage_mib << 20) };
        select::next(&[volume], &TaskTable::default(), thresholds, NOW, 0).is_some()
    };
    assert!(is_due(7, &urgent) && !is_due(6, &urgent) && !is_due(175, &THRESHOLDS));
}

#[test]
fn compaction_without_space_retries_after_deletes() {
    let mut table = TaskTable::default();
    let refused = TaskFailure { reason: "not enough free space".to_owned(), needed_bytes: Some(6_000) };
    table.finish(VolumeId(1), TaskKind::Compact, Err(refused), 5, NOW);
    let soon = NOW + MAINTENANCE_POLL_WHEN_FULL;
    assert_eq!(next(&[info(1, 4_000)], &table, soon), None);
    assert_eq!(next(&[info(1, 9_000)], &table, soon), Some(1));
}

#[test]
fn corrupt_volume_is_compacted_without_garbage() {
    let reason = Some("a record is corrupt".to_owned());
    let damaged = VolumeInfo { damaged: true, read_only: reason, ..info(1, 0) };
    assert_eq!(next(&[damaged, info(2, 9_000)], &TaskTable::default(), NOW), Some(1));
}

#[test]
fn due_scrubs_run_oldest_first_after_other_tasks() {
    const EVERY: Duration = Duration::from_secs(100);
    let thresholds = Thresholds { scrub_every: EVERY, ..THRESHOLDS };
    let wall_ms = 1_000_000_000;
    let scrubbed =
        |id, seconds_ago: u64| VolumeInfo { scrubbed_ms: wall_ms - seconds_ago * 1000, ..info(id, 0) };
    let mut table = TaskTable::default();
    let next = |infos: &[VolumeInfo], table: &TaskTable, now| {
        select::next(infos, table, &thresholds, now, wall_ms).map(|(id, kind)| (id.0, kind))
    };
    assert_eq!(next(&[scrubbed(1, 99)], &table, NOW), None);
    let created = |seconds_ago: u64| VolumeInfo { created_ms: wall_ms - seconds_ago * 1000, ..info(1, 0) };
    assert_eq!(next(&[created(99)], &table, NOW), None);
    assert_eq!(next(&[created(100)], &table, NOW), Some((1, TaskKind::Scrub)));
    // The order is: an unfinished scrub, a volume never scrubbed, then the one scrubbed longest ago.
    let never = info(3, 0);
    let unfinished = VolumeInfo { scrubbing: true, ..scrubbed(4, 10) };
    let mut all = vec![scrubbed(1, 100), scrubbed(2, 200), never, unfinished];
    for id in [4, 3, 2, 1] {
        assert_eq!(next(&all, &table, NOW), Some((id, TaskKind::Scrub)));
        all.pop();
    }
    // The clock was set back after the last scrub.
    let later = VolumeInfo { scrubbed_ms: wall_ms + 100_000, ..info(1, 0) };
    assert_eq!(next(&[later], &table, NOW), Some((1, TaskKind::Scrub)));
    let empty = VolumeInfo { needles: 0, ..info(1, 0) };
    let filling = VolumeInfo { filling: true, scrubbing: true, ..info(2, 0) };
    assert_eq!(next(&[empty, filling], &table, NOW), None);
    // Compaction comes first, and a failed scrub does not block other volumes.
    assert_eq!(next(&[info(1, 0), info(2, 9_000)], &table, NOW), Some((2, TaskKind::Compact)));
    table.finish(VolumeId(1), TaskKind::Scrub, Err("injected failure".to_owned().into()), 5, NOW);
    assert_eq!(next(&[info(1, 0), info(2, 0)], &table, NOW), Some((2, TaskKind::Scrub)));
    table.request(VolumeId(1), TaskKind::Scrub);
    assert_eq!(next(&[info(1, 0), info(2, 9_000)], &table, NOW), Some((1, TaskKind::Scrub)));
    assert!(table.begin(VolumeId(1), TaskKind::Scrub) && !table.begin(VolumeId(1), TaskKind::Scrub));
}

#[test]
fn requests_run_first_and_in_order() {
    let mut table = TaskTable::default();
    let infos = [info(1, 0), info(2, 0), info(3, 9_000)];
    for id in [2, 1, 2] {
        table.request(VolumeId(id), TaskKind::Compact);
    }
    for id in [2, 1] {
        assert_eq!(next(&infos, &table, NOW), Some(id));
        table.begin(VolumeId(id), TaskKind::Compact);
        table.finish(VolumeId(id), TaskKind::Compact, Ok("done".to_owned()), 5, NOW);
    }
    assert_eq!(next(&infos, &table, NOW), Some(3));
    let status = table.status();
    assert_eq!(status.len(), 2);
    assert!(status.iter().all(|s| s.state == TaskState::Done && s.ended_ms == Some(5)), "{status:?}");
    table.retain_volumes(|id| id == VolumeId(1));
    assert_eq!(table.status().len(), 1);
}

#[test]
fn request_repeats_a_running_compaction_and_joins_a_running_scrub() {
    let state = |table: &TaskTable| table.status()[0].state;
    for (kind, is_repeated) in [(TaskKind::Compact, true), (TaskKind::Scrub, false)] {
        let mut table = TaskTable::default();
        table.begin(VolumeId(1), kind);
        table.request(VolumeId(1), kind);
        assert_eq!(state(&table), TaskState::Busy);
        table.finish(VolumeId(1), kind, Ok("done".to_owned()), 5, NOW);
        if is_repeated {
            assert_eq!((state(&table), table.requested()), (TaskState::Idle, Some((VolumeId(1), kind))));
            assert!(table.begin(VolumeId(1), kind));
            table.finish(VolumeId(1), kind, Ok("done".to_owned()), 6, NOW);
        }
        assert_eq!((state(&table), table.requested()), (TaskState::Done, None));
    }
}

#[test]
fn failed_task_backs_off_unless_requested() {
    let mut table = TaskTable::default();
    let infos = [info(1, 9_000)];
    let mut now = NOW;
    for pause in [MAINTENANCE_RETRY_DELAY, MAINTENANCE_RETRY_DELAY * 2, MAINTENANCE_RETRY_DELAY * 4] {
        table.begin(VolumeId(1), TaskKind::Compact);
        table.finish(VolumeId(1), TaskKind::Compact, Err("injected failure".to_owned().into()), 5, now);
        assert_eq!(next(&infos, &table, now + pause - Duration::from_secs(1)), None);
        now += pause;
        assert_eq!(next(&infos, &table, now), Some(1));
    }
    for _ in 0..40 {
        table.finish(VolumeId(1), TaskKind::Compact, Err("injected failure".to_owned().into()), 5, now);
    }
    assert_eq!(next(&infos, &table, now), None);
    assert_eq!(next(&infos, &table, now + MAINTENANCE_RETRY_DELAY_MAX), Some(1));
    table.request(VolumeId(1), TaskKind::Compact);
    assert_eq!(next(&infos, &table, now), Some(1));
}

#[test]
fn lack_of_space_defers_equally_large_compactions() {
    let mut table = TaskTable::default();
    // The first volume has 1,000 live bytes, and the second 2,000.
    let infos = [info(1, 9_000), info(2, 8_000)];
    let smaller = VolumeInfo { size_bytes: 1_500, ..info(3, 600) };
    let mut now = NOW;
    let refuse = |table: &mut TaskTable, now| {
        let refused = TaskFailure { reason: "not enough free space".to_owned(), needed_bytes: Some(1_000) };
        table.finish(VolumeId(1), TaskKind::Compact, Err(refused), 5, now);
    };
    for _ in 0..20 {
        assert_eq!(next(&infos, &table, now), Some(1));
        refuse(&mut table, now);
        assert_eq!(next(&infos, &table, now), None);
        assert_eq!(next(&[info(2, 8_000), smaller.clone()], &table, now), Some(3));
        now += MAINTENANCE_RETRY_DELAY;
    }
    refuse(&mut table, now);
    table.finish(VolumeId(3), TaskKind::Compact, Ok("done".to_owned()), 5, now);
    assert_eq!(next(&infos, &table, now), Some(2), "space may have been freed");
}

#[test]
fn pause_follows_the_rate_and_grows_with_slow_steps() {
    let ms = Duration::from_millis;
    assert_eq!(pause_after_step(1 << 20, ms(10), 10 << 20), ms(90));
    assert_eq!(pause_after_step(1 << 20, ms(60), 10 << 20), ms(120));
    assert_eq!(pause_after_step(0, ms(0), 10 << 20), ms(0));
    assert_eq!(pause_after_step(1 << 20, ms(10), 0), ms(20), "no rate limit");
}
