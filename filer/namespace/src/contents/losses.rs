//! The record of known losses (docs/design/recovery.md). A volume that has lost data, or may have, has a
//! [`VolumeLoss`] row. If the rest of the volume is readable, the state of each copy shows whether it is lost.

use std::collections::BTreeMap;

use hay_common::ids::{ContentHash, CopyId, VolumeId};
use hay_common::model::{Copy, CopyState, Location};
use hay_common::offsite::LossSite;
use hay_metadata::losses::{Abandonment, Extent, VolumeLoss};

use crate::command::{Context, LossChange, Reply};
use crate::contents::fences;
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family};
use crate::schema::losses::{volume_fence, volume_in, volume_loss};
use crate::schema::values::{CopyRow, EmptyValue, Row};

/// First state-machine version with the record of losses.
pub const SINCE: u8 = 10;

/// The reason in the row of a volume that a failed read has made suspect.
pub(crate) const FAILED_READ: &str = "a needle is missing or corrupt on every replica";

/// The volume whose row covers a copy.
pub fn volume_of(copy: &Copy) -> Option<VolumeId> {
    match copy.location {
        Location::Volume { volume, .. } => Some(volume),
        Location::Offsite(_) if copy.state != CopyState::Live => Some(LossSite::Offsite.into()),
        Location::Offsite(_) | Location::Staged { .. } => None,
    }
}

/// All rows of the record.
pub type Record = BTreeMap<VolumeId, VolumeLoss>;

/// What the record says about a copy, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Readability {
    Readable,
    /// Its volume awaits an audit.
    Doubtful,
    Unreadable,
    Abandoned,
}

pub(crate) fn readability(rows: &dyn Rows, copy: &Copy) -> Result<Readability, RowsError> {
    let row = match volume_of(copy) {
        Some(volume) => read(rows, &volume_loss(volume))?,
        // The object has not been read yet.
        None if matches!(copy.location, Location::Offsite(_)) => return Ok(Readability::Doubtful),
        None => None,
    };
    let recorded = readability_in(row.as_ref(), copy.state);
    // The masters' fault ends when they drop the volume, and the audit that then finds it missing can take hours.
    match volume_of(copy) {
        Some(volume) if recorded == Readability::Doubtful && fences::is_fenced(rows, volume)? => {
            Ok(Readability::Unreadable)
        }
        _ => Ok(recorded),
    }
}

pub(crate) fn readability_in(volume: Option<&VolumeLoss>, state: CopyState) -> Readability {
    match (state, volume) {
        (CopyState::Abandoned, _) => Readability::Abandoned,
        (CopyState::Unreadable, _) => Readability::Unreadable,
        (_, Some(row)) if row.extent != Extent::Partial => Readability::Unreadable,
        (CopyState::Damaged, Some(row)) if !row.is_audited => Readability::Unreadable,
        (_, Some(row)) if !row.is_audited => Readability::Doubtful,
        _ => Readability::Readable,
    }
}

/// Whether a write that has a content's bytes may discard them and rely on `copy`.
pub(crate) fn is_trusted(rows: &dyn Rows, copy: &Copy) -> Result<bool, RowsError> {
    Ok(copy.state == CopyState::Live && readability(rows, copy)? == Readability::Readable)
}

/// Whether a write that has no bytes, such as a server-side copy, may rely on `copy`. An audit can take hours,
/// and usually finds nothing, so it does not block such writes.
pub(crate) fn is_usable(rows: &dyn Rows, copy: &Copy) -> Result<bool, RowsError> {
    Ok(copy.state == CopyState::Live && readability(rows, copy)? <= Readability::Doubtful)
}

pub fn record(rows: &dyn Rows) -> Result<Record, RowsError> {
    let mut record = Record::new();
    rows.walk(&keys::all(Family::VolumeLoss), Order::Forward, &mut |key, value| {
        let volume = volume_in(key).ok_or_else(|| RowsError::truncated_key(Family::VolumeLoss))?;
        record.insert(volume, VolumeLoss::decode(value)?);
        Ok(Walk::Continue)
    })?;
    Ok(record)
}

/// Whether an operator has abandoned a volume that the masters do not have.
pub fn is_abandoned(rows: &dyn Rows, volume: VolumeId) -> Result<bool, RowsError> {
    let row: Option<VolumeLoss> = read(rows, &volume_loss(volume))?;
    Ok(row.is_some_and(|row| row.extent == Extent::Missing && row.abandonment == Abandonment::Complete))
}

pub(crate) fn apply(context: &mut Context<'_, '_>, changes: &[LossChange]) -> Result<Reply, RowsError> {
    let key_of = |change: &LossChange| match change {
        LossChange::Volume { volume, .. } | LossChange::Abandon { volume } => volume_loss(*volume),
        LossChange::Copy { hash, copy, .. } | LossChange::Found { hash, copy } => keys::copy(hash, *copy),
        LossChange::Fence { volume } | LossChange::Unfence { volume } => volume_fence(*volume),
    };
    context.batch.prefetch(changes.iter().map(key_of).collect())?;
    for change in changes {
        match change {
            LossChange::Volume { volume, before, after } => {
                let key = volume_loss(*volume);
                if context.read::<VolumeLoss>(&key)? == *before {
                    match after {
                        Some(after) => context.batch.put(key, after),
                        None => context.batch.remove(key),
                    }
                }
            }
            LossChange::Copy { hash, copy, state } => {
                let key = keys::copy(hash, *copy);
                // A mark for deletion is permanent, and only the collector sets it.
                if let Some(mut row) = context.read::<CopyRow>(&key)?
                    && ![row.copy.state, *state].contains(&CopyState::PendingDeletion)
                {
                    row.copy.state = *state;
                    context.batch.put(key, &row);
                }
            }
            LossChange::Found { hash, copy } => drop(mark(context, hash, *copy, CopyState::Unreadable)?),
            LossChange::Abandon { volume } => {
                let row = row_to_audit(context, *volume, "an operator abandoned its lost data")?;
                let row = VolumeLoss { abandonment: Abandonment::Requested, ..row };
                context.batch.put(volume_loss(*volume), &row);
            }
            LossChange::Fence { volume } => context.batch.put(volume_fence(*volume), &EmptyValue),
            LossChange::Unfence { volume } => context.batch.remove(volume_fence(*volume)),
        }
    }
    Ok(Reply::Progress { done: changes.len() as u64, more: false })
}

/// Gives a copy that could not be read the state `state`, and has the rest of its volume audited. Returns
/// the copy, unless the failure was already known.
pub(crate) fn mark(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: CopyId,
    state: CopyState,
) -> Result<Option<Copy>, RowsError> {
    let key = keys::copy(hash, copy);
    let Some(mut row) = context.read::<CopyRow>(&key)? else { return Ok(None) };
    // A damaged copy that an audit could read is marked again.
    if row.copy.state == CopyState::PendingDeletion
        || readability(context.batch, &row.copy)? > Readability::Doubtful
    {
        return Ok(None);
    }
    row.copy.state = state;
    context.batch.put(key, &row);
    if let Some(volume) = volume_of(&row.copy)
        && context.version >= SINCE
    {
        let loss = row_to_audit(context, volume, FAILED_READ)?;
        context.batch.put(volume_loss(volume), &VolumeLoss { unreadable: loss.unreadable + 1, ..loss });
    }
    Ok(Some(row.copy))
}

fn row_to_audit(context: &Context<'_, '_>, volume: VolumeId, reason: &str) -> Result<VolumeLoss, RowsError> {
    let row = context.read(&volume_loss(volume))?.unwrap_or_else(|| VolumeLoss::suspected(reason));
    Ok(VolumeLoss { is_audited: false, is_only_outage: false, ..row })
}
