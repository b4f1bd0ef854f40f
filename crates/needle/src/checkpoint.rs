//! Checkpoints: a volume's index as of some file length, so that opening the volume replays only later
//! records.
//!
//! A checkpoint is written and read one shard at a time, to avoid buffering the whole index or locking it for
//! long. Only a shard in its mutable form can be encoded. The *packed* form, the compact read-only index of a
//! sealed volume, has dropped hash bits that a checkpoint stores.

use std::ops::Range;

use hay_common::ids::{Incarnation, VolumeId};
use hay_common::limits::VOLUME_BYTES_MAX;

use crate::codec::{FieldReader, push_crc};
use crate::file_header::{FileHeader, FileHeaderError};
use crate::index::{CLASSES, ENTRY_BYTES, Entry, Lengths, location_of};
use crate::{ALIGN_BYTES, Index, SUPERBLOCK_BYTES, Totals};

const MAGIC: [u8; 8] = *b"HAYCHKPT";
/// Version 1 was never released.
const VERSION: u16 = 2;

/// The header of a checkpoint, which identifies the data file and the length covered.
///
/// ```text
/// 0       8         10     12       16            32        40        48        752      1776
/// | magic | version | zero | volume | incarnation | covered | garbage | lengths | counts | CRC32C |
/// lengths: longest data in each of 176 classes (4 each); counts: entries in each of 256 shards (4 each)
///
/// per shard: | entries (9 each) ... | CRC32C, seeded with incarnation, volume, covered and shard number |
/// entry, big endian, sorted by these bytes: | rest of name hash (4) | length class (1) | offset / 8 (4) |
/// ```
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Checkpoint {
    pub volume: VolumeId,
    /// The incarnation of the data file. A checkpoint of another incarnation is ignored, and is not
    /// corruption.
    pub incarnation: Incarnation,
    /// All records below this file length are included, and were durable before the checkpoint was published.
    pub covered: u64,
    /// Bytes of deleted needles below `covered`.
    pub garbage: u64,
}

/// Why a checkpoint is unusable. The data file is then replayed from its first record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// The magic does not match.
    #[error("not a checkpoint file")]
    NotACheckpoint,
    #[error("format version is {0}, but this release supports only version {VERSION}")]
    Version(u16),
    /// A checksum does not match, or a field is invalid.
    #[error("the file is corrupt")]
    Damaged,
    /// The checkpoint belongs to another volume or incarnation.
    #[error("the file belongs to another incarnation of the volume")]
    Foreign,
}

impl From<FileHeaderError> for CheckpointError {
    fn from(error: FileHeaderError) -> Self {
        match error {
            FileHeaderError::Magic => Self::NotACheckpoint,
            FileHeaderError::Version(version) => Self::Version(version),
            FileHeaderError::Damaged => Self::Damaged,
        }
    }
}

/// The location of one shard in the checkpoint file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Section {
    shard: usize,
    pub range: Range<u64>,
}

impl Checkpoint {
    /// Size of the header, which precedes the sections.
    pub const HEADER_BYTES: usize = 48 + 4 * CLASSES + 4 * Index::SHARDS + 4;

    /// Size in bytes of a checkpoint with `entries` needles.
    pub fn encoded_len(entries: usize) -> u64 {
        (Self::HEADER_BYTES + entries * ENTRY_BYTES + 4 * Index::SHARDS) as u64
    }

    /// Encodes one shard and returns it with its entry count, or `None` if the shard has been converted to the
    /// read-only packed form. Omits needles at or beyond `covered`,
    /// which were appended after the checkpoint began.
    pub fn encode_section(&self, index: &Index, shard: usize) -> Option<(Vec<u8>, u32)> {
        let mut out = Vec::new();
        for entry in index.entries(shard)?.filter(|entry| offset_of(entry) < self.covered) {
            out.extend_from_slice(&entry);
        }
        let count = (out.len() / ENTRY_BYTES) as u32;
        let crc = crc32c::crc32c_append(self.seed(shard), &out);
        out.extend_from_slice(&crc.to_le_bytes());
        Some((out, count))
    }

    /// Encodes the header. `counts` holds the entry count of each section, so the sections must be encoded
    /// first.
    pub fn encode_header(&self, totals: &Totals, counts: &[u32]) -> Vec<u8> {
        let file_header = FileHeader { flags: [0; 2], volume: self.volume, incarnation: self.incarnation };
        let mut out = file_header.encode(MAGIC, VERSION);
        out.extend_from_slice(&self.covered.to_le_bytes());
        out.extend_from_slice(&self.garbage.to_le_bytes());
        for number in totals.lengths.0.iter().chain(counts) {
            out.extend_from_slice(&number.to_le_bytes());
        }
        push_crc(&mut out);
        out
    }

    /// Encodes the whole file. Returns `None` if the index has been converted to the read-only packed form.
    pub fn encode(&self, index: &Index) -> Option<Vec<u8>> {
        let (mut sections, mut counts) = (Vec::new(), Vec::with_capacity(Index::SHARDS));
        for shard in 0..Index::SHARDS {
            let (bytes, count) = self.encode_section(index, shard)?;
            sections.extend_from_slice(&bytes);
            counts.push(count);
        }
        Some([self.encode_header(index.totals(), &counts), sections].concat())
    }

    /// Decodes the first [`Checkpoint::HEADER_BYTES`] of a file of `file_len` bytes, which must belong to
    /// `volume` and `incarnation`. Returns the header, an empty index and the sections to load into it.
    pub fn decode(
        bytes: &[u8],
        file_len: u64,
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> Result<(Self, Index, Vec<Section>), CheckpointError> {
        let found = Self::decode_any(bytes, file_len)?;
        let is_ours = found.0.volume == volume && found.0.incarnation == incarnation;
        if is_ours { Ok(found) } else { Err(CheckpointError::Foreign) }
    }

    /// Like `decode`, but accepts any volume and incarnation, so it never returns `Foreign`.
    pub fn decode_any(bytes: &[u8], file_len: u64) -> Result<(Self, Index, Vec<Section>), CheckpointError> {
        let (file_header, fields) =
            FileHeader::decode(bytes.get(..Self::HEADER_BYTES).unwrap_or(bytes), MAGIC, VERSION)?;
        let (header, index, sections) =
            Self::decode_fields(file_header, fields).ok_or(CheckpointError::Damaged)?;
        if sections.last().is_none_or(|last| last.range.end != file_len) {
            return Err(CheckpointError::Damaged);
        }
        Ok((header, index, sections))
    }

    fn decode_fields(
        file_header: FileHeader,
        mut fields: FieldReader<'_>,
    ) -> Option<(Self, Index, Vec<Section>)> {
        let FileHeader { flags, volume, incarnation } = file_header;
        let (covered, garbage) = (fields.u64()?, fields.u64()?);
        let mut lengths = Lengths::default();
        for longest in &mut lengths.0 {
            *longest = fields.u32()?;
        }
        let mut end = Self::HEADER_BYTES as u64;
        let mut sections = Vec::with_capacity(Index::SHARDS);
        for shard in 0..Index::SHARDS {
            let start = end;
            end += u64::from(fields.u32()?) * ENTRY_BYTES as u64 + 4;
            sections.push(Section { shard, range: start..end });
        }
        let is_valid = flags == [0; 2]
            && (SUPERBLOCK_BYTES as u64..=VOLUME_BYTES_MAX).contains(&covered)
            && covered.is_multiple_of(ALIGN_BYTES as u64)
            // Garbage is counted by length upper bounds, which are less than twice the real length.
            && garbage <= 2 * covered
            && lengths.are_valid();
        let header = Self { volume, incarnation, covered, garbage };
        is_valid.then(|| (header, Index::with_lengths(lengths), sections))
    }

    /// Verifies the bytes of one section and loads its entries into `index`.
    pub fn load(&self, section: &Section, bytes: &[u8], index: &mut Index) -> Result<(), CheckpointError> {
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(CheckpointError::Damaged)?;
        if crc32c::crc32c_append(self.seed(section.shard), body) != u32::from_le_bytes(*crc) {
            return Err(CheckpointError::Damaged);
        }
        let (entries, rest) = body.as_chunks::<ENTRY_BYTES>();
        // The checksum matched, so an invalid entry means a bug in the writer. Reject it anyway.
        let offsets = SUPERBLOCK_BYTES as u64..self.covered;
        let is_valid = |entry: &Entry| {
            offsets.contains(&offset_of(entry)) && usize::from(location_of(entry).0) < CLASSES
        };
        let is_loaded = rest.is_empty() && entries.iter().all(is_valid) && index.load(section.shard, entries);
        if is_loaded { Ok(()) } else { Err(CheckpointError::Damaged) }
    }

    /// The seed of a section's checksum. It makes a section from another checkpoint fail verification.
    fn seed(&self, shard: usize) -> u32 {
        let seed = crc32c::crc32c(self.incarnation.as_bytes());
        let seed = crc32c::crc32c_append(seed, &self.volume.0.to_le_bytes());
        let seed = crc32c::crc32c_append(seed, &self.covered.to_le_bytes());
        crc32c::crc32c_append(seed, &(shard as u32).to_le_bytes())
    }
}

fn offset_of(entry: &Entry) -> u64 {
    u64::from(location_of(entry).1) * ALIGN_BYTES as u64
}
