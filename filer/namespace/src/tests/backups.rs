//! Tests of backup retention.

use hay_common::ids::BackupId;

use super::*;
use crate::contents::backup::backups;

const HOUR_MS: u64 = 3_600_000;

#[test]
fn repeated_begin_extends_retention() {
    let mut world = World::new();
    let id = BackupId::from_random(1);
    let begin_backup = |world: &mut World, keep_ms| {
        assert_eq!(world.op(Op::BeginBackup { id, keep_ms }), Reply::Progress { done: 1, more: false });
    };
    let retained = |world: &mut World| {
        world.op(Op::Expire);
        backups(&world.rows).unwrap().first().map(|retained| retained.row)
    };
    begin_backup(&mut world, 2 * HOUR_MS);
    let original_row = retained(&mut world).unwrap();
    world.advance(HOUR_MS);
    // The expiry is never shortened.
    begin_backup(&mut world, HOUR_MS / 2);
    assert_eq!(retained(&mut world), Some(original_row));
    begin_backup(&mut world, 2 * HOUR_MS);
    let expires_ms = original_row.expires_ms.map(|ms| ms + HOUR_MS);
    assert_eq!(retained(&mut world), Some(BackupRow { expires_ms, ..original_row }));
    world.advance(HOUR_MS + 1);
    assert!(retained(&mut world).is_some(), "the original expiry has passed");
    world.advance(HOUR_MS);
    assert_eq!(retained(&mut world), None);

    // The backup from which the metadata was restored stays until it is released.
    let row = BackupRow { expires_ms: None, ..original_row };
    world.rows.insert(keys::backup(id), row.encode());
    begin_backup(&mut world, HOUR_MS);
    assert_eq!(retained(&mut world), Some(row));
}

#[test]
fn times_follow_the_clock_after_downtime_from_the_version_that_allows_it() {
    use crate::command::context::LONG_LEAD_SINCE;
    const DAY_MS: u64 = 24 * HOUR_MS;
    for (version, downtime_days, lead_days) in
        [(LONG_LEAD_SINCE - 1, 10, 7), (LONG_LEAD_SINCE, 10, 10), (LONG_LEAD_SINCE, 9_000, 366)]
    {
        let mut world = World::new();
        world.op(Op::ActivateVersion { version });
        world.wall_ms += downtime_days * DAY_MS;
        world.op(Op::BeginBackup { id: BackupId::from_random(1), keep_ms: DAY_MS });
        let row = backups(&world.rows).unwrap()[0].row;
        let taken_ms = START_MS + lead_days * DAY_MS;
        assert_eq!((row.taken_ms, row.expires_ms), (taken_ms, Some(taken_ms + DAY_MS)), "{version}");
    }
}
