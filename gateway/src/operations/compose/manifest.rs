//! Builds the manifest of a composed file. Chunks that the tenant already has gain a reference. Other bytes
//! are buffered into new chunks and stored.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use futures::future::join_all;
use hay_cluster_client::filer::{
    Action, AddReferences, ChunkRef, Discard, NewContent, Put, PutFile, Session, SourceFile,
};
use hay_common::encryption::Encryption;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{CHUNK_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::manifest::RootBuilder;
use hay_common::model::{Chunk, LocatedChunk, Md5};
use tokio::task::JoinHandle;

use super::base::verify_base;
use super::chunk_count::{check_chunk_count, delta_chunks_max};
use super::source::{ByteSource, ChunkIterator, Segment, SourceRange, read_into, zeros};
use super::tail::is_merged_by_append;
use super::terms::WriteTerms;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{COMPOSE_PAGE_CONCURRENCY, COMPOSED_CHUNK_BYTES_MIN};
use crate::memory::buffer::ChunkBuffer;
use crate::memory::chunk::BufferedChunk;
use crate::operations::resumable::FULL_CHUNK_BYTES;
use crate::operations::resumable::data::buffer_failure;
use crate::tasks::{spawn_detached, task_failed};
use crate::transfer::download::plan::{ChunkSlice, end_of};
use crate::transfer::ingest::large::rejected_bytes;
use crate::transfer::ingest::store::{chunk_of, commit_reference, hash_of, reuse_or_append};
use crate::transfer::ingest::uploader::Destination;

/// Number of chunks referenced at once, in concurrent commands.
const REFERENCE_BATCH: usize = REFS_PER_ROW_MAX * COMPOSE_PAGE_CONCURRENCY as usize;

/// The file to create or replace.
#[derive(Clone)]
pub(crate) struct Target {
    /// The caller, switched to the destination's tree.
    pub(crate) caller: Authenticated,
    /// The write, without its content.
    pub(crate) put: PutFile,
}

/// Whether a source chunk is reused unchanged. A small chunk at a seam, where two segments meet, is merged
/// with its neighbour, so that repeated edits do not fragment the file.
fn is_reusable(size: u32, is_whole: bool, is_at_seam: bool) -> bool {
    is_whole && (!is_at_seam || size as usize >= COMPOSED_CHUNK_BYTES_MIN)
}

/// A chunk's number and offset in the new file.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Position {
    pub(super) number: u32,
    pub(super) offset: u64,
}

/// Context for the filer commands that build the new file.
struct FileWriter {
    app: Arc<App>,
    target: Target,
    session: Arc<Session>,
    manifest: ManifestId,
    terms: WriteTerms,
    /// Bytes of the chunks that have gained a reference without being stored again.
    reused_bytes: AtomicU64,
    /// Bytes newly stored for this file.
    stored_bytes: AtomicU64,
    md5: Option<Md5>,
    /// The content hash that the client has predicted. Chunks are then never merged, so that it can.
    expected_hash: Option<ContentHash>,
}

pub(super) struct ManifestBuilder {
    writer: Arc<FileWriter>,
    /// Final size of the file in bytes.
    size: u64,
    /// Where this builder's chunks start. An append leaves the earlier ones to the filer.
    start: Position,
    root: RootBuilder,
    first_chunk: Option<Chunk>,
    last_chunk: Option<Chunk>,
    /// Buffered bytes that do not form a chunk yet.
    buffer: Option<ChunkBuffer>,
    /// Reused chunks that still need references, and the position of the first.
    pending: (Position, Vec<LocatedChunk>),
    /// The task that is storing the latest new chunk.
    store_task: Option<JoinHandle<Result<(), Failure>>>,
}

impl ManifestBuilder {
    pub(super) fn new(
        app: &Arc<App>,
        target: &Target,
        session: Arc<Session>,
        size: u64,
        terms: WriteTerms,
        md5: Option<Md5>,
        expected_hash: Option<ContentHash>,
    ) -> Self {
        let manifest = ManifestId::from_random(app.deps.random.u128());
        let writer = FileWriter {
            app: Arc::clone(app),
            target: target.clone(),
            session,
            manifest,
            terms,
            reused_bytes: AtomicU64::new(0),
            stored_bytes: AtomicU64::new(0),
            md5,
            expected_hash,
        };
        Self {
            writer: Arc::new(writer),
            size,
            start: Position::default(),
            root: RootBuilder::new(),
            first_chunk: None,
            last_chunk: None,
            buffer: None,
            pending: (Position::default(), Vec::new()),
            store_task: None,
        }
    }

    /// Builds and publishes the file. The manifest is abandoned if it is not published.
    pub(super) async fn build(
        mut self,
        segments: &[Segment],
        versions: &[SourceFile],
    ) -> Result<Put, Failure> {
        let put = match self.add_segments(segments).await {
            Ok(()) => self.publish(versions).await,
            Err(failure) => Err(failure),
        };
        self.finish(put).await
    }

    pub(super) fn manifest(&self) -> ManifestId {
        self.writer.manifest
    }

    /// Adds the end of a file from `start` on: the `merged` chunks of `source`, and then `added`. Returns the only
    /// chunk instead of storing it, if it is new and not full. The caller publishes the file, and calls `finish`.
    pub(super) async fn add_tail(
        &mut self,
        start: Position,
        source: &ByteSource,
        merged: Vec<LocatedChunk>,
        added: &Segment,
    ) -> Result<Option<(Chunk, BufferedChunk)>, Failure> {
        self.start = start;
        for located in merged {
            let end = located.chunk.size;
            self.copy(source, ChunkSlice { located, start: 0, end }).await?;
        }
        self.add_segments(std::slice::from_ref(added)).await?;
        // A commit that brings a chunk creates a missing manifest, so it would not notice that an abort has removed
        // the chunks before it.
        if self.first_chunk.is_some() {
            self.end_chunk().await?;
        }
        self.wait_for_store().await?;
        match self.buffer.take() {
            Some(buffer) => into_chunk(buffer).await.map(Some),
            None => Ok(None),
        }
    }

    /// Abandons the manifest, unless `put` has published it.
    pub(super) async fn finish(mut self, put: Result<Put, Failure>) -> Result<Put, Failure> {
        // Wait for any reference in flight before abandoning the manifest.
        let _ = self.wait_for_store().await;
        let FileWriter { app, target, session, manifest, stored_bytes, .. } = self.writer.as_ref();
        let is_published = put.as_ref().is_ok_and(|put| put.entry.manifest == Some(*manifest));
        if self.first_chunk.is_some() && !is_published {
            let (filer, caller) = (&app.deps.filer, token(&target.caller));
            let abandoned = match &put {
                Ok(_) => filer.abandon_manifest(caller, session, *manifest).await,
                Err(error) => {
                    let stored_bytes = rejected_bytes(error, stored_bytes.load(Ordering::Relaxed));
                    let discard = Discard { manifest: Some(*manifest), stored_bytes, chunks: Vec::new() };
                    filer.discard(caller, session, discard).await
                }
            };
            if let Err(failure) = abandoned {
                // The manifest will expire anyway.
                tracing::debug!(code = %failure.code, "cannot abandon unpublished manifest");
            }
        }
        put
    }

    async fn add_segments(&mut self, segments: &[Segment]) -> Result<(), Failure> {
        for (index, segment) in segments.iter().enumerate() {
            match segment {
                Segment::SourceRange(source_range) => {
                    self.add_source_range(source_range, index + 1 == segments.len()).await?
                }
                Segment::Bytes(bytes) => self.add_bytes(bytes.clone()).await?,
                Segment::Zeros(length) => self.add_zeros(*length).await?,
            }
            if self.writer.expected_hash.is_some() {
                self.end_chunk().await?;
            }
        }
        Ok(())
    }

    async fn add_source_range(&mut self, source_range: &SourceRange, is_last: bool) -> Result<(), Failure> {
        let writer = Arc::clone(&self.writer);
        // A file that fits one small chunk needs no manifest, but only a reference gets credit.
        let is_large = self.size > COMPOSED_CHUNK_BYTES_MIN as u64;
        let may_reuse = (source_range.is_extended || is_large || writer.terms.credit_bytes > 0)
            && source_range.source.is_in_tree_of(&writer.app, &writer.target.caller).await?;
        let mut chunk_iter = ChunkIterator::begin(&writer.app, source_range).await?;
        while let Some(located) = chunk_iter.next().await? {
            let bytes_after = source_range.end.saturating_sub(end_of(&located));
            let chunk_slice = source_range.within(located);
            let size = chunk_slice.located.chunk.size;
            let is_at_seam = self.buffer.is_some() || (bytes_after == 0 && !is_last);
            let is_whole = chunk_slice.end - chunk_slice.start == size;
            let is_kept = match writer.expected_hash {
                Some(_) => is_whole && self.buffer.is_none(),
                None if source_range.is_extended => {
                    let added_bytes = self.size - source_range.end;
                    may_reuse && self.buffer.is_none() && !is_merged_by_append(size, bytes_after, added_bytes)
                }
                None => may_reuse && is_reusable(size, is_whole, is_at_seam),
            };
            if is_kept && may_reuse {
                self.reuse(&source_range.source, chunk_slice.located).await?;
            } else {
                self.flush_references(&source_range.source).await?;
                self.copy(&source_range.source, chunk_slice).await?;
                if is_kept {
                    self.end_chunk().await?;
                }
            }
        }
        self.flush_references(&source_range.source).await
    }

    /// Stores the buffered bytes, if there are any.
    async fn end_chunk(&mut self) -> Result<(), Failure> {
        match self.buffer.take() {
            Some(buffer) => self.store(buffer).await,
            None => Ok(()),
        }
    }

    /// Appends an existing chunk to the manifest.
    async fn reuse(&mut self, source: &ByteSource, located: LocatedChunk) -> Result<(), Failure> {
        self.end_chunk().await?;
        let position = self.assign_position(located.chunk)?;
        let (first_position, pending) = &mut self.pending;
        if pending.is_empty() {
            *first_position = position;
        }
        pending.push(located);
        if pending.len() == REFERENCE_BATCH { self.flush_references(source).await } else { Ok(()) }
    }

    /// Adds references to all pending chunks. Each batch states its position, so batches may commit in any
    /// order.
    async fn flush_references(&mut self, source: &ByteSource) -> Result<(), Failure> {
        let (mut position, pending) = std::mem::take(&mut self.pending);
        let writer = &self.writer;
        let mut batches = Vec::new();
        for batch in pending.chunks(REFS_PER_ROW_MAX) {
            batches.push(writer.add_references(source, batch, position));
            position.number += batch.len() as u32;
            position.offset += batch.iter().map(|located| u64::from(located.chunk.size)).sum::<u64>();
        }
        // Wait for all batches, even if one fails.
        join_all(batches).await.into_iter().collect()
    }

    /// Copies bytes from a chunk that is not reused.
    async fn copy(&mut self, source: &ByteSource, range: ChunkSlice) -> Result<(), Failure> {
        let ChunkSlice { located, mut start, end } = range;
        while start < end {
            let mut buffer = self.take_buffer().await?;
            let capacity = u32::try_from(CHUNK_BYTES_MAX.saturating_sub(buffer.len())).unwrap_or(u32::MAX);
            let slice_end = end.min(start.saturating_add(capacity));
            let chunk_slice = ChunkSlice { located: located.clone(), start, end: slice_end };
            read_into(&self.writer.app, source, chunk_slice, &mut buffer).await?;
            self.return_buffer(buffer).await?;
            start = slice_end;
        }
        Ok(())
    }

    async fn add_bytes(&mut self, mut bytes: Bytes) -> Result<(), Failure> {
        while !bytes.is_empty() {
            let mut buffer = self.take_buffer().await?;
            buffer.fill_from(&mut bytes, CHUNK_BYTES_MAX, None).await.map_err(buffer_failure)?;
            self.return_buffer(buffer).await?;
        }
        Ok(())
    }

    /// Adds zeros. Only the first full chunk of them is hashed and stored, and the others refer to it.
    async fn add_zeros(&mut self, length: u64) -> Result<(), Failure> {
        let unfilled = self.buffer.as_ref().map_or(0, |buffer| FULL_CHUNK_BYTES - buffer.len() as u64);
        let head = length.min(unfilled + FULL_CHUNK_BYTES);
        for bytes in zeros(head) {
            self.add_bytes(bytes).await?;
        }
        let mut repeats = (length - head) / FULL_CHUNK_BYTES;
        while repeats > 0
            && let Some(chunk) = self.last_chunk
        {
            self.wait_for_store().await?;
            let count = repeats.min(REFS_PER_ROW_MAX as u64);
            let position = self.assign_position(chunk)?;
            for _ in 1..count {
                self.assign_position(chunk)?;
            }
            self.writer.add_at(position, vec![ChunkRef { chunk, new_copy: None }; count as usize]).await?;
            repeats -= count;
        }
        for bytes in zeros((length - head) % FULL_CHUNK_BYTES) {
            self.add_bytes(bytes).await?;
        }
        Ok(())
    }

    /// Returns the buffer for the next bytes. Its memory is reserved in full before anything is read.
    async fn take_buffer(&mut self) -> Result<ChunkBuffer, Failure> {
        if let Some(buffer) = self.buffer.take() {
            return Ok(buffer);
        }
        let mut buffer = ChunkBuffer::new(&self.writer.app.writes.uploads);
        let remaining = self.size.saturating_sub(self.start.offset + self.root.size());
        buffer.reserve(remaining.min(CHUNK_BYTES_MAX as u64) as usize).await.map_err(buffer_failure)?;
        Ok(buffer)
    }

    async fn return_buffer(&mut self, buffer: ChunkBuffer) -> Result<(), Failure> {
        if buffer.len() >= CHUNK_BYTES_MAX {
            return self.store(buffer).await;
        }
        self.buffer = Some(buffer);
        Ok(())
    }

    /// Stores a buffer as a chunk in the background, while the following data is read.
    async fn store(&mut self, buffer: ChunkBuffer) -> Result<(), Failure> {
        self.wait_for_store().await?;
        let (chunk, buffered) = into_chunk(buffer).await?;
        let (writer, position) = (Arc::clone(&self.writer), self.assign_position(chunk)?);
        let work = async move { writer.store(position, chunk, buffered).await };
        self.store_task = Some(spawn_detached(&self.writer.app.tasks, work));
        Ok(())
    }

    async fn wait_for_store(&mut self) -> Result<(), Failure> {
        match self.store_task.take() {
            Some(task) => task.await.map_err(|_| task_failed())?,
            None => Ok(()),
        }
    }

    /// Assigns a chunk the next position in the file.
    fn assign_position(&mut self, chunk: Chunk) -> Result<Position, Failure> {
        let number =
            u32::try_from(u64::from(self.start.number) + self.root.chunk_count()).unwrap_or(u32::MAX);
        let count_max = match self.writer.expected_hash {
            Some(_) => delta_chunks_max(self.size),
            None => FILE_CHUNKS_MAX.into(),
        };
        check_chunk_count(u64::from(number) + 1, count_max)?;
        let position = Position { number, offset: self.start.offset + self.root.size() };
        self.root.push(chunk);
        self.first_chunk.get_or_insert(chunk);
        self.last_chunk = Some(chunk);
        Ok(position)
    }

    async fn publish(&mut self, versions: &[SourceFile]) -> Result<Put, Failure> {
        let buffer = self.buffer.take();
        let Some(first) = self.first_chunk else {
            return self.writer.publish_small(buffer, versions).await;
        };
        if let Some(buffer) = buffer {
            self.store(buffer).await?;
        }
        self.wait_for_store().await?;
        let root = std::mem::take(&mut self.root);
        let (count, size) = (root.chunk_count(), root.size());
        let content = match (count, root.finish()) {
            // The manifest holds the reference until the file has its own, and is abandoned afterwards.
            (1, _) => NewContent::Chunk(ChunkRef { chunk: first, new_copy: None }),
            (count, Some(root_hash)) => NewContent::Manifest {
                id: self.writer.manifest,
                root: root_hash,
                chunk_count: u32::try_from(count).unwrap_or(u32::MAX),
                size,
            },
            (_, None) => return Err(Failure::new(ErrorCode::Internal, "the manifest has no root hash")),
        };
        let hash = if let NewContent::Manifest { root, .. } = content { root } else { first.hash };
        if let Some(expected) = self.writer.expected_hash.filter(|expected| *expected != hash) {
            let message = format!(
                "the parts have content hash {hash}, but {expected} was expected; no file was created"
            );
            return Err(Failure::new(ErrorCode::DigestMismatch, message));
        }
        self.writer.terms.commit(&self.writer.app, || self.writer.commit_file(content, versions)).await
    }
}

/// Hashes a buffer and turns it into a chunk ready to be stored.
async fn into_chunk(buffer: ChunkBuffer) -> Result<(Chunk, BufferedChunk), Failure> {
    let (data, allocation) = buffer.finish().await.map_err(buffer_failure)?;
    let buffered = BufferedChunk::new(data.into(), Some(allocation), None);
    Ok((chunk_of(hash_of(&buffered).await?, &buffered.data)?, buffered))
}

impl FileWriter {
    async fn add_at(&self, position: Position, chunks: Vec<ChunkRef>) -> Result<(), Failure> {
        let Position { number: first_number, offset: first_offset } = position;
        let add = AddReferences { manifest: self.manifest, first_number, first_offset, chunks };
        self.app.deps.filer.add_references(token(&self.target.caller), &self.session, add).await
    }

    /// Adds references to chunks that the tenant has, as far as possible on credit.
    async fn add_reused(&self, position: Position, batch: &[LocatedChunk]) -> Result<(), Failure> {
        let chunks = batch.iter().map(|located| ChunkRef { chunk: located.chunk, new_copy: None }).collect();
        let bytes = batch.iter().map(|located| u64::from(located.chunk.size)).sum();
        let earlier_bytes = self.reused_bytes.fetch_add(bytes, Ordering::Relaxed);
        let credit_bytes = self.terms.credit_bytes.saturating_sub(earlier_bytes).min(bytes);
        if credit_bytes == 0 {
            return self.add_at(position, chunks).await;
        }
        let Position { number: first_number, offset: first_offset } = position;
        let request = AddReferences { manifest: self.manifest, first_number, first_offset, chunks };
        let action = Action::AddCreditedReferences { request, credit_bytes };
        let caller = token(&self.target.caller);
        if let Err(failure) = self.app.deps.filer.commit_with(caller, &self.session.ticket(), action).await {
            // The chunks may be added again, one by one.
            self.reused_bytes.fetch_sub(bytes, Ordering::Relaxed);
            return Err(failure);
        }
        Ok(())
    }

    /// Adds references to another file's chunks. A chunk whose copy is unreliable or lacks the required
    /// encryption is stored again.
    async fn add_references(
        &self,
        source: &ByteSource,
        batch: &[LocatedChunk],
        position: Position,
    ) -> Result<(), Failure> {
        let mut usable = match self.terms.encryption {
            _ if self.expected_hash.is_some() => self.usable_in_delta(source, batch).await?,
            Encryption::None => vec![true; batch.len()],
            _ => self.usable_copies(batch).await?,
        };
        if usable.iter().all(|is_usable| *is_usable) {
            match self.add_reused(position, batch).await {
                Err(missing_copy) if missing_copy.code == ErrorCode::CopyGone => {
                    usable = self.usable_copies(batch).await?
                }
                added => return added,
            }
        }
        let mut position = position;
        for (located, is_usable) in batch.iter().zip(usable) {
            let size = located.chunk.size;
            if is_usable {
                self.add_reused(position, std::slice::from_ref(located)).await?;
            } else {
                let mut buffer = ChunkBuffer::new(&self.app.writes.uploads);
                buffer.reserve(size as usize).await.map_err(buffer_failure)?;
                let whole_chunk = ChunkSlice { located: located.clone(), start: 0, end: size };
                read_into(&self.app, source, whole_chunk, &mut buffer).await?;
                let (chunk, buffered) = into_chunk(buffer).await?;
                self.store(position, chunk, buffered).await?;
            }
            position = Position { number: position.number + 1, offset: position.offset + u64::from(size) };
        }
        Ok(())
    }

    /// Returns, for each chunk, whether the tenant has a copy that is usable at the destination.
    async fn usable_copies(&self, batch: &[LocatedChunk]) -> Result<Vec<bool>, Failure> {
        let hashes: Vec<ContentHash> = batch.iter().map(|located| located.chunk.hash).collect();
        let Target { caller, put } = &self.target;
        Ok(self.app.deps.filer.find_owned(token(caller), &hashes, Some(&put.path), None).await?.owned)
    }

    /// Like [`FileWriter::usable_copies`], whose query reports no copies to a grantee. Every chunk of its base would then be
    /// stored again.
    async fn usable_in_delta(
        &self,
        source: &ByteSource,
        batch: &[LocatedChunk],
    ) -> Result<Vec<bool>, Failure> {
        // As after any upload, the client may delete its own copy, so the stored one must be decryptable.
        for material in batch.iter().filter_map(|located| located.key_material.as_ref()) {
            self.app.writes.secrets.unwrap_cached(&material.key).await?;
        }
        // A client can ask whether the data of a path is in doubt, but not of an address.
        let mut usable = match source.is_address() {
            true => self.usable_copies(batch).await?,
            false => {
                batch.iter().map(|located| located.copy.codec.encryption() >= self.terms.encryption).collect()
            }
        };
        // The chunks of the upload were stored or verified when they arrived.
        if !source.is_upload() {
            verify_base(&self.app.writes, batch, &mut usable).await?;
        }
        Ok(usable)
    }

    async fn store(
        &self,
        position: Position,
        chunk: Chunk,
        mut buffered: BufferedChunk,
    ) -> Result<(), Failure> {
        let Target { caller, put } = &self.target;
        let destination = Destination::adding(Some(&put.path), chunk.size.into());
        let reference = reuse_or_append(&self.app.writes, caller, chunk, destination, &mut buffered).await?;
        let new_bytes = reference.new_copy.map_or(0, |copy| copy.stored_bytes.into());
        commit_reference(&self.app.writes, reference, &mut buffered, |reference| {
            self.add_at(position, vec![reference])
        })
        .await?;
        self.stored_bytes.fetch_add(new_bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Publishes an empty or single-chunk file, which needs no manifest.
    async fn publish_small(
        &self,
        buffer: Option<ChunkBuffer>,
        versions: &[SourceFile],
    ) -> Result<Put, Failure> {
        let Some(buffer) = buffer else { return self.commit_file(NewContent::Empty, versions).await };
        let (chunk, mut buffered) = into_chunk(buffer).await?;
        let Target { caller, put } = &self.target;
        let destination = Destination::replacing(Some(&put.path), &chunk);
        let reference = reuse_or_append(&self.app.writes, caller, chunk, destination, &mut buffered).await?;
        let commit_file = |reference| self.commit_file(NewContent::Chunk(reference), versions);
        commit_reference(&self.app.writes, reference, &mut buffered, commit_file).await
    }

    async fn commit_file(&self, content: NewContent, versions: &[SourceFile]) -> Result<Put, Failure> {
        let Target { caller, put } = &self.target;
        let put = put.clone();
        self.app
            .deps
            .filer
            .compose(token(caller), &self.session.ticket(), put, content, versions.to_vec(), self.md5)
            .await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_small_chunks_at_seams_are_rewritten() {
        let (small, large) = (COMPOSED_CHUNK_BYTES_MIN as u32 - 1, COMPOSED_CHUNK_BYTES_MIN as u32);
        for (size, is_whole, is_at_seam, expected) in [
            (large, true, true, true),
            (small, true, true, false),
            (small, true, false, true),
            (large, false, false, false),
            (large, false, true, false),
        ] {
            assert_eq!(is_reusable(size, is_whole, is_at_seam), expected, "{size} {is_whole} {is_at_seam}");
        }
    }
}
