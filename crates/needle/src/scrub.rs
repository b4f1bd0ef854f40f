//! The scrub file: the progress and findings of a volume's scrub, replaced atomically. Losing it only
//! restarts the scrub from the beginning.

use std::collections::BTreeSet;
use std::ops::Range;

use hay_common::ids::{Incarnation, VolumeId};
use hay_common::limits::VOLUME_BYTES_MAX;

use crate::ALIGN_BYTES;
use crate::codec::{Fields, push_crc};
use crate::head::{Head, Unfit};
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
    #[error("it does not say how a volume was read through")]
    NotAScrub,
    #[error("its format version is {0}, this program knows version {VERSION} only")]
    Version(u16),
    /// The checksum does not match, or a field is invalid.
    #[error("it is damaged")]
    Damaged,
    /// The file belongs to another volume or incarnation.
    #[error("it belongs to another writing of the volume")]
    Foreign,
}

impl From<Unfit> for ScrubError {
    fn from(unfit: Unfit) -> Self {
        match unfit {
            Unfit::Kind => Self::NotAScrub,
            Unfit::Version(version) => Self::Version(version),
            Unfit::Damaged => Self::Damaged,
        }
    }
}

impl Scrub {
    /// The initial state of a volume that has never been scrubbed.
    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        Self { volume, incarnation, at: 0, ended_ms: 0, damaged: BTreeSet::new() }
    }

    /// Replaces the corrupt offsets recorded within `range` by `damaged`. Returns whether anything changed.
    pub fn found(&mut self, range: &Range<u64>, damaged: impl IntoIterator<Item = u64>) -> bool {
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
        let head = Head { own: [0; 2], volume: self.volume, incarnation: self.incarnation };
        let mut out = head.encode(MAGIC, VERSION);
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
        let (head, fields) = Head::decode(bytes, MAGIC, VERSION)?;
        let found = Self::fields(head, fields).ok_or(ScrubError::Damaged)?;
        let is_ours = found.volume == volume && found.incarnation == incarnation;
        if is_ours { Ok(found) } else { Err(ScrubError::Foreign) }
    }

    fn fields(head: Head, mut fields: Fields<'_>) -> Option<Self> {
        let Head { own, volume, incarnation } = head;
        let (at, ended_ms) = (fields.u64()?, fields.u64()?);
        let (offsets, rest) = fields.0.as_chunks::<4>();
        let offset = |unit: &[u8; 4]| u64::from(u32::from_le_bytes(*unit)) * ALIGN_BYTES as u64;
        let damaged: BTreeSet<u64> = offsets.iter().map(offset).collect();
        let fits = own == [0; 2]
            && rest.is_empty()
            && at <= VOLUME_BYTES_MAX
            && at.is_multiple_of(ALIGN_BYTES as u64)
            && damaged.len() == offsets.len()
            && damaged.len() <= DAMAGED_NEEDLES_MAX;
        fits.then_some(Self { volume, incarnation, at, ended_ms, damaged })
    }
}
