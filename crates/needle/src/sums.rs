//! The sums of a needle's data, one for each 64 KiB, in front of the data: a small range of a large needle can be trusted
//! without the rest of it, and whoever has summed the data before needs not do it again.

use std::sync::LazyLock;

use hay_common::checksum::{crc32c, crc32c_append};
use hay_common::limits::NEEDLE_BYTES_MAX;

use crate::{ALIGN_BYTES, HEADER_BYTES};

/// Data are summed in blocks of this many bytes; the last one is shorter.
pub const BLOCK_BYTES: usize = 64 << 10;

const SUM_BYTES: usize = 4;

/// Bytes of the longest header and its sums.
pub const FRONT_BYTES_MAX: usize = front_len(NEEDLE_BYTES_MAX as u32);

/// Bytes in front of the data of a needle: header and sums.
pub const fn front_len(length: u32) -> usize {
    HEADER_BYTES + (length as usize).div_ceil(BLOCK_BYTES) * SUM_BYTES
}

/// Bytes of the whole record of a needle of `length` bytes of data.
pub const fn record_len(length: u32) -> u64 {
    (front_len(length) as u64 + length as u64).next_multiple_of(ALIGN_BYTES as u64)
}

/// What stands on disk for the sum of block `n`: its CRC32C, changed by the header's checksum, so that the sums of another
/// needle never pass.
fn stored(checksum: u32, n: u32, crc: u32) -> u32 {
    crc ^ checksum.wrapping_add(n)
}

/// CRC32Cs of data that come in parts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sums {
    /// Of whole blocks.
    blocks: Vec<u32>,
    /// Of the last one, and its bytes so far.
    last: u32,
    last_len: usize,
}

impl Sums {
    /// Of all data at once.
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut sums = Self::default();
        parts.into_iter().for_each(|part| sums.add(part));
        sums
    }

    /// Of data that fit one block, by their CRC32C; `None` where they do not.
    pub fn known(length: usize, crc: u32) -> Option<Self> {
        (length <= BLOCK_BYTES).then_some(Self { blocks: Vec::new(), last: crc, last_len: length })
    }

    /// Further data.
    pub fn add(&mut self, mut data: &[u8]) {
        while !data.is_empty() {
            if self.last_len == BLOCK_BYTES {
                self.blocks.push(self.last);
                (self.last, self.last_len) = (0, 0);
            }
            let (now, later) = data.split_at(data.len().min(BLOCK_BYTES - self.last_len));
            self.last = crc32c_append(self.last, now);
            self.last_len += now.len();
            data = later;
        }
    }

    /// Bytes that were summed.
    pub fn len(&self) -> usize {
        self.blocks.len() * BLOCK_BYTES + self.last_len
    }

    /// Whether there were none.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The CRC32C of all data.
    pub fn total(&self) -> u32 {
        let blocks = self.blocks.iter().fold(0, |crc, block| behind_a_block(crc) ^ block);
        match self.blocks.is_empty() {
            true => self.last,
            false => crc32c::crc32c_combine(blocks, self.last, self.last_len),
        }
    }

    /// As they stand behind a header with that checksum.
    pub fn encode(&self, checksum: u32, out: &mut Vec<u8>) {
        let last = (self.last_len > 0).then_some(&self.last);
        for (n, crc) in (0..).zip(self.blocks.iter().chain(last)) {
            out.extend_from_slice(&stored(checksum, n, *crc).to_le_bytes());
        }
    }
}

/// What a CRC32C becomes when a block of zeros follows: linear, so four tables say it. A combination of the general kind costs
/// as much as summing the block.
fn behind_a_block(crc: u32) -> u32 {
    static BYTES: LazyLock<[[u32; 256]; 4]> = LazyLock::new(|| {
        std::array::from_fn(|byte| {
            std::array::from_fn(|value| crc32c::crc32c_combine((value as u32) << (8 * byte), 0, BLOCK_BYTES))
        })
    });
    let parts = BYTES.iter().zip(crc.to_le_bytes());
    parts.fold(0, |sum, (table, value)| sum ^ table.get(usize::from(value)).copied().unwrap_or_default())
}

/// The sums of a needle as they were read, to check its blocks by.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StoredSums<'a> {
    checksum: u32,
    sums: &'a [u8],
}

impl<'a> StoredSums<'a> {
    /// `checksum`: that of the header. `rest`: what follows the header; `None` where it is too short.
    pub fn new(checksum: u32, length: u32, rest: &'a [u8]) -> Option<Self> {
        Some(Self { checksum, sums: rest.get(..front_len(length) - HEADER_BYTES)? })
    }

    /// As they were before they were stored: data that move to another record take the sums along that they came with, so that
    /// nothing on the way goes unnoticed. `length`: that of the needle.
    pub fn plain(&self, length: u32) -> Sums {
        let sums = self.sums.chunks_exact(SUM_BYTES).filter_map(|sum| sum.first_chunk::<SUM_BYTES>());
        let mut blocks: Vec<u32> =
            sums.zip(0..).map(|(sum, n)| stored(self.checksum, n, u32::from_le_bytes(*sum))).collect();
        let last = blocks.pop().unwrap_or_default();
        let last_len = (length as usize).saturating_sub(blocks.len() * BLOCK_BYTES);
        Sums { blocks, last, last_len }
    }

    /// Whether `data` are whole blocks, the last one of the needle perhaps, from block `first` on.
    pub fn fit(&self, first: usize, data: &[u8]) -> bool {
        data.chunks(BLOCK_BYTES).zip(first..).all(|(block, n)| {
            let sum = self.sums.get(n * SUM_BYTES..).and_then(|rest| rest.first_chunk::<SUM_BYTES>());
            sum.is_some_and(|sum| u32::from_le_bytes(*sum) == stored(self.checksum, n as u32, crc32c(block)))
        })
    }
}
