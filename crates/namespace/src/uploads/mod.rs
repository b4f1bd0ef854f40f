//! Uploads that take several requests, through whichever gateway, until a file is there in one commit (docs/design/large-files.md).
//!
//! What comes is a chunk list like any other: references are counted as chunks arrive, so that nothing collects them, and its bytes count against the
//! quota. Completing an upload reads none of it. Who completes it has made the root of the list from what had come, and says what that was: where
//! something else came meanwhile, the command is refused, and the root made anew.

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

/// The version of what commands do from which on there are uploads.
pub const SINCE: u8 = 4;

/// In the place of the expiry of a manifest: that of its upload counts.
const WITH_ITS_UPLOAD: u64 = u64::MAX;

/// What is done with an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Uploading {
    /// Begins one.
    Begin(BeginUpload),
    /// Takes chunks.
    Take(TakeChunks),
    /// Says how many bytes it will have, where that was not known.
    SetSize {
        /// Which.
        upload: UploadId,
        /// Bytes.
        size: u64,
    },
    /// Makes the file appear.
    Complete(CompleteUpload),
    /// Gives it up.
    Abort {
        /// Which.
        upload: UploadId,
        /// Who has begun it, where that is not the caller: for those who manage the tree.
        begun_by: Option<PrincipalId>,
    },
    /// Makes a file of several.
    Join(JoinUploads),
    /// Makes the file appear with other chunks than it came in. See [`super::chunking::SINCE`].
    CompleteCut(CompleteCut),
}

/// Begins an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BeginUpload {
    /// Its id. Random.
    pub upload: UploadId,
    /// As in [`UploadRow::file`].
    pub file: PutFile,
    /// Bytes of the whole, where that is known.
    pub size: Option<u64>,
    /// How they come.
    pub arrival: Arrival,
    /// SHA-256 of the whole, where it is announced.
    pub digest: Option<[u8; 32]>,
    /// As in [`UploadRow::note`].
    pub note: String,
    /// How long it is kept after something has come, in ms.
    pub life_ms: u64,
}

/// Takes chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeChunks {
    /// Of which upload.
    pub upload: UploadId,
    /// Where in the file they begin, in bytes. Of an upload that comes in order: behind what there is, or where its last, incomplete chunk
    /// begins, whose place they take then.
    pub offset: u64,
    /// How many bytes had come of an upload that comes in order, or nothing is taken: somebody else has gone on with it.
    pub behind: Option<u64>,
    /// Which.
    pub chunks: Arrived,
}

/// Chunks that have come.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Arrived {
    /// These.
    Here(Vec<ChunkRef>),
    /// All of an unpublished manifest, which is no more after this.
    Gathered(ManifestId),
}

/// Makes the file of an upload appear.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteUpload {
    /// Which.
    pub upload: UploadId,
    /// Where its file is to stand. Not to choose: permission is asked for it.
    pub path: String,
    /// What had come when its root was made.
    pub seen: Seen,
    /// The hash of the root of its chunks.
    pub root: ContentHash,
}

/// Makes the file of an upload appear with other chunks than it came in, which hold the same bytes: whoever has read and stored them says so, as of what came.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompleteCut {
    /// Which.
    pub upload: UploadId,
    /// As in [`CompleteUpload::path`].
    pub path: String,
    /// What had come when it was read.
    pub seen: Seen,
    /// The same in other chunks.
    pub content: NewContent,
    /// In the place of [`UploadRow::note`].
    pub note: String,
}

/// What has come of an upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Seen {
    /// Chunks.
    pub chunks: u32,
    /// Their bytes.
    pub bytes: u64,
    /// As in [`UploadRow::replaced`].
    pub replaced: u64,
}

/// Does something with an upload.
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

/// As how many chunks a piece is stored.
fn chunks_of_piece(bytes: u32) -> u64 {
    u64::from(bytes).div_ceil(CHUNK_BYTES_MAX as u64)
}

/// An upload that is under way.
///
/// # Errors
/// `upload_conflict` where it is complete; `not_found` where it is somebody else's, was given up, or never was.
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

/// Chunks and bytes that have come, and how the least secret of them is kept.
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

/// Says what has come, as [`arrived`] does.
fn count(context: &mut Context<'_, '_>, place: &Place, (chunks, bytes, kept): (u32, u64, Encryption)) {
    let state = ManifestState::Unpublished { expires_ms: WITH_ITS_UPLOAD, chunks, bytes };
    let row = ManifestRow { kept, ..ManifestRow::new(state) };
    context.batch.put(keys::manifest(place.tenant, place.manifest()), &row);
}

/// Has it live on from now. Its row may be large, and is written anew only where that makes a difference.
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

/// Gives up what nobody has gone on with, and forgets what came of others.
pub(super) fn expire(context: &mut Context<'_, '_>, left: &mut usize) -> Result<(), RowsError> {
    let over = keys::until(Family::UploadExpiry, context.log_ms);
    for key in keys_of(context.batch, &over, Order::Forward, *left)? {
        forget(context, &key)?;
        context.batch.remove(key);
        *left -= 1;
    }
    Ok(())
}

/// Forgets the upload in a key, in whatever state it is.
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

/// Forgets some uploads into the tree of a deleted tenant. Says how many.
pub(super) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let mut doomed = keys_of(context.batch, &uploads::uploads(tenant, None), Order::Forward, max)?;
    doomed.extend(keys_of(context.batch, &uploads::all_done(tenant), Order::Forward, max - doomed.len())?);
    for key in &doomed {
        forget(context, key)?;
    }
    Ok(doomed.len())
}
