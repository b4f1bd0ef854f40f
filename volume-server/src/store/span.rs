//! Byte ranges of a needle's data.

use std::fmt;

use hay_needle::BLOCK_BYTES;

/// A range of a needle's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Span {
    /// From this offset to the end.
    From(u32),
    /// An offset and a length. The whole range must exist.
    Exact(u32, u32),
}

impl Span {
    /// The needle's whole data.
    pub const ALL: Self = Self::From(0);

    /// Upper bound on the span's length in a needle of at most `length_max` bytes.
    pub fn bytes_max(self, length_max: u32) -> usize {
        match self {
            Self::From(start) => length_max.saturating_sub(start) as usize,
            Self::Exact(_, bytes) => bytes.min(length_max) as usize,
        }
    }

    /// The size of the blocks that contain the span, in a needle of at most `length_max` bytes.
    pub(super) fn blocks_bytes(self, length_max: u32) -> usize {
        let (start, end) = match self {
            Self::From(start) => (start, length_max),
            Self::Exact(start, bytes) => (start, start.saturating_add(bytes).min(length_max)),
        };
        let start = start as usize / BLOCK_BYTES * BLOCK_BYTES;
        (end as usize).next_multiple_of(BLOCK_BYTES).saturating_sub(start)
    }

    /// Whether to fetch the whole record, which takes a single read.
    pub(super) fn reads_whole_record(self, length_max: u32) -> bool {
        length_max as usize <= BLOCK_BYTES || self.bytes_max(length_max) >= length_max as usize / 2
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::From(start) => write!(f, "offset {start}"),
            Self::Exact(start, bytes) => write!(f, "the range of {bytes} bytes at offset {start}"),
        }
    }
}
