//! The stub of a needle whose data is in a shard.
//!
//! ```text
//! 0         1       2        6        14      15       23
//! | version | codec | length | stripe | shard | offset | a CRC32C per 64 KiB of the data |
//! ```

use std::ops::Range;

use hay_common::tiers::StripeId;

use crate::BLOCK_BYTES;
use crate::codec::FieldReader;
use crate::stub::{block_extent, verify_blocks};

/// Version 1 is a [`crate::Stub`].
const VERSION: u8 = 2;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodedStub {
    pub codec: u8,
    pub length: u32,
    pub stripe: StripeId,
    pub shard: u8,
    pub offset: u64,
    pub(super) checksums: Vec<u32>,
}

impl CodedStub {
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION, self.codec];
        out.extend(self.length.to_le_bytes());
        out.extend(self.stripe.0.to_le_bytes());
        out.push(self.shard);
        out.extend(self.offset.to_le_bytes());
        out.extend(self.checksums.iter().flat_map(|sum| sum.to_le_bytes()));
        out
    }

    /// Returns `None` for another version or a wrong length. The needle's own checksum covers the bytes.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut fields = FieldReader(bytes.strip_prefix(&[VERSION])?);
        let (codec, length, stripe) = (fields.u8()?, fields.u32()?, StripeId(fields.u64()?));
        let (shard, offset) = (fields.u8()?, fields.u64()?);
        let checksums =
            (0..(length as usize).div_ceil(BLOCK_BYTES)).map(|_| fields.u32()).collect::<Option<_>>()?;
        fields.0.is_empty().then_some(Self { codec, length, stripe, shard, offset, checksums })
    }

    /// The part of the shard to read for a range of the data.
    pub fn extent(&self, range: &Range<usize>) -> Range<u64> {
        block_extent(self.offset, self.length, range)
    }

    /// Verifies the [`CodedStub::extent`] of `range`, and returns the position of `range` within it.
    pub fn verify(&self, range: &Range<usize>, fetched: &[u8]) -> Option<Range<usize>> {
        verify_blocks(&self.checksums, self.length, range, fetched)
    }
}
