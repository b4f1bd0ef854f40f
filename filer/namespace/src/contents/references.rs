//! Reference counting for contents. References are never undercounted: each exists before anything relies on
//! it, and a copy is marked for deletion only when no tenant's row points to it.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::{Chunk, Copy, CopyState, Location};

use crate::command::{ChunkRef, Context};
use crate::contents::staged::remove_if_staged;
use crate::contents::{cross_tenant, distinct, encryption, fences, imports, losses, reuse, shipping, spares};
use crate::rows::{OpResult, Order, Rows, RowsError, first, meter, read, refuse};
use crate::schema::charging::Source;
use crate::schema::encryption::{EncryptedNeedleRow, encrypted_needle};
use crate::schema::jobs::{self, merge_queue};
use crate::schema::keys;
use crate::schema::values::{Answer, ContentRefRow, CopyRow, EmptyValue, SpareRow, TokenRow};

/// Returns the tenant's reference row for a content, if a write may rely on its copy.
pub(crate) fn live_reference(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<ContentRefRow>, RowsError> {
    let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))? else {
        return Ok(None);
    };
    let Some(row) = read::<CopyRow>(rows, &keys::copy(hash, reference_row.copy))? else { return Ok(None) };
    Ok(losses::is_trusted(rows, &row.copy)?.then_some(reference_row))
}

fn is_usable(rows: &dyn Rows, hash: &ContentHash, copy: CopyId) -> Result<bool, RowsError> {
    read::<CopyRow>(rows, &keys::copy(hash, copy))?
        .map_or(Ok(false), |row| losses::is_usable(rows, &row.copy))
}

/// Whether the tenant's copy of a content is live, but its entire volume cannot be read.
pub(crate) fn is_offline(rows: &dyn Rows, tenant: TenantId, hash: &ContentHash) -> Result<bool, RowsError> {
    let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, hash))? else {
        return Ok(false);
    };
    let row = read::<CopyRow>(rows, &keys::copy(hash, reference_row.copy))?;
    row.map_or(Ok(false), |row| Ok(row.copy.state == CopyState::Live && !losses::is_usable(rows, &row.copy)?))
}

/// Adds a reference from `tenant` to a chunk. Returns the encryption mode of the copy used.
pub(crate) fn add_reference(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    chunk_ref: &ChunkRef,
) -> OpResult<Encryption> {
    Ok(add_reference_with_mode(context, tenant, chunk_ref, Encryption::None)?.codec.encryption())
}

/// Like `add_reference`, but requires the encryption mode `min_mode` or a stricter one. Returns the copy
/// used.
pub(crate) fn add_reference_with_mode(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    chunk_ref: &ChunkRef,
    min_mode: Encryption,
) -> OpResult<Copy> {
    let Chunk { hash, size } = chunk_ref.chunk;
    if size == 0 || size as usize > CHUNK_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("chunk size must be between 1 and {CHUNK_BYTES_MAX} bytes, got {size}"),
        );
    }
    let key = keys::content_ref(tenant, &hash);
    match context.read::<ContentRefRow>(&key)? {
        Some(reference_row) if reference_row.size != size => refuse(
            ErrorCode::InvalidArgument,
            format!("content {hash} has {} bytes, not {size}", reference_row.size),
        ),
        Some(mut reference_row) => {
            let current =
                context.read::<CopyRow>(&keys::copy(&hash, reference_row.copy))?.map(|row| row.copy);
            let current_mode = current.map_or(Encryption::None, |copy| copy.codec.encryption());
            let live = current.filter(|copy| copy.state == CopyState::Live);
            let is_kept = match live.zip(chunk_ref.new_copy) {
                Some((live, new)) => reuse::keeps_current(context, &live, &new, min_mode)?,
                None => false,
            };
            let used = match &chunk_ref.new_copy {
                // The row already names this copy, so the commit is a retry.
                Some(new) if new.id == reference_row.copy => live,
                Some(new) if is_kept => {
                    // Queue the new copy, so that its needle does not leak.
                    check_live(new)?;
                    record_unused_copy(context, &hash, new)?;
                    live
                }
                Some(new) => {
                    let required =
                        encryption::mode_for_new_copy(context.batch, tenant, min_mode, current_mode)?;
                    check_encryption_mode(context, tenant, &hash, new, required)?;
                    add_copy(context, &hash, new)?;
                    context.batch.put(keys::copy_tenant(new.id, tenant), &EmptyValue);
                    queue_for_merge(context, &hash, new);
                    let old_copy_id = std::mem::replace(&mut reference_row.copy, new.id);
                    match current.filter(|_| context.version >= reuse::SINCE) {
                        Some(old) => release_replaced(context, tenant, &hash, &old, new)?,
                        None => release_copy(context, tenant, &hash, old_copy_id)?,
                    }
                    Some(*new)
                }
                None => match live.filter(|_| current_mode >= min_mode) {
                    Some(copy) if losses::is_usable(context.batch, &copy)? => Some(copy),
                    _ => None,
                },
            };
            let Some(used) = used else { return copy_gone(&hash) };
            reference_row.references += 1;
            context.batch.put(key, &reference_row);
            context.update_counters(|c| c.references += 1)?;
            Ok(used)
        }
        None => {
            let new = match chunk_ref.new_copy {
                None if context.across_tenants => {
                    let source_ref = cross_tenant::find_shareable_copy(context.batch, &hash)?;
                    let is_suitable = |(copy, chunk): &(Copy, Chunk)| {
                        *chunk == chunk_ref.chunk && copy.codec.encryption() >= min_mode
                    };
                    source_ref.filter(is_suitable).map(|(copy, _)| copy)
                }
                new => new,
            };
            let Some(new) = &new else { return copy_gone(&hash) };
            check_encryption_mode(context, tenant, &hash, new, min_mode)?;
            add_copy(context, &hash, new)?;
            context.batch.put(keys::copy_tenant(new.id, tenant), &EmptyValue);
            if chunk_ref.new_copy.is_some() {
                queue_for_merge(context, &hash, new);
            }
            context.batch.put(key, &ContentRefRow::new(size, new.id, acquired_ms(context)));
            distinct::adjust(context, tenant, &hash, size.into())?;
            context.update_counters(|c| {
                c.contents_owned += 1;
                c.references += 1;
            })?;
            Ok(*new)
        }
    }
}

/// Releases the `old` copy that an upload has replaced. It may be sound and better stored than the `new` one, so it
/// becomes a [spare](spares) if it can.
fn release_replaced(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    old: &Copy,
    new: &Copy,
) -> Result<(), RowsError> {
    context.batch.remove(keys::copy_tenant(old.id, tenant));
    encryption::residue::on_replaced(context, hash, old, new.codec.encryption())?;
    if old.codec.encryption() == Encryption::Tenant {
        encryption::update_dependency(context, tenant, hash, new)?;
    }
    if !spares::can_stand_in(old, new) {
        return queue_if_unused(context, hash, old.id, Some(old));
    }
    // The collector skips a copy that has other holders.
    queue(context, hash, old.id)?;
    context.batch.put(keys::delete_queue(context.log_ms, hash, old.id), &SpareRow { tenant });
    Ok(())
}

/// Adds a reference from `tenant` to a chunk imported from `owner`. The importer uses the owner's copy, so no
/// bytes move, or keeps its own if it already has one.
pub(crate) fn add_imported_reference(
    context: &mut Context<'_, '_>,
    owner: TenantId,
    tenant: TenantId,
    chunk: &Chunk,
    source: Source,
) -> OpResult<()> {
    let (hash, key) = (&chunk.hash, keys::content_ref(tenant, &chunk.hash));
    let Some(owner_ref) = context.read::<ContentRefRow>(&keys::content_ref(owner, hash))? else {
        tracing::error!(tenant = %owner, %hash, "file references a content that its tenant does not own");
        return refuse(
            ErrorCode::Internal,
            format!("internal error: content {hash} is missing; see the filer's log"),
        );
    };
    let mut reference_row = match context.read::<ContentRefRow>(&key)? {
        None => {
            context.batch.put(keys::copy_tenant(owner_ref.copy, tenant), &EmptyValue);
            encryption::add_dependency(context, owner, tenant, hash, owner_ref.copy)?;
            context.update_counters(|c| c.contents_owned += 1)?;
            distinct::adjust(context, tenant, hash, owner_ref.size.into())?;
            ContentRefRow::new(owner_ref.size, owner_ref.copy, acquired_ms(context))
        }
        // Replace a damaged copy only with a live one. If both are damaged, either may be the last that is
        // readable.
        Some(reference_row)
            if reference_row.copy != owner_ref.copy
                && !is_usable(context.batch, hash, reference_row.copy)?
                && is_usable(context.batch, hash, owner_ref.copy)? =>
        {
            context.batch.put(keys::copy_tenant(owner_ref.copy, tenant), &EmptyValue);
            release_copy(context, tenant, hash, reference_row.copy)?;
            encryption::add_dependency(context, owner, tenant, hash, owner_ref.copy)?;
            ContentRefRow { references: reference_row.references + 1, copy: owner_ref.copy, ..reference_row }
        }
        Some(reference_row) => ContentRefRow { references: reference_row.references + 1, ..reference_row },
    };
    imports::record_import(context, owner, tenant, chunk, source, &mut reference_row)?;
    context.batch.put(key, &reference_row);
    Ok(context.update_counters(|c| c.references += 1)?)
}

/// The acquisition time of a content that this command adds. See [`ContentRefRow::since_ms`].
fn acquired_ms(context: &Context<'_, '_>) -> u64 {
    if context.version < meter::SINCE { 0 } else { context.timestamp_ms() }
}

pub(crate) fn copy_gone<T>(hash: &ContentHash) -> OpResult<T> {
    refuse(ErrorCode::CopyGone, format!("the tenant has no live copy of content {hash}; upload its bytes"))
}

/// Checks a new copy's encryption. The policy or secret may have changed since the gateway fetched it.
fn check_encryption_mode(
    context: &Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    new_copy: &Copy,
    required: Encryption,
) -> OpResult<()> {
    if new_copy.codec.encryption() < required
        || !encryption::uses_current_secret(context.batch, tenant, hash, new_copy)?
    {
        return encryption::policy_changed();
    }
    Ok(())
}

fn check_live(new_copy: &Copy) -> OpResult<()> {
    match new_copy.state {
        CopyState::Live => Ok(()),
        _ => {
            refuse(ErrorCode::InvalidArgument, "a new copy must be live, not damaged or marked for deletion")
        }
    }
}

/// Writes a copy's row, unless a previous attempt of the commit already did.
fn add_copy(context: &mut Context<'_, '_>, hash: &ContentHash, new_copy: &Copy) -> OpResult<()> {
    check_live(new_copy)?;
    if fences::covers(context, new_copy)? {
        // Gateways store the bytes again after this code.
        let text = format!("content {hash} was stored in a volume that has been abandoned; try again");
        return refuse(ErrorCode::CopyGone, text);
    }
    let key = keys::copy(hash, new_copy.id);
    match context.read::<CopyRow>(&key)? {
        Some(known) if known.copy == *new_copy => Ok(()),
        Some(known) if known.copy.state != CopyState::Live => copy_gone(hash),
        Some(_) => refuse(
            ErrorCode::InvalidArgument,
            format!("copy {} of content {hash} is already recorded with a different location", new_copy.id),
        ),
        None => Ok(record_copy(context, hash, new_copy)?),
    }
}

fn record_copy(context: &mut Context<'_, '_>, hash: &ContentHash, new_copy: &Copy) -> Result<(), RowsError> {
    let mut row = CopyRow::new(*new_copy);
    if let Some(encryption_params) = new_copy.codec.encryption_params() {
        // A copy encrypted with a tenant's own secret is private to that tenant.
        row.key =
            (new_copy.codec.encryption() == Encryption::Tenant).then(|| encryption_params.key.0.as_u128());
        context.batch.put(
            encrypted_needle(encryption_params.needle, new_copy.id),
            &EncryptedNeedleRow { hash: *hash },
        );
    }
    shipping::enqueue(context, hash, &mut row);
    context.batch.put(keys::copy(hash, new_copy.id), &row);
    context.update_counters(|c| {
        c.copies += 1;
        c.copy_bytes += u64::from(new_copy.stored_bytes);
    })
}

/// Queues a referenced copy that is new in a volume. Looking for a duplicate here would cost a scan, whose
/// duration would reveal what other tenants store.
pub(crate) fn queue_for_merge(context: &mut Context<'_, '_>, hash: &ContentHash, copy: &Copy) {
    let is_private = copy.codec.encryption() == Encryption::Tenant;
    if context.version >= jobs::SINCE && matches!(copy.location, Location::Volume { .. }) && !is_private {
        context.batch.put(merge_queue(hash, copy.id), &EmptyValue);
    }
}

/// Records an unneeded copy and queues it for garbage collection, unless it is already known.
pub(crate) fn record_unused_copy(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    new_copy: &Copy,
) -> Result<(), RowsError> {
    if context.exists(&keys::copy(hash, new_copy.id))? {
        return Ok(());
    }
    record_copy(context, hash, new_copy)?;
    queue(context, hash, new_copy.id)
}

/// Like `record_unused_copy`, for a chunk's new copy that may still be referenced until `until_ms` of log
/// time. Returns the number of bytes newly recorded.
pub(crate) fn queue_unused(
    context: &mut Context<'_, '_>,
    chunk_ref: &ChunkRef,
    until_ms: u64,
) -> Result<u64, RowsError> {
    let ChunkRef { chunk, new_copy: Some(new) } = chunk_ref else { return Ok(0) };
    let is_needle = matches!(new.location, Location::Volume { .. });
    if new.state != CopyState::Live || !is_needle || context.exists(&keys::copy(&chunk.hash, new.id))? {
        return Ok(0);
    }
    record_copy(context, &chunk.hash, new)?;
    queue_at(context, until_ms, &chunk.hash, new.id)?;
    Ok(new.stored_bytes.into())
}

fn queue(context: &mut Context<'_, '_>, hash: &ContentHash, copy: CopyId) -> Result<(), RowsError> {
    queue_at(context, context.log_ms, hash, copy)
}

pub(crate) fn queue_at(
    context: &mut Context<'_, '_>,
    ms: u64,
    hash: &ContentHash,
    copy: CopyId,
) -> Result<(), RowsError> {
    let key = keys::delete_queue(ms, hash, copy);
    if !context.exists(&key)? {
        context.batch.put(key, &EmptyValue);
        context.update_counters(|c| c.delete_queue += 1)?;
    }
    Ok(())
}

/// Drops one reference of `tenant` to a content.
pub(crate) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<(), RowsError> {
    let key = keys::content_ref(tenant, hash);
    let Some(mut reference_row) = context.read::<ContentRefRow>(&key)? else {
        // Only log this: halting the filer would make every other file unavailable too.
        tracing::error!(%tenant, %hash, "released reference was never counted");
        return Ok(());
    };
    reference_row.references = reference_row.references.saturating_sub(1);
    context.update_counters(|c| c.references = c.references.saturating_sub(1))?;
    if reference_row.references > 0 {
        context.batch.put(key, &reference_row);
        return Ok(());
    }
    context.batch.remove(key);
    if let Some(from) = reference_row.from {
        imports::remove_import(context, from, tenant, hash);
    }
    context.update_counters(|c| c.contents_owned = c.contents_owned.saturating_sub(1))?;
    distinct::adjust(context, tenant, hash, -i64::from(reference_row.size))?;
    release_copy(context, tenant, hash, reference_row.copy)
}

/// Removes `tenant` from a copy's holders, and queues the copy if no tenant references it any more. A
/// damaged copy is also queued only at this point, since until now it may have been the only one. A copy
/// marked for deletion is already being collected, and a staged copy is removed immediately.
pub(crate) fn release_copy(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    copy: CopyId,
) -> Result<(), RowsError> {
    context.batch.remove(keys::copy_tenant(copy, tenant));
    let row: Option<CopyRow> = context.read(&keys::copy(hash, copy))?;
    if row.is_some_and(|row| row.copy.codec.encryption() == Encryption::Tenant) {
        encryption::remove_dependency(context, tenant, hash)?;
    }
    if let Some(row) = &row {
        encryption::residue::on_released(context, tenant, hash, &row.copy)?;
    }
    queue_if_unused(context, hash, copy, row.as_ref().map(|row| &row.copy))
}

/// The second half of [`release_copy`]. `stored` is what the row of the copy `id` holds.
pub(crate) fn queue_if_unused(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    id: CopyId,
    stored: Option<&Copy>,
) -> Result<(), RowsError> {
    let is_marked = stored.is_some_and(|copy| copy.state == CopyState::PendingDeletion);
    if is_marked || first(context.batch, &keys::holders(id), Order::Forward)?.is_some() {
        return Ok(());
    }
    match stored {
        Some(copy) if remove_if_staged(context, hash, copy)? => Ok(()),
        _ => queue(context, hash, id),
    }
}

/// Marks a copy as damaged, if the caller's tenant uses it. New files then do not rely on it, and the next
/// put of the content supplies a replacement. Reads still use it, because the fault may be transient and
/// there is no other copy.
pub(crate) fn report_damaged(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    hash: &ContentHash,
    copy: CopyId,
) -> OpResult<Answer> {
    let reference_row: Option<ContentRefRow> = context.read(&keys::content_ref(auth.tenant, hash))?;
    if reference_row.is_none_or(|reference_row| reference_row.copy != copy) {
        return Ok(Answer::Reported);
    }
    if let Some(marked) = losses::mark(context, hash, copy, CopyState::Damaged)? {
        let volume = match marked.location {
            Location::Volume { volume, .. } => Some(volume.0),
            Location::Staged { .. } | Location::Offsite(_) => None,
        };
        tracing::error!(tenant = %auth.tenant, %hash, %copy, volume, "copy reported damaged");
    }
    Ok(Answer::Reported)
}
