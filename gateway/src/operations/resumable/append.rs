//! Appends to a sequential upload. Used by both tus and the IETF draft.
//!
//! An upload has the same chunks as any file, so its last chunk is usually partial. Each request's data
//! for that chunk is stored separately, as a *fragment*. When the chunk fills, one full chunk replaces all
//! its fragments. Small requests therefore do not each rewrite the partial chunk.
//!
//! A request with a checksum, or a numbered chunk of over 8 MiB, must apply entirely or not at all. It fills a
//! temporary manifest that one command merges into the upload, which limits the request to 504 MiB.

use std::sync::Arc;

use bytes::Bytes;
use hay_cluster_client::filer::{ChunkRef, Session, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::REFS_PER_ROW_MAX;
use tokio_util::sync::CancellationToken;

use super::data::{Target, add_to_upload, last_chunk};
use super::md5::{self, PlainChunk};
use super::piece::receive;
use super::{FULL_CHUNK_BYTES, UploadHandle, path_of};
use crate::app::App;
use crate::memory::chunk::BufferedChunk;
use crate::transfer::ingest::body::{BodyError, ByteStream};
use crate::transfer::ingest::chunk::Chunker;
use crate::transfer::ingest::digest::Digest;
use crate::transfer::ingest::large::BodyIngest;
use crate::transfer::ingest::store::{chunk_of, hash_of, reuse_or_append};
use crate::transfer::ingest::uploader::Destination;

/// Maximum fragments of a partial chunk. One more causes them to be merged.
const FRAGMENTS_MAX: u64 = REFS_PER_ROW_MAX as u64 - 1;

/// The result of appending a body.
#[derive(Debug)]
pub(crate) struct Appended {
    /// Bytes of the upload that are now stored.
    pub(crate) end: u64,
    /// The error that stopped the body, if any.
    pub(crate) error: Option<Failure>,
}

/// Returns the offset of the next chunk to store: the end of the upload for another fragment, or the start of
/// the partial chunk if that will be replaced.
fn next_chunk_offset(upload: &Upload, body_bytes: Option<u64>) -> u64 {
    let received_bytes = upload.progress.bytes;
    let last_chunk_start = received_bytes - received_bytes % FULL_CHUNK_BYTES;
    let fragments = u64::from(upload.progress.chunks).saturating_sub(received_bytes / FULL_CHUNK_BYTES);
    let stays_partial = |body_bytes: u64| {
        let end = received_bytes.saturating_add(body_bytes);
        body_bytes == 0
            || (fragments < FRAGMENTS_MAX
                && end < last_chunk_start + FULL_CHUNK_BYTES
                && upload.size != Some(end))
    };
    if body_bytes.is_some_and(stays_partial) { received_bytes } else { last_chunk_start }
}

/// Appends a body to an upload, keeping the received data if the body is interrupted. Must run in its own
/// task, so that this data is stored even if the client disconnects.
///
/// # Errors
/// Fails only if the append cannot start. Later errors are returned in `Appended`.
pub(crate) async fn append(
    app: &Arc<App>,
    handle: &UploadHandle,
    upload: &Upload,
    mut chunker: Chunker<impl ByteStream>,
) -> Result<Appended, Failure> {
    let (received_bytes, offset) =
        (upload.progress.bytes, next_chunk_offset(upload, chunker.declared_length()));
    if offset < received_bytes {
        chunker.prepend(last_chunk(app, &handle.caller, upload).await?);
    }
    let session = app.deps.filer.session().await?;
    let writer = ChunkWriter { app, handle, upload, session };
    let mut position = Position { offset, end: received_bytes };
    let mut unstored_chunk = None;
    let error = loop {
        // Receive the next chunk while the previous one is being stored.
        let (follows_chunk, failed) = (unstored_chunk.is_some(), CancellationToken::new());
        let chunk_end = position.offset + FULL_CHUNK_BYTES;
        let storing = async {
            writer.store(&mut position, unstored_chunk.take()).await.inspect_err(|_| failed.cancel())
        };
        let incoming = async {
            let Some(buffered) = failed.run_until_cancelled(chunker.next()).await.transpose()?.flatten()
            else {
                return Ok::<_, BodyError>(Incoming::Nothing);
            };
            if !follows_chunk || buffered.at_boundary {
                return Ok(Incoming::Chunk(buffered));
            }
            // The client waits for both chunks, so the body's last is written beside the one before it.
            let position = Position { offset: chunk_end, end: chunk_end };
            Ok(Incoming::Last(Box::pin(writer.write(position, buffered)).await))
        };
        match tokio::join!(storing, incoming) {
            (Ok(()), Ok(Incoming::Chunk(buffered))) => unstored_chunk = Some(buffered),
            (Ok(()), Ok(Incoming::Nothing)) => break None,
            (Ok(()), Ok(Incoming::Last(Ok(written)))) => {
                break writer.add(&mut position, written).await.err();
            }
            (Ok(()), Err(error)) => {
                let partial_chunk = chunker.take_partial().await;
                break writer.store(&mut position, partial_chunk).await.err().or_else(|| Some(error.into()));
            }
            (Err(failure), Ok(Incoming::Last(Ok(written)))) => {
                writer.discard(written.reference).await;
                break Some(failure);
            }
            (Err(failure), _) | (Ok(()), Ok(Incoming::Last(Err(failure)))) => break Some(failure),
        }
    };
    Ok(Appended { end: position.end, error })
}

/// What follows the chunk that is being stored.
enum Incoming {
    /// The body has ended, or storing has failed.
    Nothing,
    Chunk(BufferedChunk),
    Last(Result<Box<WrittenChunk>, Failure>),
}

/// How far an append has come.
#[derive(Clone, Copy)]
struct Position {
    /// Offset of the next chunk.
    offset: u64,
    /// Current size of the upload. Exceeds `offset` until the first chunk has replaced the partial one.
    end: u64,
}

/// A chunk that is in a volume, but not yet in the upload.
struct WrittenChunk {
    reference: ChunkRef,
    buffered: BufferedChunk,
    /// For a fragment, its bytes before any encoding.
    fragment: Option<Bytes>,
}

/// Stores the chunks of one append.
struct ChunkWriter<'a> {
    app: &'a Arc<App>,
    handle: &'a UploadHandle,
    upload: &'a Upload,
    session: Arc<Session>,
}

impl ChunkWriter<'_> {
    async fn store(&self, position: &mut Position, buffered: Option<BufferedChunk>) -> Result<(), Failure> {
        // The chunk may contain only bytes that were already stored.
        let has_new_bytes =
            |buffered: &BufferedChunk| position.offset + buffered.data.len() as u64 > position.end;
        let Some(buffered) = buffered.filter(has_new_bytes) else { return Ok(()) };
        let written = Box::pin(self.write(*position, buffered)).await?;
        self.add(position, written).await
    }

    async fn write(
        &self,
        position: Position,
        mut buffered: BufferedChunk,
    ) -> Result<Box<WrittenChunk>, Failure> {
        let end = position.offset + buffered.data.len() as u64;
        self.handle.caller.check_file_size(end)?;
        self.app.meters.received_bytes.increment(end - position.end);
        let is_fragment = !buffered.at_boundary && self.upload.size != Some(end);
        let fragment = is_fragment.then(|| buffered.data.clone());
        let chunk = chunk_of(hash_of(&buffered).await?, &buffered.data)?;
        let destination = Destination::adding(path_of(self.upload), end - position.end);
        let reference =
            reuse_or_append(&self.app.writes, self.handle, chunk, destination, &mut buffered).await?;
        Ok(Box::new(WrittenChunk { reference, buffered, fragment }))
    }

    async fn add(&self, position: &mut Position, written: Box<WrittenChunk>) -> Result<(), Failure> {
        let Self { app, handle, upload, session } = self;
        let WrittenChunk { reference, mut buffered, fragment } = *written;
        let target = Target { upload: handle.id, offset: position.offset, expected_size: Some(position.end) };
        add_to_upload(&app.writes, &handle.caller, session, target, reference, &mut buffered).await?;
        let end = position.offset + u64::from(reference.chunk.size);
        // The plaintext of encrypted data does not outlive its request.
        if let Some(data) = fragment.filter(|_| buffered.required_encryption.is_none()) {
            app.fragment_cache.push(handle.id, reference.chunk, Bytes::copy_from_slice(&data));
        }
        md5::advance(app, handle, upload, position.offset..end, PlainChunk::of(reference.chunk, &buffered));
        *position = Position { offset: end, end };
        Ok(())
    }

    /// Reports a chunk that will not be added, so that it is collected.
    async fn discard(&self, reference: ChunkRef) {
        let ingest = BodyIngest::new(&self.app.writes, self.handle.caller, Arc::clone(&self.session), None);
        ingest.discard(None, vec![reference]).await;
    }
}

/// Appends a body atomically, because its digest can be verified only at its end.
///
/// # Errors
/// Returns `digest_mismatch`, or any error from the body, the volume servers or the filer.
pub(crate) async fn append_atomically(
    app: &Arc<App>,
    handle: &UploadHandle,
    upload: &Upload,
    digest: Digest,
    mut chunker: Chunker<impl ByteStream>,
) -> Result<Appended, Failure> {
    let (received_bytes, declared_length) = (upload.progress.bytes, chunker.declared_length());
    let offset = next_chunk_offset(upload, declared_length);
    // All the chunks must fit one filer command.
    let size_max = REFS_PER_ROW_MAX as u64 * FULL_CHUNK_BYTES;
    if declared_length.is_none_or(|incoming| incoming > size_max - FULL_CHUNK_BYTES) {
        let message = format!(
            "a body with a checksum needs a Content-Length of at most {} bytes",
            size_max - FULL_CHUNK_BYTES
        );
        return Err(Failure::new(ErrorCode::TooLarge, message));
    }
    let end = received_bytes + declared_length.unwrap_or_default();
    handle.caller.check_file_size(end)?;
    if offset < received_bytes {
        chunker.prepend(last_chunk(app, &handle.caller, upload).await?);
    }
    let ingest = BodyIngest {
        digest: Some(digest),
        prefix_bytes: (received_bytes - offset) as usize,
        size_max,
        ..BodyIngest::new(&app.writes, *handle, app.deps.filer.session().await?, path_of(upload))
    };
    let target = Target { upload: handle.id, offset, expected_size: Some(received_bytes) };
    let only_chunk = receive(ingest, &mut chunker, target).await?;
    md5::advance(app, handle, upload, offset..end, only_chunk);
    Ok(Appended { end, error: None })
}
