//! Block checksums: one per 64 KiB of a needle's data, stored before the data. A range of a large needle can
//! be verified without reading the rest, and checksums computed earlier can be reused.

use std::sync::LazyLock;

use crc32c::{crc32c, crc32c_append};
use hay_common::limits::NEEDLE_BYTES_MAX;

use crate::{ALIGN_BYTES, HEADER_BYTES};

/// The size of a checksummed block. A needle's last block may be shorter.
pub const BLOCK_BYTES: usize = 64 << 10;

const CHECKSUM_BYTES: usize = 4;

/// Maximum size of a header with its block checksums.
pub const PREFIX_BYTES_MAX: usize = prefix_len(NEEDLE_BYTES_MAX as u32);

/// Size of the header and block checksums of a needle with `length` bytes of data.
pub const fn prefix_len(length: u32) -> usize {
    HEADER_BYTES + (length as usize).div_ceil(BLOCK_BYTES) * CHECKSUM_BYTES
}

/// Size of the whole record, including padding, of a needle with `length` bytes of data.
pub const fn record_len(length: u32) -> u64 {
    (prefix_len(length) as u64 + length as u64).next_multiple_of(ALIGN_BYTES as u64)
}

/// The stored checksum of block `n`: its CRC32C mixed with the header checksum, so that the blocks of another
/// needle fail verification.
fn stored(header_checksum: u32, n: u32, crc: u32) -> u32 {
    crc ^ header_checksum.wrapping_add(n)
}

/// Block checksums, computed incrementally.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BlockChecksums {
    /// The CRC32C of each block before the last.
    blocks: Vec<u32>,
    /// The running CRC32C of the last block, which has `last_len` bytes so far.
    last: u32,
    last_len: usize,
}

impl BlockChecksums {
    /// Checksums the concatenation of `parts`.
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut checksums = Self::default();
        parts.into_iter().for_each(|part| checksums.add(part));
        checksums
    }

    /// Reuses the known CRC32C of data that fits in one block. Returns `None` for longer data.
    pub fn from_crc(length: usize, crc: u32) -> Option<Self> {
        (length <= BLOCK_BYTES).then_some(Self { blocks: Vec::new(), last: crc, last_len: length })
    }

    pub fn add(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            if self.last_len == BLOCK_BYTES {
                self.blocks.push(self.last);
                (self.last, self.last_len) = (0, 0);
            }
            let (head, tail) = data.split_at(data.len().min(BLOCK_BYTES - self.last_len));
            self.last = crc32c_append(self.last, head);
            self.last_len += head.len();
            data = tail;
        }
    }

    /// The number of bytes checksummed.
    pub fn len(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.last_len
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The CRC32C of all the data.
    pub fn total(&self) -> u32 {
        let blocks = self.blocks.iter().fold(0, |crc, block| shift_crc_by_block(crc) ^ block);
        match self.blocks.is_empty() {
            true => self.last,
            false => shift_crc(blocks, self.last_len) ^ self.last,
        }
    }

    /// Appends the stored form of the checksums, bound to the needle's header checksum.
    pub fn encode(&self, header_checksum: u32, out: &mut Vec<u8>) {
        for (n, crc) in (0..).zip(self.blocks()) {
            out.extend_from_slice(&stored(header_checksum, n, crc).to_le_bytes());
        }
    }

    /// The CRC32C of each block.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = u32> {
        self.blocks.iter().copied().chain((self.last_len > 0).then_some(self.last))
    }
}

/// Shifts a CRC32C past `length` bytes of one block, for combining with their CRC32C. Checksumming that many zeros
/// is much faster than `crc32c_combine`.
fn shift_crc(crc: u32, length: usize) -> u32 {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    !crc32c_append(!crc, ZEROS.get(..length).unwrap_or(&ZEROS))
}

/// [`shift_crc`] for a whole block. The operation is linear, so it takes four table lookups.
fn shift_crc_by_block(crc: u32) -> u32 {
    static BYTES: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
        std::array::from_fn(|byte| {
            std::array::from_fn(|value| shift_crc((value as u32) << (8 * byte), BLOCK_BYTES))
        })
    });
    let parts = BYTES.iter().zip(crc.to_le_bytes());
    parts.fold(0, |checksum, (table, value)| {
        checksum ^ table.get(usize::from(value)).copied().unwrap_or_default()
    })
}

/// A needle's block checksums as read from disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredChecksums<'a> {
    header_checksum: u32,
    checksums: &'a [u8],
}

impl<'a> StoredChecksums<'a> {
    /// `rest` holds the bytes after the header. Returns `None` if it is too short.
    pub fn new(header_checksum: u32, length: u32, rest: &'a [u8]) -> Option<Self> {
        Some(Self { header_checksum, checksums: rest.get(..prefix_len(length) - HEADER_BYTES)? })
    }

    /// Recovers the plain block CRC32Cs. Data that moves to another record keeps its original checksums, so
    /// corruption during the move is detected. `length` is the needle's data length.
    pub fn plain(&self, length: u32) -> BlockChecksums {
        let checksums = self.checksums.as_chunks::<CHECKSUM_BYTES>().0.iter();
        let mut blocks: Vec<u32> = checksums
            .zip(0..)
            .map(|(checksum, n)| stored(self.header_checksum, n, u32::from_le_bytes(*checksum)))
            .collect();
        let last = blocks.pop().unwrap_or_default();
        let last_len = (length as usize).saturating_sub(blocks.len() * BLOCK_BYTES);
        BlockChecksums { blocks, last, last_len }
    }

    /// Verifies `data`, which starts at block `first` and consists of whole blocks. Only the needle's last
    /// block may be short.
    pub fn verify(&self, first: usize, data: &[u8]) -> bool {
        data.chunks(BLOCK_BYTES).zip(first..).all(|(block, n)| {
            let checksum = self
                .checksums
                .get(n * CHECKSUM_BYTES..)
                .and_then(|bytes| bytes.first_chunk::<CHECKSUM_BYTES>());
            checksum.is_some_and(|checksum| {
                u32::from_le_bytes(*checksum) == stored(self.header_checksum, n as u32, crc32c(block))
            })
        })
    }
}
