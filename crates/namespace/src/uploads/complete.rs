//! Completes an upload: its chunks become a file in one commit.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::Chunk;

use super::{CompleteCut, CompleteUpload, Seen, WITH_ITS_UPLOAD, arrived, open};
use crate::apply::{Applied, Context, refuse};
use crate::command::{ChunkRef, NewContent, PutFile};
use crate::limits::UPLOAD_ANSWER_KEPT;
use crate::schema::uploads::{Arrival, Place, UploadDoneRow, UploadRow};
use crate::schema::values::{Answer, Mark, RefsRow, TokenRow};
use crate::{content, encryption, manifest, put, quota};

pub(super) fn complete(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &CompleteUpload,
) -> Applied<Answer> {
    let place = Place { tenant: who.tenant, principal: who.principal, id: wanted.upload };
    if let Some(done) = context.read::<UploadDoneRow>(&place.done())? {
        return Ok(done.answer);
    }
    let Whole { row, last, kept } = whole(context, &place, (&wanted.path, wanted.seen))?;
    let only = last.and_then(|row| row.chunks.first().copied()).filter(|_| wanted.seen.chunks == 1);
    let content = content_of(&place, only, &wanted.seen, wanted.root);
    let answer = appear(context, who, (place.manifest(), &row.file), (&content, kept))?;
    end(context, &place, row, answer);
    Ok(answer)
}

/// Completes an upload with rechunked content. The original chunks are discarded, and their references are
/// dropped later.
pub(super) fn complete_cut(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    wanted: &CompleteCut,
) -> Applied<Answer> {
    let place = Place { tenant: who.tenant, principal: who.principal, id: wanted.upload };
    if let Some(done) = context.read::<UploadDoneRow>(&place.done())? {
        // Two gateways both stored the content, so this copy is not needed.
        if let NewContent::Chunk(chunk) = &wanted.content {
            let now = context.log_ms;
            content::spare(context, chunk, now)?;
        }
        return Ok(done.answer);
    }
    let Whole { row, .. } = whole(context, &place, (&wanted.path, wanted.seen))?;
    let bytes = match &wanted.content {
        NewContent::Empty => 0,
        NewContent::Chunk(reference) => u64::from(reference.chunk.size),
        NewContent::Manifest { size, .. } => *size,
    };
    if bytes != wanted.seen.bytes {
        return refuse(ErrorCode::InvalidArgument, "the file would have other bytes than have come");
    }
    let before = quota::usage(context.batch, who.tenant)?;
    manifest::give_up(context, who.tenant, place.manifest(), WITH_ITS_UPLOAD)?;
    let answer = put::put_since(context, who, (&row.file, &wanted.content), &before)?;
    end(context, &place, UploadRow { note: wanted.note.clone(), ..row }, answer);
    Ok(answer)
}

/// An upload that has received all its data.
struct Whole {
    row: UploadRow,
    /// The last row of chunks.
    last: Option<RefsRow>,
    /// The weakest encryption mode, from [`arrived`].
    kept: Encryption,
}

/// Checks that all data has arrived, and that it still matches `seen`.
fn whole(context: &Context<'_, '_>, place: &Place, (path, seen): (&str, Seen)) -> Applied<Whole> {
    let row = open(context.batch, place)?;
    if row.file.path != path || path.is_empty() {
        return refuse(ErrorCode::InvalidArgument, "that is not where the file of the upload is to stand");
    }
    let (chunks, bytes, kept) = arrived(context.batch, place)?;
    if seen != (Seen { chunks, bytes, replaced: row.replaced }) {
        return refuse(ErrorCode::UploadConflict, "something came while the upload was being completed");
    }
    let last = manifest::row_before(context.batch, place.tenant, place.manifest(), u32::MAX)?;
    let last = last.map(|(_, row)| row);
    let last_end = last.as_ref().map_or(0, RefsRow::end_offset);
    let is_cut_alike = row.arrival != Arrival::InOrder || u64::from(chunks) == chunks_in(bytes);
    if row.size.is_some_and(|size| size != bytes) || last_end != bytes || !is_cut_alike {
        return refuse(
            ErrorCode::UploadIncomplete,
            format!("only {bytes} bytes have come, or there is a hole"),
        );
    }
    Ok(Whole { row, last, kept })
}

/// Replaces the upload's row with its result, once the file exists.
fn end(context: &mut Context<'_, '_>, place: &Place, row: UploadRow, answer: Answer) {
    context.batch.remove(place.upload());
    context.batch.remove(place.expiry(row.expires_ms));
    keep(context, place, (&row.file, row.note), answer);
}

/// The number of chunks in a complete sequential upload of this size.
fn chunks_in(bytes: u64) -> u64 {
    bytes.div_ceil(CHUNK_BYTES_MAX as u64)
}

pub(super) fn content_of(place: &Place, only: Option<Chunk>, seen: &Seen, root: ContentHash) -> NewContent {
    match only {
        _ if seen.chunks == 0 => NewContent::Empty,
        Some(chunk) => NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
        None => {
            NewContent::Manifest { id: place.manifest(), root, chunk_count: seen.chunks, size: seen.bytes }
        }
    }
}

/// Commits the file. A file with at most one chunk needs no manifest, so the manifest is abandoned; its
/// references are dropped later, after the file has its own. `kept` is the encryption mode from [`arrived`].
pub(super) fn appear(
    context: &mut Context<'_, '_>,
    who: &TokenRow,
    (manifest, file): (ManifestId, &PutFile),
    (content, kept): (&NewContent, Encryption),
) -> Applied<Answer> {
    let before = quota::usage(context.batch, who.tenant)?;
    if !matches!(content, NewContent::Manifest { .. }) {
        manifest::give_up(context, who.tenant, manifest, WITH_ITS_UPLOAD)?;
    } else if kept < encryption::wanted(context.batch, who.tenant, Some(&file.path))? {
        // Unlike for a put, retrying cannot help.
        let text = "some of it came before files there were to be encrypted so: abort the upload, and send the file again";
        return refuse(ErrorCode::UploadIncomplete, text);
    }
    put::put_since(context, who, (file, content), &before)
}

/// Stores an upload's result for a client that missed the reply.
pub(super) fn keep(
    context: &mut Context<'_, '_>,
    place: &Place,
    (file, note): (&PutFile, String),
    answer: Answer,
) {
    let expires_ms = context.lives_until(UPLOAD_ANSWER_KEPT);
    let (path, content_type) = (file.path.clone(), file.content_type.clone());
    context.batch.put(place.done(), &UploadDoneRow { answer, path, content_type, note, expires_ms });
    context.batch.put(place.expiry(expires_ms), &Mark);
}
