//! Where the frames of a content lie, and which of them a range needs: numbers alone.

use std::ops::Range;

use super::{Damaged, FRAME_BYTES};
use crate::limits::{CHUNK_BYTES_MAX, KIB};

/// What a skippable frame of zstd begins with.
const TABLE_MAGIC: [u8; 4] = 0x184d_2a50_u32.to_le_bytes();
const TABLE_HEADER_BYTES: usize = 8;
const LENGTH_BYTES: usize = 4;

/// No frame is longer: what zstd can't compress it keeps as it is, with a few bytes about it.
const FRAME_STORED_MAX: usize = FRAME_BYTES + KIB;

fn frame_count(content_bytes: u32) -> usize {
    (content_bytes as usize).div_ceil(FRAME_BYTES)
}

/// Bytes of the table in front of the frames. A single frame needs none.
pub fn table_bytes(content_bytes: u32) -> usize {
    match frame_count(content_bytes) {
        0 | 1 => 0,
        count => TABLE_HEADER_BYTES + count * LENGTH_BYTES,
    }
}

/// Writes the table of frames of these lengths to the front of `data`. `None`: there is no frame, or no room.
pub(super) fn write_table(lengths: &[usize], data: &mut [u8]) -> Option<()> {
    if lengths.len() < 2 {
        return lengths.first().map(|_| ());
    }
    let size = (lengths.len() * LENGTH_BYTES) as u32;
    let lengths = lengths.iter().flat_map(|length| (*length as u32).to_le_bytes());
    let table = TABLE_MAGIC.into_iter().chain(size.to_le_bytes()).chain(lengths);
    let room = data.get_mut(..TABLE_HEADER_BYTES + size as usize)?;
    room.iter_mut().zip(table).for_each(|(into, byte)| *into = byte);
    Some(())
}

/// Where the frames of a content lie in the data of its needle.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Frames {
    content_bytes: u32,
    /// Where each frame begins; last, where the data end.
    bounds: Vec<u32>,
}

impl Frames {
    /// Those of the whole data of a needle.
    ///
    /// # Errors
    /// As [`Frames::parse`].
    pub fn of(data: &[u8], content_bytes: u32) -> Result<Self, Damaged> {
        let stored = u32::try_from(data.len()).map_err(|_| Damaged("they are longer than a needle"))?;
        let table = data.get(..table_bytes(content_bytes)).ok_or(Damaged("they end inside the table"))?;
        Self::parse(table, content_bytes, stored)
    }

    /// Reads the first [`table_bytes`] of the data of a needle, of which there are `stored_bytes` in all.
    ///
    /// # Errors
    /// When this can't be the table of a content of `content_bytes`.
    pub fn parse(table: &[u8], content_bytes: u32, stored_bytes: u32) -> Result<Self, Damaged> {
        if content_bytes == 0 || content_bytes as usize > CHUNK_BYTES_MAX {
            return Err(Damaged("no chunk has that size"));
        }
        if table.len() != table_bytes(content_bytes) {
            return Err(Damaged("the table has another length"));
        }
        let lengths = match table.split_at_checked(TABLE_HEADER_BYTES) {
            None => vec![stored_bytes],
            Some((header, lengths)) => {
                let size = (lengths.len() as u32).to_le_bytes();
                if !header.starts_with(&TABLE_MAGIC) || !header.ends_with(&size) {
                    return Err(Damaged("there is no table of that many frames"));
                }
                lengths.as_chunks::<LENGTH_BYTES>().0.iter().copied().map(u32::from_le_bytes).collect()
            }
        };
        let mut end = table.len() as u32;
        let mut bounds = vec![end];
        for length in lengths {
            if length as usize > FRAME_STORED_MAX {
                return Err(Damaged("a frame is longer than any can be"));
            }
            end += length;
            bounds.push(end);
        }
        if end != stored_bytes {
            return Err(Damaged("the frames are not as long as the data"));
        }
        Ok(Self { content_bytes, bounds })
    }

    /// The beginning of a range of the content: as many frames as have room in `bytes_max`, both as they are stored and
    /// decoded, but one at least.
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
                // A chunk is far from 2^32 bytes.
                let begins = (n * FRAME_BYTES) as u32;
                let ends = self.content_bytes.min(begins + FRAME_BYTES as u32);
                Frame { stored: *from..*to, content: begins..ends }
            },
        )
    }
}

/// A range of a content, and what is to be read for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// Which bytes of the needle's data.
    pub stored: Range<u32>,
    /// Which bytes of the content come of them.
    pub content: Range<u32>,
    /// The first and the last may hold more than is wanted.
    pub(super) frames: Vec<Frame>,
}

/// One frame: where it lies in the needle's data, and which bytes of the content it holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) stored: Range<u32>,
    pub(super) content: Range<u32>,
}
