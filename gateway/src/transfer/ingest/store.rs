//! Hashes a single chunk and stores it in a volume.

use bytes::Bytes;
use hay_cluster_client::filer::ChunkRef;
use hay_cluster_client::filer::s3::StagedChunk;
use hay_cluster_client::writer::APPEND_RETRY;
use hay_common::error::{ErrorCode, Failure};
use hay_common::hashing::Sha256;
use hay_common::ids::{ContentHash, CopyId};
use hay_common::limits::CHUNK_BYTES_MAX;
use hay_common::model::{Chunk, Copy, CopyState, Location};
use hay_common::staged::StagedData;

use super::path::WritePath;
use super::uploader::{Destination, Uploader};
use super::verify::may_reuse;
use super::write::Policy;
use crate::encryption::format::ciphertext_bytes;
use crate::memory::chunk::BufferedChunk;

/// Larger chunks are hashed on the blocking pool. Hashing 64 KiB takes about 40 µs, as does the handoff.
const HASH_INLINE_BYTES_MAX: usize = 64 << 10;

/// SHA-256 of a chunk.
pub(crate) async fn hash_of(buffered: &BufferedChunk) -> Result<ContentHash, Failure> {
    if let Some(hash) = buffered.known_hash {
        return Ok(hash);
    }
    let data = &buffered.data;
    if data.len() <= HASH_INLINE_BYTES_MAX {
        return Ok(ContentHash(Sha256::digest(data)));
    }
    let data = data.clone();
    let hashed = tokio::task::spawn_blocking(move || ContentHash(Sha256::digest(&data))).await;
    hashed.map_err(|_| Failure::new(ErrorCode::Internal, "the task that hashes a chunk failed"))
}

/// Describes `data` as a chunk.
///
/// # Errors
/// Returns `internal` if it exceeds the chunk size, which is a bug in the caller.
pub(crate) fn chunk_of(hash: ContentHash, data: &Bytes) -> Result<Chunk, Failure> {
    match u32::try_from(data.len()) {
        Ok(size) if data.len() <= CHUNK_BYTES_MAX => Ok(Chunk { hash, size }),
        _ => Err(Failure::new(
            ErrorCode::Internal,
            format!("a chunk of {} bytes exceeds the maximum chunk size", data.len()),
        )),
    }
}

/// Returns a reference to the tenant's existing copy of the chunk if that is intact, or else appends a new copy.
///
/// # Errors
/// Returns `quota_exceeded` before anything is appended, `key_unavailable` if the existing copy cannot be
/// decrypted, or the error of the last append attempt.
pub(crate) async fn reuse_or_append(
    writes: &WritePath,
    uploader: &impl Uploader,
    chunk: Chunk,
    destination: Destination<'_>,
    buffered: &mut BufferedChunk,
) -> Result<ChunkRef, Failure> {
    // Only the tenant's own rows are consulted, so neither responses nor timing reveal what other tenants
    // store.
    let found = uploader.find_owned(writes, chunk.hash, destination).await?;
    buffered.required_encryption = found.required_encryption.map(Box::new);
    let existing = found.copies.first().filter(|_| uploader.caller().may_deduplicate());
    let has_sent = uploader.has_sent(&chunk.hash);
    if existing.is_some() || has_sent {
        // Verify that the stored copy can be decrypted, because the client may delete its own copy once this
        // write succeeds.
        for existing_secret in &found.required_secrets {
            writes.secrets.unwrap_cached(existing_secret).await?;
        }
    }
    let is_reusable = match existing {
        Some(copy) if !has_sent => may_reuse(writes, &chunk.hash, copy).await,
        _ => has_sent,
    };
    if is_reusable {
        writes.meters.deduplicated_chunks.increment(1);
        return Ok(ChunkRef { chunk, new_copy: None });
    }
    append(writes, chunk, buffered).await
}

/// Compresses and encrypts a chunk as needed, and appends it to a writable volume.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn append(
    writes: &WritePath,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
) -> Result<ChunkRef, Failure> {
    encode(writes, &chunk, buffered).await?;
    let (codec, stored_bytes) = (buffered.codec, buffered.data.len() as u32);
    let stored = writes.writer.store(codec.needle_key(&chunk.hash), codec, buffered.data.clone()).await?;
    writes.meters.appended_chunks.increment(1);
    writes.meters.content_bytes.increment(u64::from(chunk.size));
    writes.meters.stored_bytes.increment(u64::from(stored_bytes));
    writes.meters.hedges.increment(u64::from(stored.hedges));
    let copy = Copy {
        id: CopyId::from_random(writes.deps.random.u128()),
        location: Location::Volume { volume: stored.volume, cookie: stored.cookie },
        codec,
        stored_bytes,
        state: CopyState::Live,
    };
    Ok(ChunkRef { chunk, new_copy: Some(copy) })
}

/// Handles `copy_gone`: if the filer refused one of the new `copies` because its volume was abandoned, makes the next
/// appends use other volumes. The lease may list that volume for as long as the masters cannot be reached.
pub(crate) async fn avoid_abandoned(writes: &WritePath, copies: &[Copy]) {
    let volume_of = |copy: &Copy| match copy.location {
        Location::Volume { volume, .. } => Some(volume),
        Location::Staged { .. } | Location::Offsite(_) => None,
    };
    let volumes: Vec<_> = copies.iter().filter_map(volume_of).collect();
    if volumes.is_empty() {
        return;
    }
    // Without an answer, no volume is avoided.
    for volume in Box::pin(writes.deps.filer.fenced_among(volumes)).await.unwrap_or_default() {
        writes.writer.avoid(volume);
    }
}

/// Runs `commit` with a reference to a stored chunk. If its copy has disappeared, appends the chunk again and
/// retries.
///
/// # Errors
/// Returns the error of the last attempt.
pub(crate) async fn commit_reference<T, F>(
    writes: &WritePath,
    mut reference: ChunkRef,
    buffered: &mut BufferedChunk,
    commit: impl Fn(ChunkRef) -> F,
) -> Result<T, Failure>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut attempt = 0;
    loop {
        attempt += 1;
        let missing_copy = match commit(reference).await {
            Err(failure) if failure.code == ErrorCode::CopyGone => failure,
            result => return result,
        };
        avoid_abandoned(writes, reference.new_copy.as_slice()).await;
        let Some(pause) = APPEND_RETRY.pause(attempt, writes.deps.random.as_ref()) else {
            return Err(missing_copy);
        };
        tokio::time::sleep(pause).await;
        reference = append(writes, reference.chunk, buffered).await?;
    }
}

/// Encodes a chunk so that a command can carry it, if `policy` allows that.
///
/// # Errors
/// As [`encode`].
pub(crate) async fn encode_staged(
    writes: &WritePath,
    chunk: Chunk,
    buffered: &mut BufferedChunk,
    policy: &Policy,
) -> Result<Option<StagedChunk>, Failure> {
    let bytes = chunk.size as usize;
    let stored_bytes_max = if policy.encryption.is_some() { ciphertext_bytes(bytes) } else { bytes };
    buffered.required_encryption.clone_from(&policy.encryption);
    if bytes == 0 || stored_bytes_max > policy.stage_bytes_max as usize {
        return Ok(None);
    }
    encode(writes, &chunk, buffered).await?;
    Ok(Some(StagedChunk {
        chunk,
        copy: CopyId::from_random(writes.deps.random.u128()),
        codec: buffered.codec,
        data: StagedData::new(buffered.data.clone()),
        staged_bytes_max: 0,
    }))
}

/// Compresses and encrypts a chunk for storage.
///
/// # Errors
/// Returns `key_unavailable` if encryption is required and the gateway has no master key.
pub(crate) async fn encode(
    writes: &WritePath,
    chunk: &Chunk,
    buffered: &mut BufferedChunk,
) -> Result<(), Failure> {
    writes.chunk_codec.compress(buffered).await;
    writes.chunk_codec.encrypt(&writes.secrets, &chunk.hash, buffered).await
}
