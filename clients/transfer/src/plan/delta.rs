//! Decides which bytes of a file are sent, and which chunks the new version has. Does no I/O.
//!
//! Each changed range is split into full chunks and a shorter *remainder*. The upload has all full chunks first, so the
//! server keeps them as they arrive. It stores only the remainders again.
//!
//! Changed ranges are not chunked by content. If the base saves less than 10%, in chunks and blocks together, the
//! client sends the whole file, whose chunks then follow the directory's policy.

use std::cmp::Reverse;
use std::ops::Range;

use hay_api::{DeltaPart, DeltaSource};
use hay_common::limits::{CDC_CHUNK_BYTES_MIN, CHUNK_BYTES_MAX, DELTA_PARTS_MAX};

use super::matcher::{Matches, PlacedChunk};

pub const CHUNK_BYTES: u64 = CHUNK_BYTES_MAX as u64;

/// Each run of reused chunks can add three parts: itself, full chunks and a remainder.
const RUNS_MAX: usize = DELTA_PARTS_MAX / 3 - 1;

/// A range of the local file, and where the server gets it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Extent {
    pub local_offset: u64,
    pub part: DeltaPart,
}

impl Extent {
    fn new(source: DeltaSource, offset: u64, local: Range<u64>) -> Self {
        Self {
            local_offset: local.start,
            part: DeltaPart { source, offset, length: local.end - local.start },
        }
    }

    pub fn local(&self) -> Range<u64> {
        self.local_offset..self.local_offset + self.part.length
    }

    pub fn is_sent(&self) -> bool {
        self.part.source == DeltaSource::Upload
    }

    pub fn is_remainder(&self) -> bool {
        self.is_sent() && self.part.length < CHUNK_BYTES
    }
}

/// Returns the extents of a local file of `size` bytes, in order.
pub fn plan(base: &[PlacedChunk], matches: &Matches, size: u64) -> Vec<Extent> {
    let mut runs = reused_runs(base, matches, size);
    runs.sort_by_key(|run| Reverse(run.part.length));
    runs.truncate(RUNS_MAX);
    runs.sort_by_key(|run| run.local_offset);
    let mut extents = Vec::new();
    let mut position = 0;
    for run in runs {
        extents.extend(changed(position..run.local_offset));
        extents.push(run);
        position = run.local_offset + run.part.length;
    }
    extents.extend(changed(position..size));

    let mut sent: Vec<_> = extents.iter_mut().filter(|extent| extent.is_sent()).collect();
    sent.sort_by_key(|extent| extent.is_remainder());
    let mut upload_bytes = 0;
    for extent in sent {
        extent.part.offset = upload_bytes;
        upload_bytes += extent.part.length;
    }
    extents
}

/// The chunks of the base that no extent reuses. A changed range most likely comes from them.
pub fn unused_chunks(base: &[PlacedChunk], extents: &[Extent]) -> Vec<Range<u64>> {
    let mut reused: Vec<_> =
        extents.iter().filter(|extent| !extent.is_sent()).map(|extent| extent.part).collect();
    reused.sort_by_key(|part| part.offset);
    let is_unused = |placed: &&PlacedChunk| {
        let index = reused.partition_point(|part| part.offset + part.length <= placed.offset);
        reused.get(index).is_none_or(|part| part.offset > placed.offset)
    };
    base.iter().filter(is_unused).map(|placed| placed.offset..placed.end()).collect()
}

fn changed(range: Range<u64>) -> impl Iterator<Item = Extent> {
    let remainder = range.end - (range.end - range.start) % CHUNK_BYTES;
    let ranges = [range.start..remainder, remainder..range.end].into_iter().filter(|range| !range.is_empty());
    ranges.map(|range| Extent::new(DeltaSource::Upload, 0, range))
}

/// Returns the ranges whose chunks are consecutive in both files. They do not overlap in the local one.
fn reused_runs(base: &[PlacedChunk], matches: &Matches, size: u64) -> Vec<Extent> {
    let mut found: Vec<_> =
        base.iter().filter_map(|placed| Some((matches.get(&placed.offset)?.offset, placed))).collect();
    found.sort_by_key(|(offset, _)| *offset);
    let mut position = 0;
    found.retain(|(offset, placed)| {
        let end = offset + placed.size();
        // An append fills up the last chunk, so that the file has the chunks of a plain upload.
        let is_extended = Some(*placed) == base.last() && placed.size() < CHUNK_BYTES && end < size;
        let is_kept = *offset >= position && end <= size && !is_extended;
        if is_kept {
            position = end;
        }
        is_kept
    });
    let runs = found.chunk_by(|(offset, one), (next_offset, next)| {
        offset + one.size() == *next_offset && one.end() == next.offset
    });
    runs.filter_map(|run| without_short_ends(run, size)).collect()
}

/// A short chunk beside a change is sent with it, so that repeated edits do not fragment the file.
fn without_short_ends(mut run: &[(u64, &PlacedChunk)], size: u64) -> Option<Extent> {
    let is_short = |placed: &PlacedChunk| placed.size() < CDC_CHUNK_BYTES_MIN as u64;
    if let [(offset, first), rest @ ..] = run
        && *offset > 0
        && is_short(first)
    {
        run = rest;
    }
    if let [rest @ .., (offset, last)] = run
        && offset + last.size() < size
        && is_short(last)
    {
        run = rest;
    }
    let (start, first) = run.first()?;
    let (last_offset, last) = run.last()?;
    Some(Extent::new(DeltaSource::Base, first.offset, *start..last_offset + last.size()))
}

#[cfg(test)]
mod tests;
