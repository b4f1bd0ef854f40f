//! The record format: one log entry, plus the metadata needed to validate it after a crash.
//!
//! ```text
//!  0 magic "HyRl"      4 | 4 format u16 | 6 zero u16
//!  8 mark            u64   identifies this use of the segment file; records with another mark are stale
//! 16 index           u64 | 24 term u64 | 32 leader u64
//! 40 synced          u64   bytes of this segment that were durable before this record's write
//! 48 committed       u64   1 + the commit index known at that time; 0 if none
//! 56 length          u32   of the data | 60 CRC32C of the data u32
//! 64 CRC32C of the preceding 64 bytes u32 | 68 zero u32
//! 72 data, then zeros up to a multiple of 8
//! ```
//! Integers are little-endian. The magic, mark and header checksum keep their offsets in all future formats.

use crate::limits::LOG_RECORD_BYTES_MAX;

/// Size of the header that precedes the data.
pub(crate) const HEADER_BYTES: usize = 72;
/// Records start at offsets that are multiples of this.
pub(crate) const ALIGN: usize = 8;
const MAGIC: [u8; 4] = *b"HyRl";
const FORMAT: u16 = 1;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) mark: u64,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) synced: u64,
    pub(crate) committed: Option<u64>,
    pub(crate) length: u32,
    pub(crate) data_crc: u32,
}

/// The result of trying to parse a header at some offset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParsedHeader {
    /// A valid header in the current format.
    Header(Header),
    /// An intact header in a format that this program does not support.
    Newer(u16),
    /// No valid header.
    Invalid,
}

impl Header {
    pub(crate) fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        let mut at = 0;
        let mut put = |part: &[u8]| {
            if let Some(to) = bytes.get_mut(at..at + part.len()) {
                to.copy_from_slice(part);
            }
            at += part.len();
        };
        put(&MAGIC);
        put(&FORMAT.to_le_bytes());
        put(&[0; 2]);
        let committed = self.committed.map_or(0, |index| index.saturating_add(1));
        for number in [self.mark, self.index, self.term, self.leader, self.synced, committed] {
            put(&number.to_le_bytes());
        }
        put(&self.length.to_le_bytes());
        put(&self.data_crc.to_le_bytes());
        let crc = bytes.first_chunk::<64>().map_or(0, |covered| crc32c::crc32c(covered));
        if let Some(to) = bytes.get_mut(64..68) {
            to.copy_from_slice(&crc.to_le_bytes());
        }
        bytes
    }

    /// Parses a header at the start of `bytes`. The header must carry the segment's `mark`.
    pub(crate) fn find(bytes: &[u8], mark: u64) -> ParsedHeader {
        let Some(bytes) = bytes.first_chunk::<HEADER_BYTES>() else { return ParsedHeader::Invalid };
        if !bytes.starts_with(&MAGIC) {
            return ParsedHeader::Invalid;
        }
        let u64_at =
            |at: usize| bytes.get(at..at + 8).and_then(|b| b.try_into().ok()).map_or(0, u64::from_le_bytes);
        let u32_at =
            |at: usize| bytes.get(at..at + 4).and_then(|b| b.try_into().ok()).map_or(0, u32::from_le_bytes);
        let covered = bytes.first_chunk::<64>().map_or(0, |covered| crc32c::crc32c(covered));
        if u64_at(8) != mark || covered != u32_at(64) || u32_at(68) != 0 {
            return ParsedHeader::Invalid;
        }
        let format = (u32_at(4) & 0xffff) as u16;
        if format != FORMAT {
            return ParsedHeader::Newer(format);
        }
        let header = Header {
            mark,
            index: u64_at(16),
            term: u64_at(24),
            leader: u64_at(32),
            synced: u64_at(40),
            committed: u64_at(48).checked_sub(1),
            length: u32_at(56),
            data_crc: u32_at(60),
        };
        if header.length as usize > LOG_RECORD_BYTES_MAX || u32_at(4) >> 16 != 0 {
            return ParsedHeader::Invalid;
        }
        ParsedHeader::Header(header)
    }

    /// Whether `bytes`, which hold no valid header, start with the remains of one that carried `mark`.
    pub(crate) fn is_damaged(bytes: &[u8], mark: u64) -> bool {
        let Some(mut head) = bytes.first_chunk::<HEADER_BYTES>().copied() else { return false };
        let Some(stored) = head.get_mut(8..16) else { return false };
        if *stored == mark.to_le_bytes() {
            return true;
        }
        // Perhaps only the mark is wrong. A record from the file's previous use fails this test.
        stored.copy_from_slice(&mark.to_le_bytes());
        Self::find(&head, mark) != ParsedHeader::Invalid
    }

    /// Whether `data` matches the header's length and checksum.
    pub(crate) fn matches_data(&self, data: &[u8]) -> bool {
        data.len() == self.length as usize && crc32c::crc32c(data) == self.data_crc
    }
}

/// Size of a record with `length` bytes of data, including header and padding.
pub(crate) fn record_bytes(length: usize) -> u64 {
    (HEADER_BYTES + length).next_multiple_of(ALIGN) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    fn header() -> Header {
        Header {
            mark: 3,
            index: 70_000,
            term: 9,
            leader: 2,
            synced: 4096,
            committed: Some(69_999),
            length: 5,
            data_crc: crc32c::crc32c(b"hello"),
        }
    }

    #[test]
    fn golden_bytes() {
        let text: String = header().encode().iter().map(|b| format!("{b:02x}")).collect();
        assert_eq!(
            text,
            "4879526c0100000003000000000000007011010000000000090000000000000002000000000000000010000000000000\
             701101000000000005000000\
             4cbb719acd028fea00000000"
        );
        assert_eq!(Header::find(&header().encode(), 3), ParsedHeader::Header(header()));
        assert_eq!(Header::find(&header().encode(), 4), ParsedHeader::Invalid, "wrong mark");
    }

    #[test]
    fn bit_flips_invalidate_header() {
        let bytes = header().encode();
        for bit in 0..bytes.len() * 8 {
            let mut bad = bytes;
            bad[bit / 8] ^= 1 << (bit % 8);
            assert_ne!(Header::find(&bad, 3), ParsedHeader::Header(header()), "bit {bit}");
        }
        for cut in 0..bytes.len() {
            assert_eq!(Header::find(&bytes[..cut], 3), ParsedHeader::Invalid);
        }
    }

    #[test]
    fn newer_header_format_is_recognized() {
        let mut bytes = header().encode();
        bytes[4] = 2;
        let crc = crc32c::crc32c(&bytes[..64]);
        bytes[64..68].copy_from_slice(&crc.to_le_bytes());
        assert_eq!(Header::find(&bytes, 3), ParsedHeader::Newer(2));
        assert_eq!(Header::find(&bytes, 4), ParsedHeader::Invalid, "wrong mark");
    }

    #[test]
    fn records_are_aligned_to_eight_bytes() {
        assert_eq!(record_bytes(0), 72);
        assert_eq!(record_bytes(1), 80);
        assert_eq!(record_bytes(8), 80);
    }
}
