//! Converts a large file's manifest to shared leaves, one leaf per command. The file is valid after each
//! command, so a crash in between is harmless.

use hay_common::ids::{ContentHash, ManifestId, TenantId};
use hay_common::limits::{MANIFEST_FANOUT, REFS_PER_ROW_MAX};
use hay_common::manifest::{Child, Node};
use hay_common::model::Chunk;
use hay_metadata::files::Extension;

use super::{is_large, refs_number};
use crate::command::{Context, Reply};
use crate::contents::references;
use crate::rows::{Order, Rows, RowsError, Walk};
use crate::schema::keys::{self, Key};
use crate::schema::leaves::{LeafDedupRow, LeafRow, Part, leaf_dedup, leaf_id};
use crate::schema::values::{APPEND_SINCE, ManifestRow, ManifestState, RefsRow, Row};

/// A run of chunks that are stored in the file's own manifest rows.
struct ChunkRun {
    /// The keys of the rows that hold the chunks.
    rows: Vec<Key>,
    /// The byte offset of the first chunk.
    offset: u64,
    chunks: Vec<Chunk>,
    /// The chunks of the last row that lie beyond the requested run.
    overflow: Vec<Chunk>,
}

pub(super) fn total_bytes(chunks: &[Chunk]) -> u64 {
    chunks.iter().map(|chunk| u64::from(chunk.size)).sum()
}

/// Converts the file's next leaf. The chunks after the last full leaf are repacked into full rows.
pub(crate) fn dedup_leaf(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
) -> Result<Reply, RowsError> {
    let key = leaf_dedup(tenant, id);
    let state = context.read::<ManifestRow>(&keys::manifest(tenant, id))?.map(|row| row.state);
    let (Some(LeafDedupRow { next }), Some(ManifestState::Published { chunk_count, .. })) =
        (context.read(&key)?, state)
    else {
        context.batch.remove(key);
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let count = chunk_count.saturating_sub(next).min(MANIFEST_FANOUT as u32);
    let Some(run) = read_run(context.batch, tenant, id, next, count as usize)? else {
        // Only log this: halting the filer would make every other file unavailable too.
        tracing::error!(%tenant, manifest = %id, next, "leaf deduplication skipped: bad layout");
        context.batch.remove(key);
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let end = next + count;
    if run.chunks.len() < MANIFEST_FANOUT {
        run.rows.into_iter().for_each(|row| context.batch.remove(row));
        write_rows(context, tenant, id, next, run.offset, &run.chunks);
    } else if !share_leaf(context, tenant, id, next, run)? {
        return Ok(Reply::Progress { done: 0, more: true });
    }
    if end < chunk_count {
        context.batch.put(key, &LeafDedupRow { next: end });
    } else {
        context.batch.remove(key);
    }
    Ok(Reply::Progress { done: count.into(), more: end < chunk_count })
}

/// Converts a newly published file without waiting for the job, if one command may. A resumable upload has a row for
/// each chunk, which an append would otherwise have to repack.
pub(crate) fn dedup_now(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    chunk_count: u32,
) -> Result<(), RowsError> {
    if context.version >= APPEND_SINCE && is_large(chunk_count) && chunk_count <= Extension::CHUNKS_MAX {
        while let Reply::Progress { done: 1.., more: true } = dedup_leaf(context, tenant, id)? {}
    }
    Ok(())
}

/// Reads `count` chunks starting at chunk `first_chunk`, which must begin a row. Returns `None` if the rows
/// are not laid out that way.
fn read_run(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    first_chunk: u32,
    count: usize,
) -> Result<Option<ChunkRun>, RowsError> {
    let mut run =
        ChunkRun { rows: Vec::new(), offset: 0, chunks: Vec::with_capacity(count), overflow: Vec::new() };
    let (mut is_contiguous, mut end) = (count > 0, None);
    let range = keys::refs(tenant, id, first_chunk)..keys::all_refs(tenant, id).end;
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let Part::Chunks(row) = Part::decode(value)? else {
            is_contiguous = false;
            return Ok(Walk::Stop);
        };
        if end.is_none() {
            run.offset = row.offset;
        }
        let number = first_chunk.saturating_add(run.chunks.len() as u32);
        is_contiguous &= refs_number(key)? == number && end.is_none_or(|end| end == row.offset);
        end = Some(row.end_offset());
        run.rows.push(key.to_vec());
        run.chunks.extend(row.chunks);
        Ok(if is_contiguous && run.chunks.len() < count { Walk::Continue } else { Walk::Stop })
    })?;
    if !is_contiguous || run.chunks.len() < count {
        return Ok(None);
    }
    run.overflow = run.chunks.split_off(count);
    Ok(Some(run))
}

/// Replaces the chunks with a reference to a shared leaf. Returns `false` if a leaf with that id was deleted
/// and its chunk references are still being released; the caller retries once it is gone.
fn share_leaf(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    first_chunk: u32,
    run: ChunkRun,
) -> Result<bool, RowsError> {
    let ChunkRun { rows, offset, chunks, overflow } = run;
    let bytes = total_bytes(&chunks);
    let root = leaf_hash(&chunks);
    let (leaf, chunk_count) = (leaf_id(&root), chunks.len() as u32);
    let key = keys::manifest(tenant, leaf);
    let referencing_files = match context.read::<ManifestRow>(&key)?.map(|row| row.state) {
        None => 0,
        Some(ManifestState::Published { entries, root: stored_root, .. }) if stored_root == root => entries,
        Some(ManifestState::Published { .. } | ManifestState::Unpublished { .. }) => {
            // Two leaves whose hashes share the id prefix. This is practically impossible, and the file is
            // valid without sharing.
            return Ok(true);
        }
        Some(ManifestState::Draining) => return Ok(false),
    };
    rows.into_iter().for_each(|row| context.batch.remove(row));
    if referencing_files == 0 {
        write_rows(context, tenant, leaf, 0, 0, &chunks);
        context.update_counters(|c| c.manifests_published += 1)?;
    } else {
        // The leaf references each of these chunks, so none loses its last reference.
        context
            .batch
            .prefetch(chunks.iter().map(|chunk| keys::content_ref(tenant, &chunk.hash)).collect())?;
        for chunk in &chunks {
            references::release(context, tenant, &chunk.hash)?;
        }
    }
    let state = ManifestState::Published { entries: referencing_files + 1, root, chunk_count, size: bytes };
    context.batch.put(key, &ManifestRow::new(state));
    context
        .batch
        .put(keys::refs(tenant, id, first_chunk), &LeafRow { offset, leaf, chunks: chunk_count, bytes });
    write_rows(context, tenant, id, first_chunk + chunk_count, offset + bytes, &overflow);
    Ok(true)
}

pub(super) fn leaf_hash(chunks: &[Chunk]) -> ContentHash {
    let child = |chunk: &Chunk| Child { hash: chunk.hash, size: chunk.size.into() };
    Node { level: 0, children: chunks.iter().map(child).collect() }.hash()
}

/// Writes chunks in full rows, starting at a chunk number and byte offset.
pub(super) fn write_rows(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    id: ManifestId,
    mut number: u32,
    mut offset: u64,
    chunks: &[Chunk],
) {
    for row_chunks in chunks.chunks(REFS_PER_ROW_MAX) {
        let row = RefsRow { offset, chunks: row_chunks.to_vec() };
        offset = row.end_offset();
        context.batch.put(keys::refs(tenant, id, number), &row);
        number += row_chunks.len() as u32;
    }
}
