//! Selects the next maintenance task, without I/O. Requested tasks come before automatic ones.

use std::time::Duration;

use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;
use hay_common::space::is_worth_reclaiming;

use super::table::TaskTable;
use super::task::TaskKind;
use crate::store::VolumeInfo;

/// The thresholds for automatic tasks.
#[derive(Debug, Clone)]
pub(super) struct Thresholds {
    /// A volume is compacted when at least this percentage of its file is garbage.
    pub garbage_percent: u64,
    /// The disk is so full that much less garbage is enough.
    pub is_garbage_urgent: bool,
    /// The interval between scrubs of a volume. Zero disables automatic scrubs.
    pub scrub_every: Duration,
}

/// Returns the next task, if any is due. `infos` lists all open volumes, and `wall_ms` is the time since 1970.
pub(super) fn next(
    infos: &[VolumeInfo],
    table: &TaskTable,
    thresholds: &Thresholds,
    now: Duration,
    wall_ms: u64,
) -> Option<(VolumeId, TaskKind)> {
    table
        .requested()
        .or_else(|| compaction(infos, table, thresholds, now))
        .or_else(|| scrub(infos, table, thresholds, now, wall_ms))
}

/// Prefers corrupt volumes, then the volume with the most garbage.
fn compaction(
    infos: &[VolumeInfo],
    table: &TaskTable,
    thresholds: &Thresholds,
    now: Duration,
) -> Option<(VolumeId, TaskKind)> {
    let is_due = |info: &&VolumeInfo| {
        let has_garbage = info.garbage_bytes > 0
            && info.garbage_bytes.saturating_mul(100)
                >= info.size_bytes.saturating_mul(thresholds.garbage_percent)
            || thresholds.is_garbage_urgent && is_worth_reclaiming(info.garbage_bytes, info.size_bytes);
        info.state == VolumeState::Sealed
            && !info.filling
            // After a failed sync, the masters decide where the volume is rebuilt.
            && (info.damaged || has_garbage && info.read_only.is_none())
            && !table.is_backing_off(info.id, TaskKind::Compact, now)
            && !table.lacks_space_for(info.size_bytes.saturating_sub(info.garbage_bytes), now)
    };
    let due = infos.iter().filter(is_due).max_by_key(|info| (info.damaged, info.garbage_bytes));
    due.map(|info| (info.id, TaskKind::Compact))
}

/// Whether the volume's scrub is overdue.
pub(super) fn is_scrub_overdue(info: &VolumeInfo, thresholds: &Thresholds, wall_ms: u64) -> bool {
    is_unscrubbed_for(info, thresholds.scrub_every, wall_ms)
}

/// Whether the volume has not been scrubbed for `age`. Never true for an age of zero.
pub(super) fn is_unscrubbed_for(info: &VolumeInfo, age: Duration, wall_ms: u64) -> bool {
    // Use the absolute difference, so that a clock set back cannot prevent scrubs. A file younger than the
    // interval is not due yet.
    let since = Duration::from_millis(wall_ms.abs_diff(info.scrubbed_ms.max(info.created_ms)));
    !age.is_zero() && info.needles > 0 && since >= age
}

/// Prefers an unfinished scrub, then the volume scrubbed longest ago.
fn scrub(
    infos: &[VolumeInfo],
    table: &TaskTable,
    thresholds: &Thresholds,
    now: Duration,
    wall_ms: u64,
) -> Option<(VolumeId, TaskKind)> {
    let is_due = |info: &&VolumeInfo| {
        let is_due = info.scrubbing || is_scrub_overdue(info, thresholds, wall_ms);
        is_due && !info.filling && !table.is_backing_off(info.id, TaskKind::Scrub, now)
    };
    let due = infos.iter().filter(is_due).min_by_key(|info| (!info.scrubbing, info.scrubbed_ms));
    due.map(|info| (info.id, TaskKind::Scrub))
}
