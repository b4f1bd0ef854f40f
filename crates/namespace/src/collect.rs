//! The end of a copy that no tenant points to: live → condemned → gone. While a backup is kept that may refer to it, it goes no further
//! than condemned: see [`super::backup`].
//!
//! A copy is condemned by the log, in which every reference stands too: so none can come back unseen, and from then on none can
//! come at all. Only then are its needles deleted, and only when no server has them any more is the copy forgotten. Whoever does
//! that may end between any two steps: the rows say what is left to do, and each step may be done twice.

use std::ops::Range;

use hay_common::ids::{ContentHash, Cookie, CopyId, NeedleKey, VolumeId};
use hay_common::model::{CopyState, Location};
use serde::{Deserialize, Serialize};

use super::apply::{Context, log_time};
use super::backup;
use super::command::Reply;
use super::content::forget_needle;
use super::rows::{Order, Rows, RowsError, Walk, first, keys_of, read};
use super::staging;
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{CollectedRow, CondemnedRow, CopyRow, QueueBeginRow, Row};

/// A condemned copy and where its needle is, or was.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct CondemnedCopy {
    /// Of which content.
    pub hash: ContentHash,
    /// Which copy.
    pub copy: CopyId,
    /// In which volume.
    pub volume: VolumeId,
    /// The needle's cookie.
    pub cookie: Cookie,
}

/// Until when a copy must have lost its last holder to be condemned now. `None`: the log has not lived that long.
fn due_until(rows: &dyn Rows, grace_ms: u64) -> Result<Option<u64>, RowsError> {
    Ok(log_time(rows)?.checked_sub(grace_ms))
}

/// Those rows of the delete queue that are in `range`, without what was taken from its front. An engine passes over each row that was removed
/// until it has written its files anew, and after a large tree is gone that is millions for each look.
fn queued(rows: &dyn Rows, range: Range<Key>) -> Result<Range<Key>, RowsError> {
    let begin = read::<QueueBeginRow>(rows, &keys::queue_begin())?.map(|row| row.key).unwrap_or_default();
    Ok(begin.max(range.start).min(range.end.clone())..range.end)
}

/// Condemns copies of the delete queue, at most `max`, that nobody has pointed to for `grace_ms`. One that somebody points to again
/// leaves the queue.
pub(super) fn condemn(context: &mut Context<'_, '_>, grace_ms: u64, max: u32) -> Result<Reply, RowsError> {
    let Some(until_ms) = due_until(context.batch, grace_ms)? else {
        return Ok(Reply::Swept { done: 0, more: false });
    };
    let max = max as usize;
    let range = queued(context.batch, keys::until(Family::DeleteQueue, until_ms))?;
    let mut due = keys_of(context.batch, &range, Order::Forward, max.saturating_add(1))?;
    let next = if due.len() > max { due.pop() } else { None };
    let more = next.is_some();
    if !due.is_empty() {
        // Others may still come at the log time that it is now, in any place.
        let key = next.unwrap_or(range.end).min(keys::since(Family::DeleteQueue, context.log_ms));
        context.batch.put(keys::queue_begin(), &QueueBeginRow { key });
    }
    let mut done = 0;
    for key in due {
        let (hash, copy) =
            keys::queued_copy(&key).ok_or_else(|| RowsError::cut_short(Family::DeleteQueue))?;
        context.batch.remove(key);
        context.count(|c| c.delete_queue = c.delete_queue.saturating_sub(1))?;
        done += u64::from(condemn_one(context, &hash, copy)?);
    }
    Ok(Reply::Swept { done, more })
}

fn condemn_one(context: &mut Context<'_, '_>, hash: &ContentHash, copy: CopyId) -> Result<bool, RowsError> {
    let key = keys::copy(hash, copy);
    let Some(mut row) = context.read::<CopyRow>(&key)? else { return Ok(false) };
    // It may stand in the queue twice: once for each time that its last holder left.
    if row.copy.state == CopyState::Condemned || is_held(context.batch, copy)? {
        return Ok(false);
    }
    let Location::Volume { volume, cookie } = row.copy.location else {
        // There is no needle.
        return staging::forget(context, hash, &row.copy);
    };
    row.copy.state = CopyState::Condemned;
    context.batch.put(key, &row);
    let since_ms = context.log_ms;
    let key = match backup::pins(context.batch)? {
        true => keys::pinned(since_ms, volume, hash, copy),
        false => keys::condemned(volume, hash, copy),
    };
    context.batch.put(key, &CondemnedRow { cookie, since_ms });
    change(context, |collected| {
        collected.condemned += 1;
        collected.condemned_bytes += u64::from(row.copy.stored_bytes);
    })?;
    Ok(true)
}

/// Whether some tenant points to a copy.
///
/// # Errors
/// When rows can't be read.
pub fn is_held(rows: &dyn Rows, copy: CopyId) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::holders(copy), Order::Forward)?.is_some())
}

/// Forgets copies whose needles are gone. Only what is still condemned, and where it was said to be.
pub(super) fn forget(context: &mut Context<'_, '_>, copies: &[CondemnedCopy]) -> Result<Reply, RowsError> {
    let mut done = 0;
    for CondemnedCopy { hash, copy, volume, cookie } in copies {
        let key = keys::copy(hash, *copy);
        let Some(row) = context.read::<CopyRow>(&key)? else { continue };
        let location = Location::Volume { volume: *volume, cookie: *cookie };
        if row.copy.state != CopyState::Condemned || row.copy.location != location {
            continue;
        }
        context.batch.remove(key);
        context.batch.remove(keys::condemned(*volume, hash, *copy));
        forget_needle(context, &row.copy);
        forgotten(context, &row)?;
        done += 1;
    }
    Ok(Reply::Swept { done, more: false })
}

/// Counts a condemned copy that is gone.
fn forgotten(context: &mut Context<'_, '_>, row: &CopyRow) -> Result<(), RowsError> {
    let bytes = u64::from(row.copy.stored_bytes);
    context.count(|c| {
        c.copies = c.copies.saturating_sub(1);
        c.copy_bytes = c.copy_bytes.saturating_sub(bytes);
    })?;
    change(context, |collected| {
        collected.condemned = collected.condemned.saturating_sub(1);
        collected.condemned_bytes = collected.condemned_bytes.saturating_sub(bytes);
        collected.gone += 1;
        collected.gone_bytes += bytes;
    })
}

fn change(context: &mut Context<'_, '_>, change: impl FnOnce(&mut CollectedRow)) -> Result<(), RowsError> {
    let mut collected: CollectedRow = context.read(&keys::collected())?.unwrap_or_default();
    change(&mut collected);
    context.batch.put(keys::collected(), &collected);
    Ok(())
}

/// Whether a copy could be condemned now: a look is cheap, a command is a sync.
///
/// # Errors
/// When rows can't be read.
pub fn is_due(rows: &dyn Rows, grace_ms: u64) -> Result<bool, RowsError> {
    match due_until(rows, grace_ms)? {
        Some(until_ms) => {
            let due = queued(rows, keys::until(Family::DeleteQueue, until_ms))?;
            Ok(first(rows, &due, Order::Forward)?.is_some())
        }
        None => Ok(false),
    }
}

/// Where a pass over the condemned copies goes on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cursor(Key);

impl Cursor {
    /// At the first.
    pub fn start() -> Self {
        Self(keys::all(Family::Condemned).start)
    }

    /// After all of a volume.
    pub fn after(volume: VolumeId) -> Self {
        Self(keys::condemned_in(volume).end)
    }
}

/// Condemned copies of the next volume that has some, at most `max`, and where to go on after them. `None` at the end.
///
/// # Errors
/// When rows can't be read.
pub fn condemned(
    rows: &dyn Rows,
    from: &Cursor,
    max: usize,
) -> Result<Option<(Vec<CondemnedCopy>, Cursor)>, RowsError> {
    let mut found: Vec<CondemnedCopy> = Vec::new();
    let mut next = from.clone();
    rows.walk(&(from.0.clone()..keys::all(Family::Condemned).end), Order::Forward, &mut |key, value| {
        let (volume, hash, copy) =
            keys::condemned_copy(key).ok_or_else(|| RowsError::cut_short(Family::Condemned))?;
        if found.first().is_some_and(|first| first.volume != volume) {
            return Ok(Walk::Stop);
        }
        let cookie = CondemnedRow::decode(value)?.cookie;
        found.push(CondemnedCopy { hash, copy, volume, cookie });
        next.0 = key.to_vec();
        next.0.push(0);
        Ok(if found.len() < max { Walk::On } else { Walk::Stop })
    })?;
    Ok((!found.is_empty()).then_some((found, next)))
}

/// Those of some condemned copies that are still there, each with the key of its needle.
///
/// # Errors
/// When rows can't be read.
pub fn needles(
    rows: &dyn Rows,
    copies: Vec<CondemnedCopy>,
) -> Result<Vec<(CondemnedCopy, NeedleKey)>, RowsError> {
    // An encrypted one's is its own, also when its secret is gone.
    rows.look_ahead(copies.iter().map(|copy| keys::copy(&copy.hash, copy.copy)).collect())?;
    let mut found = Vec::with_capacity(copies.len());
    for copy in copies {
        let row = read::<CopyRow>(rows, &keys::copy(&copy.hash, copy.copy))?;
        found.extend(row.map(|row| (copy, row.copy.codec.needle_key(&copy.hash))));
    }
    Ok(found)
}

/// What waits to be collected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct Garbage {
    /// What is being collected, and what was.
    pub collected: CollectedRow,
    /// For how long nobody has pointed to the copy that waits longest to be condemned, in ms of log time.
    pub oldest_ms: Option<u64>,
}

/// What waits to be collected.
///
/// # Errors
/// When rows can't be read.
pub fn garbage(rows: &dyn Rows) -> Result<Garbage, RowsError> {
    let oldest = first(rows, &queued(rows, keys::all(Family::DeleteQueue))?, Order::Forward)?;
    let since = oldest.and_then(|(key, _)| keys::timed(&key));
    let now = log_time(rows)?;
    Ok(Garbage {
        collected: read(rows, &keys::collected())?.unwrap_or_default(),
        oldest_ms: since.map(|since| now.saturating_sub(since)),
    })
}
