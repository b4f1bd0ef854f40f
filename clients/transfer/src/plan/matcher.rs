//! Finds the chunks of a stored file in a local file. All I/O is passed in.
//!
//! A *shift* is a chunk's local offset minus its stored one. Chunks are hashed at the last shift that matched. After a
//! difference, samples of later chunks, their *anchors*, are searched for at growing intervals.
//!
//! For an upload and for a download, the client works as follows:
//!
//! 1. It fetches the chunk list, and verifies it against the ETag.
//! 2. It hashes the local bytes of each chunk at the last shift that matched, starting with zero.
//! 3. After a mismatch, it fetches the anchors of later chunks, with eight concurrent range requests. These chunks lie
//!    at growing intervals, so an unrelated file costs few requests.
//! 4. It looks for an anchor at the last shift, at the shift that aligns the files' ends, and then at least 8 MiB to
//!    each side. SHA-256 confirms a candidate. The search stops after two candidates, because repetitive data has many.
//! 5. After a match, it tries the new shift backwards until three chunks in a row differ, and continues with step 2.
//!
//! On one side, the search also covers the difference in size that is still unexplained, which finds large insertions
//! and removals. These longer searches read at most one file's size in all.
//!
//! Anchors follow an insertion even in a file with fixed chunks, and need no stored signatures. Clients cannot compute
//! content-defined boundaries instead, because these depend on a secret that most tenants have in common, and that the
//! server therefore does not hand out.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::ops::Range;

use crc32c::crc32c_append;
use hay_common::hashing::Sha256;
use hay_common::model::Chunk;
use memchr::memmem::Finder;

use crate::limits::{
    ANCHOR_BYTES, ANCHOR_CANDIDATES_MAX, ANCHOR_SEARCH_BYTES_MIN, ANCHORS_PER_FETCH, MATCH_MISSES_MAX,
};

/// Bytes of the local file that are hashed or searched at a time. They fit a CPU's cache.
const BLOCK_BYTES: u64 = 256 << 10;

/// A chunk with its offset in the stored file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PlacedChunk {
    pub offset: u64,
    pub chunk: Chunk,
}

impl PlacedChunk {
    pub fn size(&self) -> u64 {
        self.chunk.size.into()
    }

    pub fn end(&self) -> u64 {
        self.offset + self.size()
    }

    /// The stored range of the anchor. The hash chooses it, because all chunks may start with padding or a header.
    fn anchor(&self) -> Range<u64> {
        let [a, b, c, d, ..] = self.chunk.hash.0;
        let positions = self.size().saturating_sub(ANCHOR_BYTES) + 1;
        let start = self.offset + u64::from(u32::from_be_bytes([a, b, c, d])) % positions;
        start..start + ANCHOR_BYTES
    }
}

/// Where the local file has a chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Match {
    pub offset: u64,
    /// The CRC-32C of the bytes that were hashed. It detects a later change without hashing them again.
    pub checksum: u32,
}

/// The matches, by the stored offsets of their chunks.
pub type Matches = BTreeMap<u64, Match>;

/// The two files.
pub trait Sides {
    fn read_local(&mut self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;

    fn read_stored(&mut self, ranges: &[Range<u64>]) -> io::Result<Vec<Vec<u8>>>;

    /// Reports progress.
    fn matched(&mut self, bytes: u64);
}

pub fn find_chunks(chunks: &[PlacedChunk], local_size: u64, sides: &mut dyn Sides) -> io::Result<Matches> {
    let stored_size = chunks.last().map_or(0, PlacedChunk::end);
    let mut matcher = Matcher {
        sides,
        local_size,
        shift: 0,
        far_search_bytes: local_size.max(stored_size),
        end_shift: shift_between(stored_size, local_size),
        matches: Matches::new(),
        misses: BTreeSet::new(),
        anchors: BTreeMap::new(),
        buffer: Vec::new(),
    };
    let mut rest = chunks;
    while let Some(next) = rest.first() {
        let examined =
            if matcher.try_shift(next, matcher.shift)? { 1 } else { matcher.pass_difference(rest)? };
        rest = rest.get(examined..).unwrap_or_default();
    }
    Ok(matcher.matches)
}

/// Returns the match if the bytes that `read` returns from `offset` on are `chunk`.
pub fn compare_at(
    chunk: &Chunk,
    offset: u64,
    mut read: impl FnMut(u64, &mut [u8]) -> io::Result<()>,
) -> io::Result<Option<Match>> {
    let end = offset + u64::from(chunk.size);
    let mut hasher = Sha256::new();
    let mut checksum = 0;
    let mut buffer = Vec::new();
    for start in (offset..end).step_by(BLOCK_BYTES as usize) {
        buffer.resize(BLOCK_BYTES.min(end - start) as usize, 0);
        read(start, &mut buffer)?;
        hasher.update(&buffer);
        checksum = crc32c_append(checksum, &buffer);
    }
    Ok((hasher.finalize() == chunk.hash.0).then_some(Match { offset, checksum }))
}

fn shift_between(stored: u64, local: u64) -> i64 {
    local.wrapping_sub(stored).cast_signed()
}

/// The chunks to look for after a difference, as distances from it. Their number grows with the logarithm of `count`, so
/// an unrelated file costs little. The last chunk is always among them.
fn probes(count: usize) -> impl Iterator<Item = usize> {
    let last = count.saturating_sub(1);
    let distances = std::iter::successors(Some(1), |distance| Some(distance + 1 + distance / 4));
    distances.take_while(move |distance| *distance < last).chain([last])
}

/// The offsets of the blocks to search, outwards from `expected`. An edit may account for all of the `growth` that is
/// still unexplained, so the search goes that much further on one side.
fn search_order(expected: u64, radius: u64, growth: i64) -> impl Iterator<Item = u64> {
    let middle = expected / BLOCK_BYTES;
    let steps = |growth: i64| (radius + growth.max(0).unsigned_abs()) / BLOCK_BYTES;
    let forward_steps = steps(growth);
    let backward_steps = steps(-growth).min(middle);
    let blocks = (0..=forward_steps.max(backward_steps)).flat_map(move |step| {
        [
            (step <= forward_steps).then_some(middle + step),
            middle.checked_sub(step + 1).filter(|_| step <= backward_steps),
        ]
    });
    blocks.flatten().map(|block| block * BLOCK_BYTES)
}

struct Matcher<'s> {
    sides: &'s mut dyn Sides,
    local_size: u64,
    shift: i64,
    /// The shift after the last edit, however much was inserted or removed.
    end_shift: i64,
    /// How much more may be searched outside the windows. It is one pass over the larger file.
    far_search_bytes: u64,
    matches: Matches,
    /// The stored offsets and shifts that have been hashed in vain.
    misses: BTreeSet<(u64, i64)>,
    /// By stored offset.
    anchors: BTreeMap<u64, Vec<u8>>,
    buffer: Vec<u8>,
}

impl Matcher<'_> {
    /// The chunk's local offset at `shift`, if the file is long enough.
    fn position(&self, placed: &PlacedChunk, shift: i64) -> Option<u64> {
        placed.offset.checked_add_signed(shift).filter(|offset| offset + placed.size() <= self.local_size)
    }

    /// Records a match if the chunk is at `shift`.
    fn try_shift(&mut self, placed: &PlacedChunk, shift: i64) -> io::Result<bool> {
        let is_new = !self.misses.contains(&(placed.offset, shift));
        let Some(offset) = self.position(placed, shift).filter(|_| is_new) else { return Ok(false) };
        let Some(found) =
            compare_at(&placed.chunk, offset, |offset, buffer| self.sides.read_local(offset, buffer))?
        else {
            self.misses.insert((placed.offset, shift));
            return Ok(false);
        };
        self.matches.insert(placed.offset, found);
        self.sides.matched(placed.size());
        self.shift = shift;
        Ok(true)
    }

    /// Finds a match after the first of `chunks`, which differs. Returns the number of chunks up to and including it.
    fn pass_difference(&mut self, chunks: &[PlacedChunk]) -> io::Result<usize> {
        let start = chunks.first().map_or(0, |first| first.offset);
        self.anchors = self.anchors.split_off(&start);
        self.misses = self.misses.split_off(&(start, i64::MIN));
        let probes = probes(chunks.len()).filter_map(|index| Some((index, chunks.get(index)?)));
        let probes: Vec<_> = probes.filter(|(_, placed)| placed.size() <= self.local_size).collect();
        for (number, (index, placed)) in probes.iter().enumerate() {
            // The windows grow as the intervals do, so together they cover the file about once.
            let radius = ANCHOR_SEARCH_BYTES_MIN.max((placed.offset - start) / 8);
            let is_found = if placed.size() < ANCHOR_BYTES {
                self.try_shift(placed, self.end_shift)?
            } else {
                let anchor = self.anchor(placed, probes.iter().skip(number).map(|(_, placed)| *placed))?;
                self.locate(placed, &anchor, radius)?
            };
            if is_found {
                self.match_backwards(chunks.get(..*index).unwrap_or_default())?;
                return Ok(index + 1);
            }
        }
        Ok(chunks.len())
    }

    /// Returns a chunk's anchor. If it must be fetched, so are those of the `upcoming` chunks, of which it is the first.
    fn anchor<'c>(
        &mut self,
        placed: &PlacedChunk,
        upcoming: impl Iterator<Item = &'c PlacedChunk>,
    ) -> io::Result<Vec<u8>> {
        if !self.anchors.contains_key(&placed.anchor().start) {
            let missing = upcoming.take(ANCHORS_PER_FETCH).filter(|next| {
                next.size() >= ANCHOR_BYTES && !self.anchors.contains_key(&next.anchor().start)
            });
            let ranges: Vec<_> = missing.map(PlacedChunk::anchor).collect();
            let fetched = self.sides.read_stored(&ranges)?;
            self.anchors.extend(ranges.iter().map(|range| range.start).zip(fetched));
        }
        Ok(self.anchors.remove(&placed.anchor().start).unwrap_or_default())
    }

    /// Looks for a chunk at the likely shifts, and then outwards from the current one.
    fn locate(&mut self, placed: &PlacedChunk, anchor: &[u8], radius: u64) -> io::Result<bool> {
        let stored = placed.anchor().start;
        for shift in [self.shift, self.end_shift] {
            if let Some(offset) = self.position(placed, shift)
                && self.read(offset + (stored - placed.offset), ANCHOR_BYTES)? == anchor
                && self.try_shift(placed, shift)?
            {
                return Ok(true);
            }
        }
        // A run of zeros says nothing about a position.
        if anchor.iter().all(|byte| Some(byte) == anchor.first()) {
            return Ok(false);
        }
        let finder = Finder::new(anchor);
        let expected = stored.saturating_add_signed(self.shift);
        let mut candidates_left = ANCHOR_CANDIDATES_MAX;
        for start in search_order(expected, radius, self.end_shift - self.shift) {
            if start.abs_diff(expected) > radius + 2 * BLOCK_BYTES {
                let Some(left) = self.far_search_bytes.checked_sub(BLOCK_BYTES) else { break };
                self.far_search_bytes = left;
            }
            let block = self.read(start, BLOCK_BYTES + ANCHOR_BYTES - 1)?;
            let candidates: Vec<usize> = finder.find_iter(block).take(candidates_left).collect();
            candidates_left -= candidates.len();
            for candidate in candidates {
                if self.try_shift(placed, shift_between(stored, start + candidate as u64))? {
                    return Ok(true);
                }
            }
            if candidates_left == 0 {
                break;
            }
        }
        Ok(false)
    }

    /// Tries the new shift on the chunks that the search has passed.
    fn match_backwards(&mut self, passed: &[PlacedChunk]) -> io::Result<()> {
        let mut misses = 0;
        for placed in passed.iter().rev() {
            misses = if self.try_shift(placed, self.shift)? { 0 } else { misses + 1 };
            if misses == MATCH_MISSES_MAX {
                break;
            }
        }
        Ok(())
    }

    /// Reads up to `length` local bytes.
    fn read(&mut self, offset: u64, length: u64) -> io::Result<&[u8]> {
        self.buffer.resize(length.min(self.local_size.saturating_sub(offset)) as usize, 0);
        if !self.buffer.is_empty() {
            self.sides.read_local(offset, &mut self.buffer)?;
        }
        Ok(&self.buffer)
    }
}

#[cfg(test)]
mod tests;
