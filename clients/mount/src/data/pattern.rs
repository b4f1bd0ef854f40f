//! Decides how much to fetch for a read, from the reads before it. This module does no I/O.

use std::collections::VecDeque;
use std::ops::Range;

use super::limits::{BLOCK_BYTES, PIECE_RUN_BYTES_MAX, READ_AHEAD_BYTES_MAX, RECORD_BYTES_MAX, RUNS_MAX};

/// A reader is read ahead by this multiple of what it has read in sequence.
const GROWTH: u64 = 4;

/// What a read fetches if its data is not cached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fetch {
    Pieces,
    Blocks,
    Chunks,
}

/// A series of consecutive reads.
#[derive(Default)]
pub(super) struct Run {
    start: u64,
    end: u64,
    bytes: u64,
    /// The end of the last chunk that was read ahead.
    pub requested_end: u64,
}

impl Run {
    /// The bytes beyond what a reader of single records would have read. One that begins at the start of the file
    /// probably wants all of it.
    fn excess_bytes(&self) -> u64 {
        self.bytes.saturating_sub(if self.start < BLOCK_BYTES { BLOCK_BYTES } else { RECORD_BYTES_MAX })
    }

    pub fn fetch(&self) -> Fetch {
        if self.excess_bytes() > 0 {
            Fetch::Chunks
        } else if self.bytes > PIECE_RUN_BYTES_MAX
            || (self.start == 0 && self.bytes > PIECE_RUN_BYTES_MAX / 4)
        {
            Fetch::Blocks
        } else {
            Fetch::Pieces
        }
    }

    /// The offset up to which chunks are read ahead.
    pub fn horizon(&self) -> u64 {
        self.end + self.excess_bytes().saturating_mul(GROWTH).min(READ_AHEAD_BYTES_MAX)
    }
}

/// The recent runs of a file, latest first.
#[derive(Default)]
pub(super) struct Runs(VecDeque<Run>);

impl Runs {
    /// Returns the run that the read continues or starts.
    pub fn add(&mut self, read: &Range<u64>) -> Option<&mut Run> {
        // The kernel sends several reads at once, which may arrive in any order.
        let is_continued = |run: &Run| read.start.abs_diff(run.end) <= (2 * run.bytes).min(BLOCK_BYTES);
        let known = self.0.iter().position(is_continued).and_then(|index| self.0.remove(index));
        let mut run = known.unwrap_or(Run { start: read.start, ..Run::default() });
        run.end = run.end.max(read.end);
        run.bytes += read.end - read.start;
        self.0.push_front(run);
        self.0.truncate(RUNS_MAX);
        self.0.front_mut()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const READ_BYTES: u64 = 128 << 10;

    fn read(runs: &mut Runs, start: u64) -> Fetch {
        runs.add(&(start..start + READ_BYTES)).unwrap().fetch()
    }

    #[test]
    fn interleaved_readers_are_told_apart() {
        let mut runs = Runs::default();
        for step in 0..100 {
            let offset = step * READ_BYTES;
            assert_eq!(read(&mut runs, offset) == Fetch::Chunks, offset >= BLOCK_BYTES);
            assert_eq!(read(&mut runs, (1 << 30) + offset) == Fetch::Chunks, offset >= RECORD_BYTES_MAX);
            assert_eq!(read(&mut runs, (2 << 30) + 10 * offset), Fetch::Pieces);
        }
    }
}
