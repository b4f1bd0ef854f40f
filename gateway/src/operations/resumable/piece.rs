//! Receives one piece of an upload. A piece is the numbered body that a client sends. The HTTP API and error
//! messages call it a chunk, but it may be stored as several storage chunks.

use std::sync::Arc;

use hay_cluster_client::filer::{ChunkSource, Upload};
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::ManifestId;
use hay_common::limits::FILE_BYTES_MAX;

use super::data::{Target, add_to_upload};
use super::md5::PlainChunk;
use super::{UploadHandle, path_of};
use crate::app::App;
use crate::identity::auth::token;
use crate::transfer::ingest::body::ByteStream;
use crate::transfer::ingest::chunk::Chunker;
use crate::transfer::ingest::digest::Digest;
use crate::transfer::ingest::large::{BodyIngest, rejected_bytes};

/// Returns a piece's offset in the file and its length. The length is exact if the total size is known, and
/// otherwise a maximum.
///
/// # Errors
/// Returns `invalid_argument` if the number is out of range, and `upload_conflict` for a sequential upload.
pub(crate) fn piece_bounds(upload: &Upload, number: u64) -> Result<(u64, u64), Failure> {
    let Some(piece_bytes) = upload.piece_bytes.map(u64::from) else {
        let message = "this upload is sequential and has no numbered chunks; see docs/guides/uploads.md";
        return Err(Failure::new(ErrorCode::UploadConflict, message));
    };
    let size = upload.size.unwrap_or(FILE_BYTES_MAX);
    match number.checked_mul(piece_bytes).filter(|offset| *offset < size) {
        Some(offset) => Ok((offset, piece_bytes.min(size - offset))),
        None => Err(Failure::new(
            ErrorCode::InvalidArgument,
            format!(
                "chunk {number} is out of range: the upload has {} chunks, numbered from 0",
                size.div_ceil(piece_bytes)
            ),
        )),
    }
}

/// Checks a piece's `length` against the expected length `size_max`.
///
/// # Errors
/// Returns `invalid_argument` on a mismatch.
pub(crate) fn check_length(upload: &Upload, length: u64, size_max: u64) -> Result<(), Failure> {
    if length == size_max || (upload.size.is_none() && (1..size_max).contains(&length)) {
        return Ok(());
    }
    let message = format!("this chunk must have {size_max} bytes, but the body has {length}");
    Err(Failure::new(ErrorCode::InvalidArgument, message))
}

/// Receives a body and adds it to an upload atomically. Must run in its own task, like [`BodyIngest::run`].
/// Returns the body's only chunk, if that is still in memory.
pub(super) async fn receive(
    ingest: BodyIngest<UploadHandle>,
    chunker: &mut Chunker<impl ByteStream>,
    target: Target,
) -> Result<Option<PlainChunk>, Failure> {
    let manifest = ManifestId::from_random(ingest.writes.deps.random.u128());
    let outcome = ingest.run(manifest, chunker).await?;
    let BodyIngest { writes, caller: UploadHandle { caller, .. }, session, .. } = &ingest;
    if let Some(mut single_chunk) = outcome.single_chunk {
        let buffered = &mut single_chunk.received_chunk.chunk;
        add_to_upload(writes, caller, session, target, single_chunk.reference, buffered).await?;
        return Ok(PlainChunk::of(single_chunk.reference.chunk, buffered));
    }
    if outcome.referenced_chunks == 0 {
        return Err(Failure::new(ErrorCode::InvalidArgument, "a chunk must not be empty"));
    }
    let command = target.command(ChunkSource::Manifest(manifest));
    let added = writes.deps.filer.add_chunks(token(caller), session, command).await;
    if let Err(error) = &added {
        ingest.discard(Some((manifest, rejected_bytes(error, outcome.stored_bytes))), Vec::new()).await;
    }
    added.map(|()| None)
}

/// Receives the piece at `offset`, which has at most `size_max` bytes. Returns what [`receive`] does.
///
/// # Errors
/// Returns any error from the body, the volume servers or the filer. The upload is then unchanged.
pub(crate) async fn store(
    app: &Arc<App>,
    handle: &UploadHandle,
    upload: &Upload,
    offset: u64,
    size_max: u64,
    digest: Option<[u8; 32]>,
    mut chunker: Chunker<impl ByteStream>,
) -> Result<Option<PlainChunk>, Failure> {
    let ingest = BodyIngest {
        declared_length: chunker.declared_length(),
        digest: digest.map(Digest::Sha256),
        size_max: size_max.min(handle.caller.file_bytes_max().saturating_sub(offset)),
        ..BodyIngest::new(&app.writes, *handle, app.deps.filer.session().await?, path_of(upload))
    };
    receive(ingest, &mut chunker, Target { upload: handle.id, offset, expected_size: None }).await
}
