//! How far a volume has been read through to see whether it is still whole, and what was found: a small file beside it,
//! replaced atomically. Without it nothing is lost but the work: the volume is read from its beginning again.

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

/// The scrub of a volume.
///
/// ```text
/// 0       8         10     12       16            32   40      48
/// | magic | version | zero | volume | incarnation | at | ended | offset / 8 of each damaged record (4) ... | CRC32C |
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scrub {
    /// Which volume.
    pub volume: VolumeId,
    /// Which writing of it: what is said of another one is of no use.
    pub incarnation: Incarnation,
    /// In the pass that is under way all below was read, and a record begins here; 0: none is under way.
    pub at: u64,
    /// When the last pass came to the end, in milliseconds since 1970; 0: none did.
    pub ended_ms: u64,
    /// Where the records of live needles begin that are damaged, the first so many; 0 is the superblock.
    pub damaged: BTreeSet<u64>,
}

/// Why such a file can't be used.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ScrubError {
    /// Another kind of file.
    #[error("it does not say how a volume was read through")]
    NotAScrub,
    /// A version that this program does not know.
    #[error("its format version is {0}, this program knows version {VERSION} only")]
    Version(u16),
    /// The checksum, or a field, does not fit.
    #[error("it is damaged")]
    Damaged,
    /// Of another volume, or another writing of it.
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
    /// Of a volume that nobody has read through.
    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        Self { volume, incarnation, at: 0, ended_ms: 0, damaged: BTreeSet::new() }
    }

    /// Takes in what was found in `range`: there these live needles are damaged, and no others any more. Whether that is news.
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

    /// As it stands on disk.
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

    /// Reads a whole file, which must be of `volume` and `incarnation`.
    ///
    /// # Errors
    /// Another kind of file, another version, damage and another file's are told apart.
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
