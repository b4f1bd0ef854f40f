//! The on-disk index of a volume: rows in an ordered key-value store, for servers with little memory.
//!
//! ```text
//! header row
//! key:   | volume 4 | first 8 bytes of incarnation |
//! value: | version 2 | zero 2 | volume 4 | incarnation 16 | covered 8 | garbage 8 |
//!        | needles 8 | lengths 176 * 4 | digests 256 * 8 | CRC32C 4 |
//!
//! needle row
//! key:   | volume 4 | first 8 bytes of incarnation | name hash 5 |
//! value: | length class 1 | offset / 8: 4 | ... sorted by these bytes
//! ```
//!
//! Keys and needle row values are big endian. The header row is written together with the changes that it
//! covers. Without it, the needle rows are invalid.
//!
//! `covered` is the length of the data file that the rows describe.

use hay_common::ids::{Incarnation, VolumeId};
use hay_common::limits::VOLUME_BYTES_MAX;

use crate::codec::{FieldReader, push_crc, verify_crc};
use crate::index::{Entry, Lengths, entry, locations};
use crate::{ALIGN_BYTES, Checkpoint, CheckpointError, Index, NeedleIdHash, SUPERBLOCK_BYTES, Totals};

const VERSION: u16 = 1;
const KEY_PREFIX_BYTES: usize = 12;

/// The key prefix of one incarnation of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RowKeys([u8; KEY_PREFIX_BYTES]);

impl RowKeys {
    /// Sorts after every key.
    pub const END: [u8; KEY_PREFIX_BYTES + 6] = [0xff; KEY_PREFIX_BYTES + 6];

    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        let [a, b, c, d] = volume.0.to_be_bytes();
        let [e, f, g, h, i, j, k, l, ..] = *incarnation.as_bytes();
        Self([a, b, c, d, e, f, g, h, i, j, k, l])
    }

    /// Extracts the prefix from a key.
    pub fn from_key(key: &[u8]) -> Option<Self> {
        key.first_chunk().copied().map(Self)
    }

    pub fn volume(&self) -> VolumeId {
        let [a, b, c, d, ..] = self.0;
        VolumeId(u32::from_be_bytes([a, b, c, d]))
    }

    /// The key of the header row, which sorts before the needle rows.
    pub fn header(&self) -> &[u8] {
        &self.0
    }

    /// A key that sorts after all rows of this incarnation.
    pub fn end(&self) -> Vec<u8> {
        [&self.0[..], &[0xff; 6]].concat()
    }

    /// The key of the row for a name hash.
    pub fn of(&self, name: NeedleIdHash) -> Vec<u8> {
        [&self.0[..], &[name.shard], &name.hash.to_be_bytes()].concat()
    }

    /// The key range of one shard.
    pub fn shard(&self, shard: usize) -> (Vec<u8>, Vec<u8>) {
        let from = [&self.0[..], &[shard as u8]].concat();
        let to = [&from[..], &[0xff; 5]].concat();
        (from, to)
    }

    /// Extracts the name hash from the key of a needle row.
    pub fn name(key: &[u8]) -> Option<NeedleIdHash> {
        let (_, name) = key.split_at_checked(KEY_PREFIX_BYTES)?;
        let [shard, a, b, c, d] = <[u8; 5]>::try_from(name).ok()?;
        Some(NeedleIdHash { shard, hash: u32::from_be_bytes([a, b, c, d]) })
    }
}

impl Checkpoint {
    /// Encodes the header row for an index with these totals.
    pub fn encode_row(&self, totals: &Totals) -> Vec<u8> {
        let mut out = Vec::new();
        out.extend_from_slice(&VERSION.to_le_bytes());
        out.extend_from_slice(&[0; 2]);
        out.extend_from_slice(&self.volume.0.to_le_bytes());
        out.extend_from_slice(self.incarnation.as_bytes());
        for number in [self.covered, self.garbage, totals.len as u64] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        totals.lengths.0.iter().for_each(|longest| out.extend_from_slice(&longest.to_le_bytes()));
        totals.digests.iter().for_each(|digest| out.extend_from_slice(&digest.to_le_bytes()));
        push_crc(&mut out);
        out
    }

    /// Decodes a header row, which must belong to `volume` and `incarnation`.
    pub fn decode_row(
        bytes: &[u8],
        volume: VolumeId,
        incarnation: Incarnation,
    ) -> Result<(Self, Totals), CheckpointError> {
        let body = verify_crc(bytes).ok_or(CheckpointError::Damaged)?;
        let (header, totals) = decode_fields(FieldReader(body)).unwrap_or(Err(CheckpointError::Damaged))?;
        let is_ours = header.volume == volume && header.incarnation == incarnation;
        if is_ours { Ok((header, totals)) } else { Err(CheckpointError::Foreign) }
    }
}

fn decode_fields(mut fields: FieldReader<'_>) -> Option<Result<(Checkpoint, Totals), CheckpointError>> {
    let version = fields.u16()?;
    if version != VERSION {
        return Some(Err(CheckpointError::Version(version)));
    }
    let zero = fields.u16()?;
    let volume = VolumeId(fields.u32()?);
    let incarnation = Incarnation::from_slice(fields.bytes(16)?)?;
    let (covered, garbage) = (fields.u64()?, fields.u64()?);
    let mut totals = Totals { len: usize::try_from(fields.u64()?).ok()?, ..Totals::default() };
    let mut lengths = Lengths::default();
    for longest in &mut lengths.0 {
        *longest = fields.u32()?;
    }
    for digest in &mut totals.digests {
        *digest = fields.u64()?;
    }
    totals.digest = totals.digests.iter().fold(0, |sum, digest| sum ^ digest);
    let is_valid = zero == 0
        && (SUPERBLOCK_BYTES as u64..=VOLUME_BYTES_MAX).contains(&covered)
        && covered.is_multiple_of(ALIGN_BYTES as u64)
        && lengths.are_valid();
    totals.lengths = lengths;
    is_valid.then_some(Ok((Checkpoint { volume, incarnation, covered, garbage }, totals)))
}

impl Index {
    /// Creates an empty index with the length bounds of `totals`, for loading rows.
    pub fn for_rows(totals: &Totals) -> Self {
        Self::with_lengths(totals.lengths.clone())
    }

    /// Loads the sorted rows of a whole shard. Returns false if they are invalid.
    pub fn load_rows<'a>(&mut self, shard: usize, rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> bool {
        let mut entries: Vec<Entry> = Vec::new();
        for (key, row) in rows {
            let Some(name) = RowKeys::name(key) else { return false };
            entries.extend(locations(row).map(|(class, offset_units)| entry(name.hash, class, offset_units)));
        }
        self.load(shard, &entries)
    }
}
