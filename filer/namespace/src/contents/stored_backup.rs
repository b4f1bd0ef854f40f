//! Backups stored in volumes. A backup is split into numbered *parts*, one needle each. The parts are
//! recorded as copies that no tenant references, so they are not mistaken for orphans. When a backup is no
//! longer retained, its parts are marked for deletion and collected like any other copy.
//!
//! Other backups do not delay the deletion of these parts, because only a restore ever reads them.

use std::ops::Range;

use hay_common::backup::BackupPart;
use hay_common::ids::{BackupId, ContentHash, CopyId};
use hay_common::model::{Copy, CopyState, Location};

use crate::command::{Context, Reply};
use crate::contents::backup::backups;
use crate::contents::fences;
use crate::limits::SESSION_TTL;
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{BackupRow, CopyRow, GcCountersRow, MarkedRow, Row};

/// Records the location of a backup part. Replies `done: 0` if the volume is fenced, or if the backup is not
/// retained, or began so long ago that the needle may have been deleted as an orphan.
pub(crate) fn store(
    context: &mut Context<'_, '_>,
    id: BackupId,
    number: u32,
    copy: &Copy,
) -> Result<Reply, RowsError> {
    let refused = Reply::Progress { done: 0, more: false };
    let Some(backup) = context.read::<BackupRow>(&keys::backup(id))? else { return Ok(refused) };
    let until_ms = backup.since_ms.saturating_add(SESSION_TTL.as_millis() as u64);
    let is_stored = copy.state == CopyState::Live && matches!(copy.location, Location::Volume { .. });
    if context.log_ms >= until_ms || !is_stored || fences::covers(context, copy)? {
        return Ok(refused);
    }
    let key = keys::copy(&BackupPart::new(id, number).hash(), copy.id);
    if !context.exists(&key)? {
        context.batch.put(key, &CopyRow::new(*copy));
        context.update_counters(|c| {
            c.copies += 1;
            c.copy_bytes += u64::from(copy.stored_bytes);
        })?;
    }
    Ok(Reply::Progress { done: 1, more: false })
}

/// Whether a backup is completely stored in volumes. Part 0 is stored last.
pub fn is_in_volumes(rows: &dyn Rows, id: BackupId) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::copies(&BackupPart::new(id, 0).hash()), Order::Forward)?.is_some())
}

/// Whether a copy is a backup part that is not marked for deletion.
pub fn is_retained_part(rows: &dyn Rows, hash: &ContentHash, copy: CopyId) -> Result<bool, RowsError> {
    if BackupPart::from_hash(hash).is_none() {
        return Ok(false);
    }
    Ok(read::<CopyRow>(rows, &keys::copy(hash, copy))?
        .is_some_and(|row| row.copy.state != CopyState::PendingDeletion))
}

/// Marks up to `remaining` parts of backups that are no longer retained, and decrements `remaining`.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    let mut unscanned = keys::backup_parts(None);
    if first(context.batch, &unscanned, Order::Forward)?.is_none() {
        return Ok(());
    }
    let retained: Vec<u64> =
        backups(context.batch)?.iter().map(|retained| BackupPart::new(retained.id, 0).backup).collect();
    while *remaining > 0 {
        let Some((key, _)) = first(context.batch, &unscanned, Order::Forward)? else { return Ok(()) };
        let Some(part) = BackupPart::from_hash(&hash_of_key(&key)?) else {
            // An ordinary content whose hash happens to have the same prefix.
            unscanned.start = keys::copies(&hash_of_key(&key)?).end;
            continue;
        };
        unscanned.start = keys::backup_parts(Some(part)).end;
        if !retained.contains(&part.backup) {
            mark_parts(context, part, remaining)?;
        }
    }
    Ok(())
}

fn hash_of_key(key: &[u8]) -> Result<ContentHash, RowsError> {
    keys::copy_in(key).map(|(hash, _)| hash).ok_or_else(|| RowsError::truncated_key(Family::Copy))
}

/// Visits the backup parts among the copies in `range`. Skips ordinary contents whose hash happens to have
/// the same prefix.
fn each_part(
    rows: &dyn Rows,
    range: &Range<Key>,
    order: Order,
    visit: &mut dyn FnMut(&[u8], CopyRow) -> Walk,
) -> Result<(), RowsError> {
    rows.walk(range, order, &mut |key, value| match BackupPart::from_hash(&hash_of_key(key)?) {
        Some(_) => Ok(visit(key, CopyRow::decode(value)?)),
        None => Ok(Walk::Continue),
    })
}

/// Finds the first part, up to `last`, that still has an unmarked copy. Parts are marked in order, so a
/// binary search avoids rescanning the marked parts of a large backup.
fn first_unmarked(rows: &dyn Rows, last: BackupPart) -> Result<BackupPart, RowsError> {
    let (mut low, mut high) = (0, last.number);
    while low < high {
        let number = low + (high - low) / 2;
        let mut is_unmarked = false;
        let copies = keys::copies(&BackupPart { number, ..last }.hash());
        each_part(rows, &copies, Order::Forward, &mut |_, row| {
            is_unmarked = row.copy.state != CopyState::PendingDeletion;
            if is_unmarked { Walk::Stop } else { Walk::Continue }
        })?;
        if is_unmarked { high = number } else { low = number + 1 }
    }
    Ok(BackupPart { number: low, ..last })
}

/// Marks the parts of the backup that `part` belongs to for deletion, in order.
fn mark_parts(
    context: &mut Context<'_, '_>,
    part: BackupPart,
    remaining: &mut usize,
) -> Result<(), RowsError> {
    let mut parts = keys::backup_parts(Some(part));
    // No further parts can arrive. If the last one is marked, all are, and they only await deletion from
    // their volumes.
    let mut last = None;
    each_part(context.batch, &parts, Order::Reverse, &mut |key, row| {
        let is_unmarked = row.copy.state != CopyState::PendingDeletion;
        last = keys::copy_in(key).filter(|_| is_unmarked).and_then(|(hash, _)| BackupPart::from_hash(&hash));
        Walk::Stop
    })?;
    let Some(last) = last else { return Ok(()) };
    parts.start = keys::copies(&first_unmarked(context.batch, last)?.hash()).start;
    let mut found: Vec<(Key, CopyRow)> = Vec::new();
    let max = *remaining;
    each_part(context.batch, &parts, Order::Forward, &mut |key, row| {
        if row.copy.state != CopyState::PendingDeletion {
            found.push((key.to_vec(), row));
        }
        if found.len() < max { Walk::Continue } else { Walk::Stop }
    })?;
    *remaining -= found.len();
    let mut counters: GcCountersRow = context.read(&keys::gc_counters())?.unwrap_or_default();
    for (key, mut row) in found {
        let Location::Volume { volume, cookie } = row.copy.location else { continue };
        row.copy.state = CopyState::PendingDeletion;
        let marked_key = keys::marked(volume, &hash_of_key(&key)?, row.copy.id);
        context.batch.put(marked_key, &MarkedRow { cookie, since_ms: context.log_ms });
        context.batch.put(key, &row);
        counters.marked += 1;
        counters.marked_bytes += u64::from(row.copy.stored_bytes);
    }
    context.batch.put(keys::gc_counters(), &counters);
    Ok(())
}
