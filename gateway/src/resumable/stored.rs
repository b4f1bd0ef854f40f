//! Adds stored chunks to an upload, and reads its data back.

use std::sync::Arc;

use bytes::Bytes;
use hay_client::filer::{Arrived, ChunkRef, Session, TakeChunks, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::UploadId;
use hay_common::limits::REFS_PER_ROW_MAX;
use hay_common::model::LocatedChunk;
use tokio::sync::mpsc;

use super::{CHUNK, Ongoing, manifest_of};
use crate::app::{App, token};
use crate::auth::Authenticated;
use crate::download::needle::{Reader, Source};
use crate::download::plan::Wanted;
use crate::ingest::body::BodyFault;
use crate::ingest::chunk::FullChunk;
use crate::ingest::digest::{Digest, WholeDigest};
use crate::ingest::store::relied_on;
use crate::memory::buffer::{BufferLoss, ChunkBuffer};
use crate::memory::downloads::tied;

/// The position in an upload at which chunks are added.
#[derive(Debug, Clone, Copy)]
pub(super) struct Target {
    pub(super) upload: UploadId,
    /// Offset in the file.
    pub(super) offset: u64,
    /// For a sequential upload, the size that it must currently have.
    pub(super) behind: Option<u64>,
}

impl Target {
    pub(super) fn take(self, chunks: Arrived) -> TakeChunks {
        TakeChunks { upload: self.upload, offset: self.offset, behind: self.behind, chunks }
    }
}

/// Adds a stored chunk to an upload. If its copy has disappeared, appends the chunk again and retries.
///
/// # Errors
/// Returns the error of the last attempt.
pub(super) async fn give(
    app: &App,
    (caller, session): (&Authenticated, &Arc<Session>),
    target: Target,
    stored: (ChunkRef, &mut FullChunk),
) -> Result<(), Failure> {
    let give = |reference| {
        let take = target.take(Arrived::Here(vec![reference]));
        app.deps.filer.take_chunks(token(caller), session, take)
    };
    relied_on(app, stored, give).await
}

/// Returns an upload's data as a download source.
pub(crate) fn source_of(upload: &Upload) -> Source {
    Source { path: String::new(), content_hash: None, manifest: Some(manifest_of(upload)) }
}

/// Returns a reader for one whole chunk of an upload.
pub(super) fn reader<'a>(
    app: &'a App,
    caller: &'a Authenticated,
    source: &'a Source,
    located: LocatedChunk,
) -> Reader<'a> {
    let end = located.chunk.size;
    Reader::new(app, caller, source, Wanted { located, start: 0, end })
}

/// Reads the next part. It is charged to the download budget until it is dropped.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn next_part(app: &App, reader: &mut Reader<'_>) -> Result<Option<Bytes>, Failure> {
    if reader.left() == 0 {
        return Ok(None);
    }
    let room = app.downloads.room(reader.room_bytes()).await;
    Ok(reader.next().await?.map(|part| tied(part, room)))
}

/// Sends all of an upload's data to `parts` in file order, and stops early if the receiver is dropped.
///
/// Set `anew` if the data will be stored again. Parts are then copied, so that a task waiting for upload
/// memory holds no download memory. Each chunk's hash is also verified before its last part is sent, because
/// corrupt data would otherwise get a valid new hash.
///
/// # Errors
/// Returns `upload_conflict` if the upload changed, `unavailable` during shutdown, `corrupt`, or any error
/// from the filer or the volume servers.
pub(super) async fn read_all(
    app: &App,
    (at, upload): (&Ongoing, &Upload),
    parts: &mpsc::Sender<Bytes>,
    anew: bool,
) -> Result<(), Failure> {
    let source = source_of(upload);
    let (mut number, count) = (0, u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX));
    while number < upload.seen.chunks {
        let page =
            app.deps.filer.read_manifest(token(&at.caller), manifest_of(upload), number, count).await?;
        let Some(last) = page.last() else {
            return Err(Failure::new(ErrorCode::UploadConflict, "the upload changed while it was read"));
        };
        number = last.number + 1;
        for located in page {
            if app.is_stopping() {
                let text = "the server is being stopped: complete the upload once more";
                return Err(Failure::new(ErrorCode::Unavailable, text));
            }
            let hash = located.chunk.hash;
            let mut reader = reader(app, &at.caller, &source, located);
            let mut digest = anew.then(|| WholeDigest::new(Digest::Wanted));
            while let Some(mut part) = next_part(app, &mut reader).await? {
                if let Some(mut so_far) = digest.take() {
                    part = Bytes::copy_from_slice(&part);
                    so_far.update(part.clone()).await?;
                    if reader.left() > 0 {
                        digest = Some(so_far);
                    } else if so_far.check().await? != Some(hash) {
                        let text = format!("chunk {hash} was read with other bytes: complete it once more");
                        return Err(Failure::new(ErrorCode::Corrupt, text));
                    }
                }
                if parts.send(part).await.is_err() {
                    return Ok(());
                }
            }
        }
    }
    Ok(())
}

/// Reads the pieces of a sequential upload's partial last chunk into one buffer.
///
/// # Errors
/// Fails if there is no memory for the chunk or it cannot be read.
pub(super) async fn last_chunk(
    app: &App,
    caller: &Authenticated,
    upload: &Upload,
) -> Result<ChunkBuffer, Failure> {
    let (full, bytes) = (upload.seen.bytes / CHUNK, (upload.seen.bytes % CHUNK) as usize);
    let mut buffer = ChunkBuffer::new(&app.uploads);
    // Reserve everything first, because a task that holds download memory must never wait for upload memory.
    buffer.reserve(bytes).await.map_err(no_room)?;
    let count = u32::try_from(REFS_PER_ROW_MAX).unwrap_or(u32::MAX);
    let first = u32::try_from(full).unwrap_or(u32::MAX);
    let parts = app.deps.filer.read_manifest(token(caller), manifest_of(upload), first, count).await?;
    let source = source_of(upload);
    for located in parts {
        let mut reader = reader(app, caller, &source, located);
        while let Some(mut part) = next_part(app, &mut reader).await? {
            buffer.take(&mut part, bytes, None).await.map_err(no_room)?;
        }
    }
    match buffer.len() == bytes {
        true => Ok(buffer),
        false => Err(Failure::new(ErrorCode::UploadConflict, "somebody else goes on with the upload")),
    }
}

/// Converts the loss of a buffer into the client's error.
pub(crate) fn no_room(loss: BufferLoss) -> Failure {
    match loss {
        BufferLoss::AsideLost => BodyFault::AsideLost.into(),
        BufferLoss::Evicted | BufferLoss::NoRoom => BodyFault::NoRoom.into(),
    }
}
