//! Garbage collection of unreferenced copies: live → marked for deletion → gone. A marked copy
//! is not deleted while a retained backup may reference it: see [`crate::contents::backup`].
//!
//! Marking a copy and adding a reference are ordered by the same log, so no reference is missed, and a marked
//! copy never gains one. Its needles are deleted only after it is marked, and its row is removed only once no
//! server has them. The collector may crash between any two steps: the rows record the remaining work, and
//! each step is idempotent.

use std::ops::Range;

use hay_common::ids::{ContentHash, CopyId, NeedleKey, VolumeId};
use hay_common::model::{CopyState, Location};

use crate::command::{Context, MarkedCopy, Reply};
use crate::contents::encryption::residue;
use crate::contents::staged::{remove_copy, remove_if_staged};
use crate::contents::{backup, references, shipping};
use crate::rows::log_state::log_time;
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, first, read};
use crate::schema::jobs::merge_queue;
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{CopyRow, GcCountersRow, MarkedRow, QueueStartRow, Row};

/// Copies that became unreferenced up to the returned time can be marked now. `None` if log time is below the
/// grace period.
fn markable_until_ms(rows: &dyn Rows, grace_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(grace_ms))
}

/// Narrows a range of the delete queue to exclude its already consumed front. An engine scans over tombstones
/// until they are compacted away, and after a large tree is deleted there are millions of them.
pub(super) fn unprocessed_range(rows: &dyn Rows, range: Range<Key>) -> Result<Range<Key>, RowsError> {
    let queue_start =
        read::<QueueStartRow>(rows, &keys::queue_start())?.map(|row| row.key).unwrap_or_default();
    Ok(queue_start.max(range.start).min(range.end.clone())..range.end)
}

/// The part of the delete queue whose grace period has passed.
pub(super) fn due_range(rows: &dyn Rows, grace_ms: u64) -> Result<Option<Range<Key>>, RowsError> {
    let due = |until_ms| unprocessed_range(rows, keys::until(Family::DeleteQueue, until_ms));
    markable_until_ms(rows, grace_ms)?.map(due).transpose()
}

/// Processes up to `max` queued copies whose grace period `grace_ms` has passed, and marks them for deletion.
/// A copy that is referenced again just leaves the queue.
pub(crate) fn mark_garbage(
    context: &mut Context<'_, '_>,
    grace_ms: u64,
    max: u32,
) -> Result<Reply, RowsError> {
    let Some(range) = due_range(context.batch, grace_ms)? else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let max = max as usize;
    let mut due = collect_keys(context.batch, &range, Order::Forward, max.saturating_add(1))?;
    let next = if due.len() > max { due.pop() } else { None };
    let more = next.is_some();
    if !due.is_empty() {
        // More rows can still be queued at the current log time, in any key order.
        let key = next.unwrap_or(range.end).min(keys::since(Family::DeleteQueue, context.log_ms));
        context.batch.put(keys::queue_start(), &QueueStartRow { key });
    }
    let mut done = 0;
    for key in due {
        let (hash, copy) =
            keys::queued_copy(&key).ok_or_else(|| RowsError::truncated_key(Family::DeleteQueue))?;
        context.batch.remove(key);
        context.update_counters(|c| c.delete_queue = c.delete_queue.saturating_sub(1))?;
        done += u64::from(mark_copy(context, &hash, copy)?);
    }
    Ok(Reply::Progress { done, more })
}

fn mark_copy(context: &mut Context<'_, '_>, hash: &ContentHash, copy: CopyId) -> Result<bool, RowsError> {
    let key = keys::copy(hash, copy);
    let Some(mut row) = context.read::<CopyRow>(&key)? else { return Ok(false) };
    // A copy can be queued more than once, each time it loses its last reference.
    if row.copy.state == CopyState::PendingDeletion || is_held(context.batch, copy)? {
        return Ok(false);
    }
    let (volume, cookie) = match row.copy.location {
        Location::Volume { volume, cookie } => (volume, cookie),
        // These have no needle.
        Location::Staged { .. } => return remove_if_staged(context, hash, &row.copy),
        Location::Offsite(_) => return remove_copy(context, hash, &row.copy).map(|()| true),
    };
    if shipping::is_awaited(context.batch, &row)? {
        return references::queue_at(context, context.log_ms + 1, hash, copy).map(|()| false);
    }
    shipping::dequeue(context, hash, &mut row);
    row.copy.state = CopyState::PendingDeletion;
    context.batch.put(key, &row);
    let since_ms = context.log_ms;
    let key = match backup::must_pin(context.batch)? {
        true => keys::pinned(since_ms, volume, hash, copy),
        false => keys::marked(volume, hash, copy),
    };
    context.batch.put(key, &MarkedRow { cookie, since_ms });
    update_gc_counters(context, |counters| {
        counters.marked += 1;
        counters.marked_bytes += u64::from(row.copy.stored_bytes);
    })?;
    Ok(true)
}

/// Whether any tenant references a copy.
pub fn is_held(rows: &dyn Rows, copy: CopyId) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::holders(copy), Order::Forward)?.is_some())
}

/// Removes the rows of copies whose needles have been deleted. Skips a copy that is no longer marked or has a
/// different location.
pub(crate) fn remove_copies(
    context: &mut Context<'_, '_>,
    copies: &[MarkedCopy],
) -> Result<Reply, RowsError> {
    let mut done = 0;
    let may_leave_residue = residue::is_following(context)?;
    for MarkedCopy { hash, copy, volume, cookie } in copies {
        let key = keys::copy(hash, *copy);
        let Some(row) = context.read::<CopyRow>(&key)? else { continue };
        let location = Location::Volume { volume: *volume, cookie: *cookie };
        if row.copy.state != CopyState::PendingDeletion || row.copy.location != location {
            continue;
        }
        context.batch.remove(keys::marked(*volume, hash, *copy));
        context.batch.remove(merge_queue(hash, *copy));
        remove_copy(context, hash, &row.copy)?;
        count_collected(context, &row)?;
        if may_leave_residue {
            residue::on_collected(context, hash, &row.copy, *volume)?;
        }
        done += 1;
    }
    Ok(Reply::Progress { done, more: false })
}

/// Updates the counters for a copy that has been collected.
fn count_collected(context: &mut Context<'_, '_>, row: &CopyRow) -> Result<(), RowsError> {
    let bytes = u64::from(row.copy.stored_bytes);

    update_gc_counters(context, |counters| {
        counters.marked = counters.marked.saturating_sub(1);
        counters.marked_bytes = counters.marked_bytes.saturating_sub(bytes);
        counters.collected += 1;
        counters.collected_bytes += bytes;
    })
}

fn update_gc_counters(
    context: &mut Context<'_, '_>,
    change: impl FnOnce(&mut GcCountersRow),
) -> Result<(), RowsError> {
    let mut counters: GcCountersRow = context.read(&keys::gc_counters())?.unwrap_or_default();
    change(&mut counters);
    context.batch.put(keys::gc_counters(), &counters);
    Ok(())
}

/// Whether any copy is due to be marked. Checking first avoids proposing a command, which costs an fsync.
pub fn is_due(rows: &dyn Rows, grace_ms: u64) -> Result<bool, RowsError> {
    due_range(rows, grace_ms)?.map_or(Ok(false), |due| Ok(first(rows, &due, Order::Forward)?.is_some()))
}

/// A position in a scan of the marked copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(Key);

impl Cursor {
    /// The start of the scan.
    pub fn start() -> Self {
        Self(keys::all(Family::Marked).start)
    }

    /// The position after all copies in a volume.
    pub fn after(volume: VolumeId) -> Self {
        Self(keys::marked_in(volume).end)
    }
}

/// Returns up to `max` marked copies from the next volume that has any, and the cursor after them. Returns
/// `None` at the end.
pub fn marked_copies(
    rows: &dyn Rows,
    from: &Cursor,
    max: usize,
) -> Result<Option<(Vec<MarkedCopy>, Cursor)>, RowsError> {
    let mut found: Vec<MarkedCopy> = Vec::new();
    let mut next = from.clone();
    rows.walk(&(from.0.clone()..keys::all(Family::Marked).end), Order::Forward, &mut |key, value| {
        let (volume, hash, copy) =
            keys::parse_marked(key).ok_or_else(|| RowsError::truncated_key(Family::Marked))?;
        if found.first().is_some_and(|first| first.volume != volume) {
            return Ok(Walk::Stop);
        }
        let cookie = MarkedRow::decode(value)?.cookie;
        found.push(MarkedCopy { hash, copy, volume, cookie });
        next.0 = key.to_vec();
        next.0.push(0);
        Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    Ok((!found.is_empty()).then_some((found, next)))
}

/// Returns those of `copies` that still exist, each with its needle key.
pub fn needles(rows: &dyn Rows, copies: Vec<MarkedCopy>) -> Result<Vec<(MarkedCopy, NeedleKey)>, RowsError> {
    // An encrypted copy's needle key is stored in its row, so it is available even after the secret is
    // destroyed.
    rows.prefetch(copies.iter().map(|copy| keys::copy(&copy.hash, copy.copy)).collect())?;
    let mut found = Vec::with_capacity(copies.len());
    for copy in copies {
        let row = read::<CopyRow>(rows, &keys::copy(&copy.hash, copy.copy))?;
        found.extend(row.map(|row| (copy, row.copy.codec.needle_key(&copy.hash))));
    }
    Ok(found)
}

/// Garbage collection statistics.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Garbage {
    /// Counts of the copies that are marked and of those already collected.
    pub collected: GcCountersRow,
    /// Age of the oldest copy in the delete queue, in ms of log time.
    pub oldest_ms: Option<u64>,
}

/// Returns the garbage collection statistics.
pub fn garbage(rows: &dyn Rows) -> Result<Garbage, RowsError> {
    let oldest = first(rows, &unprocessed_range(rows, keys::all(Family::DeleteQueue))?, Order::Forward)?;
    let since = oldest.and_then(|(key, _)| keys::time_in(&key));
    let now = log_time(rows)?;
    Ok(Garbage {
        collected: read(rows, &keys::gc_counters())?.unwrap_or_default(),
        oldest_ms: since.map(|since| now.saturating_sub(since)),
    })
}
