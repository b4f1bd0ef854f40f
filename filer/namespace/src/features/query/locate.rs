//! Finds the chunks of a file and the copies that hold them. The caller has checked access.

use hay_common::ids::{ManifestId, TenantId};
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::{Chunk, LocatedChunk};

use super::{ChunkRange, HintUse};
use crate::contents::encryption;
use crate::contents::leaves::{self, row_before};
use crate::contents::staged::staged_data;
use crate::rows::{OpResult, Rows, RowsError, TreeView, read};
use crate::schema::hints::{FilePath, LocationHint, is_read_in_one_part};
use crate::schema::keys;
use crate::schema::values::{Content, ContentRefRow, CopyRow, EntryRow};

/// Returns the requested chunks of an entry, and calls `report` if its location hint is missing or stale.
pub(crate) fn chunks_of(
    rows: &TreeView<'_>,
    tenant: TenantId,
    path: &str,
    entry: &EntryRow,
    request: ChunkRange,
    report: &dyn Fn(FilePath),
) -> OpResult<Vec<LocatedChunk>> {
    let size = entry.content.size();
    let offset = match request.suffix {
        Some(suffix) => size.saturating_sub(suffix),
        None => request.offset,
    };
    // See `hints::are_used_by`.
    let hints = if rows.is_encrypted { HintUse::Ignore } else { request.hints };
    let hinted_copy = entry.hinted_copy().filter(|_| hints == HintUse::Accept);
    Ok(match entry.content {
        _ if request.count == 0 || offset >= size => Vec::new(),
        Content::Directory | Content::Empty | Content::Link | Content::Mount => Vec::new(),
        Content::Chunk(chunk) => match hinted_copy.filter(|copy| is_read_in_one_part(&chunk, copy)) {
            Some(copy) => {
                vec![LocatedChunk { number: 0, offset: 0, chunk, copy, staged: None, key_material: None }]
            }
            None => {
                let located = locate_chunk(rows, tenant, 0, 0, chunk)?;
                let is_wrong = LocationHint::of(&chunk, &located.copy) != entry.hint();
                // During a pending rename, the entry may be stored under another path.
                if is_wrong && hints != HintUse::Ignore && !rows.has_pending_renames() {
                    report(FilePath { tenant, path: path.to_owned() });
                }
                vec![located]
            }
        },
        Content::Manifest { id, chunk_count, .. } => {
            let number = chunk_at(rows, tenant, (id, chunk_count, size), offset)?;
            chunks_from(rows, tenant, id, number, request.count)?
        }
    })
}

pub(crate) fn locate_chunk(
    rows: &dyn Rows,
    tenant: TenantId,
    number: u32,
    offset: u64,
    chunk: Chunk,
) -> OpResult<LocatedChunk> {
    let reference_row: Option<ContentRefRow> = read(rows, &keys::content_ref(tenant, &chunk.hash))?;
    let copy: Option<CopyRow> = match reference_row {
        Some(reference_row) => read(rows, &keys::copy(&chunk.hash, reference_row.copy))?,
        None => None,
    };
    match copy {
        Some(row) => {
            let staged = staged_data(rows, &row.copy)?;
            let key_material = encryption::key_material_for(rows, tenant, &chunk.hash, &row.copy)?;
            Ok(LocatedChunk { number, offset, chunk, copy: row.copy, staged, key_material })
        }
        None => {
            Err(RowsError::Contradiction(format!("content {} is referenced but has no copy", chunk.hash))
                .into())
        }
    }
}

/// The number of the chunk that holds byte `offset` of a manifest's file.
fn chunk_at(
    rows: &dyn Rows,
    tenant: TenantId,
    manifest: (ManifestId, u32, u64),
    offset: u64,
) -> Result<u32, RowsError> {
    let (id, chunk_count, size) = manifest;
    let inconsistent = || RowsError::Contradiction(format!("manifest {id} does not cover byte {offset}"));
    let (mut low, mut high) = (0u32, chunk_count);
    // Chunks usually have equal sizes, so the first guess is usually right.
    let estimate = u128::from(offset) * u128::from(chunk_count) / u128::from(size.max(1));
    let mut guess = u32::try_from(estimate).unwrap_or(u32::MAX);
    while low < high {
        let probe = guess.clamp(low, high - 1);
        let (first_chunk, row) = row_before(rows, tenant, id, probe)?.ok_or_else(inconsistent)?;
        if offset < row.offset {
            high = first_chunk;
        } else if offset >= row.end_offset() {
            low = first_chunk.saturating_add(row.chunks.len() as u32);
        } else {
            let mut end = row.offset;
            for (index, chunk) in row.chunks.iter().enumerate() {
                end += u64::from(chunk.size);
                if offset < end {
                    return Ok(first_chunk + index as u32);
                }
            }
            return Err(inconsistent());
        }
        guess = low + (high.saturating_sub(low)) / 2;
    }
    Err(inconsistent())
}

/// Returns up to `count` chunks, starting at chunk `number`.
pub(crate) fn chunks_from(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    number: u32,
    count: u32,
) -> OpResult<Vec<LocatedChunk>> {
    let count = (count as usize).min(REFS_PER_ROW_MAX);
    let chunks = leaves::chunks_from(rows, tenant, id, number, count)?;
    chunks
        .into_iter()
        .map(|(number, offset, chunk)| locate_chunk(rows, tenant, number, offset, chunk))
        .collect()
}
