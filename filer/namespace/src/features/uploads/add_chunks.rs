//! Adds chunks to an upload, either as a numbered piece in any order or as a sequential continuation.

use std::cmp::Ordering;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::ManifestId;
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::Chunk;

use super::{
    AddChunks, ChunkSource, borrow, chunks_of_piece, load_in_progress, received_totals, renew, store_totals,
};
use crate::command::Context;
use crate::contents::leaves::row_before;
use crate::contents::{directory_quota, duplicates, open_uploads, quota, references};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, refuse};
use crate::schema::keys;
use crate::schema::uploads::{UploadKey, UploadMode, UploadRow};
use crate::schema::values::{
    Answer, ManifestRow, ManifestState, RefsRow, Row, SERVICE_SINCE, STATED_CHUNKS_SINCE,
};

const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;

/// Adds chunks to an upload. Their references are added before those of any replaced chunks are dropped.
pub(super) fn add(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    request: &AddChunks,
) -> OpResult<Answer> {
    let mut row = load_in_progress(context.batch, upload_key)?;
    let usage_before = quota::usage(context.batch, upload_key.tenant)?;
    let (chunks_before, bytes_before, mut min_encryption) = received_totals(context.batch, upload_key)?;
    let chunks = match &request.chunks {
        ChunkSource::Inline(refs) => {
            for chunk in refs {
                min_encryption =
                    min_encryption.min(references::add_reference(context, upload_key.tenant, chunk)?);
            }
            refs.iter().map(|chunk| chunk.chunk).collect()
        }
        ChunkSource::Manifest(manifest) => {
            let (chunks, manifest_encryption) = take_manifest(context, upload_key, *manifest)?;
            min_encryption = min_encryption.min(manifest_encryption);
            chunks
        }
    };
    if chunks.is_empty() || chunks.len() > REFS_PER_ROW_MAX {
        let text =
            format!("between 1 and {REFS_PER_ROW_MAX} chunks can be added per command, got {}", chunks.len());
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let added_bytes = total_bytes(&chunks);
    let added_count = chunks.len() as u32;
    let replaced_chunks = match row.mode {
        UploadMode::Pieces { bytes } => {
            store_piece(context, upload_key, &row, bytes, request.offset, chunks)?
        }
        UploadMode::Sequential => {
            if request.expected_bytes != Some(bytes_before) {
                return refuse(
                    ErrorCode::UploadConflict,
                    format!("the upload has {bytes_before} bytes; resume from that offset"),
                );
            }
            append_sequential(context, upload_key, &row, bytes_before, request.offset, chunks)?
        }
    };
    let replaced_bytes = total_bytes(&replaced_chunks.chunks);
    for chunk in &replaced_chunks.chunks {
        references::release(context, upload_key.tenant, &chunk.hash)?;
    }
    context.update_usage(upload_key.tenant, |u| {
        u.uploading_bytes = (u.uploading_bytes + added_bytes).saturating_sub(replaced_bytes);
    })?;
    let chunks = (chunks_before + added_count).saturating_sub(replaced_chunks.chunks.len() as u32);
    let bytes = (bytes_before + added_bytes).saturating_sub(replaced_bytes);
    let counted_before = row.counted;
    // The short chunks of an upload that predates the counting were never added, so they cannot be subtracted.
    if row.mode == UploadMode::Sequential && !counted_before.is_zero() {
        let (added, removed) = (extra_chunks(chunks, bytes), extra_chunks(chunks_before, bytes_before));
        open_uploads::count_items(context, upload_key.tenant, &mut row.counted, added, removed)?;
    }
    if allows_short_pieces(context, &row) && replaced_chunks.chunks.is_empty() {
        open_uploads::count_items(context, upload_key.tenant, &mut row.counted, 1, 0)?;
    }
    duplicates::count(context, upload_key.tenant, upload_key.manifest().as_bytes(), bytes, &usage_before)?;
    store_totals(context, upload_key, chunks, bytes, min_encryption);
    borrow::take_loan(context, upload_key, &row, None)?;
    quota::enforce(context, upload_key.tenant, &usage_before)?;
    row.replaced += u64::from(replaced_chunks.is_different);
    // A directory's quota finds the upload's path in the changed row.
    let is_changed = replaced_chunks.is_different
        || row.counted != counted_before
        || directory_quota::covering(context.batch, upload_key.tenant, &row.file.path)?.is_some();
    renew(context, upload_key, &mut row, is_changed);
    Ok(Answer::Added)
}

/// Whether any piece may be short, so that a delta can reproduce another store's chunks. No data has a digest of zeros,
/// so such an upload becomes a file only with a stated content hash. The row of each piece counts against the quota.
fn allows_short_pieces(context: &Context<'_, '_>, upload: &UploadRow) -> bool {
    context.version >= STATED_CHUNKS_SINCE
        && upload.mode != UploadMode::Sequential
        && upload.size.is_none()
        && upload.digest == Some([0; 32])
}

/// The chunks that a sequential upload has only because its last one arrived in several short appends.
fn extra_chunks(chunks: u32, bytes: u64) -> u64 {
    u64::from(chunks).saturating_sub(bytes.div_ceil(CHUNK_BYTES))
}

fn total_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// The chunks that the new ones replaced.
#[derive(Default)]
struct Replaced {
    chunks: Vec<Chunk>,
    /// Whether they differed from the new chunks.
    is_different: bool,
}

/// Takes over the chunks of a temporary manifest with their references, and removes the manifest. Also
/// returns their weakest encryption mode.
fn take_manifest(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    id: ManifestId,
) -> OpResult<(Vec<Chunk>, Encryption)> {
    let key = keys::manifest(upload_key.tenant, id);
    let row = context.read::<ManifestRow>(&key)?.map(|row| (row.state, row.min_encryption));
    let Some((ManifestState::Unpublished { expires_ms, chunks: count, bytes }, min_encryption)) = row else {
        return refuse(ErrorCode::CopyGone, format!("manifest {id} does not exist or was abandoned"));
    };
    let (mut chunks, mut rows) = (Vec::new(), Vec::new());
    context.batch.walk(&keys::all_refs(upload_key.tenant, id), Order::Forward, &mut |key, value| {
        chunks.extend(RefsRow::decode(value)?.chunks);
        rows.push(key.to_vec());
        Ok(if chunks.len() <= REFS_PER_ROW_MAX { Walk::Continue } else { Walk::Stop })
    })?;
    if id == upload_key.manifest() || chunks.len() != count as usize {
        let text = format!("manifest {id} has {count} chunks, too many to add in one command");
        return refuse(ErrorCode::TooLarge, text);
    }
    // A request that continues after an abort starts its manifest again, without the first chunks.
    if context.version >= SERVICE_SINCE && rows.first() != Some(&keys::refs(upload_key.tenant, id, 0)) {
        return refuse(ErrorCode::CopyGone, format!("manifest {id} was abandoned; send the data again"));
    }
    rows.into_iter().for_each(|row| context.batch.remove(row));
    context.batch.remove(key);
    context.batch.remove(keys::manifest_expiry(expires_ms, upload_key.tenant, id));
    context
        .update_usage(upload_key.tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
    duplicates::release(context, upload_key.tenant, id.as_bytes())?;
    context.update_counters(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    Ok((chunks, min_encryption))
}

/// Whether all chunks but the last have the full size.
fn is_regularly_chunked(chunks: &[Chunk]) -> bool {
    let Some((_, all_but_last)) = chunks.split_last() else { return false };
    all_but_last.iter().all(|chunk| u64::from(chunk.size) == CHUNK_BYTES)
}

/// Stores a numbered piece, replacing any previous piece with that number.
fn store_piece(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    upload: &UploadRow,
    piece_bytes: u32,
    offset: u64,
    chunks: Vec<Chunk>,
) -> OpResult<Replaced> {
    let (piece, bytes) = (u64::from(piece_bytes), total_bytes(&chunks));
    let piece_number = offset / piece;
    let has_valid_size = match upload.size {
        Some(size) => offset < size && bytes == piece.min(size - offset),
        None => offset < FILE_BYTES_MAX && bytes <= piece,
    };
    let first_chunk = piece_number * chunks_of_piece(piece_bytes);
    if !offset.is_multiple_of(piece) || !has_valid_size || !is_regularly_chunked(&chunks) {
        let text = format!("{bytes} bytes at offset {offset} are not a valid chunk of this upload");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let end_chunk = first_chunk + chunks.len() as u64;
    let Some(first_chunk) =
        u32::try_from(first_chunk).ok().filter(|_| end_chunk <= u64::from(FILE_CHUNKS_MAX))
    else {
        let text = format!(
            "a file can have at most {FILE_CHUNKS_MAX} chunks; restart the upload with a larger \
             chunk size"
        );
        return refuse(ErrorCode::TooLarge, text);
    };
    if upload.size.is_none() && !allows_short_pieces(context, upload) {
        check_only_last_short(context, upload_key, first_chunk, bytes, piece)?;
    }
    let key = keys::refs(upload_key.tenant, upload_key.manifest(), first_chunk);
    let old_row = context.read::<RefsRow>(&key)?;
    let new_row = RefsRow { offset, chunks };
    let is_different = old_row.as_ref().is_some_and(|old_row| *old_row != new_row);
    context.batch.put(key, &new_row);
    Ok(Replaced { chunks: old_row.map(|old_row| old_row.chunks).unwrap_or_default(), is_different })
}

/// Refuses a piece if any but the last would then be short. Many small pieces would take many rows while
/// using almost no quota.
fn check_only_last_short(
    context: &Context<'_, '_>,
    upload_key: &UploadKey,
    first_chunk: u32,
    bytes: u64,
    piece: u64,
) -> OpResult<()> {
    let Some((last_piece_first_chunk, row)) =
        row_before(context.batch, upload_key.tenant, upload_key.manifest(), u32::MAX)?
    else {
        return Ok(());
    };
    let has_short_inner_piece = match last_piece_first_chunk.cmp(&first_chunk) {
        Ordering::Less => row.end_offset() - row.offset < piece,
        Ordering::Equal => false,
        Ordering::Greater => bytes < piece,
    };
    if has_short_inner_piece {
        let text = format!("every chunk except the last must have {piece} bytes");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    Ok(())
}

/// Continues a sequential upload that has `received` bytes. A partial last chunk is kept in its own row, as
/// several small chunks, until one chunk replaces them all.
fn append_sequential(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    upload: &UploadRow,
    received: u64,
    offset: u64,
    chunks: Vec<Chunk>,
) -> OpResult<Replaced> {
    let (full_chunks_end, end) =
        (received - received % CHUNK_BYTES, offset.saturating_add(total_bytes(&chunks)));
    if end > upload.size.unwrap_or(FILE_BYTES_MAX) {
        let text = format!(
            "the upload would have {end} bytes, more than its declared size or the maximum file size"
        );
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let last_row = row_before(context.batch, upload_key.tenant, upload_key.manifest(), u32::MAX)?;
    if offset == received && received > full_chunks_end {
        return extend_partial_chunk(context, upload_key, last_row, full_chunks_end, end, &chunks);
    }
    if offset != full_chunks_end || end < received || !is_regularly_chunked(&chunks) {
        let text =
            format!("chunks at offset {offset} do not continue the upload, which has {received} bytes");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (replaced_chunks, mut current_row) = match last_row {
        Some((chunk_number, row)) if received > full_chunks_end => {
            context.batch.remove(keys::refs(upload_key.tenant, upload_key.manifest(), chunk_number));
            let previous_row = row_before(context.batch, upload_key.tenant, upload_key.manifest(), u32::MAX)?;
            (Replaced { chunks: row.chunks, is_different: true }, previous_row)
        }
        last_row => (Replaced::default(), last_row),
    };
    let mut chunk_offset = offset;
    for chunk in chunks {
        let chunk_number = (chunk_offset / CHUNK_BYTES) as u32;
        let is_full = u64::from(chunk.size) == CHUNK_BYTES;
        current_row = match current_row {
            Some((first_chunk, mut row)) if is_full && row.chunks.len() < REFS_PER_ROW_MAX => {
                row.chunks.push(chunk);
                Some((first_chunk, row))
            }
            finished_row => {
                write_row(context, upload_key, finished_row);
                Some((chunk_number, RefsRow { offset: chunk_offset, chunks: vec![chunk] }))
            }
        };
        chunk_offset += u64::from(chunk.size);
    }
    write_row(context, upload_key, current_row);
    Ok(replaced_chunks)
}

fn write_row(context: &mut Context<'_, '_>, upload_key: &UploadKey, row: Option<(u32, RefsRow)>) {
    if let Some((first_chunk, row)) = row {
        context.batch.put(keys::refs(upload_key.tenant, upload_key.manifest(), first_chunk), &row);
    }
}

/// Appends to a partial last chunk that remains partial.
fn extend_partial_chunk(
    context: &mut Context<'_, '_>,
    upload_key: &UploadKey,
    last_row: Option<(u32, RefsRow)>,
    full_chunks_end: u64,
    end_offset: u64,
    chunks: &[Chunk],
) -> OpResult<Replaced> {
    let Some((first_chunk, mut row)) = last_row else {
        return Err(
            RowsError::Contradiction(format!("upload {} has bytes but no chunks", upload_key.id)).into()
        );
    };
    if end_offset >= full_chunks_end + CHUNK_BYTES || row.chunks.len() + chunks.len() > REFS_PER_ROW_MAX {
        let text = "the last chunk would become full or have too many parts; send a single chunk that \
             replaces it";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    row.chunks.extend(chunks);
    write_row(context, upload_key, Some((first_chunk, row)));
    Ok(Replaced::default())
}
