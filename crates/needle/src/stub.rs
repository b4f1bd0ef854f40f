//! Stubs: small needles that point to data which has moved to an object in the cold tier's bucket.
//!
//! ```text
//! 0         1       2        6        10      18            34      42
//! | version | codec | length | offset | epoch | incarnation | nonce | a CRC32C per 64 KiB of the data |
//! ```
//!
//! The epoch, the incarnation (the random id of the data file) and the nonce form the object's name.

use std::ops::Range;

use crc32c::crc32c;
use hay_common::ids::{Epoch, Incarnation};
use hay_common::tiers::ObjectName;

use crate::codec::FieldReader;
use crate::{BLOCK_BYTES, BlockChecksums};

/// The codec of a stub. No content has it, because it sets both encryption flags.
pub const STUB_CODEC: u8 = 255;
const VERSION: u8 = 1;

/// Where a needle's data is, and its checksums.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stub {
    pub codec: u8,
    pub length: u32,
    pub object: ObjectName,
    pub offset: u32,
    checksums: Vec<u32>,
}

impl Stub {
    /// Describes the data with these checksums at `offset` of `object`.
    pub fn new(codec: u8, checksums: &BlockChecksums, object: ObjectName, offset: u32) -> Self {
        Self {
            codec,
            length: checksums.len() as u32,
            object,
            offset,
            checksums: checksums.blocks().collect(),
        }
    }

    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, self.codec];
        out.extend_from_slice(&self.length.to_le_bytes());
        out.extend_from_slice(&self.offset.to_le_bytes());
        out.extend_from_slice(&self.object.epoch.0.to_le_bytes());
        out.extend_from_slice(self.object.file.as_bytes());
        out.extend_from_slice(&self.object.nonce.to_le_bytes());
        self.checksums.iter().for_each(|sum| out.extend_from_slice(&sum.to_le_bytes()));
        out
    }

    /// Returns `None` for another version or a wrong length. The needle's own checksum covers the bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes);
        fields.u8().filter(|version| *version == VERSION)?;
        let (codec, length, offset) = (fields.u8()?, fields.u32()?, fields.u32()?);
        let (epoch, file) = (Epoch(fields.u64()?), Incarnation::from_slice(fields.bytes(16)?)?);
        let object = ObjectName { epoch, file, nonce: fields.u64()? };
        let checksums =
            (0..(length as usize).div_ceil(BLOCK_BYTES)).map(|_| fields.u32()).collect::<Option<_>>()?;
        fields.0.is_empty().then_some(Self { codec, length, object, offset, checksums })
    }

    /// The part of the object to fetch for a range of the data: the whole blocks that contain it.
    pub fn extent(&self, range: &Range<usize>) -> Range<u64> {
        block_extent(self.offset.into(), self.length, range)
    }

    /// Verifies the fetched [`Stub::extent`] of `range`, and returns the position of `range` within it.
    pub fn verify(&self, range: &Range<usize>, fetched: &[u8]) -> Option<Range<usize>> {
        verify_blocks(&self.checksums, self.length, range, fetched)
    }
}

/// The whole blocks that contain `range` of a needle whose `length` bytes start at `offset`.
pub(crate) fn block_extent(offset: u64, length: u32, range: &Range<usize>) -> Range<u64> {
    let start = range.start / BLOCK_BYTES * BLOCK_BYTES;
    let end = range.end.next_multiple_of(BLOCK_BYTES).min(length as usize);
    offset + start as u64..offset + end as u64
}

pub(crate) fn verify_blocks(
    checksums: &[u32],
    length: u32,
    range: &Range<usize>,
    fetched: &[u8],
) -> Option<Range<usize>> {
    let (extent, skipped) = (block_extent(0, length, range), range.start % BLOCK_BYTES);
    let checksums = checksums.get(range.start / BLOCK_BYTES..)?;
    let is_intact = fetched.len() as u64 == extent.end - extent.start
        && fetched.chunks(BLOCK_BYTES).zip(checksums).all(|(block, sum)| crc32c(block) == *sum);
    is_intact.then_some(skipped..skipped + range.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stub_of(data: &[u8]) -> Stub {
        let object =
            ObjectName { epoch: Epoch(3), file: Incarnation::from_slice(&[9; 16]).unwrap(), nonce: 7 };
        Stub::new(1, &BlockChecksums::of([data]), object, 256)
    }

    #[test]
    fn stub_golden_bytes() {
        let stub = stub_of(b"123456789");
        let head = [1, 1, 9, 0, 0, 0, 0, 1, 0, 0, 3, 0, 0, 0, 0, 0, 0, 0];
        let bytes = [&head[..], &[9; 16], &[7, 0, 0, 0, 0, 0, 0, 0], &[0x83, 0x92, 0x06, 0xe3]].concat();
        assert_eq!((stub.encode(), Stub::decode(&bytes)), (bytes.clone(), Some(stub)));
        assert!((0..bytes.len()).all(|len| Stub::decode(&bytes[..len]).is_none()));
        assert_eq!(Stub::decode(&[&[2], &bytes[1..]].concat()), None);
    }

    #[test]
    fn range_is_verified_by_its_blocks() {
        let data: Vec<u8> = (0..3 * BLOCK_BYTES + 5).map(|n| (n % 251) as u8).collect();
        let stub = stub_of(&data);
        for range in [0..1, 70_000..140_000, data.len() - 1..data.len(), 0..data.len()] {
            let extent = stub.extent(&range);
            let mut fetched = data[extent.start as usize - 256..extent.end as usize - 256].to_vec();
            assert_eq!(fetched[stub.verify(&range, &fetched).unwrap()], data[range.clone()]);
            assert_eq!(stub.verify(&range, &fetched[1..]), None);
            *fetched.last_mut().unwrap() ^= 1;
            assert_eq!(stub.verify(&range, &fetched), None);
        }
    }
}
