//! Manifest leaves shared between large files (docs/design/contents.md).
//!
//! A file starts with its chunks in its own manifest rows. After it is published, a background job
//! deduplicates the manifest: each full leaf of its hash tree moves into a separate manifest, and the file
//! keeps one row that points to it. All of the tenant's files with the same leaf of 1,024 chunks share it.
//! Reads return the same chunks, and each chunk stays referenced as long as a file contains it.
//! The *tail* is the chunks after the last leaf.
//!
//! Access is checked on the file; leaves cannot be read directly. The command that completes a resumable upload of up
//! to 4,096 chunks shares its leaves itself, so that an append does not have to repack them.
//!
//! A leaf's id derives from its hash, so it needs no index, and its UUID version keeps it apart from other manifests.
//! Storing leaves in volumes would add a disk read, and split reference counts between systems that fail independently.

mod dedup;
mod head;

use hay_common::ids::{ManifestId, TenantId};
use hay_common::limits::MANIFEST_FANOUT;
use hay_common::model::Chunk;

use crate::command::Context;
use crate::rows::{Order, Rows, RowsError, Walk, first};
use crate::schema::keys::{self, Family};
use crate::schema::leaves::{LeafDedupRow, Part, leaf_dedup, parse_leaf_dedup};
use crate::schema::values::{RefsRow, Row};

pub(crate) use dedup::{dedup_leaf, dedup_now};
pub(crate) use head::Head;

/// First state-machine version with shared manifest leaves.
pub const SINCE: u8 = 4;

/// Whether a file with this many chunks has a full leaf.
fn is_large(chunk_count: u32) -> bool {
    chunk_count as usize >= MANIFEST_FANOUT
}

/// Queues a newly published manifest for leaf deduplication, if it is large enough.
pub(crate) fn enqueue(context: &mut Context<'_, '_>, tenant: TenantId, id: ManifestId, chunk_count: u32) {
    if context.version >= SINCE && is_large(chunk_count) {
        context.batch.put(leaf_dedup(tenant, id), &LeafDedupRow { next: 0 });
    }
}

/// Removes a manifest that no file uses any more from the deduplication queue.
pub(crate) fn dequeue(context: &mut Context<'_, '_>, tenant: TenantId, id: ManifestId, chunk_count: u32) {
    if context.version >= SINCE && is_large(chunk_count) {
        context.batch.remove(leaf_dedup(tenant, id));
    }
}

/// Returns the next manifest to deduplicate after `last`, wrapping around at the end of the queue.
pub fn next_to_dedup(
    rows: &dyn Rows,
    last: Option<(TenantId, ManifestId)>,
) -> Result<Option<(TenantId, ManifestId)>, RowsError> {
    let all = keys::all(Family::LeafDedup);
    let after_last =
        last.map(|(tenant, id)| [leaf_dedup(tenant, id).as_slice(), &[0]].concat()..all.end.clone());
    for range in after_last.into_iter().chain([all]) {
        if let Some((key, _)) = first(rows, &range, Order::Forward)? {
            return parse_leaf_dedup(&key)
                .map(Some)
                .ok_or_else(|| RowsError::truncated_key(Family::LeafDedup));
        }
    }
    Ok(None)
}

/// Returns the last manifest row that starts at or before chunk `number`, with its first chunk's number. The
/// row, a `Part`, holds either chunks or a reference to a shared leaf.
fn part_before(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    number: u32,
) -> Result<Option<(u32, Part)>, RowsError> {
    let range = keys::refs(tenant, id, 0)..keys::refs(tenant, id, number.saturating_add(1));
    let Some((key, value)) = first(rows, &range, Order::Reverse)? else { return Ok(None) };
    Ok(Some((refs_number(&key)?, Part::decode(&value)?)))
}

/// Returns the last row of chunks that starts at or before chunk `chunk_number`, with its first chunk's
/// number. Numbers and offsets within a shared leaf are translated to those of the file.
pub(crate) fn row_before(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    chunk_number: u32,
) -> Result<Option<(u32, RefsRow)>, RowsError> {
    let (start, leaf) = match part_before(rows, tenant, id, chunk_number)? {
        None => return Ok(None),
        Some((start, Part::Chunks(row))) => return Ok(Some((start, row))),
        Some((start, Part::Leaf(leaf))) => (start, leaf),
    };
    let number_in_leaf = chunk_number.saturating_sub(start).min(leaf.chunks.saturating_sub(1));
    match part_before(rows, tenant, leaf.leaf, number_in_leaf)? {
        Some((start_in_leaf, Part::Chunks(row))) => {
            let offset = leaf.offset.saturating_add(row.offset);
            Ok(Some((start.saturating_add(start_in_leaf), RefsRow { offset, ..row })))
        }
        _ => Err(RowsError::Contradiction(format!("manifest {id} references missing leaf {}", leaf.leaf))),
    }
}

/// Returns a file's chunks from chunk `chunk_number` to the end of the row that contains it.
pub(crate) fn row_from(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    chunk_number: u32,
) -> Result<Option<RefsRow>, RowsError> {
    let Some((start, mut row)) = row_before(rows, tenant, id, chunk_number)? else { return Ok(None) };
    let chunks_to_skip = (chunk_number.saturating_sub(start) as usize).min(row.chunks.len());
    row.offset += row.chunks.drain(..chunks_to_skip).map(|chunk| u64::from(chunk.size)).sum::<u64>();
    Ok(Some(row).filter(|row| !row.chunks.is_empty()))
}

/// A chunk with its number and its byte offset in the file.
pub(crate) type PositionedChunk = (u32, u64, Chunk);

/// Returns up to `max` chunks of a file, starting at chunk `number`.
pub(crate) fn chunks_from(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    number: u32,
    max: usize,
) -> Result<Vec<PositionedChunk>, RowsError> {
    let mut found = Vec::new();
    let mut next = Some(number);
    while let Some(number) = next.filter(|_| found.len() < max) {
        next = match part_before(rows, tenant, id, number)? {
            None => None,
            Some((start, Part::Chunks(_))) => {
                collect_chunks(rows, tenant, id, start, number, max, &mut found)?
            }
            Some((start, Part::Leaf(leaf))) => {
                let number_in_leaf = number.saturating_sub(start);
                let count_before = found.len();
                if let Some((first, _)) = part_before(rows, tenant, leaf.leaf, number_in_leaf)? {
                    collect_chunks(rows, tenant, leaf.leaf, first, number_in_leaf, max, &mut found)?;
                }
                for (number, offset, _) in found.iter_mut().skip(count_before) {
                    (*number, *offset) = (*number + start, *offset + leaf.offset);
                }
                // Nothing is found past the file's last chunk.
                (found.len() > count_before).then(|| start.saturating_add(leaf.chunks))
            }
        };
    }
    Ok(found)
}

/// Appends chunks from `number` onwards to `found` until it holds `max`, scanning from the row that begins at
/// chunk `start`. If the scan reaches a shared leaf, returns the leaf's first chunk number.
fn collect_chunks(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    start: u32,
    number: u32,
    max: usize,
    found: &mut Vec<PositionedChunk>,
) -> Result<Option<u32>, RowsError> {
    let mut leaf = None;
    let range = keys::refs(tenant, id, start)..keys::all_refs(tenant, id).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let start = refs_number(key)?;
        let Part::Chunks(row) = Part::decode(value)? else {
            leaf = Some(start);
            return Ok(Walk::Stop);
        };
        let mut offset = row.offset;
        for (index, chunk) in row.chunks.iter().enumerate() {
            let chunk_number = start.saturating_add(index as u32);
            if chunk_number >= number && found.len() < max {
                found.push((chunk_number, offset, *chunk));
            }
            offset += u64::from(chunk.size);
        }
        Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(leaf)
}

/// Returns the first chunk number from the key of a `RefsRow`.
pub(crate) fn refs_number(key: &[u8]) -> Result<u32, RowsError> {
    keys::refs_first(key).ok_or_else(|| RowsError::truncated_key(keys::Family::Refs))
}
