//! The scrub file: the progress and findings of a volume's scrub, replaced atomically. Losing it only
//! restarts the scrub from the beginning.
//!
//! A *scrub* reads a whole volume and verifies its checksums.

use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::{Incarnation, VolumeId};
use hay_common::limits::VOLUME_BYTES_MAX;

use crate::ALIGN_BYTES;
use crate::codec::{FieldReader, push_crc};
use crate::file_header::{FileHeader, FileHeaderError};
use crate::limits::DAMAGED_NEEDLES_MAX;

const MAGIC: [u8; 8] = *b"HAYSCRUB";
const VERSION: u16 = 1;

/// The contents of a scrub file.
///
/// ```text
/// 0       8         10     12       16            32   40      48
/// | magic | version | zero | volume | incarnation | at | ended | damaged | CRC32C |
/// damaged: offset / 8 of each corrupt record (4 each)
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scrub {
    pub volume: VolumeId,
    /// The incarnation of the data file. A scrub file of another incarnation is ignored.
    pub incarnation: Incarnation,
    /// The record offset up to which the current pass has read, or 0 if no pass is running.
    pub at: u64,
    /// When the last pass finished, in milliseconds since 1970, or 0 if none has.
    pub ended_ms: u64,
    /// Offsets of corrupt live needles, at most `DAMAGED_NEEDLES_MAX`. Offset 0 means the superblock.
    pub damaged: BTreeSet<u64>,
}

/// Why a scrub file is unusable.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScrubError {
    /// The magic does not match.
    #[error("not a scrub file")]
    NotAScrub,
    #[error("format version is {0}, but this release supports only version {VERSION}")]
    Version(u16),
    /// The checksum does not match, or a field is invalid.
    #[error("the file is corrupt")]
    Damaged,
    /// The file belongs to another volume or incarnation.
    #[error("the file belongs to another incarnation of the volume")]
    Foreign,
}

impl From<FileHeaderError> for ScrubError {
    fn from(error: FileHeaderError) -> Self {
        match error {
            FileHeaderError::Magic => Self::NotAScrub,
            FileHeaderError::Version(version) => Self::Version(version),
            FileHeaderError::Damaged => Self::Damaged,
        }
    }
}

impl Scrub {
    /// The initial state of a volume that has never been scrubbed.
    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        Self { volume, incarnation, at: 0, ended_ms: 0, damaged: BTreeSet::new() }
    }

    /// Replaces the corrupt offsets recorded within `range` by `damaged`. Returns whether anything changed.
    pub fn replace_damaged(&mut self, range: &Range<u64>, damaged: impl IntoIterator<Item = u64>) -> bool {
        let before = self.damaged.clone();
        self.damaged.retain(|offset| !range.contains(offset));
        for offset in damaged {
            if self.damaged.len() < DAMAGED_NEEDLES_MAX {
                self.damaged.insert(offset);
            }
        }
        self.damaged != before
    }

    pub fn encode(&self) -> Vec<u8> {
        let header = FileHeader { flags: [0; 2], volume: self.volume, incarnation: self.incarnation };
        let mut out = header.encode(MAGIC, VERSION);
        out.extend_from_slice(&self.at.to_le_bytes());
        out.extend_from_slice(&self.ended_ms.to_le_bytes());
        for offset in self.damaged.iter().take(DAMAGED_NEEDLES_MAX) {
            out.extend_from_slice(&((offset / ALIGN_BYTES as u64) as u32).to_le_bytes());
        }
        push_crc(&mut out);
        out
    }

    /// Decodes a whole file, which must belong to `volume` and `incarnation`.
    pub fn decode(bytes: &[u8], volume: VolumeId, incarnation: Incarnation) -> Result<Self, ScrubError> {
        let (header, fields) = FileHeader::decode(bytes, MAGIC, VERSION)?;
        let found = Self::decode_fields(header, fields).ok_or(ScrubError::Damaged)?;
        let is_ours = found.volume == volume && found.incarnation == incarnation;
        if is_ours { Ok(found) } else { Err(ScrubError::Foreign) }
    }

    fn decode_fields(header: FileHeader, mut fields: FieldReader<'_>) -> Option<Self> {
        let FileHeader { flags, volume, incarnation } = header;
        let (at, ended_ms) = (fields.u64()?, fields.u64()?);
        let (offsets, rest) = fields.0.as_chunks::<4>();
        let offset =
            |offset_units: &[u8; 4]| u64::from(u32::from_le_bytes(*offset_units)) * ALIGN_BYTES as u64;
        let damaged: BTreeSet<u64> = offsets.iter().map(offset).collect();
        let is_valid = flags == [0; 2]
            && rest.is_empty()
            && at <= VOLUME_BYTES_MAX
            && at.is_multiple_of(ALIGN_BYTES as u64)
            && damaged.len() == offsets.len()
            && damaged.len() <= DAMAGED_NEEDLES_MAX;
        is_valid.then_some(Self { volume, incarnation, at, ended_ms, damaged })
    }
}
