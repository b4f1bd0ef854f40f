//! Finds the blocks of a file's changed chunks in a base.
//!
//! The *target* is the file that is being made. A *segment* is a range of the base whose blocks are listed together.
//! The *window* has the segments around the position where the next chunk is expected, so memory does not grow with
//! the files.
//!
//! Uploads, downloads and copies between stores compare blocks in the same way. They list only the parts of the base
//! that no whole chunk matched, and only within 16 MiB of the position where the next changed chunk is expected. That
//! position follows each chunk's longest match, so shifts may add up to any size. After 32 MiB in which under 2%
//! matched, the comparison stops until a whole chunk matches again.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use hay_blocks::{Block, RANGE_BYTES_MAX};

use crate::limits::{BLOCK_MATCH_PERCENT_MIN, BLOCK_MISS_BYTES_MAX, BLOCK_WINDOW_BYTES};

const SEGMENT_BYTES_MAX: u64 = RANGE_BYTES_MAX as u64;

/// A part of a chunk of the target.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Piece {
    /// The base has it, at these offsets in the base.
    Base(Range<u64>),
    /// It must be transferred, and has these offsets in the target.
    New(Range<u64>),
}

impl Piece {
    #[expect(clippy::len_without_is_empty, reason = "a piece has at least one block")]
    pub fn len(&self) -> u64 {
        let (Self::Base(range) | Self::New(range)) = self;
        range.end - range.start
    }
}

pub fn reused_bytes(pieces: &[Piece]) -> u64 {
    pieces.iter().filter(|piece| matches!(piece, Piece::Base(_))).map(Piece::len).sum()
}

/// A block of the base: its hash, its length and its offset.
type Listed = ([u8; 16], u32, u64);

/// Compares the changed chunks of one file, in their order.
pub struct BlockMatcher {
    segments: Vec<Range<u64>>,
    /// The blocks of each segment in the window, by the segment's start.
    window: BTreeMap<u64, BTreeSet<Listed>>,
    /// Where the last match ended in the target.
    target_offset: u64,
    /// Where it ended in the base.
    base_offset: u64,
    /// The size of the chunks that have been compared in vain since then.
    missed_bytes: u64,
}

impl BlockMatcher {
    /// `candidates` are the ranges of the base to search. They ascend and do not overlap.
    pub fn new(candidates: impl IntoIterator<Item = Range<u64>>) -> Self {
        let mut segments: Vec<Range<u64>> = Vec::new();
        for candidate in candidates.into_iter().flat_map(split) {
            match segments.last_mut() {
                // Each boundary between segments hides the blocks around it.
                Some(last)
                    if last.end == candidate.start && candidate.end - last.start <= SEGMENT_BYTES_MAX =>
                {
                    last.end = candidate.end;
                }
                _ => segments.push(candidate),
            }
        }
        Self { segments, window: BTreeMap::new(), target_offset: 0, base_offset: 0, missed_bytes: 0 }
    }

    /// Records a match that ends at these offsets, such as that of an entire chunk. It restarts a stopped matcher.
    pub fn align(&mut self, target_offset: u64, base_offset: u64) {
        self.target_offset = target_offset;
        self.base_offset = base_offset;
        self.missed_bytes = 0;
    }

    /// Whether further comparisons are unlikely to repay their cost.
    pub fn has_stopped(&self) -> bool {
        self.segments.is_empty() || self.missed_bytes >= BLOCK_MISS_BYTES_MAX
    }

    /// Moves the window to a chunk of the target, and returns the segments that have entered it.
    pub fn advance(&mut self, chunk: Range<u64>) -> Vec<Range<u64>> {
        let expected = self.expected(chunk.start);
        // The missed bytes may have been inserted, in which case the base continues that much earlier.
        let start = expected.saturating_sub(BLOCK_WINDOW_BYTES.max(self.missed_bytes));
        let end = expected + (chunk.end - chunk.start) + BLOCK_WINDOW_BYTES;
        let first = self.segments.partition_point(|segment| segment.end <= start);
        let segments = self.segments.iter().skip(first).take_while(|segment| segment.start < end);
        let mut previous = std::mem::take(&mut self.window);
        let mut entered = Vec::new();
        for segment in segments {
            let blocks = previous.remove(&segment.start);
            if blocks.is_none() {
                entered.push(segment.clone());
            }
            self.window.insert(segment.start, blocks.unwrap_or_default());
        }
        entered
    }

    /// Supplies the blocks of a segment that [`BlockMatcher::advance`] has returned. Without them, it matches nothing.
    pub fn insert(&mut self, segment_start: u64, blocks: &[Block]) {
        let Some(listed) = self.window.get_mut(&segment_start) else { return };
        let mut offset = segment_start;
        for block in blocks {
            listed.insert((block.hash, block.length, offset));
            offset += u64::from(block.length);
        }
    }

    /// Returns the pieces of the chunk that starts at `offset` in the target and consists of `blocks`.
    pub fn compare(&mut self, offset: u64, blocks: &[Block]) -> Vec<Piece> {
        let mut pieces = Vec::new();
        let mut position = offset;
        let mut expected = self.expected(offset);
        for block in blocks {
            let length = u64::from(block.length);
            let found = self.find(block, expected);
            let piece = match found {
                Some(start) => Piece::Base(start..start + length),
                None => Piece::New(position..position + length),
            };
            append(&mut pieces, piece);
            position += length;
            expected = found.unwrap_or(expected) + length;
        }
        self.follow(offset..position, &pieces);
        pieces
    }

    /// Where the base has this offset of the target, if nothing was inserted or removed since the last match.
    fn expected(&self, target_offset: u64) -> u64 {
        (self.base_offset + target_offset).saturating_sub(self.target_offset)
    }

    /// Returns the block's nearest offset in the base, so that repetitive data becomes few pieces.
    fn find(&self, block: &Block, expected: u64) -> Option<u64> {
        let at = |offset| (block.hash, block.length, offset);
        let neighbours = self.window.values().flat_map(|listed| {
            [listed.range(at(0)..at(expected)).next_back(), listed.range(at(expected)..=at(u64::MAX)).next()]
        });
        neighbours.flatten().map(|(_, _, offset)| *offset).min_by_key(|offset| offset.abs_diff(expected))
    }

    /// Aligns the files at a chunk's longest match, or counts the chunk as missed.
    fn follow(&mut self, chunk: Range<u64>, pieces: &[Piece]) {
        let size = chunk.end - chunk.start;
        // Unrelated files may share a few blocks, such as padding.
        if reused_bytes(pieces) * 100 < size * BLOCK_MATCH_PERCENT_MIN {
            self.missed_bytes += size;
            return;
        }
        let mut end = chunk.start;
        let mut longest = 0;
        for piece in pieces {
            end += piece.len();
            if let Piece::Base(range) = piece
                && piece.len() >= longest
            {
                longest = piece.len();
                self.align(end, range.end);
            }
        }
    }
}

/// Splits a range into those that one block list can describe.
pub fn split(range: Range<u64>) -> impl Iterator<Item = Range<u64>> {
    let end = range.end;
    range.step_by(RANGE_BYTES_MAX).map(move |start| start..end.min(start + SEGMENT_BYTES_MAX))
}

fn append(pieces: &mut Vec<Piece>, piece: Piece) {
    match (pieces.last_mut(), piece) {
        (Some(Piece::Base(last)), Piece::Base(next)) | (Some(Piece::New(last)), Piece::New(next))
            if last.end == next.start =>
        {
            last.end = next.end;
        }
        (_, piece) => pieces.push(piece),
    }
}

#[cfg(test)]
mod tests;
