//! The metadata's part in the off-site copy (docs/design/recovery.md).
//!
//! To *ship* a copy is to upload its bytes to the bucket. A restored store *fetches* them back into volumes.

pub mod healing;
pub mod restore;

use std::ops::Range;

use hay_common::backup::BackupPart;
use hay_common::ids::ContentHash;
use hay_common::model::{Copy, CopyState, Location};

use crate::access::authentication::{authenticate, require_administrator};
use crate::command::offsite::{Fetched, OffsiteOp, Outcome, Shipped};
use crate::command::{Context, TokenHash};
use crate::contents::fences;
use crate::contents::losses::{Readability, readability};
use crate::contents::references::{queue_for_merge, record_unused_copy};
use crate::contents::shipping::dequeue;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, just_after, read};
use crate::schema::copies::Shipment;
use crate::schema::keys::{self, Family, Key};
use crate::schema::offsite::{
    FetchRow, QueuedFetchRow, ReplicaCountRow, SourceRow, fetch_queue, replica_count, saved_key, shipper,
    source,
};
use crate::schema::values::{CopyRow, LogTimeRow, Row};
use crate::tree::hints;

pub use crate::contents::shipping::shipper_row;

/// First state-machine version with the off-site copy.
pub const SINCE: u8 = 12;
/// First state-machine version that heals lost copies from the off-site copy.
pub const HEALING_SINCE: u8 = 16;
/// First state-machine version that records whether the cluster key is saved.
pub const SAVED_KEY_SINCE: u8 = 28;
/// First state-machine version whose recovery points hold the replica count.
pub const REPLICA_COUNT_SINCE: u8 = 32;

/// Only a cluster administrator may direct the jobs of the off-site copy.
pub fn authorize(rows: &dyn Rows, token: &TokenHash) -> OpResult<()> {
    require_administrator(&authenticate(rows, token)?)
}

pub(crate) fn apply(context: &mut Context<'_, '_>, op: &OffsiteOp) -> Result<Outcome, RowsError> {
    let current = shipper_row(context.batch)?.epoch;
    match op {
        OffsiteOp::Advance(row) if row.epoch == current + 1 => {
            context.batch.put(shipper(), &**row);
            let ship_epoch = row.url.is_some().then_some(row.epoch);
            context.batch.put(keys::log_time(), &LogTimeRow { ship_epoch, ..context.log_row() });
        }
        OffsiteOp::Shipped { epoch, copies } if *epoch == current => record_shipped(context, copies)?,
        OffsiteOp::Fetched(copies) => record_fetched(context, copies)?,
        OffsiteOp::Healed(copies) => healing::record_healed(context, copies)?,
        OffsiteOp::RecordKey(row) => context.batch.put(saved_key(), row),
        OffsiteOp::RecordReplicas(count) => {
            context.batch.put(replica_count(), &ReplicaCountRow { count: *count, is_pending: false });
        }
        OffsiteOp::Advance(_) | OffsiteOp::Shipped { .. } => {
            return Ok(Outcome::Fenced);
        }
    }
    Ok(Outcome::Applied)
}

fn record_shipped(context: &mut Context<'_, '_>, copies: &[Shipped]) -> Result<(), RowsError> {
    context.batch.prefetch(copies.iter().map(|shipped| keys::copy(&shipped.hash, shipped.copy)).collect())?;
    let mut state = shipper_row(context.batch)?;
    for Shipped { hash, copy, placement } in copies {
        let key = keys::copy(hash, *copy);
        if let Some(mut row) = context.read::<CopyRow>(&key)?.filter(|row| is_shippable(hash, &row.copy)) {
            state.unreadable += u64::from(placement.is_none() && row.copy.state != CopyState::Abandoned);
            dequeue(context, hash, &mut row);
            context.batch.put(key, &CopyRow { shipment: placement.map(Shipment::Placed), ..row });
        }
    }
    context.batch.put(shipper(), &state);
    Ok(())
}

fn record_fetched(context: &mut Context<'_, '_>, copies: &[Fetched]) -> Result<(), RowsError> {
    let Some(mut totals) = context.read::<SourceRow>(&source())? else { return Ok(()) };
    let keys_of =
        |row: &FetchRow| [keys::copy(&row.content.hash, row.copy), fetch_queue(&row.content.placement)];
    context.batch.prefetch(copies.iter().flat_map(|fetched| keys_of(&fetched.row)).collect())?;
    for Fetched { row: queued, needle } in copies {
        let [copy_key, queue_key] = keys_of(queued);
        match (context.read::<CopyRow>(&copy_key)?, needle) {
            // The copy stays in the queue, and is fetched again.
            (_, Some(needle)) if fences::covers(context, needle)? => continue,
            (Some(row), Some(needle)) if matches!(row.copy.location, Location::Offsite(_)) => {
                let copy = Copy { id: row.copy.id, ..*needle };
                queue_for_merge(context, &queued.content.hash, &copy);
                context.batch.put(copy_key, &CopyRow { copy, ..row });
            }
            // The command is a retry.
            (Some(row), Some(needle)) if row.copy.location == needle.location => {}
            (_, Some(needle)) => record_unused_copy(context, &queued.content.hash, needle)?,
            (_, None) => {}
        }
        if context.exists(&queue_key)? {
            context.batch.remove(queue_key);
            totals.copies = totals.copies.saturating_sub(1);
            totals.bytes = totals.bytes.saturating_sub(queued.content.stored_bytes.into());
        }
    }
    context.batch.put(source(), &totals);
    // The hints still name the volumes of the lost store.
    if totals.copies == 0 { hints::start_scan(context) } else { Ok(()) }
}

/// Whether a restore needs the copy from a data object. Staged bytes are part of the metadata, and backups in
/// volumes are useless without those volumes.
pub fn is_shippable(hash: &ContentHash, copy: &Copy) -> bool {
    copy.state != CopyState::PendingDeletion
        && !matches!(copy.location, Location::Staged { .. })
        && BackupPart::from_hash(hash).is_none()
}

/// Whether the record of losses says that the copy cannot be read.
pub fn is_known_unreadable(rows: &dyn Rows, copy: &Copy) -> Result<bool, RowsError> {
    Ok(readability(rows, copy)? > Readability::Doubtful)
}

/// Some rows, and the key at which the next page starts, if there may be one.
pub type Page<T> = (Vec<T>, Option<Key>);

/// Returns up to `max` copies from a range of the shipping queue.
pub fn queued(
    rows: &dyn Rows,
    range: &Range<Key>,
    max: usize,
) -> Result<Page<(ContentHash, CopyRow)>, RowsError> {
    let found = collect_keys(rows, range, Order::Forward, max)?;
    let names: Vec<_> = found.iter().filter_map(|key| keys::queued_copy(key)).collect();
    rows.prefetch(names.iter().map(|(hash, copy)| keys::copy(hash, *copy)).collect())?;
    let mut copies = Vec::with_capacity(names.len());
    for (hash, copy) in names {
        copies.extend(read(rows, &keys::copy(&hash, copy))?.map(|row| (hash, row)));
    }
    Ok((copies, found.last().filter(|_| found.len() == max).map(just_after)))
}

/// Returns up to `max` copies, starting at the key `from`.
pub fn copies(rows: &dyn Rows, from: &Key, max: usize) -> Result<Page<(ContentHash, CopyRow)>, RowsError> {
    let (mut found, mut next) = (Vec::new(), None);
    rows.walk(&rest_of(Family::Copy, from), Order::Forward, &mut |key, value| {
        if found.len() == max {
            next = Some(key.to_vec());
            return Ok(Walk::Stop);
        }
        let (hash, _) = keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?;
        found.push((hash, CopyRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok((found, next))
}

/// Returns the next object's rows of the fetch queue in the order of their bytes, each with its copy unless that
/// has been deleted.
pub fn unfetched(rows: &dyn Rows, from: &Key) -> Result<Page<(QueuedFetchRow, Option<Copy>)>, RowsError> {
    let object_of = |row: &QueuedFetchRow| row.fetch.content.placement.object;
    let mut found = Vec::new();
    let mut next = None;
    rows.walk(&rest_of(Family::FetchQueue, from), Order::Forward, &mut |key, value| {
        let row = QueuedFetchRow::decode(value)?;
        if found.first().is_some_and(|first| object_of(first) != object_of(&row)) {
            next = Some(key.to_vec());
            return Ok(Walk::Stop);
        }
        found.push(row);
        Ok(Walk::Continue)
    })?;
    let key_of = |row: &QueuedFetchRow| keys::copy(&row.fetch.content.hash, row.fetch.copy);
    rows.prefetch(found.iter().map(key_of).collect())?;
    let with_copy = |row| Ok((row, read::<CopyRow>(rows, &key_of(&row))?.map(|row| row.copy)));
    Ok((found.into_iter().map(with_copy).collect::<Result<_, RowsError>>()?, next))
}

/// The empty key stands for the family's start.
fn rest_of(family: Family, from: &Key) -> Range<Key> {
    let all = keys::all(family);
    all.start.max(from.clone())..all.end
}
