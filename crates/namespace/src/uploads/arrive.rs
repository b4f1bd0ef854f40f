//! Adds chunks to an upload, either as a numbered piece in any order or as a sequential continuation.

use std::cmp::Ordering;

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::ManifestId;
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::model::Chunk;

use super::{Arrived, TakeChunks, arrived, chunks_of_piece, count, open, renew};
use crate::apply::{Applied, Context, refuse};
use crate::manifest::row_before;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys;
use crate::schema::uploads::{Arrival, Place, UploadRow};
use crate::schema::values::{Answer, ManifestRow, ManifestState, RefsRow, Row};
use crate::{content, quota};

const CHUNK: u64 = CHUNK_BYTES_MAX as u64;

/// Adds chunks to an upload. Their references are added before those of any replaced chunks are dropped.
pub(super) fn take(context: &mut Context<'_, '_>, place: &Place, wanted: &TakeChunks) -> Applied<Answer> {
    let mut row = open(context.batch, place)?;
    let before = quota::usage(context.batch, place.tenant)?;
    let (had_chunks, had_bytes, mut kept) = arrived(context.batch, place)?;
    let chunks = match &wanted.chunks {
        Arrived::Here(refs) => {
            for chunk in refs {
                kept = kept.min(content::hold(context, place.tenant, chunk)?);
            }
            refs.iter().map(|chunk| chunk.chunk).collect()
        }
        Arrived::Gathered(manifest) => {
            let (chunks, theirs) = gathered(context, place, *manifest)?;
            kept = kept.min(theirs);
            chunks
        }
    };
    if chunks.is_empty() || chunks.len() > REFS_PER_ROW_MAX {
        let text = format!("between 1 and {REFS_PER_ROW_MAX} chunks are taken at once, not {}", chunks.len());
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let added = bytes_of(&chunks);
    let added_count = chunks.len() as u32;
    let gone = match row.arrival {
        Arrival::Pieces { bytes } => lay_piece(context, place, (&row, bytes), (wanted.offset, chunks))?,
        Arrival::InOrder => {
            if wanted.behind != Some(had_bytes) {
                return refuse(
                    ErrorCode::UploadConflict,
                    format!("the upload has {had_bytes} bytes: go on behind them"),
                );
            }
            go_on(context, place, (&row, had_bytes), (wanted.offset, chunks))?
        }
    };
    let gone_bytes = bytes_of(&gone.chunks);
    for chunk in &gone.chunks {
        content::release(context, place.tenant, &chunk.hash)?;
    }
    context.account(place.tenant, |u| {
        u.uploading_bytes = (u.uploading_bytes + added).saturating_sub(gone_bytes);
    })?;
    quota::settle(context, place.tenant, &before)?;
    let chunks = (had_chunks + added_count).saturating_sub(gone.chunks.len() as u32);
    count(context, place, (chunks, (had_bytes + added).saturating_sub(gone_bytes), kept));
    row.replaced += u64::from(gone.is_other);
    renew(context, place, &mut row, gone.is_other);
    Ok(Answer::Added)
}

fn bytes_of(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// The chunks that the new ones replaced.
#[derive(Default)]
struct Gone {
    chunks: Vec<Chunk>,
    /// Whether they differed from the new chunks.
    is_other: bool,
}

/// Takes over the chunks of a temporary manifest with their references, and removes the manifest. Also
/// returns their weakest encryption mode.
fn gathered(
    context: &mut Context<'_, '_>,
    place: &Place,
    id: ManifestId,
) -> Applied<(Vec<Chunk>, Encryption)> {
    let key = keys::manifest(place.tenant, id);
    let row = context.read::<ManifestRow>(&key)?.map(|row| (row.state, row.kept));
    let Some((ManifestState::Unpublished { expires_ms, chunks: count, bytes }, kept)) = row else {
        return refuse(ErrorCode::CopyGone, format!("manifest {id} is not there, or was given up"));
    };
    let (mut chunks, mut rows) = (Vec::new(), Vec::new());
    context.batch.walk(&keys::all_refs(place.tenant, id), Order::Forward, &mut |key, value| {
        chunks.extend(RefsRow::decode(value)?.chunks);
        rows.push(key.to_vec());
        Ok(if chunks.len() <= REFS_PER_ROW_MAX { Walk::On } else { Walk::Stop })
    })?;
    if id == place.manifest() || chunks.len() != count as usize {
        let text = format!("manifest {id} has {count} chunks, which are too many to be taken at once");
        return refuse(ErrorCode::TooLarge, text);
    }
    rows.into_iter().for_each(|row| context.batch.remove(row));
    context.batch.remove(key);
    context.batch.remove(keys::manifest_expiry(expires_ms, place.tenant, id));
    context.account(place.tenant, |u| u.uploading_bytes = u.uploading_bytes.saturating_sub(bytes))?;
    context.count(|c| c.manifests_unpublished = c.manifests_unpublished.saturating_sub(1))?;
    Ok((chunks, kept))
}

/// Whether all chunks but the last have the full size.
fn is_cut_alike(chunks: &[Chunk]) -> bool {
    let Some((_, full)) = chunks.split_last() else { return false };
    full.iter().all(|chunk| u64::from(chunk.size) == CHUNK)
}

/// Stores a numbered piece, replacing any previous piece with that number.
fn lay_piece(
    context: &mut Context<'_, '_>,
    place: &Place,
    (upload, piece_bytes): (&UploadRow, u32),
    (offset, chunks): (u64, Vec<Chunk>),
) -> Applied<Gone> {
    let (piece, bytes) = (u64::from(piece_bytes), bytes_of(&chunks));
    let number = offset / piece;
    let fits = match upload.size {
        Some(size) => offset < size && bytes == piece.min(size - offset),
        None => offset < FILE_BYTES_MAX && bytes <= piece,
    };
    let first = number * chunks_of_piece(piece_bytes);
    if offset % piece != 0 || !fits || !is_cut_alike(&chunks) {
        let text = format!("{bytes} bytes from byte {offset} on are no chunk of this upload");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let end = first + chunks.len() as u64;
    let Some(first) = u32::try_from(first).ok().filter(|_| end <= u64::from(FILE_CHUNKS_MAX)) else {
        let text = format!("a file has at most {FILE_CHUNKS_MAX} chunks: begin the upload with larger ones");
        return refuse(ErrorCode::TooLarge, text);
    };
    if upload.size.is_none() {
        only_the_last_is_short(context, place, (first, bytes), piece)?;
    }
    let key = keys::refs(place.tenant, place.manifest(), first);
    let old = context.read::<RefsRow>(&key)?;
    let new = RefsRow { offset, chunks };
    let is_other = old.as_ref().is_some_and(|old| *old != new);
    context.batch.put(key, &new);
    Ok(Gone { chunks: old.map(|old| old.chunks).unwrap_or_default(), is_other })
}

/// Refuses a piece if any but the last would then be short. Many small pieces would take many rows while
/// using almost no quota.
fn only_the_last_is_short(
    context: &Context<'_, '_>,
    place: &Place,
    (first, bytes): (u32, u64),
    piece: u64,
) -> Applied<()> {
    let Some((last, row)) = row_before(context.batch, place.tenant, place.manifest(), u32::MAX)? else {
        return Ok(());
    };
    let is_short = match last.cmp(&first) {
        Ordering::Less => row.end_offset() - row.offset < piece,
        Ordering::Equal => false,
        Ordering::Greater => bytes < piece,
    };
    if is_short {
        let text =
            format!("each chunk but the last one has {piece} bytes, and one that has less came before");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    Ok(())
}

/// Continues a sequential upload that has `had` bytes. A partial last chunk is kept in its own row, as
/// several small chunks, until one chunk replaces them all.
fn go_on(
    context: &mut Context<'_, '_>,
    place: &Place,
    (upload, had): (&UploadRow, u64),
    (offset, chunks): (u64, Vec<Chunk>),
) -> Applied<Gone> {
    let (full, end) = (had - had % CHUNK, offset.saturating_add(bytes_of(&chunks)));
    if end > upload.size.unwrap_or(FILE_BYTES_MAX) {
        let text =
            format!("the upload would have {end} bytes, which is more than was said, or than a file has");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let last = row_before(context.batch, place.tenant, place.manifest(), u32::MAX)?;
    if offset == had && had > full {
        return extend(context, place, (last, full), (end, &chunks));
    }
    if offset != full || end < had || !is_cut_alike(&chunks) {
        let text = format!("chunks that begin at byte {offset} do not go on behind {had} bytes");
        return refuse(ErrorCode::InvalidArgument, text);
    }
    let (gone, mut open) = match last {
        Some((number, row)) if had > full => {
            context.batch.remove(keys::refs(place.tenant, place.manifest(), number));
            let before = row_before(context.batch, place.tenant, place.manifest(), u32::MAX)?;
            (Gone { chunks: row.chunks, is_other: true }, before)
        }
        last => (Gone::default(), last),
    };
    let mut at = offset;
    for chunk in chunks {
        let number = (at / CHUNK) as u32;
        let is_full = u64::from(chunk.size) == CHUNK;
        open = match open {
            Some((first, mut row)) if is_full && row.chunks.len() < REFS_PER_ROW_MAX => {
                row.chunks.push(chunk);
                Some((first, row))
            }
            before => {
                write(context, place, before);
                Some((number, RefsRow { offset: at, chunks: vec![chunk] }))
            }
        };
        at += u64::from(chunk.size);
    }
    write(context, place, open);
    Ok(gone)
}

fn write(context: &mut Context<'_, '_>, place: &Place, row: Option<(u32, RefsRow)>) {
    if let Some((first, row)) = row {
        context.batch.put(keys::refs(place.tenant, place.manifest(), first), &row);
    }
}

/// Appends to a partial last chunk that remains partial.
fn extend(
    context: &mut Context<'_, '_>,
    place: &Place,
    (last, full): (Option<(u32, RefsRow)>, u64),
    (end, chunks): (u64, &[Chunk]),
) -> Applied<Gone> {
    let Some((first, mut row)) = last else {
        return Err(RowsError::Contradiction(format!("upload {} has bytes, and no chunks", place.id)).into());
    };
    if end >= full + CHUNK || row.chunks.len() + chunks.len() > REFS_PER_ROW_MAX {
        let text = "the last chunk becomes full, or has too many parts: send one in its place";
        return refuse(ErrorCode::InvalidArgument, text);
    }
    row.chunks.extend(chunks);
    write(context, place, Some((first, row)));
    Ok(Gone::default())
}
