//! Records: what stands in a volume file after its superblock, each at a multiple of 8 bytes.
//!
//! Every record begins with 32 bytes whose last four are the header's checksum, CRC32C seeded by
//! [`Seeds`](crate::Seeds) over the 28 before it. The kind stands in the flags.
//!
//! ```text
//! needle, kind 1
//! 0       2       4        8     24       28         32
//! | magic | flags | cookie | key | length | checksum | a sum (4) for each 64 KiB of data ... | data ... | zeros to a multiple of 8 |
//!
//! tombstone, kind 2: the needle at that offset of the volume is deleted
//! | magic | flags | cookie | key | offset / 8 | checksum |
//!
//! batch, kind 3: in front of the records of one group-committed write
//! 0       2       4         8        16      20     28
//! | magic | flags | records | synced | bytes | time | checksum |
//!
//! flags: bits 0-3 kind, bits 4-11 codec (needles), bits 12-15 zero
//! ```
//!
//! A needle costs 36 bytes and 3.5 of padding on average. Kind 4 is kept.

use hay_common::ids::{Cookie, NeedleKey};
use hay_common::limits::NEEDLE_BYTES_MAX;

use crate::codec::{Fields, Room, all_zero};
use crate::{ALIGN_BYTES, SUPERBLOCK_BYTES, Seeds};

/// Bytes of every header.
pub const HEADER_BYTES: usize = 32;
/// The largest codec number that a record can hold.
pub const CODEC_MAX: u16 = u8::MAX as u16;

/// 'H', and the version of the record format.
const MAGIC: u8 = b'H';
const VERSION: u8 = 2;

const KIND_NEEDLE: u16 = 1;
const KIND_TOMBSTONE: u16 = 2;
const KIND_BATCH: u16 = 3;

const _: () =
    assert!(HEADER_BYTES.is_multiple_of(ALIGN_BYTES) && SUPERBLOCK_BYTES.is_multiple_of(ALIGN_BYTES));
// At most 40 bytes a needle on average: header, one sum, and a padding of 0 to 7.
const _: () = assert!(2 * (HEADER_BYTES + 4) + ALIGN_BYTES - 1 <= 2 * 40);

/// The header of a needle.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleHeader {
    /// First half of its identity.
    pub key: NeedleKey,
    /// Second half.
    pub cookie: Cookie,
    /// How the data relate to the content; opaque here. At most [`CODEC_MAX`].
    pub codec: u8,
    /// Bytes of data.
    pub length: u32,
}

/// The record in front of one group-committed write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// All bytes of the file below this were on disk before the batch was written: damage there is no torn write.
    pub synced: u64,
    /// Records that follow and belong to it.
    pub records: u32,
    /// Their bytes.
    pub bytes: u32,
    /// When it was written, by the server's clock, in milliseconds since 1970. After compaction: when the youngest of its
    /// records was.
    pub time_ms: u64,
}

/// The first 32 bytes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// Sums and data follow.
    Needle(NeedleHeader),
    /// A needle is deleted.
    Tombstone {
        /// First half of its identity.
        key: NeedleKey,
        /// Second half.
        cookie: Cookie,
        /// Where its record begins in the volume: of two needles that have one identity, one is meant.
        offset: u64,
    },
    /// A batch begins.
    Batch(Batch),
}

/// Why 32 bytes are no header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// Nothing was written there.
    #[error("nothing but zeros")]
    Zeros,
    /// Other bytes than a record begins with.
    #[error("no record begins there")]
    Magic,
    /// The checksum does not fit.
    #[error("the header's checksum does not match")]
    Checksum,
    /// Whole, but a version or kind that this program does not know.
    #[error("record version {version}, flags {flags:#06x} are unknown to this program")]
    Unknown {
        /// Version byte.
        version: u8,
        /// Flags.
        flags: u16,
    },
    /// Whole, but with values that no writer gives.
    #[error("the header's fields contradict one another")]
    Fields,
}

impl Header {
    /// Bytes of the whole record.
    pub fn record_len(&self) -> u64 {
        match self {
            Self::Needle(needle) => crate::record_len(needle.length),
            Self::Tombstone { .. } | Self::Batch(_) => HEADER_BYTES as u64,
        }
    }

    /// As it stands at `offset`.
    pub fn encode(&self, seeds: Seeds, offset: u64) -> [u8; HEADER_BYTES] {
        let mut body = [0; HEADER_BYTES - 4];
        self.fill(Room(&mut body));
        let mut out = [0; HEADER_BYTES];
        let mut room = Room(&mut out);
        room.put(&body);
        room.put(&seeds.header(offset, &body).to_le_bytes());
        out
    }

    /// Writes all but the checksum.
    fn fill(&self, mut out: Room<'_>) {
        out.put(&[MAGIC, VERSION]);
        match self {
            Self::Needle(needle) => {
                let flags = KIND_NEEDLE | u16::from(needle.codec) << 4;
                out.put(&flags.to_le_bytes());
                identity(out, needle.key, needle.cookie, needle.length);
            }
            Self::Tombstone { key, cookie, offset } => {
                out.put(&KIND_TOMBSTONE.to_le_bytes());
                identity(out, *key, *cookie, (offset / ALIGN_BYTES as u64) as u32);
            }
            Self::Batch(batch) => {
                out.put(&KIND_BATCH.to_le_bytes());
                out.put(&batch.records.to_le_bytes());
                out.put(&batch.synced.to_le_bytes());
                out.put(&batch.bytes.to_le_bytes());
                out.put(&batch.time_ms.to_le_bytes());
            }
        }
    }

    /// Reads the header at `offset`; also gives its checksum, on which the sums of the data rest.
    ///
    /// # Errors
    /// Never-written space, foreign bytes, damage and unknown versions are told apart.
    #[inline]
    pub fn decode(bytes: &[u8; HEADER_BYTES], seeds: Seeds, offset: u64) -> Result<(Self, u32), HeaderError> {
        let mut fields = Fields(bytes);
        match fields.u8() {
            Some(MAGIC) => {}
            _ if all_zero(bytes) => return Err(HeaderError::Zeros),
            _ => return Err(HeaderError::Magic),
        }
        let (Some(body), Some(checksum)) = (bytes.first_chunk(), bytes.last_chunk()) else {
            return Err(HeaderError::Fields);
        };
        let checksum = u32::from_le_bytes(*checksum);
        if seeds.header(offset, body) != checksum {
            return Err(HeaderError::Checksum);
        }
        let header = Self::fields(fields, offset).unwrap_or(Err(HeaderError::Fields))?;
        Ok((header, checksum))
    }

    fn fields(mut fields: Fields<'_>, offset: u64) -> Option<Result<Self, HeaderError>> {
        let version = fields.u8()?;
        let flags = fields.u16()?;
        let unknown = Some(Err(HeaderError::Unknown { version, flags }));
        if version != VERSION {
            return unknown;
        }
        let fitting = |header, fits: bool| Some(fits.then_some(header).ok_or(HeaderError::Fields));
        match (flags & 0xf, u8::try_from(flags >> 4)) {
            (KIND_NEEDLE, Ok(codec)) => {
                let (cookie, key, length) = identity_of(&mut fields)?;
                let needle = NeedleHeader { key, cookie, codec, length };
                fitting(Self::Needle(needle), length as usize <= NEEDLE_BYTES_MAX)
            }
            (KIND_TOMBSTONE, Ok(0)) => {
                let (cookie, key, unit) = identity_of(&mut fields)?;
                let offset = u64::from(unit) * ALIGN_BYTES as u64;
                fitting(Self::Tombstone { key, cookie, offset }, offset >= SUPERBLOCK_BYTES as u64)
            }
            (KIND_BATCH, Ok(0)) => {
                let (records, synced, bytes) = (fields.u32()?, fields.u64()?, fields.u32()?);
                let batch = Batch { records, synced, bytes, time_ms: fields.u64()? };
                fitting(Self::Batch(batch), synced <= offset)
            }
            _ => unknown,
        }
    }
}

fn identity(mut out: Room<'_>, key: NeedleKey, cookie: Cookie, last: u32) {
    out.put(&cookie.0.to_le_bytes());
    out.put(&key.0.to_be_bytes());
    out.put(&last.to_le_bytes());
}

fn identity_of(fields: &mut Fields<'_>) -> Option<(Cookie, NeedleKey, u32)> {
    Some((Cookie(fields.u32()?), NeedleKey(fields.u128_be()?), fields.u32()?))
}
