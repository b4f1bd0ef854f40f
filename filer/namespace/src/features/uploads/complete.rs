//! Completes an upload: its chunks become a file in one commit.
//!
//! To *rechunk* is to split the uploaded bytes again, at content-defined boundaries.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::Chunk;

use super::{
    CompleteRechunked, CompleteUpload, EXPIRES_WITH_UPLOAD, UploadProgress, load_in_progress, received_totals,
};
use crate::command::{ChunkRef, Context, NewContent, PutFile};
use crate::contents::leaves::{self, row_before};
use crate::contents::{encryption, loans, manifest, open_uploads, quota, references};
use crate::limits::UPLOAD_RESULT_RETENTION;
use crate::rows::{OpResult, refuse};
use crate::schema::tenants::UploadUsage;
use crate::schema::uploads::{UploadDoneRow, UploadKey, UploadMode, UploadRow};
use crate::schema::values::{Answer, EmptyValue, RefsRow, TokenRow};
use crate::tree::put;

/// Turns an upload into a file. A retry gets the stored result.
pub(super) fn complete(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &CompleteUpload,
) -> OpResult<Answer> {
    let upload_key = UploadKey { tenant: auth.tenant, principal: auth.principal, id: request.upload };
    if let Some(stored_result) = context.read::<UploadDoneRow>(&upload_key.done())? {
        return Ok(stored_result.answer);
    }
    let ReceivedUpload { row, last_refs, min_encryption } =
        check_complete(context, &upload_key, &request.path, request.progress)?;
    let only_chunk =
        last_refs.and_then(|refs| refs.chunks.first().copied()).filter(|_| request.progress.chunks == 1);
    let content = content_of(&upload_key, only_chunk, &request.progress, request.root);
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    let had_loan = loans::end(context, auth.tenant, upload_key.id)?;
    let answer =
        publish_file(context, auth, upload_key.manifest(), &row.file, &content, min_encryption, row.counted)?;
    if had_loan {
        quota::enforce_after_loan(context.batch, auth.tenant, &usage_before, request.progress.bytes)?;
    }
    leaves::dedup_now(context, auth.tenant, upload_key.manifest(), request.progress.chunks)?;
    replace_with_result(context, &upload_key, row, answer);
    Ok(answer)
}

/// Completes an upload with rechunked content. The original chunks are discarded, and their references are
/// dropped later.
pub(super) fn complete_rechunked(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    request: &CompleteRechunked,
) -> OpResult<Answer> {
    let upload_key = UploadKey { tenant: auth.tenant, principal: auth.principal, id: request.upload };
    if let Some(stored_result) = context.read::<UploadDoneRow>(&upload_key.done())? {
        // Two gateways both stored the content, so this copy is not needed.
        if let NewContent::Chunk(chunk) = &request.content {
            let now_ms = context.log_ms;
            references::queue_unused(context, chunk, now_ms)?;
        }
        return Ok(stored_result.answer);
    }
    let ReceivedUpload { row, .. } = check_complete(context, &upload_key, &request.path, request.progress)?;
    let bytes = match &request.content {
        NewContent::Empty => 0,
        NewContent::Chunk(reference) => u64::from(reference.chunk.size),
        NewContent::Manifest { size, .. } => *size,
    };
    if bytes != request.progress.bytes {
        return refuse(
            ErrorCode::InvalidArgument,
            "the file's size differs from the number of bytes uploaded",
        );
    }
    // Discarding the uploaded chunks lowers the quota usage. The file is checked against the usage before
    // that, so that the same bytes do not count as growth.
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    open_uploads::close(context, auth.tenant, row.counted)?;
    manifest::discard_unpublished(context, auth.tenant, upload_key.manifest(), EXPIRES_WITH_UPLOAD)?;
    let had_loan = loans::end(context, auth.tenant, upload_key.id)?;
    let answer = put::put_with_usage_before(context, auth, &row.file, &request.content, &usage_before)?;
    if had_loan {
        quota::enforce_after_loan(context.batch, auth.tenant, &usage_before, bytes)?;
    }
    replace_with_result(
        context,
        &upload_key,
        UploadRow { client_metadata: request.client_metadata.clone(), ..row },
        answer,
    );
    Ok(answer)
}

/// An upload that has received all its data.
struct ReceivedUpload {
    row: UploadRow,
    /// The last row of chunk references in the upload's manifest.
    last_refs: Option<RefsRow>,
    /// The weakest encryption mode, from [`received_totals`].
    min_encryption: Encryption,
}

/// Checks that all data has arrived, and that it still matches `progress`, the totals that the gateway saw.
fn check_complete(
    context: &Context<'_, '_>,
    upload_key: &UploadKey,
    path: &str,
    progress: UploadProgress,
) -> OpResult<ReceivedUpload> {
    let row = load_in_progress(context.batch, upload_key)?;
    if row.file.path != path || path.is_empty() {
        return refuse(ErrorCode::InvalidArgument, "the path does not match the upload's path");
    }
    let (chunks, bytes, min_encryption) = received_totals(context.batch, upload_key)?;
    if progress != (UploadProgress { chunks, bytes, replaced: row.replaced }) {
        return refuse(
            ErrorCode::UploadConflict,
            "the upload received more data while it was being completed; try again",
        );
    }
    // The row before chunk `u32::MAX` is the last row of the manifest.
    let last_refs = row_before(context.batch, upload_key.tenant, upload_key.manifest(), u32::MAX)?;
    let last_refs = last_refs.map(|(_, row)| row);
    let last_end = last_refs.as_ref().map_or(0, RefsRow::end_offset);
    let is_regularly_chunked = row.mode != UploadMode::Sequential || u64::from(chunks) == chunks_in(bytes);
    if row.size.is_some_and(|size| size != bytes) || last_end != bytes || !is_regularly_chunked {
        return refuse(
            ErrorCode::UploadIncomplete,
            format!("the upload is incomplete: it has only {bytes} bytes, or there is a gap"),
        );
    }
    Ok(ReceivedUpload { row, last_refs, min_encryption })
}

/// Replaces the upload's row with its result, once the file exists.
fn replace_with_result(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    row: UploadRow,
    answer: Answer,
) {
    context.batch.remove(upload_key.upload());
    context.batch.remove(upload_key.expiry(row.expires_ms));
    store_result(context, upload_key, &row.file, row.client_metadata, answer);
}

/// The number of chunks in a complete sequential upload of this size.
fn chunks_in(bytes: u64) -> u64 {
    bytes.div_ceil(CHUNK_BYTES_MAX as u64)
}

/// Describes the content of the finished file: empty, a single chunk, or the upload's manifest with the root
/// hash `root`. `only_chunk` is set if the upload has exactly one chunk.
pub(super) fn content_of(
    upload_key: &UploadKey,
    only_chunk: Option<Chunk>,
    progress: &UploadProgress,
    root: ContentHash,
) -> NewContent {
    match only_chunk {
        _ if progress.chunks == 0 => NewContent::Empty,
        Some(chunk) => NewContent::Chunk(ChunkRef { chunk, new_copy: None }),
        None => NewContent::Manifest {
            id: upload_key.manifest(),
            root,
            chunk_count: progress.chunks,
            size: progress.bytes,
        },
    }
}

/// Commits the file. A file with at most one chunk needs no manifest, so the manifest is abandoned; its
/// references are dropped later, after the file has its own. `min_encryption` is the encryption mode from
/// [`received_totals`], and `counted` is the usage of the uploads that become the file.
pub(super) fn publish_file(
    context: &mut Context<'_, '_>,
    auth: &TokenRow,
    manifest: ManifestId,
    file: &PutFile,
    content: &NewContent,
    min_encryption: Encryption,
    counted: UploadUsage,
) -> OpResult<Answer> {
    // The quota check compares with the usage before the manifest is discarded.
    let usage_before = quota::usage(context.batch, auth.tenant)?;
    open_uploads::close(context, auth.tenant, counted)?;
    if !matches!(content, NewContent::Manifest { .. }) {
        manifest::discard_unpublished(context, auth.tenant, manifest, EXPIRES_WITH_UPLOAD)?;
    } else if min_encryption < encryption::required_mode(context.batch, auth.tenant, Some(&file.path))? {
        // Unlike for a put, retrying cannot help.
        let text = "part of the upload was stored before the directory's current encryption policy \
             applied; abort the upload and send the file again";
        return refuse(ErrorCode::UploadIncomplete, text);
    }
    put::put_with_usage_before(context, auth, file, content, &usage_before)
}

/// Stores an upload's result for a client that missed the reply.
pub(super) fn store_result(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    file: &PutFile,
    client_metadata: String,
    answer: Answer,
) {
    let expires_ms = context.expiry_after(UPLOAD_RESULT_RETENTION);
    let (path, content_type) = (file.path.clone(), file.content_type.clone());
    context
        .batch
        .put(upload_key.done(), &UploadDoneRow { answer, path, content_type, client_metadata, expires_ms });
    context.batch.put(upload_key.expiry(expires_ms), &EmptyValue);
}
