//! Follows a copy that an encrypted one has replaced, until its bytes have left the disks.
//!
//! The copy is collected like any other, so backups and other tenants keep it as long as they need it. Its deletion
//! leaves a *residue*, which a gateway then has compacted.
//!
//! Any plaintext that a tenant deletes while it has a queue is followed too, since the job can no longer reach it. A
//! copy that was small enough to have been staged also leaves a residue in the metadata.

use hay_common::encryption::Encryption;
use hay_common::ids::{ContentHash, TenantId, VolumeId};
use hay_common::limits::STAGE_BYTES_MAX;
use hay_common::model::{Copy, Location};
use hay_metadata::conversion::{Residue, ResidueSite};

use super::tree_row;
use crate::command::Context;
use crate::limits::CONVERSION_COPIES_MAX;
use crate::rows::{Order, RowsError, collect_keys, first};
use crate::schema::conversion::{SINCE, all_pending, residue, weak_copy};
use crate::schema::keys::{self, Family};
use crate::schema::values::{CopyRow, EmptyValue};

/// Starts following `old` if it is weaker than the `mode` of its replacement.
pub(crate) fn on_replaced(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    old: &Copy,
    mode: Encryption,
) -> Result<(), RowsError> {
    if old.codec.encryption() >= mode || context.version < SINCE {
        return Ok(());
    }
    match old.location {
        Location::Volume { .. } => context.batch.put(weak_copy(hash, old.id), &EmptyValue),
        Location::Staged { .. } => add(context, ResidueSite::Metadata)?,
        Location::Offsite(_) => {}
    }
    Ok(())
}

/// Also follows the unreferenced copies that earlier uploads of the content have left.
pub(crate) fn follow_unused(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    mode: Encryption,
) -> Result<(), RowsError> {
    for key in collect_keys(context.batch, &keys::copies(hash), Order::Forward, CONVERSION_COPIES_MAX)? {
        if let Some(CopyRow { copy, .. }) = context.read(&key)?
            && first(context.batch, &keys::holders(copy.id), Order::Forward)?.is_none()
        {
            on_replaced(context, hash, &copy, mode)?;
        }
    }
    Ok(())
}

/// Follows a plaintext copy that the tenant was the last to drop, if its file may have been waiting to be encrypted.
pub(crate) fn on_released(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<(), RowsError> {
    if context.version >= SINCE
        && copy.codec.encryption() == Encryption::None
        && tree_row(context.batch, tenant)?.is_some()
        && first(context.batch, &all_pending(tenant), Order::Forward)?.is_some()
        && first(context.batch, &keys::holders(copy.id), Order::Forward)?.is_none()
    {
        on_replaced(context, hash, copy, Encryption::Content)?;
    }
    Ok(())
}

/// Follows a needle that was packed in vain, if its staged copy may have been replaced meanwhile.
pub(crate) fn on_packed_unused(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: &Copy,
) -> Result<(), RowsError> {
    if context.exists(&residue(ResidueSite::Metadata))? && !context.exists(&keys::copy(hash, copy.id))? {
        on_replaced(context, hash, copy, Encryption::Content)?;
    }
    Ok(())
}

/// Whether any copy is followed. If not, the collector need not call [`on_collected`].
pub(crate) fn is_following(context: &Context<'_, '_>) -> Result<bool, RowsError> {
    Ok(context.version >= SINCE
        && first(context.batch, &keys::all(Family::WeakCopy), Order::Forward)?.is_some())
}

/// Records the residue of a copy whose needle has been deleted from `volume`, if the copy is followed.
pub(crate) fn on_collected(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    copy: &Copy,
    volume: VolumeId,
) -> Result<(), RowsError> {
    let key = weak_copy(hash, copy.id);
    if !context.exists(&key)? {
        return Ok(());
    }
    context.batch.remove(key);
    // No row records whether a copy began as a staged one.
    if copy.stored_bytes <= STAGE_BYTES_MAX {
        add(context, ResidueSite::Metadata)?;
    }
    add(context, ResidueSite::Volume(volume))
}

fn add(context: &mut Context<'_, '_>, site: ResidueSite) -> Result<(), RowsError> {
    let empty = Residue { site, since_ms: context.log_ms, copies: 0 };
    let mut row = context.read::<Residue>(&residue(site))?.unwrap_or(empty);
    row.copies += 1;
    context.batch.put(residue(site), &row);
    Ok(())
}

/// Ends the residue that a gateway saw before a compaction. If it has grown since, it starts to wait again.
pub(crate) fn on_compacted(context: &mut Context<'_, '_>, seen: &Residue) -> Result<(), RowsError> {
    let key = residue(seen.site);
    match context.read::<Residue>(&key)? {
        Some(row) if row == *seen => context.batch.remove(key),
        Some(row) => context.batch.put(key, &Residue { since_ms: context.log_ms, ..row }),
        None => {}
    }
    Ok(())
}
