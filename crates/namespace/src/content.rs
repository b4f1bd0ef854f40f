//! Reference counting for contents. References are never undercounted: each exists before anything relies on
//! it, and a copy enters the delete queue only when no tenant's row points to it.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::{Chunk, Copy, CopyState, Location};

use super::apply::{Applied, Context, refuse};
use super::charging::{SINCE as CHARGING_SINCE, shared};
use super::command::ChunkRef;
use super::rows::{Order, Rows, RowsError, first, read};
use super::{across, encryption, staging};
use crate::schema::charging::Source;
use crate::schema::encryption::{SealedNeedleRow, sealed_needle};
use crate::schema::keys;
use crate::schema::values::{Answer, CopyRow, Mark, OwnRow, TokenRow};

/// Returns the tenant's row for a content, if its copy is live.
pub(super) fn owns(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Option<OwnRow>, RowsError> {
    let Some(own) = read::<OwnRow>(rows, &keys::own(tenant, hash))? else { return Ok(None) };
    Ok(live(rows, hash, own.copy)?.then_some(own))
}

fn live(rows: &dyn Rows, hash: &ContentHash, copy: CopyId) -> Result<bool, RowsError> {
    Ok(standing(rows, hash, copy)?.0)
}

/// Returns whether a copy is live, and its encryption mode.
fn standing(rows: &dyn Rows, hash: &ContentHash, copy: CopyId) -> Result<(bool, Encryption), RowsError> {
    let row = read::<CopyRow>(rows, &keys::copy(hash, copy))?;
    Ok(row.map_or((false, Encryption::None), |CopyRow { copy, .. }| {
        (copy.state == CopyState::Live, copy.codec.encryption())
    }))
}

/// Adds a reference from `tenant` to a chunk. Returns the encryption mode of the copy used.
pub(super) fn hold(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    wanted: &ChunkRef,
) -> Applied<Encryption> {
    hold_so(context, tenant, wanted, Encryption::None)
}

/// Like `hold`, but requires the encryption mode `kept` or a stricter one.
pub(super) fn hold_so(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    wanted: &ChunkRef,
    kept: Encryption,
) -> Applied<Encryption> {
    let Chunk { hash, size } = wanted.chunk;
    if size == 0 || size as usize > CHUNK_BYTES_MAX {
        return refuse(
            ErrorCode::InvalidArgument,
            format!("a chunk has between 1 and {CHUNK_BYTES_MAX} bytes, not {size}"),
        );
    }
    let key = keys::own(tenant, &hash);
    match context.read::<OwnRow>(&key)? {
        Some(own) if own.size != size => {
            refuse(ErrorCode::InvalidArgument, format!("content {hash} has {} bytes, not {size}", own.size))
        }
        Some(mut own) => {
            let (is_good, have) = standing(context.batch, &hash, own.copy)?;
            let used = match &wanted.new_copy {
                // The row already names this copy, so the commit is a retry.
                Some(new) if new.id == own.copy => is_good.then_some(have),
                Some(new) if is_good && have >= kept.max(new.codec.encryption()) => {
                    // Two uploads raced. Keep the first copy, and queue the second so that its needle does
                    // not leak.
                    is_live(new)?;
                    record_spare(context, &hash, new)?;
                    Some(have)
                }
                Some(new) => {
                    let least = encryption::at_least(context.batch, tenant, kept, have)?;
                    is_kept_so(context, tenant, new, least)?;
                    add_copy(context, &hash, new)?;
                    context.batch.put(keys::holder(new.id, tenant), &Mark);
                    let old = std::mem::replace(&mut own.copy, new.id);
                    let_go(context, tenant, &hash, old)?;
                    Some(new.codec.encryption())
                }
                None => (is_good && have >= kept).then_some(have),
            };
            let Some(used) = used else { return gone(&hash) };
            own.references += 1;
            context.batch.put(key, &own);
            context.count(|c| c.references += 1)?;
            Ok(used)
        }
        None => {
            let new = match wanted.new_copy {
                None if context.across_tenants => {
                    let theirs = across::copy_of_others(context.batch, &hash)?;
                    let fits = |(copy, chunk): &(Copy, Chunk)| {
                        *chunk == wanted.chunk && copy.codec.encryption() >= kept
                    };
                    theirs.filter(fits).map(|(copy, _)| copy)
                }
                new => new,
            };
            let Some(new) = &new else { return gone(&hash) };
            is_kept_so(context, tenant, new, kept)?;
            add_copy(context, &hash, new)?;
            context.batch.put(keys::holder(new.id, tenant), &Mark);
            context.batch.put(key, &OwnRow::new(size, new.id, had_since(context)));
            context.count(|c| {
                c.contents_owned += 1;
                c.references += 1;
            })?;
            Ok(new.codec.encryption())
        }
    }
}

/// Adds a reference from `tenant` to a chunk imported from `from`. The importer uses the owner's copy, so no
/// bytes move, or keeps its own if it already has one.
pub(super) fn adopt(
    context: &mut Context<'_, '_>,
    (from, tenant): (TenantId, TenantId),
    (chunk, source): (&Chunk, Source),
) -> Applied<()> {
    let (hash, key) = (&chunk.hash, keys::own(tenant, &chunk.hash));
    let Some(theirs) = context.read::<OwnRow>(&keys::own(from, hash))? else {
        tracing::error!(tenant = %from, %hash, "a file counts on a content that its tenant has not");
        return refuse(ErrorCode::Internal, format!("content {hash} is not there: see the filer's log"));
    };
    let mut own = match context.read::<OwnRow>(&key)? {
        None => {
            context.batch.put(keys::holder(theirs.copy, tenant), &Mark);
            encryption::lend(context, (from, tenant), (hash, theirs.copy))?;
            context.count(|c| c.contents_owned += 1)?;
            OwnRow::new(theirs.size, theirs.copy, had_since(context))
        }
        // Replace a damaged copy only with a live one. If both are damaged, either may be the last that is
        // readable.
        Some(own)
            if own.copy != theirs.copy
                && !live(context.batch, hash, own.copy)?
                && live(context.batch, hash, theirs.copy)? =>
        {
            context.batch.put(keys::holder(theirs.copy, tenant), &Mark);
            let_go(context, tenant, hash, own.copy)?;
            encryption::lend(context, (from, tenant), (hash, theirs.copy))?;
            OwnRow { references: own.references + 1, copy: theirs.copy, ..own }
        }
        Some(own) => OwnRow { references: own.references + 1, ..own },
    };
    shared::note(context, (from, tenant), (chunk, source), &mut own)?;
    context.batch.put(key, &own);
    Ok(context.count(|c| c.references += 1)?)
}

/// The acquisition time of a content that this command adds. See [`OwnRow::since_ms`].
fn had_since(context: &Context<'_, '_>) -> u64 {
    if context.version < CHARGING_SINCE { 0 } else { context.moment() }
}

fn gone<T>(hash: &ContentHash) -> Applied<T> {
    refuse(ErrorCode::CopyGone, format!("the tenant has no live copy of content {hash}: send its bytes"))
}

/// Checks a new copy's encryption. The policy or secret may have changed since the gateway fetched it.
fn is_kept_so(context: &Context<'_, '_>, tenant: TenantId, new: &Copy, least: Encryption) -> Applied<()> {
    if new.codec.encryption() < least || !encryption::fits(context.batch, tenant, new)? {
        return encryption::changed_meanwhile();
    }
    Ok(())
}

fn is_live(new: &Copy) -> Applied<()> {
    match new.state {
        CopyState::Live => Ok(()),
        _ => refuse(ErrorCode::InvalidArgument, "a new copy can't be condemned or damaged"),
    }
}

/// Writes a copy's row, unless a previous attempt of the commit already did.
fn add_copy(context: &mut Context<'_, '_>, hash: &ContentHash, new: &Copy) -> Applied<()> {
    is_live(new)?;
    let key = keys::copy(hash, new.id);
    match context.read::<CopyRow>(&key)? {
        Some(known) if known.copy == *new => Ok(()),
        Some(known) if known.copy.state != CopyState::Live => gone(hash),
        Some(_) => {
            refuse(ErrorCode::InvalidArgument, format!("copy {} of {hash} is known to be elsewhere", new.id))
        }
        None => Ok(record(context, hash, new)?),
    }
}

fn record(context: &mut Context<'_, '_>, hash: &ContentHash, new: &Copy) -> Result<(), RowsError> {
    let mut row = CopyRow { copy: *new, key: None };
    if let Some(seal) = new.codec.seal() {
        // A copy encrypted with a tenant's own secret is private to that tenant.
        row.key = (new.codec.encryption() == Encryption::Tenant).then(|| seal.key.0.as_u128());
        context.batch.put(sealed_needle(seal.needle, new.id), &SealedNeedleRow { hash: *hash });
    }
    context.batch.put(keys::copy(hash, new.id), &row);
    context.count(|c| {
        c.copies += 1;
        c.copy_bytes += u64::from(new.stored_bytes);
    })
}

/// Records an unneeded copy and queues it for garbage collection, unless it is already known.
pub(super) fn record_spare(
    context: &mut Context<'_, '_>,
    hash: &ContentHash,
    new: &Copy,
) -> Result<(), RowsError> {
    if context.exists(&keys::copy(hash, new.id))? {
        return Ok(());
    }
    record(context, hash, new)?;
    queue(context, hash, new.id)
}

/// Like `record_spare`, for a chunk's new copy that may still be referenced until `until_ms` of log time.
/// Returns the number of bytes newly recorded.
pub(super) fn spare(
    context: &mut Context<'_, '_>,
    wanted: &ChunkRef,
    until_ms: u64,
) -> Result<u64, RowsError> {
    let ChunkRef { chunk, new_copy: Some(new) } = wanted else { return Ok(0) };
    let is_needle = matches!(new.location, Location::Volume { .. });
    if new.state != CopyState::Live || !is_needle || context.exists(&keys::copy(&chunk.hash, new.id))? {
        return Ok(0);
    }
    record(context, &chunk.hash, new)?;
    queue_at(context, until_ms, &chunk.hash, new.id)?;
    Ok(new.stored_bytes.into())
}

fn queue(context: &mut Context<'_, '_>, hash: &ContentHash, copy: CopyId) -> Result<(), RowsError> {
    queue_at(context, context.log_ms, hash, copy)
}

fn queue_at(
    context: &mut Context<'_, '_>,
    ms: u64,
    hash: &ContentHash,
    copy: CopyId,
) -> Result<(), RowsError> {
    let key = keys::delete_queue(ms, hash, copy);
    if !context.exists(&key)? {
        context.batch.put(key, &Mark);
        context.count(|c| c.delete_queue += 1)?;
    }
    Ok(())
}

/// Removes the needle index row of a deleted encrypted copy.
pub(super) fn forget_needle(context: &mut Context<'_, '_>, copy: &Copy) {
    if let Some(seal) = copy.codec.seal() {
        context.batch.remove(sealed_needle(seal.needle, copy.id));
    }
}

/// Drops one reference of `tenant` to a content.
pub(super) fn release(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<(), RowsError> {
    let key = keys::own(tenant, hash);
    let Some(mut own) = context.read::<OwnRow>(&key)? else {
        // Only log this: halting the filer would make every other file unavailable too.
        tracing::error!(%tenant, %hash, "a reference is dropped that was never counted");
        return Ok(());
    };
    own.references = own.references.saturating_sub(1);
    context.count(|c| c.references = c.references.saturating_sub(1))?;
    if own.references > 0 {
        context.batch.put(key, &own);
        return Ok(());
    }
    context.batch.remove(key);
    if let Some(from) = own.from {
        shared::forget(context, (from, tenant), hash);
    }
    context.count(|c| c.contents_owned = c.contents_owned.saturating_sub(1))?;
    let_go(context, tenant, hash, own.copy)
}

/// Removes the link from `tenant` to a copy, and queues the copy if no tenant references it any more. A
/// damaged copy is also queued only at this point, since until now it may have been the only one. A marked
/// copy is already being collected, and a staged copy is removed immediately.
pub(super) fn let_go(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    hash: &ContentHash,
    copy: CopyId,
) -> Result<(), RowsError> {
    context.batch.remove(keys::holder(copy, tenant));
    let row: Option<CopyRow> = context.read(&keys::copy(hash, copy))?;
    if row.is_some_and(|row| row.copy.codec.encryption() == Encryption::Tenant) {
        encryption::give_back(context, tenant, hash)?;
    }
    let condemned = row.is_some_and(|row| row.copy.state == CopyState::Condemned);
    if condemned || first(context.batch, &keys::holders(copy), Order::Forward)?.is_some() {
        return Ok(());
    }
    match row {
        Some(row) if staging::forget(context, hash, &row.copy)? => Ok(()),
        _ => queue(context, hash, copy),
    }
}

/// Marks a copy as damaged, if the caller's tenant uses it. New files then do not rely on it, and the next
/// put of the content supplies a replacement. Reads still use it, because the fault may be transient and
/// there is no other copy.
pub(super) fn report_damaged(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    hash: &ContentHash,
    copy: CopyId,
) -> Applied<Answer> {
    let own: Option<OwnRow> = context.read(&keys::own(who.tenant, hash))?;
    if own.is_none_or(|own| own.copy != copy) {
        return Ok(Answer::Reported);
    }
    let key = keys::copy(hash, copy);
    if let Some(mut row) = context.read::<CopyRow>(&key)?
        && row.copy.state == CopyState::Live
    {
        row.copy.state = CopyState::Damaged;
        context.batch.put(key, &row);
        tracing::error!(tenant = %who.tenant, %hash, %copy, location = ?row.copy.location, "a copy was reported damaged");
    }
    Ok(Answer::Reported)
}
