//! The frame table of a compressed chunk: maps ranges of the content to stored frames, without decoding them.
//!
//! Before allocating memory, a reader checks that the table and n frames of at most 65 KiB exactly fill the data.
//! Each must be one frame in the current zstd format, and declare and decode to the expected size. Any violation is
//! `corrupt`: the reader tries other replicas and copies, and reports the damage.

use std::ops::Range;

use super::{Damaged, FRAME_BYTES};
use crate::limits::{CHUNK_BYTES_MAX, KIB};

/// The magic number of a zstd skippable frame.
const TABLE_MAGIC: [u8; 4] = 0x184d_2a50_u32.to_le_bytes();
const TABLE_HEADER_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;

/// Maximum stored size of a frame. zstd stores incompressible data raw, with a few bytes of overhead.
const FRAME_STORED_MAX: usize = FRAME_BYTES + KIB;

fn frame_count(content_bytes: u32) -> usize {
    (content_bytes as usize).div_ceil(FRAME_BYTES)
}

/// Size of the table that precedes the frames. A single frame has no table.
pub fn table_bytes(content_bytes: u32) -> usize {
    match frame_count(content_bytes) {
        0 | 1 => 0,
        count => TABLE_HEADER_BYTES + count * LENGTH_BYTES,
    }
}

/// Writes the table for these frame lengths to the start of `data`. Returns `None` if there are no frames or
/// the table does not fit.
pub(super) fn write_table(lengths: &[usize], data: &mut [u8]) -> Option<()> {
    if lengths.len() < 2 {
        return lengths.first().map(|_| ());
    }
    let size = (lengths.len() * LENGTH_BYTES) as u32;
    let lengths = lengths.iter().flat_map(|length| (*length as u32).to_le_bytes());
    let table = TABLE_MAGIC.into_iter().chain(size.to_le_bytes()).chain(lengths);
    let target = data.get_mut(..TABLE_HEADER_BYTES + size as usize)?;
    target.iter_mut().zip(table).for_each(|(into, byte)| *into = byte);
    Some(())
}

/// The positions of a content's frames within its needle's data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frames {
    content_bytes: u32,
    /// The start offset of each frame, followed by the end of the data.
    bounds: Vec<u32>,
}

impl Frames {
    /// Parses the table from a needle's complete data.
    ///
    /// # Errors
    /// See [`Frames::parse`].
    pub fn of(data: &[u8], content_bytes: u32) -> Result<Self, Damaged> {
        let stored = u32::try_from(data.len()).map_err(|_| Damaged("the data is longer than a needle"))?;
        let table = data.get(..table_bytes(content_bytes)).ok_or(Damaged("truncated frame table"))?;
        Self::parse(table, content_bytes, stored)
    }

    /// Parses the first [`table_bytes`] of a needle's data, whose total length is `stored_bytes`.
    ///
    /// # Errors
    /// Fails if `table` is not a valid table for a content of `content_bytes`.
    pub fn parse(table: &[u8], content_bytes: u32, stored_bytes: u32) -> Result<Self, Damaged> {
        if content_bytes == 0 || content_bytes as usize > CHUNK_BYTES_MAX {
            return Err(Damaged("invalid content size"));
        }
        if table.len() != table_bytes(content_bytes) {
            return Err(Damaged("wrong frame table length"));
        }
        let lengths = match table.split_at_checked(TABLE_HEADER_BYTES) {
            None => vec![stored_bytes],
            Some((header, lengths)) => {
                let size = (lengths.len() as u32).to_le_bytes();
                if !header.starts_with(&TABLE_MAGIC) || !header.ends_with(&size) {
                    return Err(Damaged("invalid frame table header"));
                }
                lengths.as_chunks::<LENGTH_BYTES>().0.iter().copied().map(u32::from_le_bytes).collect()
            }
        };
        let mut end = table.len() as u32;
        let mut bounds = vec![end];
        for length in lengths {
            if length as usize > FRAME_STORED_MAX {
                return Err(Damaged("a frame exceeds the maximum size"));
            }
            end += length;
            bounds.push(end);
        }
        if end != stored_bytes {
            return Err(Damaged("the frame lengths do not add up to the data length"));
        }
        Ok(Self { content_bytes, bounds })
    }

    /// Plans the read of as much of `range` as fits in `bytes_max` of memory. Each frame needs its stored
    /// plus its decoded size. The plan covers at least one frame, even if that exceeds the limit.
    pub fn part(&self, range: Range<u32>, bytes_max: usize) -> Part {
        let end = range.end.min(self.content_bytes);
        let mut part = Part { stored: 0..0, content: range.start..range.start, frames: Vec::new() };
        let mut bytes = 0;
        for frame in self.frames_from(range.start as usize / FRAME_BYTES) {
            bytes += frame.stored.len() + frame.content.len();
            if part.content.end >= end || (bytes > bytes_max && !part.frames.is_empty()) {
                break;
            }
            if part.frames.is_empty() {
                part.stored.start = frame.stored.start;
            }
            part.stored.end = frame.stored.end;
            part.content.end = frame.content.end.min(end);
            part.frames.push(frame);
        }
        part
    }

    fn frames_from(&self, first: usize) -> impl Iterator<Item = Frame> {
        self.bounds.iter().zip(self.bounds.iter().skip(1)).enumerate().skip(first).map(
            move |(n, (from, to))| {
                // Cannot overflow: a chunk is far smaller than 2^32 bytes.
                let start = (n * FRAME_BYTES) as u32;
                let end = self.content_bytes.min(start + FRAME_BYTES as u32);
                Frame { stored: *from..*to, content: start..end }
            },
        )
    }
}

/// A range of a content, and the stored bytes needed to decode it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The range to read from the needle's data.
    pub stored: Range<u32>,
    /// The range of the content that those bytes yield.
    pub content: Range<u32>,
    /// The first and last frame may extend beyond `content`.
    pub(super) frames: Vec<Frame>,
}

/// One frame's range in the needle's data, and the range of the content that it holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) stored: Range<u32>,
    pub(super) content: Range<u32>,
}
