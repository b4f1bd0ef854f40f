//! Adds stored chunks to an upload, and reads its data back.

use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::{AddChunks, ChunkRef, ChunkSource, ManifestQuery, Session, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::Sha256;
use hay_common::ids::{ManifestId, UploadId};
use hay_common::limits::{CHUNK_BYTES_MAX, REFS_PER_ROW_MAX, RPC_STREAM_DEPTH};
use hay_common::model::{Chunk, LocatedChunk};
use tokio::sync::mpsc;

use super::{FULL_CHUNK_BYTES, UploadHandle, manifest_of};
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::memory::buffer::{BufferError, ChunkBuffer};
use crate::memory::chunk::BufferedChunk;
use crate::memory::downloads::attach_guard;
use crate::transfer::download::downloader::{Downloader, FileRef};
use crate::transfer::download::plan::ChunkSlice;
use crate::transfer::download::reader::Reader;
use crate::transfer::ingest::body::BodyError;
use crate::transfer::ingest::digest::{Digest, StreamingDigest, check_digest};
use crate::transfer::ingest::path::WritePath;
use crate::transfer::ingest::store::commit_reference;

/// The position in an upload at which chunks are added.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Target {
    pub(crate) upload: UploadId,
    /// Offset in the file.
    pub(crate) offset: u64,
    /// For a sequential upload, the size that it must currently have.
    pub(crate) expected_size: Option<u64>,
}

impl Target {
    pub(super) fn command(self, chunks: ChunkSource) -> AddChunks {
        AddChunks { upload: self.upload, offset: self.offset, expected_bytes: self.expected_size, chunks }
    }
}

/// Adds a stored chunk to an upload. If its copy has disappeared, appends the chunk again and retries.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn add_to_upload(
    writes: &WritePath,
    caller: &Authenticated,
    session: &Arc<Session>,
    target: Target,
    reference: ChunkRef,
    buffered: &mut BufferedChunk,
) -> Result<(), Failure> {
    let add_to_upload = |reference| {
        let command = target.command(ChunkSource::Inline(vec![reference]));
        writes.deps.filer.add_chunks(token(caller), session, command)
    };
    commit_reference(writes, reference, buffered, add_to_upload).await
}

/// The chunks that an upload has received.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UploadData {
    pub(crate) manifest: ManifestId,
    pub(crate) chunks: u32,
    pub(crate) bytes: u64,
}

impl UploadData {
    pub(super) fn of(upload: &Upload) -> Self {
        Self { manifest: manifest_of(upload), chunks: upload.progress.chunks, bytes: upload.progress.bytes }
    }
}

/// Returns an upload's data as a download source.
pub(crate) fn source_of(upload: &Upload) -> FileRef {
    FileRef { path: String::new(), content_hash: None, manifest: Some(manifest_of(upload)), is_hinted: false }
}

/// Returns a reader for one whole chunk of an upload.
pub(super) fn reader<'a, C: Downloader>(
    app: &'a App,
    caller: &'a C,
    source: &'a FileRef,
    located: LocatedChunk,
) -> Reader<'a, C> {
    let end = located.chunk.size;
    Reader::new(&app.reads, caller, source, ChunkSlice { located, start: 0, end })
}

/// Reads the next part. It is charged to the download budget until it is dropped.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn next_part(reader: &mut Reader<'_, impl Downloader>) -> Result<Option<Bytes>, Failure> {
    if reader.remaining() == 0 {
        return Ok(None);
    }
    let reservation = reader.reserve().await;
    Ok(reader.next().await?.map(|part| attach_guard(part, reservation)))
}

/// Sends all of an upload's data to `parts` in file order, and stops early if the receiver is dropped.
///
/// Set `for_rechunking` if the data will be stored again. Parts are then copied, so that a task waiting for
/// upload memory holds no download memory. Each chunk's hash is also verified before its last part is sent,
/// because corrupt data would otherwise get a valid new hash.
///
/// # Errors
/// Returns `upload_conflict` if the upload changed, `unavailable` during shutdown, `corrupt`, or any error
/// from the filer or the volume servers.
pub(crate) async fn read_all(
    app: &App,
    caller: &impl Downloader,
    data: UploadData,
    parts: &mpsc::Sender<Bytes>,
    for_rechunking: bool,
) -> Result<(), Failure> {
    let source =
        FileRef { path: String::new(), content_hash: None, manifest: Some(data.manifest), is_hinted: false };
    let (mut number, count) = (0, u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX));
    let mut is_slow = false;
    while number < data.chunks {
        let page = caller.read_manifest(&app.reads, data.manifest, number, count).await?;
        let Some(last) = page.last() else {
            return Err(Failure::new(ErrorCode::UploadConflict, "the upload changed while it was read"));
        };
        number = last.number + 1;
        for located in page {
            if app.is_stopping() {
                let message = "the server is shutting down; complete the upload again";
                return Err(Failure::new(ErrorCode::Unavailable, message));
            }
            let hash = located.chunk.hash;
            let mut reader = reader(app, caller, &source, located);
            let mut digest = for_rechunking.then(|| StreamingDigest::new(Digest::FixedChunkHash));
            while reader.remaining() > 0 {
                let Some(slot) = reader.wait_for_receiver(parts, &mut is_slow).await else { return Ok(()) };
                let Some(mut part) = next_part(&mut reader).await? else { break };
                if let Some(mut chunk_digest) = digest.take() {
                    part = Bytes::copy_from_slice(&part);
                    chunk_digest.update(part.clone()).await?;
                    if reader.remaining() > 0 {
                        digest = Some(chunk_digest);
                    } else if chunk_digest.check().await? != Some(hash) {
                        let message = format!(
                            "chunk {hash} failed verification when it was reread; complete the upload again"
                        );
                        return Err(Failure::new(ErrorCode::Corrupt, message));
                    }
                }
                slot.send(part);
            }
        }
    }
    Ok(())
}

/// Rereads an upload and compares its SHA-256 with `digest`.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the filer or the volume servers.
pub(crate) async fn verify_upload_digest(
    app: &App,
    handle: &UploadHandle,
    upload: &Upload,
    first: Option<Chunk>,
    digest: [u8; 32],
) -> Result<(), Failure> {
    if let (1, Some(only)) = (upload.progress.chunks, first) {
        return check_digest(Some(digest), only.hash.0);
    }
    let (parts, mut receiver) = mpsc::channel::<Bytes>(RPC_STREAM_DEPTH);
    let hashing = tokio::task::spawn_blocking(move || {
        let mut hasher = Sha256::new();
        while let Some(part) = receiver.blocking_recv() {
            hasher.update(&part);
        }
        hasher.finalize()
    });
    read_all(app, &handle.caller, UploadData::of(upload), &parts, false).await?;
    drop(parts);
    let found = hashing
        .await
        .map_err(|_| Failure::new(ErrorCode::Internal, "the task that hashes the upload failed"))?;
    check_digest(Some(digest), found)
}

/// Collects the fragments of a sequential upload's partial last chunk in one buffer.
///
/// # Errors
/// Fails if there is no memory for the chunk or it cannot be read.
pub(crate) async fn last_chunk(
    app: &App,
    caller: &Authenticated,
    upload: &Upload,
) -> Result<ChunkBuffer, Failure> {
    let (full_chunks, bytes) =
        (upload.progress.bytes / FULL_CHUNK_BYTES, (upload.progress.bytes % FULL_CHUNK_BYTES) as usize);
    let count = u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX);
    let first = u32::try_from(full_chunks).unwrap_or(u32::MAX);
    let query = ManifestQuery { manifest: manifest_of(upload), first_number: first, count };
    let fragments = app.deps.filer.call(token(caller), query).await?;
    let mut buffer = ChunkBuffer::new(&app.writes.uploads);
    if let Some(cached) = app.fragment_cache.take(upload.id, fragments.iter().map(|located| located.chunk)) {
        for mut data in cached {
            buffer.fill_from(&mut data, CHUNK_BYTES_MAX, None).await.map_err(buffer_failure)?;
        }
    } else {
        // Reserve everything first, because a task that holds download memory must never wait for upload memory.
        buffer.reserve(bytes).await.map_err(buffer_failure)?;
        let source = source_of(upload);
        for located in fragments {
            let mut reader = reader(app, caller, &source, located);
            while let Some(mut part) = next_part(&mut reader).await? {
                buffer.fill_from(&mut part, bytes, None).await.map_err(buffer_failure)?;
            }
        }
    }
    match buffer.len() == bytes {
        true => Ok(buffer),
        false => Err(Failure::new(ErrorCode::UploadConflict, "another request is appending to the upload")),
    }
}

/// Converts the loss of a buffer into the client's error.
pub(crate) fn buffer_failure(cause: BufferError) -> Failure {
    match cause {
        BufferError::SpillLost => BodyError::SpillLost.into(),
        BufferError::Evicted | BufferError::OutOfMemory => BodyError::OutOfMemory.into(),
    }
}
