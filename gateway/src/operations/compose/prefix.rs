//! Finds out whether a new file starts with all of an old one. Only the new bytes are read, and compared with the hashes
//! of the old chunks.
//!
//! A growing log would leave a whole copy in the trash of a mirror's target for each line. The mirror cannot repeat the
//! append, because a retry would duplicate bytes, and the boundaries could differ from the source's. Instead, the
//! gateway recognises a delta that only appends, and the filer then omits the trash item. Versions and snapshots are
//! kept as for any write.
//!
//! The new file must be longer than the old one, which the caller must be able to read. Leading parts that keep the old
//! chunks in place need no comparison. The gateway hashes the following new bytes, and compares them with the hashes of
//! the remaining old chunks, if these have at most 16 MiB. The commit fails if the old file has changed meanwhile, and
//! the gateway starts again.
//!
//! A batch write gets the same comparison if it has an ETag in `if_none_match`, as the mirror's overwrites do. Other
//! writes do not pay for the lookup.

use std::sync::Arc;

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::hashing::ContentHasher;
use hay_common::manifest;

use super::source::{ByteSource, ChunkIterator, Segment, SourceRange};
use crate::app::App;
use crate::operations::resumable::data::next_part;
use crate::tasks::task_failed;

/// Whether `segments` start with the bytes that `old` has from `offset` on. If `offset` is inside a chunk, the answer is no.
pub(crate) async fn starts_with(
    app: &App,
    segments: &[Segment],
    old: &Arc<ByteSource>,
    offset: u64,
) -> Result<bool, Failure> {
    if offset == old.size {
        return Ok(true);
    }
    let tail = SourceRange { source: Arc::clone(old), start: offset, end: old.size, is_extended: false };
    let mut old_chunks = Vec::new();
    let mut chunks = ChunkIterator::begin(app, &tail).await?;
    while let Some(located) = chunks.next().await? {
        if located.offset < offset {
            return Ok(false);
        }
        old_chunks.push(located.chunk);
    }
    let mut hasher = ContentHasher::with_chunk_sizes(old_chunks.iter().map(|chunk| chunk.size).collect());
    let mut unread_bytes = old.size.saturating_sub(offset);
    for segment in segments {
        let length = segment.size().min(unread_bytes);
        hasher = match segment {
            Segment::SourceRange(range) => {
                hash_range(app, &SourceRange { end: range.start + length, ..range.clone() }, hasher).await?
            }
            Segment::Bytes(bytes) => hash(bytes.slice(..length as usize), hasher).await?,
            Segment::Zeros(_) => return Ok(false),
        };
        unread_bytes -= length;
        if unread_bytes == 0 {
            return Ok(hasher.finish() == manifest::content_hash(&old_chunks));
        }
    }
    Ok(false)
}

async fn hash_range(
    app: &App,
    range: &SourceRange,
    mut hasher: ContentHasher,
) -> Result<ContentHasher, Failure> {
    let mut chunks = ChunkIterator::begin(app, range).await?;
    while let Some(located) = chunks.next().await? {
        let mut reader = range.reader(app, located);
        while let Some(part) = next_part(&mut reader).await? {
            hasher = hash(part, hasher).await?;
        }
    }
    Ok(hasher)
}

async fn hash(bytes: Bytes, mut hasher: ContentHasher) -> Result<ContentHasher, Failure> {
    let hashed = tokio::task::spawn_blocking(move || {
        hasher.push(&bytes);
        hasher
    });
    hashed.await.map_err(|_| task_failed())
}
