//! Writes files larger than a small body. Access is checked first. Chunks are then stored concurrently as
//! they arrive and referenced in file order, and one commit publishes the file. After a failure nothing
//! becomes visible, and existing references are released.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesOrdered;
use hay_cluster_client::filer::s3::ObjectData;
use hay_cluster_client::filer::{AddReferences, ChunkRef, Discard, NewContent, Session};
use hay_cluster_client::writer::APPEND_RETRY;
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::hashing::Sha256;
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::limits::{FILE_BYTES_MAX, FILE_CHUNKS_MAX, REFS_PER_ROW_MAX};
use hay_common::manifest::RootBuilder;
use hay_common::model::{Chunk, Md5};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use super::body::ByteStream;
use super::chunk::Chunker;
use super::digest::{Digest, StreamingDigest};
use super::md5::FileMd5;
use super::path::WritePath;
use super::store::{append, avoid_abandoned, chunk_of, hash_of, reuse_or_append};
use super::uploader::{Destination, Uploader};
use super::write::{ComputedDigests, FileWrite, Outcome, commit_chunk};
use crate::identity::auth::Authenticated;
use crate::limits::UPLOAD_CHUNKS_IN_FLIGHT;
use crate::memory::chunk::BufferedChunk;

/// A received chunk with its in-flight permit.
pub(crate) struct ReceivedChunk {
    pub(crate) chunk: BufferedChunk,
    _permit: OwnedSemaphorePermit,
}

/// A chunk that was appended to a volume or that the tenant already owns. Its bytes are kept until the
/// reference is committed, because the copy may disappear before then.
pub(crate) struct StoredChunk {
    pub(crate) reference: ChunkRef,
    pub(crate) received_chunk: ReceivedChunk,
}

/// The result of storing a whole body.
pub(crate) struct IngestedBody {
    root: RootBuilder,
    /// The only chunk of a body that needs no manifest.
    pub(crate) single_chunk: Option<StoredChunk>,
    first_chunk: Option<Chunk>,
    /// Number of chunks in the manifest.
    pub(crate) referenced_chunks: u32,
    /// Bytes newly stored for those chunks.
    pub(crate) stored_bytes: u64,
    /// The result of [`Digest::FixedChunkHash`].
    fixed_chunk_hash: Option<ContentHash>,
    /// Set only by [`BodyIngest::run_with_md5`].
    pub(crate) md5: Option<Md5>,
}

impl IngestedBody {
    /// Returns the hash and content of the file made of these chunks. `manifest` is the manifest that holds
    /// them.
    ///
    /// # Errors
    /// Returns `internal` if the chunks do not form a valid file.
    pub(crate) fn content(&mut self, manifest: ManifestId) -> Result<(ContentHash, NewContent), Failure> {
        let only_chunk = match (&self.single_chunk, self.referenced_chunks, self.first_chunk) {
            (Some(single_chunk), ..) => Some(single_chunk.reference),
            // The first chunk was full and not known to be the only one. The manifest holds its reference
            // until the file has its own, and is abandoned afterwards.
            (None, 1, Some(chunk)) => Some(ChunkRef { chunk, new_copy: None }),
            _ => None,
        };
        if let Some(only_chunk) = only_chunk {
            return Ok((only_chunk.chunk.hash, NewContent::Chunk(only_chunk)));
        }
        if self.referenced_chunks == 0 {
            return Ok((ContentHash(Sha256::digest([])), NewContent::Empty));
        }
        let root = std::mem::take(&mut self.root);
        let (count, size) = (root.chunk_count(), root.size());
        let root_hash = root.finish().ok_or_else(|| internal("the manifest has no root hash"))?;
        let chunk_count = u32::try_from(count).map_err(|_| internal("the file has too many chunks"))?;
        Ok((root_hash, NewContent::Manifest { id: manifest, root: root_hash, chunk_count, size }))
    }
}

/// The work of the storing side that is in flight. It outlives a failure, so that it can be finished.
#[derive(Default)]
struct InFlight<'s> {
    /// Chunks being stored, in file order.
    pending_stores: FuturesOrdered<BoxFuture<'s, Result<StoredChunk, Failure>>>,
    awaiting_reference: Vec<StoredChunk>,
    /// The command that adds references. Yields the bytes newly stored for them.
    pending_references: Option<BoxFuture<'s, Result<u64, Failure>>>,
    referenced_bytes: u64,
}

/// Receives one body and stores its chunks.
pub(crate) struct BodyIngest<C = Authenticated> {
    pub(crate) writes: Arc<WritePath>,
    pub(crate) caller: C,
    pub(crate) session: Arc<Session>,
    /// The body's declared length, if any.
    pub(crate) declared_length: Option<u64>,
    /// The digest to verify or compute.
    pub(crate) digest: Option<Digest>,
    /// Number of leading bytes that did not come from the client's body.
    pub(crate) prefix_bytes: usize,
    /// Maximum total size, including `prefix_bytes`.
    pub(crate) size_max: u64,
    /// The destination path, if known.
    pub(crate) path: Option<String>,
    /// Whether the body is a whole file. If so, a single chunk counts against the quota as replacing the
    /// existing file.
    pub(crate) is_put: bool,
}

/// A write of a whole file from a large body.
pub(crate) struct LargeUpload<W: FileWrite> {
    ingest: BodyIngest<W::Uploader>,
    write: W,
}

impl<C: Uploader> BodyIngest<C> {
    /// For a body of unknown length that is not a whole file and has no digest.
    pub(crate) fn new(writes: &Arc<WritePath>, caller: C, session: Arc<Session>, path: Option<&str>) -> Self {
        let (writes, path, size_max) = (Arc::clone(writes), path.map(str::to_owned), FILE_BYTES_MAX);
        Self {
            writes,
            caller,
            session,
            declared_length: None,
            digest: None,
            prefix_bytes: 0,
            size_max,
            path,
            is_put: false,
        }
    }

    /// Receives and stores the body. A body of several chunks goes into the unpublished `manifest`. Must run
    /// in its own task, so that a client disconnect does not leave a partial manifest behind.
    ///
    /// # Errors
    /// Returns any error from the body, the volume servers or the filer, after abandoning the manifest.
    pub(crate) async fn run(
        &self,
        manifest: ManifestId,
        chunker: &mut Chunker<impl ByteStream>,
    ) -> Result<IngestedBody, Failure> {
        self.run_with_md5(manifest, chunker, FileMd5::OFF).await
    }

    /// Like [`BodyIngest::run`], and passes the body through `md5`.
    pub(crate) async fn run_with_md5(
        &self,
        manifest: ManifestId,
        chunker: &mut Chunker<impl ByteStream>,
        mut md5: FileMd5,
    ) -> Result<IngestedBody, Failure> {
        // A channel allocates 32 slots at once, even for a stalled upload, so its messages are boxed.
        let (sender, receiver) = mpsc::channel(1);
        let failed = CancellationToken::new();
        let receive = async {
            let received = self.receive(chunker, sender, &failed, &mut md5).await;
            // Free the buffer now, because the remaining stores and the cleanup may take long.
            chunker.release_buffer();
            Ok::<_, Failure>((received?, md5.finish().await?))
        };
        let store = async {
            let mut in_flight = InFlight::default();
            let outcome = self.store(manifest, receiver, &mut in_flight).await;
            let InFlight {
                mut pending_stores,
                mut awaiting_reference,
                mut pending_references,
                mut referenced_bytes,
            } = in_flight;
            let mut unreferenced: Vec<ChunkRef> = Vec::new();
            if outcome.is_err() {
                failed.cancel();
                unreferenced.extend(awaiting_reference.drain(..).map(|stored| stored.reference));
                // Let appends and references in flight finish, so that the filer learns of every stored copy.
                let stored = async {
                    while let Some(stored) = pending_stores.next().await {
                        unreferenced.extend(stored.ok().map(|stored| stored.reference));
                    }
                };
                let added = async {
                    match pending_references.take() {
                        Some(pending_references) => pending_references.await.unwrap_or_default(),
                        None => 0,
                    }
                };
                referenced_bytes += tokio::join!(stored, added).1;
            }
            (outcome, referenced_bytes, unreferenced)
        };
        // Await both even if one fails, so that no reference is in flight when the manifest is abandoned.
        let (received, (stored, referenced_bytes, mut unreferenced)) = tokio::join!(receive, store);
        let referenced_chunks = stored.as_ref().map_or(1, |o| o.referenced_chunks);
        let failure = match (received, stored) {
            (Ok((fixed_chunk_hash, md5)), Ok(outcome)) => {
                return Ok(IngestedBody { fixed_chunk_hash, md5, stored_bytes: referenced_bytes, ..outcome });
            }
            (Err(failure), Ok(outcome)) => {
                unreferenced.extend(outcome.single_chunk.map(|single_chunk| single_chunk.reference));
                failure
            }
            (Err(failure), Err(_)) | (Ok(_), Err(failure)) => failure,
        };
        self.discard((referenced_chunks > 0).then_some((manifest, referenced_bytes)), unreferenced).await;
        Err(failure)
    }

    async fn receive(
        &self,
        chunker: &mut Chunker<impl ByteStream>,
        sender: mpsc::Sender<Box<ReceivedChunk>>,
        failed: &CancellationToken,
        md5: &mut FileMd5,
    ) -> Result<Option<ContentHash>, Failure> {
        let permits = Arc::new(Semaphore::new(UPLOAD_CHUNKS_IN_FLIGHT));
        let mut digest = self.digest.map(StreamingDigest::new);
        let (mut received, mut prefix_bytes) = (0, self.prefix_bytes);
        loop {
            let next = tokio::select! {
                biased;
                () = failed.cancelled() => return Ok(None),
                next = chunker.next() => next?,
            };
            let Some(mut chunk) = next else { break };
            received += chunk.data.len() as u64;
            if received > self.size_max {
                let message = format!(
                    "the body exceeds the limit of {} bytes for this request",
                    self.size_max - self.prefix_bytes as u64
                );
                return Err(Failure::new(ErrorCode::TooLarge, message));
            }
            let from_client = chunk.data.slice(prefix_bytes.min(chunk.data.len())..);
            prefix_bytes -= chunk.data.len() - from_client.len();
            self.writes.meters.received_bytes.increment(from_client.len() as u64);
            md5.update(&chunk.data).await?;
            if let Some(digest) = &mut digest {
                let starts_body = received == from_client.len() as u64;
                digest.update(from_client).await?;
                if starts_body {
                    chunk.known_hash = digest.sha256_so_far().await?;
                }
            }
            let permit = tokio::select! {
                () = failed.cancelled() => return Ok(None),
                permit = Arc::clone(&permits).acquire_owned() => permit,
            };
            let permit = permit.map_err(|_| internal("the upload has already ended"))?;
            if sender.send(Box::new(ReceivedChunk { chunk, _permit: permit })).await.is_err() {
                // The storing side has failed and reports the error.
                return Ok(None);
            }
        }
        match digest {
            Some(digest) => digest.check().await,
            None => Ok(None),
        }
    }

    /// Stores chunks until the body ends. One command adds references at a time. Chunks stored meanwhile form
    /// the next batch, which never waits to fill up, because waiting chunks hold memory.
    async fn store<'s>(
        &'s self,
        manifest: ManifestId,
        mut receiver: mpsc::Receiver<Box<ReceivedChunk>>,
        in_flight: &mut InFlight<'s>,
    ) -> Result<IngestedBody, Failure> {
        let InFlight { pending_stores, awaiting_reference, pending_references, referenced_bytes } = in_flight;
        let (mut root, mut is_first) = (RootBuilder::new(), true);
        let (mut is_receiving, mut referenced_chunks, mut offset) = (true, 0u32, 0u64);
        let mut first = None;
        loop {
            if pending_references.is_none() && self.needs_manifest(awaiting_reference, root.chunk_count()) {
                let rest = awaiting_reference.split_off(awaiting_reference.len().min(REFS_PER_ROW_MAX));
                let batch = std::mem::replace(awaiting_reference, rest);
                let bytes: u64 = batch.iter().map(|s| u64::from(s.reference.chunk.size)).sum();
                let count =
                    u32::try_from(batch.len()).map_err(|_| internal("a batch has too many chunks"))?;
                *pending_references =
                    Some(Box::pin(self.add_references(manifest, referenced_chunks, offset, batch)));
                referenced_chunks += count;
                offset += bytes;
            }
            tokio::select! {
                added = async { match pending_references.as_mut() { Some(a) => a.await, None => std::future::pending().await } },
                    if pending_references.is_some() =>
                {
                    *pending_references = None;
                    *referenced_bytes += added?;
                }
                Some(stored) = pending_stores.next(), if !pending_stores.is_empty() => {
                    let stored = stored?;
                    root.push(stored.reference.chunk);
                    first.get_or_insert(stored.reference.chunk);
                    if root.chunk_count() > u64::from(FILE_CHUNKS_MAX) {
                        return Err(Failure::new(ErrorCode::TooLarge, format!("the file exceeds the limit of {FILE_CHUNKS_MAX} chunks")));
                    }
                    awaiting_reference.push(stored);
                }
                received_chunk = receiver.recv(), if is_receiving => match received_chunk {
                    Some(received_chunk) => {
                        pending_stores.push_back(Box::pin(self.store_one(*received_chunk, is_first)));
                        is_first = false;
                    }
                    None => is_receiving = false,
                },
                else => break,
            }
        }
        Ok(IngestedBody {
            root,
            single_chunk: awaiting_reference.pop(),
            first_chunk: first,
            referenced_chunks,
            stored_bytes: *referenced_bytes,
            fixed_chunk_hash: None,
            md5: None,
        })
    }

    /// Whether the stored chunks should be added to a manifest now. A single-chunk file needs no manifest.
    /// But a first chunk that waited for a second would hold the memory that the second needs, and enough
    /// such uploads would deadlock. A chunk therefore waits only if it is known to be the only one.
    fn needs_manifest(&self, awaiting_reference: &[StoredChunk], chunks: u64) -> bool {
        let Some(first) = awaiting_reference.first() else { return false };
        chunks > 1 || !self.is_only_chunk(first.received_chunk.chunk.at_boundary, &first.reference.chunk)
    }

    /// Whether the first chunk is known to be the only one.
    fn is_only_chunk(&self, at_boundary: bool, first: &Chunk) -> bool {
        !at_boundary || self.declared_length == Some(first.size.into())
    }

    async fn store_one(
        &self,
        mut received_chunk: ReceivedChunk,
        is_first: bool,
    ) -> Result<StoredChunk, Failure> {
        let data = &received_chunk.chunk.data;
        let chunk = chunk_of(hash_of(&received_chunk.chunk).await?, data)?;
        let path = self.path.as_deref();
        let destination = match is_first && self.is_only_chunk(received_chunk.chunk.at_boundary, &chunk) {
            false => Destination::adding(path, chunk.size.into()),
            true if self.is_put => Destination::replacing(path, &chunk),
            // This may replace part of an upload, whose size only the filer knows.
            true => Destination::adding(path, 0),
        };
        let reference =
            reuse_or_append(&self.writes, &self.caller, chunk, destination, &mut received_chunk.chunk)
                .await?;
        Ok(StoredChunk { reference, received_chunk })
    }

    /// Adds references for a batch, and returns the bytes newly stored for it. If a copy is gone, appends the
    /// deduplicated chunks again.
    async fn add_references(
        &self,
        manifest: ManifestId,
        first_number: u32,
        first_offset: u64,
        mut batch: Vec<StoredChunk>,
    ) -> Result<u64, Failure> {
        let mut attempt = 0;
        loop {
            attempt += 1;
            let chunks = batch.iter().map(|s| s.reference).collect();
            let references = AddReferences { manifest, first_number, first_offset, chunks };
            let added = self.caller.add_references(&self.writes, &self.session, references).await;
            match added {
                Err(failure) if failure.code == ErrorCode::CopyGone => {
                    let new_copies: Vec<_> = batch.iter().filter_map(|s| s.reference.new_copy).collect();
                    avoid_abandoned(&self.writes, &new_copies).await;
                    let Some(pause) = APPEND_RETRY.pause(attempt, self.writes.deps.random.as_ref()) else {
                        return Err(failure);
                    };
                    tokio::time::sleep(pause).await;
                    // The first retry appends only the deduplicated chunks. Later retries append all.
                    for stored in batch.iter_mut().filter(|s| attempt > 1 || s.reference.new_copy.is_none()) {
                        let buffered = &mut stored.received_chunk.chunk;
                        stored.reference = append(&self.writes, stored.reference.chunk, buffered).await?;
                    }
                }
                result => return result.map(|()| newly_stored_bytes(&batch)),
            }
        }
    }

    /// Reports to the filer what a failed upload has stored: its manifest with the bytes stored for it, and
    /// chunks in no manifest. Garbage collection removes only copies that the filer knows of.
    pub(crate) async fn discard(
        &self,
        manifest_and_bytes: Option<(ManifestId, u64)>,
        mut chunks: Vec<ChunkRef>,
    ) {
        chunks.retain(|reference| reference.new_copy.is_some());
        if chunks.is_empty() && manifest_and_bytes.is_none() {
            return;
        }
        let (manifest, stored_bytes) = manifest_and_bytes.unzip();
        let discard = Discard { manifest, stored_bytes: stored_bytes.unwrap_or_default(), chunks };
        if let Err(failure) = self.caller.discard(&self.writes, &self.session, discard).await {
            // The manifest will expire, and the reconciler finds the other chunks as orphans.
            tracing::debug!(code = %failure.code, "cannot discard failed upload");
        }
    }

    /// Abandons the manifest unless the published file uses it. `is_used` is the outcome of the commit, which
    /// may have returned the file of an earlier request. A file of one chunk never has a manifest.
    pub(crate) async fn release_manifest(
        &self,
        manifest: ManifestId,
        outcome: &IngestedBody,
        is_used: Result<bool, &Failure>,
    ) {
        match is_used {
            _ if outcome.referenced_chunks == 0 => {}
            Ok(true) if outcome.referenced_chunks > 1 => {}
            Ok(_) => self.abandon(manifest).await,
            Err(error) => {
                let bytes = rejected_bytes(error, outcome.stored_bytes);
                self.discard(Some((manifest, bytes)), Vec::new()).await;
            }
        }
    }

    async fn abandon(&self, manifest: ManifestId) {
        let abandoned = self.caller.abandon(&self.writes, &self.session, manifest).await;
        if let Err(failure) = abandoned {
            // The manifest will expire anyway.
            tracing::debug!(code = %failure.code, "cannot abandon unpublished manifest");
        }
    }
}

impl<W: FileWrite> LargeUpload<W> {
    pub(crate) fn new(
        writes: &Arc<WritePath>,
        write: W,
        session: Arc<Session>,
        declared_length: Option<u64>,
        digest: Option<Digest>,
    ) -> Self {
        let (uploader, path) = write.uploader();
        let size_max = match uploader.caller().narrowing() {
            Some(narrowing) => narrowing.scope.file_bytes_max,
            None => W::BYTES_MAX,
        };
        let ingest = BodyIngest::new(writes, uploader, session, None);
        let ingest = BodyIngest { declared_length, digest, size_max, path, is_put: true, ..ingest };
        Self { ingest, write }
    }

    /// Receives and stores the body, then publishes the file. Must run in its own task, like
    /// [`BodyIngest::run`].
    pub(crate) async fn run(self, mut chunker: Chunker<impl ByteStream>) -> Result<Outcome<W>, Failure> {
        let writes = &self.ingest.writes;
        let manifest = ManifestId::from_random(writes.deps.random.u128());
        let mut body =
            self.ingest.run_with_md5(manifest, &mut chunker, FileMd5::for_write::<W>(writes)).await?;
        // Release the request's body, so that the server can drain what is unread.
        drop(chunker);
        let outcome = self.publish(manifest, &mut body).await;
        let is_used = outcome.as_ref().map(|(reply, _)| W::has_manifest(reply, manifest));
        self.ingest.release_manifest(manifest, &body, is_used).await;
        outcome
    }

    async fn publish(&self, manifest: ManifestId, body: &mut IngestedBody) -> Result<Outcome<W>, Failure> {
        let (writes, write, ticket) = (&self.ingest.writes, &self.write, self.ingest.session.ticket());
        let digests =
            write.digests(ComputedDigests { md5: body.md5, fixed_chunk_hash: body.fixed_chunk_hash })?;
        let reply = match body.single_chunk.take() {
            Some(mut only) => {
                commit_chunk(writes, write, ticket, only.reference, &mut only.received_chunk.chunk, &digests)
                    .await?
            }
            None => {
                let (hash, content) = body.content(manifest)?;
                write.commit(writes, &ticket, hash, ObjectData::Stored(content), &digests).await?
            }
        };
        Ok((reply, digests))
    }
}

/// Returns how many of `bytes` to report to the filer as stored for a rejected upload: all if the request was
/// at fault, otherwise none, since it will be retried or may have succeeded.
pub(crate) fn rejected_bytes(error: &Failure, bytes: u64) -> u64 {
    if error.code.remedy() == Remedy::FixRequest { bytes } else { 0 }
}

/// Sums the bytes newly stored for these chunks, excluding deduplicated ones.
fn newly_stored_bytes(chunks: &[StoredChunk]) -> u64 {
    let copies = chunks.iter().filter_map(|stored| stored.reference.new_copy);
    copies.map(|copy| u64::from(copy.stored_bytes)).sum()
}

fn internal(reason: &str) -> Failure {
    Failure::new(ErrorCode::Internal, reason)
}
