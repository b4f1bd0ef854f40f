//! Appends to a sequential upload. Used by both tus and the IETF draft.
//!
//! An upload has the same chunks as any file, so its last chunk is usually partial. Each request's data
//! for that chunk is stored separately, as a *fragment*. When the chunk fills, one full chunk replaces all
//! its fragments. Small requests therefore do not each rewrite the partial chunk.

use std::sync::Arc;

use hay_cluster_client::filer::{Session, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::REFS_PER_ROW_MAX;

use super::data::{Target, add_to_upload, last_chunk};
use super::piece::receive;
use super::{FULL_CHUNK_BYTES, UploadHandle, path_of};
use crate::app::App;
use crate::memory::chunk::BufferedChunk;
use crate::transfer::ingest::body::ByteStream;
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
    let mut state = AppendState { app, handle, upload, session, offset, end: received_bytes };
    let mut unstored_chunk = None;
    loop {
        // Receive the next chunk while the previous one is being stored.
        let incoming = async { Ok::<_, Failure>(chunker.next().await) };
        let error = match tokio::try_join!(incoming, state.store(unstored_chunk.take())) {
            Ok((Ok(Some(chunk)), ())) => {
                unstored_chunk = Some(chunk);
                continue;
            }
            Ok((Ok(None), ())) => return Ok(Appended { end: state.end, error: None }),
            Ok((Err(error), ())) => {
                let partial_chunk = chunker.take_partial().await;
                state.store(partial_chunk).await.err().unwrap_or_else(|| error.into())
            }
            Err(failure) => failure,
        };
        return Ok(Appended { end: state.end, error: Some(error) });
    }
}

/// The state of an append in progress.
struct AppendState<'a> {
    app: &'a App,
    handle: &'a UploadHandle,
    upload: &'a Upload,
    session: Arc<Session>,
    /// Offset of the next chunk.
    offset: u64,
    /// Current size of the upload. Exceeds `offset` until the first chunk has replaced the partial one.
    end: u64,
}

impl AppendState<'_> {
    async fn store(&mut self, buffered: Option<BufferedChunk>) -> Result<(), Failure> {
        let Some(mut buffered) = buffered else { return Ok(()) };
        let end = self.offset + buffered.data.len() as u64;
        // The chunk may contain only bytes that were already stored.
        if end <= self.end {
            return Ok(());
        }
        self.app.meters.received_bytes.increment(end - self.end);
        let chunk = chunk_of(hash_of(&buffered).await?, &buffered.data)?;
        let destination = Destination::adding(path_of(self.upload), end - self.end);
        let reference =
            reuse_or_append(&self.app.writes, &self.handle.caller, chunk, destination, &mut buffered).await?;
        let target = Target { upload: self.handle.id, offset: self.offset, expected_size: Some(self.end) };
        add_to_upload(&self.app.writes, &self.handle.caller, &self.session, target, reference, &mut buffered)
            .await?;
        (self.offset, self.end) = (end, end);
        Ok(())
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
    if offset < received_bytes {
        chunker.prepend(last_chunk(app, &handle.caller, upload).await?);
    }
    let ingest = BodyIngest {
        digest: Some(digest),
        prefix_bytes: (received_bytes - offset) as usize,
        size_max,
        ..BodyIngest::new(&app.writes, handle.caller, app.deps.filer.session().await?, path_of(upload))
    };
    receive(ingest, &mut chunker, Target { upload: handle.id, offset, expected_size: Some(received_bytes) })
        .await?;
    Ok(Appended { end: received_bytes + declared_length.unwrap_or_default(), error: None })
}
