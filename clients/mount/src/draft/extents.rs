//! Tracks where each byte of a draft is, and plans what to send. This module does no I/O.

use std::ops::Range;

use rangemap::{RangeMap, RangeSet};
use serde::{Deserialize, Serialize};

use crate::limits::{CHUNK_BYTES, DIRTY_RANGES_MAX, PARTS_MAX, SPILL_KEPT_BYTES};

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// The same offset of the stored version, or of the source of a copy.
    Stored,
    Zeros,
    /// The same offset of the spill file.
    Unsent,
    /// The upload, at the offset plus `shift`, modulo 2^64. Also the spill file, unless discarded.
    Sent {
        shift: u64,
    },
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Extent {
    pub range: Range<u64>,
    pub source: Source,
}

impl Extent {
    pub fn size(&self) -> u64 {
        self.range.end - self.range.start
    }

    pub fn in_upload(&self) -> Option<Range<u64>> {
        let Source::Sent { shift } = self.source else { return None };
        Some(self.range.start.wrapping_add(shift)..self.range.end.wrapping_add(shift))
    }
}

#[derive(Clone, Default)]
pub struct Extents {
    /// Covers `0..size` without gaps.
    sources: RangeMap<u64, Source>,
    /// Sent ranges that the spill file no longer has.
    discarded: RangeSet<u64>,
    size: u64,
    /// Only data beyond this offset is streamed, so that rewriting a region does not grow the upload.
    sent_end: u64,
}

impl Extents {
    pub fn new(stored_size: u64) -> Self {
        let mut extents = Self::default();
        extents.set(0..stored_size, Source::Stored);
        extents
    }

    fn set(&mut self, range: Range<u64>, source: Source) {
        if !range.is_empty() {
            self.size = self.size.max(range.end);
            self.discarded.remove(range.clone());
            self.sources.insert(range, source);
        }
    }

    pub fn size(&self) -> u64 {
        self.size
    }

    pub fn count(&self) -> usize {
        self.sources.len()
    }

    pub fn write(&mut self, range: Range<u64>) {
        self.set(self.size..range.start, Source::Zeros);
        self.set(range, Source::Unsent);
    }

    /// Adds a stored range at the end.
    pub fn copy(&mut self, range: Range<u64>) {
        self.set(range, Source::Stored);
    }

    pub fn resize(&mut self, size: u64) {
        self.set(self.size..size, Source::Zeros);
        self.sources.remove(size..u64::MAX);
        self.discarded.remove(size..u64::MAX);
        self.size = size;
    }

    pub fn within(&self, range: Range<u64>) -> Vec<Extent> {
        let clipped = self.sources.overlapping(&range).map(|(found, source)| Extent {
            range: found.start.max(range.start)..found.end.min(range.end),
            source: *source,
        });
        clipped.filter(|extent| !extent.range.is_empty()).collect()
    }

    pub fn all(&self) -> Vec<Extent> {
        self.within(0..self.size)
    }

    fn ranges_of(&self, wanted: Source) -> impl Iterator<Item = Range<u64>> {
        self.sources.iter().filter(move |(_, source)| **source == wanted).map(|(range, _)| range.clone())
    }

    pub fn stored(&self) -> Vec<Range<u64>> {
        self.ranges_of(Source::Stored).collect()
    }

    /// Whether the draft is a stored version of `stored_size` bytes, followed only by unsent ones.
    pub fn extends(&self, stored_size: u64) -> bool {
        let mut expected = Self::new(stored_size);
        expected.write(stored_size..self.size);
        self.size > stored_size && self.sources == expected.sources
    }

    /// The extents for a later process, which relies on the upload only for discarded data.
    pub fn to_saved(&self) -> Vec<Extent> {
        let mut extents = self.all();
        for extent in
            extents.iter_mut().filter(|extent| extent.in_upload().is_some() && !self.has_discarded())
        {
            extent.source = Source::Unsent;
        }
        extents
    }

    pub fn from_saved(saved: &[Extent]) -> Self {
        let mut extents = Self::default();
        for extent in saved.iter().filter(|extent| !extent.range.is_empty()) {
            extents.set(extent.range.clone(), extent.source);
            if extent.in_upload().is_some() {
                extents.discarded.insert(extent.range.clone());
            }
        }
        extents
    }

    pub fn has_discarded(&self) -> bool {
        !self.discarded.is_empty()
    }

    pub fn is_discarded(&self, range: &Range<u64>) -> bool {
        self.discarded.overlaps(range)
    }

    /// Whether to commit before the next write. Discarded ranges cannot be merged into fewer parts later.
    pub fn is_too_fragmented(&self) -> bool {
        self.count() > if self.has_discarded() { PARTS_MAX - 16 } else { DIRTY_RANGES_MAX }
    }

    /// The next chunk to stream for a sequential writer that has reached `offset`.
    pub fn full_chunk_before(&self, offset: u64) -> Option<Range<u64>> {
        let (range, source) = self.sources.get_key_value(&offset.checked_sub(1)?)?;
        let start = range.start.max(self.sent_end);
        let is_full = *source == Source::Unsent && start + CHUNK_BYTES <= offset;
        (is_full && self.count() < PARTS_MAX / 2).then_some(start..start + CHUNK_BYTES)
    }

    /// The first unsent ranges, up to a chunk in all.
    pub fn next_unsent(&self) -> Vec<Range<u64>> {
        let mut room = CHUNK_BYTES;
        let fitting = self.ranges_of(Source::Unsent).map_while(|range| {
            let size = room.min(range.end - range.start);
            room -= size;
            (size > 0).then_some(range.start..range.start + size)
        });
        fitting.collect()
    }

    /// Records that `ranges` lie end to end in the upload, from `position`.
    pub fn mark_sent(&mut self, ranges: Vec<Range<u64>>, mut position: u64) -> Vec<Extent> {
        let mut sent = Vec::new();
        for range in ranges {
            let source = Source::Sent { shift: position.wrapping_sub(range.start) };
            position += range.end - range.start;
            self.sent_end = self.sent_end.max(range.end);
            self.set(range.clone(), source);
            sent.push(Extent { range, source });
        }
        sent
    }

    /// The parts of `sent` that have not been overwritten or cut off since.
    fn unchanged(&self, sent: &[Extent]) -> Vec<Range<u64>> {
        let mut ranges = Vec::new();
        for old in sent {
            let current = self.within(old.range.clone()).into_iter();
            ranges.extend(current.filter(|new| new.source == old.source).map(|new| new.range));
        }
        ranges
    }

    pub fn mark_unsent(&mut self, sent: &[Extent]) {
        for range in self.unchanged(sent) {
            self.sent_end = self.sent_end.min(range.start);
            self.set(range, Source::Unsent);
        }
    }

    /// Returns the ranges of `sent` to free in the spill file, now that the server has them.
    pub fn discard(&mut self, sent: &[Extent]) -> Vec<Range<u64>> {
        let mut ranges = self.unchanged(sent);
        ranges.retain(|range| range.start >= SPILL_KEPT_BYTES);
        self.discarded.extend(ranges.iter().cloned());
        ranges
    }

    /// The smallest ranges to send although they need not be, so that one request can name all parts.
    pub fn gaps_to_fill(&self) -> Vec<Range<u64>> {
        if self.count() <= PARTS_MAX {
            return Vec::new();
        }
        let mut gaps = self.all();
        gaps.retain(|extent| extent.source != Source::Unsent);
        gaps.sort_by_key(|extent| (self.is_discarded(&extent.range), extent.size()));
        // The remaining gaps alternate with unsent ranges at worst.
        gaps.truncate(gaps.len().saturating_sub(PARTS_MAX / 2 - 1));
        let mut ranges: Vec<_> = gaps.into_iter().map(|extent| extent.range).collect();
        ranges.sort_by_key(|range| range.start);
        ranges
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn parts_rebuild_the_file(steps in prop::collection::vec((0..5u8, 0..200usize, 1..40usize), 0..40)) {
            let slice = |bytes: &[u8], range: Range<u64>| bytes[range.start as usize..range.end as usize].to_vec();
            let stored: Vec<u8> = (100..200).collect();
            let (mut extents, mut file) = (Extents::new(100), stored.clone());
            let (mut upload, mut sent) = (Vec::new(), Vec::new());
            for ((action, offset, size), byte) in steps.into_iter().chain([(0, 0, 0)]).zip(1u8..) {
                match action {
                    0 => {
                        sent = extents.mark_sent(extents.next_unsent(), upload.len() as u64);
                        upload.extend(sent.iter().flat_map(|extent| slice(&file, extent.range.clone())));
                    }
                    1 => extents.mark_unsent(&sent),
                    2 => {
                        extents.resize(offset as u64);
                        file.resize(offset, 0);
                    }
                    _ => {
                        extents.write(offset as u64..(offset + size) as u64);
                        file.resize(file.len().max(offset + size), 0);
                        file[offset..offset + size].fill(byte);
                    }
                }
            }
            let parts = extents.all().into_iter().flat_map(|extent| match extent.source {
                Source::Stored => slice(&stored, extent.range),
                Source::Zeros => vec![0; extent.size() as usize],
                _ => slice(&upload, extent.in_upload().unwrap()),
            });
            prop_assert_eq!(parts.collect::<Vec<u8>>(), file);
        }
    }

    #[test]
    fn scattered_writes_fit_one_request_and_keep_large_gaps() {
        let mut extents = Extents::new(1 << 30);
        for offset in (10..10_000).step_by(10) {
            extents.write(offset..offset + 1);
        }
        for gap in extents.gaps_to_fill() {
            assert!(gap.end < 10_000);
            extents.write(gap);
        }
        assert!(extents.count() <= PARTS_MAX);
    }

    #[test]
    fn data_written_while_its_chunk_is_in_flight_is_not_discarded() {
        let (mut extents, start) = (Extents::new(0), SPILL_KEPT_BYTES);
        extents.write(start..start + CHUNK_BYTES);
        let sent = extents.mark_sent(extents.next_unsent(), 0);
        extents.write(start + 1..start + 2);
        assert_eq!(extents.discard(&sent), [start..start + 1, start + 2..start + CHUNK_BYTES]);
    }
}
