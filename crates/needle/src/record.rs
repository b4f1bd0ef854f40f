//! Records, which follow the superblock of a volume file at multiples of 8 bytes.
//!
//! Each record begins with a 32-byte header. Its last four bytes are the CRC32C of the first 28, seeded by
//! [`Seeds`](crate::Seeds). The flags hold the record kind.
//!
//! ```text
//! needle, kind 1
//! 0       2       4        8     24       28         32
//! | magic | flags | cookie | key | length | checksum | a checksum (4) per 64 KiB | data | zero padding |
//!
//! tombstone, kind 2: deletes the needle at the given offset of the volume
//! | magic | flags | cookie | key | offset / 8 | checksum |
//!
//! batch, kind 3: precedes the records of one group commit
//! 0       2       4         8        16      20     28
//! | magic | flags | records | synced | bytes | time | checksum |
//!
//! flags: bits 0-3 kind, bits 4-11 codec (needles), bits 12-15 zero
//! ```
//!
//! A needle has 36 bytes of overhead, plus 3.5 bytes of padding on average. Kind 4 is reserved.

use hay_common::ids::{Cookie, NeedleKey};
use hay_common::limits::NEEDLE_BYTES_MAX;

use crate::codec::{FieldReader, FieldWriter, all_zero};
use crate::{ALIGN_BYTES, SUPERBLOCK_BYTES, Seeds};

pub const HEADER_BYTES: usize = 32;
/// The largest codec number that a record can hold.
pub const CODEC_MAX: u16 = u8::MAX as u16;

/// The first byte of a record. The format version follows it.
const MAGIC: u8 = b'H';
const VERSION: u8 = 2;

const KIND_NEEDLE: u16 = 1;
const KIND_TOMBSTONE: u16 = 2;
const KIND_BATCH: u16 = 3;

const _: () =
    assert!(HEADER_BYTES.is_multiple_of(ALIGN_BYTES) && SUPERBLOCK_BYTES.is_multiple_of(ALIGN_BYTES));
// The average overhead of a needle (header, one block checksum, 0 to 7 bytes of padding) is at most 40 bytes.
const _: () = assert!(2 * (HEADER_BYTES + 4) + ALIGN_BYTES - 1 <= 2 * 40);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleHeader {
    /// With `cookie`, the needle's name.
    pub key: NeedleKey,
    pub cookie: Cookie,
    /// The encoding of the data, which this crate does not interpret. At most [`CODEC_MAX`].
    pub codec: u8,
    /// Data length in bytes.
    pub length: u32,
}

/// The record that precedes the records of one group commit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Batch {
    /// All bytes below this offset were durable before the batch was written, so damage there is not a torn
    /// write.
    pub synced: u64,
    /// The number of records that follow in this batch.
    pub records: u32,
    /// Their total size.
    pub bytes: u32,
    /// When the batch was written, in milliseconds since 1970 by the server's clock. After compaction, when
    /// its newest record was written.
    pub time_ms: u64,
}

/// The first 32 bytes of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Header {
    /// Block checksums and data follow.
    Needle(NeedleHeader),
    /// Deletes a needle.
    Tombstone {
        key: NeedleKey,
        cookie: Cookie,
        /// The offset of the needle in the volume, which distinguishes two needles with the same name.
        offset: u64,
    },
    Batch(Batch),
}

/// Why 32 bytes are not a valid header.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum HeaderError {
    /// All bytes are zero, as in unwritten space.
    #[error("nothing but zeros")]
    Zeros,
    /// The first byte is not the record magic.
    #[error("no record begins there")]
    Magic,
    #[error("the header's checksum does not match")]
    Checksum,
    /// The checksum matches, but the version or kind is unknown to this program.
    #[error("record version {version}, flags {flags:#06x} are unknown to this program")]
    Unknown { version: u8, flags: u16 },
    /// The checksum matches, but a field has an impossible value.
    #[error("the header's fields contradict one another")]
    InvalidFields,
}

impl Header {
    /// Size of the whole record in bytes.
    pub fn record_len(&self) -> u64 {
        match self {
            Self::Needle(needle) => crate::record_len(needle.length),
            Self::Tombstone { .. } | Self::Batch(_) => HEADER_BYTES as u64,
        }
    }

    /// Encodes the header for a record at `offset`, which is part of the checksum.
    pub fn encode(&self, seeds: Seeds, offset: u64) -> [u8; HEADER_BYTES] {
        let mut body = [0; HEADER_BYTES - 4];
        self.write_fields(FieldWriter(&mut body));
        let mut out = [0; HEADER_BYTES];
        let mut writer = FieldWriter(&mut out);
        writer.put(&body);
        writer.put(&seeds.header(offset, &body).to_le_bytes());
        out
    }

    /// Writes every field except the checksum.
    fn write_fields(&self, mut out: FieldWriter<'_>) {
        out.put(&[MAGIC, VERSION]);
        match self {
            Self::Needle(needle) => {
                let flags = KIND_NEEDLE | u16::from(needle.codec) << 4;
                out.put(&flags.to_le_bytes());
                write_name(out, needle.key, needle.cookie, needle.length);
            }
            Self::Tombstone { key, cookie, offset } => {
                out.put(&KIND_TOMBSTONE.to_le_bytes());
                write_name(out, *key, *cookie, (offset / ALIGN_BYTES as u64) as u32);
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

    /// Decodes the header at `offset`. Also returns its checksum, which is needed to verify the block
    /// checksums.
    #[inline]
    pub fn decode(bytes: &[u8; HEADER_BYTES], seeds: Seeds, offset: u64) -> Result<(Self, u32), HeaderError> {
        let mut fields = FieldReader(bytes);
        match fields.u8() {
            Some(MAGIC) => {}
            _ if all_zero(bytes) => return Err(HeaderError::Zeros),
            _ => return Err(HeaderError::Magic),
        }
        let (Some(body), Some(checksum)) = (bytes.first_chunk(), bytes.last_chunk()) else {
            return Err(HeaderError::InvalidFields);
        };
        let checksum = u32::from_le_bytes(*checksum);
        if seeds.header(offset, body) != checksum {
            return Err(HeaderError::Checksum);
        }
        let header = Self::decode_fields(fields, offset).unwrap_or(Err(HeaderError::InvalidFields))?;
        Ok((header, checksum))
    }

    fn decode_fields(mut fields: FieldReader<'_>, offset: u64) -> Option<Result<Self, HeaderError>> {
        let version = fields.u8()?;
        let flags = fields.u16()?;
        let unknown = Some(Err(HeaderError::Unknown { version, flags }));
        if version != VERSION {
            return unknown;
        }
        let validated =
            |header, is_valid: bool| Some(is_valid.then_some(header).ok_or(HeaderError::InvalidFields));
        match (flags & 0xf, u8::try_from(flags >> 4)) {
            (KIND_NEEDLE, Ok(codec)) => {
                let (cookie, key, length) = read_name(&mut fields)?;
                let needle = NeedleHeader { key, cookie, codec, length };
                validated(Self::Needle(needle), length as usize <= NEEDLE_BYTES_MAX)
            }
            (KIND_TOMBSTONE, Ok(0)) => {
                let (cookie, key, offset_units) = read_name(&mut fields)?;
                let offset = u64::from(offset_units) * ALIGN_BYTES as u64;
                validated(Self::Tombstone { key, cookie, offset }, offset >= SUPERBLOCK_BYTES as u64)
            }
            (KIND_BATCH, Ok(0)) => {
                let (records, synced, bytes) = (fields.u32()?, fields.u64()?, fields.u32()?);
                let batch = Batch { records, synced, bytes, time_ms: fields.u64()? };
                validated(Self::Batch(batch), synced <= offset)
            }
            _ => unknown,
        }
    }
}

fn write_name(mut out: FieldWriter<'_>, key: NeedleKey, cookie: Cookie, last_field: u32) {
    out.put(&cookie.0.to_le_bytes());
    out.put(&key.0.to_be_bytes());
    out.put(&last_field.to_le_bytes());
}

fn read_name(fields: &mut FieldReader<'_>) -> Option<(Cookie, NeedleKey, u32)> {
    Some((Cookie(fields.u32()?), NeedleKey(fields.u128_be()?), fields.u32()?))
}
