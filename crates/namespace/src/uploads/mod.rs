//! Resumable uploads. An upload takes several requests, through any gateway, and becomes a file in one commit
//! (docs/design/large-files.md).
//!
//! The received data is an ordinary manifest. References are added as chunks arrive, which protects them from
//! garbage collection, and their bytes count against the quota. Completion does not read the manifest. The
//! gateway computes the root hash and states which data it saw. If that has changed in the meantime, the
//! command is refused and the gateway recomputes the hash.

use std::time::Duration;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId, PrincipalId, TenantId, UploadId};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX};
use serde::{Deserialize, Serialize};

use super::apply::{Applied, Context, refuse};
use super::command::{ChunkRef, NewContent, PutFile};
use super::manifest;
use super::rows::{Order, Rows, RowsError, keys_of, read};
use crate::limits::UPLOAD_RENEWED_AFTER;
use crate::schema::keys::{self, Family};
use crate::schema::uploads::{self, Arrival, Place, UploadDoneRow, UploadRow};
use crate::schema::values::{Answer, ManifestRow, ManifestState, Mark, TokenRow};

mod arrive;
mod begin;
mod complete;
mod join;
pub mod query;

pub use join::{JoinUploads, JoinedPart};

/// First state-machine version with resumable uploads.
pub const SINCE: u8 = 4;

/// The placeholder expiry of an upload's manifest, which expires with the upload instead.
const WITH_ITS_UPLOAD: u64 = u64::MAX;

/// An operation on an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Uploading {
    /// Starts an upload.
    Begin(BeginUpload),
    /// Adds chunks.
    Take(TakeChunks),
    /// Sets the total size of an upload that was started without one.
    SetSize {
        upload: UploadId,
        /// Size in bytes.
        size: u64,
    },
    /// Completes the upload and publishes its file.
    Complete(CompleteUpload),
    /// Aborts the upload.
    Abort {
        upload: UploadId,
        /// The principal that started the upload, if not the caller. Requires managing the tree.
        begun_by: Option<PrincipalId>,
    },
    /// Concatenates several uploads into one file.
    Join(JoinUploads),
    /// Completes the upload with rechunked content. See [`super::chunking::SINCE`].
    CompleteCut(CompleteCut),
}

/// Starts an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginUpload {
    /// A random id.
    pub upload: UploadId,
    /// As in [`UploadRow::file`].
    pub file: PutFile,
    /// The total size in bytes, if known.
    pub size: Option<u64>,
    pub arrival: Arrival,
    /// SHA-256 of the whole file, if the client declared it.
    pub digest: Option<[u8; 32]>,
    /// As in [`UploadRow::note`].
    pub note: String,
    /// How long the upload is kept after data last arrived, in ms.
    pub life_ms: u64,
}

/// Adds chunks to an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeChunks {
    pub upload: UploadId,
    /// The byte offset of the first chunk. For a sequential upload, this is either the current end, or the
    /// start of the partial last chunk, which is then replaced.
    pub offset: u64,
    /// For a sequential upload, the expected number of bytes received so far. A mismatch means that another
    /// request has continued the upload, and the command is refused.
    pub behind: Option<u64>,
    pub chunks: Arrived,
}

/// The chunks to add.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrived {
    /// Chunks listed in the command.
    Here(Vec<ChunkRef>),
    /// All chunks of an unpublished manifest, which is then removed.
    Gathered(ManifestId),
}

/// Completes an upload and publishes its file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteUpload {
    pub upload: UploadId,
    /// The file's path, repeated for the permission check. It must match the upload's.
    pub path: String,
    /// The upload's state when the root hash was computed.
    pub seen: Seen,
    /// The root of the hash tree over the upload's chunks.
    pub root: ContentHash,
}

/// Completes an upload with different chunks that hold the same bytes. The gateway that reread and stored
/// them vouches for that, as it does for the original chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteCut {
    pub upload: UploadId,
    /// As in [`CompleteUpload::path`].
    pub path: String,
    /// The upload's state when it was reread.
    pub seen: Seen,
    /// The rechunked content.
    pub content: NewContent,
    /// Replaces [`UploadRow::note`].
    pub note: String,
}

/// A summary of an upload's received data, used to detect concurrent changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Number of chunks.
    pub chunks: u32,
    /// Their total size.
    pub bytes: u64,
    /// As in [`UploadRow::replaced`].
    pub replaced: u64,
}

/// Applies an upload operation.
pub(super) fn change(context: &mut Context<'_, '_>, who: &TokenRow, wanted: &Uploading) -> Applied<Answer> {
    let place = |id| Place { tenant: who.tenant, principal: who.principal, id };
    match wanted {
        Uploading::Begin(wanted) => begin::begin(context, &place(wanted.upload), wanted),
        Uploading::Take(wanted) => arrive::take(context, &place(wanted.upload), wanted),
        Uploading::SetSize { upload, size } => set_size(context, &place(*upload), *size),
        Uploading::Complete(wanted) => complete::complete(context, who, wanted),
        Uploading::Abort { upload, begun_by } => {
            let own = place(*upload);
            abort(context, &Place { principal: begun_by.unwrap_or(own.principal), ..own })
        }
        Uploading::Join(wanted) => join::join(context, who, wanted),
        Uploading::CompleteCut(wanted) => complete::complete_cut(context, who, wanted),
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
fn open(rows: &dyn Rows, place: &Place) -> Applied<UploadRow> {
    if let Some(row) = read(rows, &place.upload())? {
        return Ok(row);
    }
    match rows.get(&place.done())? {
        Some(_) => refuse(ErrorCode::UploadConflict, "the upload is complete already"),
        None => unknown(),
    }
}

fn unknown<T>() -> Applied<T> {
    refuse(ErrorCode::NotFound, "there is no such upload: it expired, was aborted, or never was")
}

/// Returns the number of chunks and bytes received, and their weakest encryption mode.
fn arrived(rows: &dyn Rows, place: &Place) -> Result<(u32, u64, Encryption), RowsError> {
    match read(rows, &keys::manifest(place.tenant, place.manifest()))? {
        Some(ManifestRow { state: ManifestState::Unpublished { chunks: 0, .. }, .. }) => {
            Ok((0, 0, manifest::MOST_SECRET))
        }
        Some(ManifestRow { state: ManifestState::Unpublished { chunks, bytes, .. }, kept, .. }) => {
            Ok((chunks, bytes, kept))
        }
        _ => Err(RowsError::Contradiction(format!("upload {} has no list of chunks", place.id))),
    }
}

/// Stores the totals that [`arrived`] returns.
fn count(context: &mut Context<'_, '_>, place: &Place, (chunks, bytes, kept): (u32, u64, Encryption)) {
    let state = ManifestState::Unpublished { expires_ms: WITH_ITS_UPLOAD, chunks, bytes };
    let row = ManifestRow { kept, ..ManifestRow::new(state) };
    context.batch.put(keys::manifest(place.tenant, place.manifest()), &row);
}

/// Extends the upload's expiry. Its row may be large, so it is rewritten only if it changed or the extension
/// is significant.
fn renew(context: &mut Context<'_, '_>, place: &Place, row: &mut UploadRow, is_changed: bool) {
    let expires_ms = context.lives_until(Duration::from_millis(row.life_ms));
    let worth_ms = (UPLOAD_RENEWED_AFTER.as_millis() as u64).min(row.life_ms / 8);
    let is_renewed = expires_ms > row.expires_ms.saturating_add(worth_ms);
    if is_renewed {
        context.batch.remove(place.expiry(row.expires_ms));
        row.expires_ms = expires_ms;
        context.batch.put(place.expiry(expires_ms), &Mark);
    }
    if is_renewed || is_changed {
        context.batch.put(place.upload(), row);
    }
}

fn set_size(context: &mut Context<'_, '_>, place: &Place, size: u64) -> Applied<Answer> {
    let mut row = open(context.batch, place)?;
    match row.size {
        Some(known) if known == size => return Ok(Answer::Upload { id: place.id }),
        Some(known) => {
            let text = format!("the upload has {known} bytes, as was said before, and not {size}");
            return refuse(ErrorCode::UploadConflict, text);
        }
        None => {}
    }
    let (_, bytes, _) = arrived(context.batch, place)?;
    if row.arrival != Arrival::InOrder || size < bytes || size > FILE_BYTES_MAX {
        let text = format!("{bytes} bytes have come already, or a file can't have {size}");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    row.size = Some(size);
    renew(context, place, &mut row, true);
    Ok(Answer::Upload { id: place.id })
}

fn abort(context: &mut Context<'_, '_>, place: &Place) -> Applied<Answer> {
    let row = open(context.batch, place)?;
    give_up(context, place, &row)?;
    Ok(Answer::Abandoned)
}

fn give_up(context: &mut Context<'_, '_>, place: &Place, row: &UploadRow) -> Result<(), RowsError> {
    context.batch.remove(place.upload());
    context.batch.remove(place.expiry(row.expires_ms));
    manifest::give_up(context, place.tenant, place.manifest(), WITH_ITS_UPLOAD)
}

/// Aborts expired uploads, and removes the expired results of completed ones.
pub(super) fn expire(context: &mut Context<'_, '_>, left: &mut usize) -> Result<(), RowsError> {
    let over = keys::until(Family::UploadExpiry, context.log_ms);
    for key in keys_of(context.batch, &over, Order::Forward, *left)? {
        forget(context, &key)?;
        context.batch.remove(key);
        *left -= 1;
    }
    Ok(())
}

/// Removes the upload that a key names, whether it is in progress or completed.
fn forget(context: &mut Context<'_, '_>, key: &[u8]) -> Result<(), RowsError> {
    let place = Place::in_key(key).ok_or_else(|| RowsError::cut_short(Family::UploadExpiry))?;
    if let Some(row) = context.read::<UploadRow>(&place.upload())? {
        give_up(context, &place, &row)?;
    }
    if let Some(row) = context.read::<UploadDoneRow>(&place.done())? {
        context.batch.remove(place.expiry(row.expires_ms));
        context.batch.remove(place.done());
    }
    Ok(())
}

/// Removes up to `max` uploads in a deleted tenant's tree. Returns the number removed.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut doomed = keys_of(context.batch, &uploads::uploads(tenant, None), Order::Forward, max)?;
    doomed.extend(keys_of(context.batch, &uploads::all_done(tenant), Order::Forward, max - doomed.len())?);
    for key in &doomed {
        forget(context, key)?;
    }
    Ok(doomed.len())
}
