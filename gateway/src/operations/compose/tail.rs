//! Decides which chunks at the end of a file an append stores again.

use hay_cluster_client::filer::ManifestQuery;
use hay_common::error::Failure;
use hay_common::model::{EntryInfo, LocatedChunk};

use super::source::as_source_changed;
use crate::app::App;
use crate::identity::auth::{Authenticated, token};
use crate::limits::{APPENDED_CHUNK_BYTES_MIN, COMPOSED_CHUNK_BYTES_MIN};
use crate::transfer::download::plan::end_of;

/// More than the small chunks that appends leave at the end of a file.
const TAIL_CHUNKS: u32 = 16;

/// Whether an append merges a chunk with all that follows it: `old_bytes` of the file, and the `added_bytes`.
///
/// Each small chunk at the end stays at least as large as all later ones together. A file thus has about ten of them
/// at most, and a byte is rewritten only when its chunk doubles.
pub(super) fn is_merged_by_append(size: u32, old_bytes: u64, added_bytes: u64) -> bool {
    let (size, full) = (u64::from(size), COMPOSED_CHUNK_BYTES_MIN as u64);
    size < full && old_bytes < full && size < (old_bytes + added_bytes).max(APPENDED_CHUNK_BYTES_MIN)
}

/// Returns the last chunks of `entry` that an append of `added_bytes` merges. Returns `None` if it merges all of them,
/// or if the file ends in too many small ones to tell.
pub(super) async fn merged_chunks(
    app: &App,
    caller: &Authenticated,
    entry: &EntryInfo,
    added_bytes: u64,
) -> Result<Option<Vec<LocatedChunk>>, Failure> {
    let Some(manifest) = entry.manifest else {
        let is_kept = u32::try_from(entry.size).is_ok_and(|size| !is_merged_by_append(size, 0, added_bytes));
        return Ok(is_kept.then(Vec::new));
    };
    let first_number = entry.chunk_count.saturating_sub(TAIL_CHUNKS);
    let query = ManifestQuery { manifest, first_number, count: TAIL_CHUNKS };
    let mut tail = app.deps.filer.call(token(caller), query).await.map_err(as_source_changed)?;
    let bytes_after = |located: &LocatedChunk| entry.size.saturating_sub(end_of(located));
    let is_merged =
        |located: &LocatedChunk| is_merged_by_append(located.chunk.size, bytes_after(located), added_bytes);
    let are_earlier_chunks_kept = |first: &LocatedChunk| match first.number {
        0 => !is_merged(first),
        _ => entry.size.saturating_sub(first.offset) >= COMPOSED_CHUNK_BYTES_MIN as u64,
    };
    if !tail.first().is_some_and(are_earlier_chunks_kept) {
        return Ok(None);
    }
    let kept_count = tail.iter().position(is_merged).unwrap_or(tail.len());
    Ok(Some(tail.split_off(kept_count)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_cost_a_small_multiple_and_leave_few_chunks() {
        for line in [100, 3_000, 200_000] {
            let (mut chunks, mut written, lines) = (Vec::<u64>::new(), 0, (8 << 20) / line);
            for _ in 0..lines {
                let is_merged =
                    |at: &usize| is_merged_by_append(chunks[*at] as u32, chunks[at + 1..].iter().sum(), line);
                let first = (0..chunks.len()).find(is_merged).unwrap_or(chunks.len());
                let merged = chunks.drain(first..).sum::<u64>() + line;
                chunks.push(merged);
                written += merged;
                assert!(chunks.iter().filter(|size| **size < COMPOSED_CHUNK_BYTES_MIN as u64).count() <= 11);
            }
            assert!(written < 16 * lines * line, "lines of {line} bytes: {written} bytes written");
        }
    }
}
