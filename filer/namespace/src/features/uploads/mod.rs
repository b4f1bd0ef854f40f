//! Resumable uploads. An upload takes several requests, through any gateway, and becomes a file in one commit
//! (docs/design/contents.md).
//!
//! The received data is an ordinary manifest. References are added as chunks arrive, which protects them from
//! garbage collection, and their bytes count against the quota. Completion does not read the manifest. The
//! gateway computes the root hash and states which data it saw. If that has changed in the meantime, the
//! command is refused and the gateway recomputes the hash.
//!
//! A *piece* is a numbered, fixed-size unit that the client sends. The HTTP API, and therefore error
//! messages, call it a chunk. It is stored as one or more storage chunks.
//!
//! - Only the last numbered chunk may be short, or tiny chunks could consume metadata without using quota. The
//!   exception is an upload for a copy between stores, in which each chunk's row counts against the quota.
//! - Concatenated tus parts and chunks whose size is no multiple of 8 MiB keep their boundaries, because splitting them
//!   again would store the bytes twice.
//! - Grantees consume the owner's quota, so each of their chunks is authorised, and managers can abort their uploads.

use std::time::Duration;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX};

use crate::command::Context;
use crate::contents::{loans, manifest, open_uploads};
use crate::limits::UPLOAD_RENEWAL_MIN;
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::uploads::{self, UploadDoneRow, UploadKey, UploadMode, UploadRow};
use crate::schema::values::{Answer, EmptyValue, ManifestRow, ManifestState, TokenRow};

mod add_chunks;
mod begin;
mod borrow;
mod complete;
mod join;
pub mod query;

pub use join::{ConcatPart, JoinUploads};

pub use hay_metadata::uploads::{
    AddChunks, BeginUpload, ChunkSource, CompleteRechunked, CompleteUpload, UploadOp, UploadProgress,
};

/// First state-machine version with resumable uploads.
pub const SINCE: u8 = 4;
/// First state-machine version with [`UploadOp::Forget`].
pub const FORGET_SINCE: u8 = 29;

/// The placeholder expiry of an upload's manifest, which expires with the upload instead.
pub(crate) const EXPIRES_WITH_UPLOAD: u64 = u64::MAX;

/// Applies an upload operation.
pub(crate) fn change(context: &mut Context<'_, '_>, auth: &TokenRow, request: &UploadOp) -> OpResult<Answer> {
    let upload_key = |id| UploadKey { tenant: auth.tenant, principal: auth.principal, id };
    match request {
        UploadOp::Begin(request) => begin::begin(context, &upload_key(request.upload), request),
        UploadOp::AddChunks(request) => add_chunks::add(context, &upload_key(request.upload), request),
        UploadOp::SetSize { upload, size } => set_size(context, &upload_key(*upload), *size),
        UploadOp::Complete(request) => complete::complete(context, auth, request),
        UploadOp::Abort { upload, started_by } => {
            let own_key = upload_key(*upload);
            abort(context, &UploadKey { principal: started_by.unwrap_or(own_key.principal), ..own_key })
        }
        UploadOp::Join(request) => join::join(context, auth, request),
        UploadOp::CompleteRechunked(request) => complete::complete_rechunked(context, auth, request),
        UploadOp::Forget { upload } => forget(context, &upload_key(*upload)),
        UploadOp::AddReferences { upload, request } => {
            borrow::add_references(context, &upload_key(*upload), request)
        }
        // No resumable upload has such an id. See `crate::s3::other_uploads`.
        UploadOp::AbortOther(_) => upload_not_found(),
    }
}

/// The number of chunks in which a piece of this size is stored.
fn chunks_of_piece(bytes: u32) -> u64 {
    u64::from(bytes).div_ceil(CHUNK_BYTES_MAX as u64)
}

/// Returns an upload in progress.
///
/// # Errors
/// `upload_conflict` if it is complete; `not_found` if it belongs to another principal, was aborted or never
/// existed.
fn load_in_progress(rows: &dyn Rows, upload_key: &UploadKey) -> OpResult<UploadRow> {
    if let Some(row) = read(rows, &upload_key.upload())? {
        return Ok(row);
    }
    match rows.get(&upload_key.done())? {
        Some(_) => refuse(ErrorCode::UploadConflict, "the upload is already complete"),
        None => upload_not_found(),
    }
}

pub(crate) fn upload_not_found<T>() -> OpResult<T> {
    refuse(ErrorCode::NotFound, "upload not found; it expired, was aborted or never existed")
}

/// Returns the number of chunks and bytes received, and their weakest encryption mode.
fn received_totals(rows: &dyn Rows, upload_key: &UploadKey) -> Result<(u32, u64, Encryption), RowsError> {
    match read(rows, &keys::manifest(upload_key.tenant, upload_key.manifest()))? {
        Some(ManifestRow { state: ManifestState::Unpublished { chunks: 0, .. }, .. }) => {
            Ok((0, 0, manifest::STRICTEST_ENCRYPTION))
        }
        Some(ManifestRow {
            state: ManifestState::Unpublished { chunks, bytes, .. }, min_encryption, ..
        }) => Ok((chunks, bytes, min_encryption)),
        _ => Err(RowsError::Contradiction(format!("upload {} has no manifest", upload_key.id))),
    }
}

/// Stores the totals that [`received_totals`] returns.
fn store_totals(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    chunks: u32,
    bytes: u64,
    min_encryption: Encryption,
) {
    let state = ManifestState::Unpublished { expires_ms: EXPIRES_WITH_UPLOAD, chunks, bytes };
    let row = ManifestRow { min_encryption, ..ManifestRow::new(state) };
    context.batch.put(keys::manifest(upload_key.tenant, upload_key.manifest()), &row);
}

/// Extends the upload's expiry. Its row may be large, so it is rewritten only if it changed or the extension
/// is significant.
fn renew(context: &mut Context<'_, '_>, upload_key: &UploadKey, row: &mut UploadRow, is_changed: bool) {
    let expires_ms = context.expiry_after(Duration::from_millis(row.ttl_ms));
    // A short-lived upload is renewed sooner: after an eighth of its lifetime.
    let threshold_ms = (UPLOAD_RENEWAL_MIN.as_millis() as u64).min(row.ttl_ms / 8);
    let is_renewed = expires_ms > row.expires_ms.saturating_add(threshold_ms);
    if is_renewed {
        context.batch.remove(upload_key.expiry(row.expires_ms));
        row.expires_ms = expires_ms;
        context.batch.put(upload_key.expiry(expires_ms), &EmptyValue);
    }
    if is_renewed || is_changed {
        context.batch.put(upload_key.upload(), row);
    }
}

fn set_size(context: &mut Context<'_, '_>, upload_key: &UploadKey, size: u64) -> OpResult<Answer> {
    let mut row = load_in_progress(context.batch, upload_key)?;
    match row.size {
        Some(known) if known == size => return Ok(Answer::Upload { id: upload_key.id }),
        Some(known) => {
            let text =
                format!("the upload's size is already set to {known} bytes and cannot change to {size}");
            return refuse(ErrorCode::UploadConflict, text);
        }
        None => {}
    }
    let (_, bytes, _) = received_totals(context.batch, upload_key)?;
    if row.mode != UploadMode::Sequential || size < bytes || size > FILE_BYTES_MAX {
        let text = format!(
            "cannot set the upload's size to {size}: the upload must be sequential, and the size \
             between the {bytes} bytes received and the maximum file size"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    row.size = Some(size);
    let is_changed = true;
    renew(context, upload_key, &mut row, is_changed);
    Ok(Answer::Upload { id: upload_key.id })
}

fn abort(context: &mut Context<'_, '_>, upload_key: &UploadKey) -> OpResult<Answer> {
    let row = load_in_progress(context.batch, upload_key)?;
    discard_unpublished(context, upload_key, &row)?;
    Ok(Answer::Abandoned)
}

fn forget(context: &mut Context<'_, '_>, upload_key: &UploadKey) -> OpResult<Answer> {
    let Some(row) = context.read::<UploadDoneRow>(&upload_key.done())? else { return upload_not_found() };
    remove_result(context, upload_key, &row);
    Ok(Answer::Abandoned)
}

fn remove_result(context: &mut Context<'_, '_>, upload_key: &UploadKey, row: &UploadDoneRow) {
    context.batch.remove(upload_key.expiry(row.expires_ms));
    context.batch.remove(upload_key.done());
}

fn discard_unpublished(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    row: &UploadRow,
) -> Result<(), RowsError> {
    context.batch.remove(upload_key.upload());
    context.batch.remove(upload_key.expiry(row.expires_ms));
    open_uploads::close(context, upload_key.tenant, row.counted)?;
    loans::end(context, upload_key.tenant, upload_key.id)?;
    manifest::discard_unpublished(context, upload_key.tenant, upload_key.manifest(), EXPIRES_WITH_UPLOAD)
}

/// Aborts expired uploads, and removes the expired results of completed ones.
pub(crate) fn expire(context: &mut Context<'_, '_>, remaining: &mut usize) -> Result<(), RowsError> {
    let expired_range = keys::until(Family::UploadExpiry, context.log_ms);
    for key in collect_keys(context.batch, &expired_range, Order::Forward, *remaining)? {
        remove_upload(context, &key)?;
        context.batch.remove(key);
        *remaining -= 1;
    }
    Ok(())
}

/// Removes the upload that a key names, whether it is in progress or completed.
fn remove_upload(context: &mut Context<'_, '_>, key: &[u8]) -> Result<(), RowsError> {
    let upload_key = UploadKey::in_key(key).ok_or_else(|| RowsError::truncated_key(Family::UploadExpiry))?;
    if let Some(row) = context.read::<UploadRow>(&upload_key.upload())? {
        discard_unpublished(context, &upload_key, &row)?;
    }
    if let Some(row) = context.read::<UploadDoneRow>(&upload_key.done())? {
        remove_result(context, &upload_key, &row);
    }
    Ok(())
}

/// Removes up to `max` uploads in a deleted tenant's tree. Returns the number removed.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut to_remove = collect_keys(context.batch, &uploads::uploads(tenant, None), Order::Forward, max)?;
    to_remove.extend(collect_keys(
        context.batch,
        &uploads::all_done(tenant),
        Order::Forward,
        max - to_remove.len(),
    )?);
    for key in &to_remove {
        remove_upload(context, key)?;
    }
    Ok(to_remove.len())
}
