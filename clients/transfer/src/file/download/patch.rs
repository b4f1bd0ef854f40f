//! Makes a changed chunk from blocks of the local base and fetched bytes (docs/design/contents.md).
//!
//! A *patch* lists where each part of one chunk comes from. It is only a guess until the chunk's hash confirms it.

use std::collections::BTreeMap;
use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use futures::future::join_all;
use futures::{StreamExt, stream};
use hay_blocks::{Block, Step, cut, new_ranges, simplify};
use hay_common::hashing::content_hash;
use hay_http_client::ApiError;
use hay_transfer_types::Progress;

use super::link::{Link, unless_refused};
use crate::limits::{BLOCK_LISTS_IN_FLIGHT_MAX, PATCH_CHUNK_BYTES_MIN};
use crate::local::disk::disk_task;
use crate::plan::blocks::{BlockMatcher, Piece, reused_bytes};
use crate::plan::matcher::{Matches, PlacedChunk};
use crate::store::chunk_list::{ChunkList, LocalChunks};
use crate::store::download::DownloadError;

/// Patches, by the stored offsets of their chunks.
pub type Patches = BTreeMap<u64, Vec<Step>>;

/// Finds the patches of one file, in the order of its chunks.
pub struct Planner<'a> {
    link: &'a Link,
    list: &'a ChunkList,
    base: &'a Arc<LocalChunks>,
    matcher: BlockMatcher,
    /// False if there is nothing to search, or after an error. A gateway that declines a list is no error.
    can_match: bool,
}

impl<'a> Planner<'a> {
    pub fn new(link: &'a Link, list: &'a ChunkList, base: &'a Arc<LocalChunks>) -> Self {
        let matcher = BlockMatcher::new(unmatched_ranges(&list.chunks, &base.matches, base.size));
        let can_match = list.is_reusable && !matcher.has_stopped();
        Self { link, list, base, matcher, can_match }
    }

    /// Returns the patches for those of `chunks` that share blocks with the base.
    pub async fn plan(&mut self, chunks: &[PlacedChunk]) -> Result<Patches, ApiError> {
        let mut lists = self.fetch_lists(chunks).await?;
        let mut patches = Patches::new();
        for placed in chunks {
            if let Some(found) = self.base.matches.get(&placed.offset) {
                self.matcher.align(placed.end(), found.offset + placed.size());
            } else if let Some(blocks) = lists.remove(&placed.offset) {
                self.move_window(placed).await;
                let pieces = self.matcher.compare(placed.offset, &blocks);
                if reused_bytes(&pieces) > 0 {
                    patches.insert(placed.offset, simplify(pieces.iter().map(step)));
                }
            }
        }
        Ok(patches)
    }

    /// Returns the block lists of the changed chunks, by their offsets.
    async fn fetch_lists(&mut self, chunks: &[PlacedChunk]) -> Result<BTreeMap<u64, Vec<Block>>, ApiError> {
        let mut has_stopped = self.matcher.has_stopped();
        let mut wanted = Vec::new();
        for placed in chunks {
            if self.base.matches.contains_key(&placed.offset) {
                has_stopped = false;
            } else if !has_stopped && placed.size() >= PATCH_CHUNK_BYTES_MIN {
                wanted.push(placed.offset..placed.end());
            }
        }
        let (client, file) = (&self.link.client, self.list);
        let fetch = |range: Range<u64>| async move {
            (range.start, client.blocks(&file.path, Some(file.content.etag), range).await)
        };
        let mut responses = stream::iter(wanted).map(fetch).buffer_unordered(BLOCK_LISTS_IN_FLIGHT_MAX);
        let mut lists = BTreeMap::new();
        while self.can_match
            && let Some((offset, response)) = responses.next().await
        {
            self.can_match = response.is_ok();
            lists.extend(unless_refused(response)?.map(|list| (offset, list.value)));
        }
        Ok(lists)
    }

    /// Cuts the parts of the base that come near `placed`. A part that cannot be read matches nothing.
    async fn move_window(&mut self, placed: &PlacedChunk) {
        let tasks = self.matcher.advance(placed.offset..placed.end()).into_iter().map(|segment| {
            let base = Arc::clone(self.base);
            disk_task(move || {
                let mut data = vec![0; (segment.end - segment.start) as usize];
                base.file.read_exact_at(&mut data, segment.start).ok()?;
                Some((segment.start, cut(&data)))
            })
        });
        for (start, blocks) in join_all(tasks).await.into_iter().filter_map(|task| task.ok().flatten()) {
            self.matcher.insert(start, &blocks);
        }
    }
}

fn step(piece: &Piece) -> Step {
    let length = piece.len() as u32;
    match piece {
        Piece::Base(range) => Step::Base { offset: range.start, length },
        Piece::New(_) => Step::New { length },
    }
}

/// The ranges of the base that no entire chunk has matched, in ascending order.
fn unmatched_ranges(chunks: &[PlacedChunk], matches: &Matches, base_size: u64) -> Vec<Range<u64>> {
    let in_base = |placed: &PlacedChunk| Some((matches.get(&placed.offset)?.offset, placed.size()));
    let mut matched: Vec<(u64, u64)> = chunks.iter().filter_map(in_base).collect();
    matched.sort_unstable();
    let mut unmatched = Vec::new();
    let mut position = 0;
    for (offset, size) in matched.into_iter().chain([(base_size, 0)]) {
        if position < offset {
            unmatched.push(position..offset);
        }
        position = position.max(offset + size);
    }
    unmatched
}

/// Fetches the new bytes of a patch, and returns the verified chunk. After `None`, the whole chunk must be fetched.
pub async fn apply(
    link: &Link,
    list: &ChunkList,
    base: &Arc<LocalChunks>,
    placed: PlacedChunk,
    steps: Vec<Step>,
    progress: &Progress,
) -> Result<Option<Vec<u8>>, DownloadError> {
    let ranges = new_ranges(&steps, placed.offset);
    let read = link.client.read_ranges(&list.path, Some(list.content.etag), &ranges, &link.compression).await;
    let Some(received) = unless_refused(read)? else { return Ok(None) };
    let new_bytes = received.value.len() as u64;
    let wire_bytes = received.wire_bytes;
    let base = Arc::clone(base);
    let verified = disk_task(move || {
        assemble(&steps, &base.file, &received.value).filter(|data| content_hash(data) == placed.chunk.hash)
    });
    let Some(data) = verified.await? else { return Ok(None) };
    progress.skip(placed.size().saturating_sub(new_bytes));
    progress.advance(new_bytes);
    progress.note_compression(new_bytes.saturating_sub(wire_bytes));
    Ok(Some(data))
}

/// Returns `None` if the base has shrunk or cannot be read. Blocks.
fn assemble(steps: &[Step], base: &File, mut new_bytes: &[u8]) -> Option<Vec<u8>> {
    let mut data = vec![0; steps.iter().map(|step| step.length() as usize).sum()];
    let mut unfilled = data.as_mut_slice();
    for step in steps {
        let part = unfilled.split_off_mut(..step.length() as usize)?;
        match *step {
            Step::Base { offset, .. } => base.read_exact_at(part, offset).ok()?,
            Step::New { .. } => part.copy_from_slice(new_bytes.split_off(..part.len())?),
        }
    }
    Some(data)
}

#[cfg(test)]
mod tests {
    use hay_common::model::Chunk;

    use super::*;
    use crate::plan::matcher::Match;

    #[test]
    fn unmatched_ranges_leave_out_moved_and_overlapping_matches() {
        let chunk = Chunk { hash: content_hash(b""), size: 10 };
        let chunks = [0, 10, 20, 30].map(|offset| PlacedChunk { offset, chunk });
        let matches =
            [(0, 50), (10, 5), (30, 8)].map(|(stored, offset)| (stored, Match { offset, checksum: 0 }));
        assert_eq!(unmatched_ranges(&chunks, &matches.into(), 70), [0..5, 18..50, 60..70]);
    }
}
