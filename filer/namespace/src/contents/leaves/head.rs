//! The head of a file: the first chunks, which an append keeps.
//!
//! A published manifest never changes, because readers, copies and saved entries rely on it. An append therefore
//! writes the head into a new manifest, in which a shared leaf stays one row. If the old manifest loses its last entry
//! in the same command, its references move with the rows. Otherwise they are added again.

use hay_common::encryption::Encryption;
use hay_common::error::ErrorCode;
use hay_common::ids::{ContentHash, ManifestId, TenantId};
use hay_common::limits::MANIFEST_FANOUT;
use hay_common::manifest::{Child, Node};
use hay_common::model::Chunk;
use hay_metadata::files::Extension;

use super::dedup::{leaf_hash, total_bytes, write_rows};
use super::{chunks_from, dequeue, is_large, refs_number};
use crate::command::Context;
use crate::contents::manifest::keep_content;
use crate::contents::reuse;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, read, refuse};
use crate::schema::keys::{self, Key};
use crate::schema::leaves::{LeafDedupRow, LeafRow, Part, leaf_dedup};
use crate::schema::values::{Content, ManifestRow, ManifestState, Row};

const LEAF_CHUNKS: u32 = MANIFEST_FANOUT as u32;

pub(crate) struct Head {
    tenant: TenantId,
    /// The shared leaves at the start, with their hashes.
    leaves: Vec<(LeafRow, ContentHash)>,
    /// The chunks after them.
    chunks: Vec<Chunk>,
    /// `None` if the references cannot move: the file has one chunk, or the head ends within a leaf.
    origin: Option<Origin>,
}

/// The rows of the old manifest that hold the head.
struct Origin {
    manifest: ManifestId,
    rows: Vec<Key>,
    /// The chunks of the last row that lie beyond the head.
    overflow: Vec<Chunk>,
}

/// Makes the gateway build the whole file in several commands.
fn needs_rebuild<T>(reason: &str) -> OpResult<T> {
    refuse(ErrorCode::CopyGone, format!("the file cannot be extended in one command, because {reason}"))
}

impl Head {
    /// Reads the first `count` chunks of a file.
    pub(crate) fn read(rows: &dyn Rows, tenant: TenantId, content: &Content, count: u32) -> OpResult<Self> {
        match *content {
            Content::Chunk(chunk) if count == 1 => {
                Ok(Self { tenant, leaves: Vec::new(), chunks: vec![chunk], origin: None })
            }
            Content::Manifest { id, chunk_count, .. } if (1..=chunk_count).contains(&count) => {
                Self::read_manifest(rows, tenant, id, count)
            }
            _ => refuse(
                ErrorCode::InvalidArgument,
                format!("an append cannot keep {count} chunks of this file"),
            ),
        }
    }

    fn read_manifest(rows: &dyn Rows, tenant: TenantId, id: ManifestId, count: u32) -> OpResult<Self> {
        let mut leaves = Vec::new();
        let mut chunks = Vec::new();
        let mut row_keys = Vec::new();
        let mut ends_in_leaf = false;
        rows.walk(
            &(keys::refs(tenant, id, 0)..keys::refs(tenant, id, count)),
            Order::Forward,
            &mut |key, value| {
                match Part::decode(value)? {
                    Part::Chunks(row) => chunks.extend(row.chunks),
                    // Deduplication has skipped an earlier leaf.
                    Part::Leaf(_) if !chunks.is_empty() => return Ok(Walk::Stop),
                    Part::Leaf(leaf) if refs_number(key)? + leaf.chunks > count => ends_in_leaf = true,
                    Part::Leaf(leaf) => leaves.push(leaf),
                }
                row_keys.push(key.to_vec());
                Ok(if chunks.len() > Extension::CHUNKS_MAX as usize { Walk::Stop } else { Walk::Continue })
            },
        )?;
        let shared_count = leaves.len() as u32 * LEAF_CHUNKS;
        let unshared_count = count.saturating_sub(shared_count) as usize;
        if ends_in_leaf {
            chunks = chunk_list(rows, tenant, id, shared_count, unshared_count)?;
        }
        if chunks.len() < unshared_count {
            return needs_rebuild("too many of its chunks are in no shared leaf");
        }
        let overflow = chunks.split_off(unshared_count);
        let origin = (!ends_in_leaf).then_some(Origin { manifest: id, rows: row_keys, overflow });
        Ok(Self { tenant, leaves: with_hashes(rows, tenant, leaves)?, chunks, origin })
    }

    fn shared_count(&self) -> u32 {
        self.leaves.len() as u32 * LEAF_CHUNKS
    }

    fn shared_bytes(&self) -> u64 {
        self.leaves.iter().map(|(row, _)| row.bytes).sum()
    }

    pub(crate) fn chunk_count(&self) -> u32 {
        self.shared_count() + self.chunks.len() as u32
    }

    pub(crate) fn size(&self) -> u64 {
        self.shared_bytes() + total_bytes(&self.chunks)
    }

    /// Checks each chunk, because a published manifest does not record how they are encrypted.
    pub(crate) fn check_encryption(&self, rows: &dyn Rows, required: Encryption) -> OpResult<()> {
        if required == Encryption::None {
            return Ok(());
        }
        if self.chunk_count() > Extension::CHUNKS_MAX {
            return needs_rebuild("it has too many chunks to check their encryption");
        }
        let mut chunks = self.chunks.clone();
        for (row, _) in &self.leaves {
            chunks.extend(chunk_list(rows, self.tenant, row.leaf, 0, MANIFEST_FANOUT)?);
        }
        rows.prefetch(self.reference_keys(&chunks))?;
        for chunk in &chunks {
            let copy = reuse::own_copy(rows, self.tenant, &chunk.hash)?;
            if copy.is_none_or(|copy| copy.codec.encryption() < required) {
                return needs_rebuild("some of its chunks lack the required encryption");
            }
        }
        Ok(())
    }

    fn reference_keys(&self, chunks: &[Chunk]) -> Vec<Key> {
        chunks.iter().map(|chunk| keys::content_ref(self.tenant, &chunk.hash)).collect()
    }

    /// Returns the chunks that the unpublished manifest `id` has after the head.
    pub(crate) fn chunks_after(&self, rows: &dyn Rows, id: ManifestId) -> OpResult<Vec<Chunk>> {
        let count_max = Extension::CHUNKS_MAX as usize;
        let chunks = chunk_list(rows, self.tenant, id, self.chunk_count(), count_max + 1)?;
        if chunks.len() > count_max { needs_rebuild("too many chunks are added") } else { Ok(chunks) }
    }

    /// The root hash of a file that consists of the head and the `added` chunks. See [`hay_common::manifest`].
    pub(crate) fn root(&self, added: &[Chunk]) -> ContentHash {
        let unshared = [&self.chunks, added].concat();
        let shared = self.leaves.iter().map(|(row, hash)| Child { hash: *hash, size: row.bytes });
        let hash_leaf = |chunks: &[Chunk]| Child { hash: leaf_hash(chunks), size: total_bytes(chunks) };
        let children: Vec<Child> = shared.chain(unshared.chunks(MANIFEST_FANOUT).map(hash_leaf)).collect();
        match children.as_slice() {
            [only] => only.hash,
            _ => Node { level: 1, children }.hash(),
        }
    }

    /// Writes the head into the unpublished manifest `id`. The same command must then publish it, and call
    /// [`Head::take_references`].
    pub(crate) fn write(&self, context: &mut Context<'_, '_>, id: ManifestId) -> OpResult<()> {
        let key = keys::manifest(self.tenant, id);
        let Some(
            mut row @ ManifestRow { state: ManifestState::Unpublished { expires_ms, chunks, bytes }, .. },
        ) = context.read(&key)?
        else {
            return needs_rebuild("its new chunks are missing");
        };
        row.state = ManifestState::Unpublished { expires_ms, chunks: chunks + self.chunk_count(), bytes };
        context.batch.put(key, &row);
        for (index, (leaf, _)) in self.leaves.iter().enumerate() {
            context.batch.put(keys::refs(self.tenant, id, index as u32 * LEAF_CHUNKS), leaf);
        }
        write_rows(context, self.tenant, id, self.shared_count(), self.shared_bytes(), &self.chunks);
        if self.origin.is_none() {
            // An entry with one chunk releases it as soon as it is replaced.
            self.add_references(context)?;
        }
        Ok(())
    }

    /// Makes the deduplication of the published manifest `id`, which has `chunk_count` chunks, skip the shared leaves.
    pub(crate) fn skip_shared_leaves(&self, context: &mut Context<'_, '_>, id: ManifestId, chunk_count: u32) {
        let next = self.shared_count();
        if is_large(chunk_count.saturating_sub(next)) {
            context.batch.put(leaf_dedup(self.tenant, id), &LeafDedupRow { next });
        } else {
            dequeue(context, self.tenant, id, chunk_count);
        }
    }

    /// Gives the rows from [`Head::write`] the references that they still lack. The old entry must have been replaced.
    pub(crate) fn take_references(&self, context: &mut Context<'_, '_>) -> Result<(), RowsError> {
        let Some(Origin { manifest, rows, overflow }) = &self.origin else { return Ok(()) };
        let old = context.read::<ManifestRow>(&keys::manifest(self.tenant, *manifest))?;
        if old.is_none_or(|old| old.state != ManifestState::Draining) {
            return self.add_references(context);
        }
        // Draining releases only the rows that remain.
        rows.iter().for_each(|row| context.batch.remove(row.clone()));
        write_rows(context, self.tenant, *manifest, self.chunk_count(), self.size(), overflow);
        Ok(())
    }

    fn add_references(&self, context: &mut Context<'_, '_>) -> Result<(), RowsError> {
        let tenant = self.tenant;
        for (row, root) in &self.leaves {
            let leaf =
                Content::Manifest { id: row.leaf, root: *root, chunk_count: row.chunks, size: row.bytes };
            keep_content(context, tenant, &leaf)?;
        }
        context.batch.prefetch(self.reference_keys(&self.chunks))?;
        self.chunks.iter().try_for_each(|chunk| keep_content(context, tenant, &Content::Chunk(*chunk)))
    }
}

/// Like [`chunks_from`], without their positions.
fn chunk_list(
    rows: &dyn Rows,
    tenant: TenantId,
    id: ManifestId,
    number: u32,
    max: usize,
) -> Result<Vec<Chunk>, RowsError> {
    Ok(chunks_from(rows, tenant, id, number, max)?.into_iter().map(|(_, _, chunk)| chunk).collect())
}

/// A leaf's id has only a part of its hash.
fn with_hashes(
    rows: &dyn Rows,
    tenant: TenantId,
    leaves: Vec<LeafRow>,
) -> Result<Vec<(LeafRow, ContentHash)>, RowsError> {
    rows.prefetch(leaves.iter().map(|row| keys::manifest(tenant, row.leaf)).collect())?;
    let with_hash = |row: LeafRow| match read(rows, &keys::manifest(tenant, row.leaf))? {
        Some(ManifestRow { state: ManifestState::Published { root, .. }, .. }) => Ok((row, root)),
        _ => Err(RowsError::Contradiction(format!("a manifest references missing leaf {}", row.leaf))),
    };
    leaves.into_iter().map(with_hash).collect()
}
