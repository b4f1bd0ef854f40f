//! A shard's file: a header, then blocks that are each followed by a checksum.
//!
//! ```text
//! 0          8         9        13       21       22           30  31  32      33           41
//! | hayShard | version | volume | stripe | number | generation | K | M | class | data bytes |
//! | length u64 and CRC32C of each shard's data | zeros | CRC32C of the header, at 4092 |
//! ```

use std::ops::Range;

use crc32c::crc32c;
use hay_common::ids::VolumeId;
use hay_common::model::SizeClass;
use hay_common::tiers::{Scheme, ShardId, StripeId, StripeSummary};

use crate::codec::{FieldReader, push_crc, verify_crc};

pub const SHARD_HEADER_BYTES: usize = 4096;
pub const SHARD_BLOCK_BYTES: usize = 4096;
const STORED_BLOCK_BYTES: usize = SHARD_BLOCK_BYTES + 4;
const MAGIC: [u8; 8] = *b"hayShard";
const VERSION: u8 = 1;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ShardHeader {
    pub id: ShardId,
    pub generation: u64,
    pub summary: StripeSummary,
    /// The length and CRC32C of the data of every shard of the stripe.
    pub digests: Vec<(u64, u32)>,
}

impl ShardHeader {
    /// The length and CRC32C of this shard's data.
    pub fn digest(&self) -> (u64, u32) {
        self.digests.get(usize::from(self.id.number)).copied().unwrap_or_default()
    }

    /// The length of the longest shard.
    pub fn stripe_length(&self) -> u64 {
        self.digests.iter().map(|(length, _)| *length).max().unwrap_or(0)
    }

    pub fn encode(&self) -> Vec<u8> {
        let StripeSummary { scheme, class, data_bytes } = self.summary;
        let mut out = [&MAGIC[..], &[VERSION], &id_bytes(self.id), &self.generation.to_le_bytes()].concat();
        out.extend([scheme.data() as u8, scheme.parity() as u8, u8::from(class == SizeClass::Large)]);
        out.extend(data_bytes.to_le_bytes());
        for (length, crc) in &self.digests {
            out.extend(length.to_le_bytes());
            out.extend(crc.to_le_bytes());
        }
        out.resize(SHARD_HEADER_BYTES - 4, 0);
        push_crc(&mut out);
        out
    }

    /// Returns `None` unless this is an intact header of the shard `id`.
    pub fn decode(bytes: &[u8], id: ShardId) -> Option<Self> {
        let mut fields = FieldReader(verify_crc(bytes)?.strip_prefix(&MAGIC)?.strip_prefix(&[VERSION])?);
        let found = ShardId {
            volume: VolumeId(fields.u32()?),
            stripe: StripeId(fields.u64()?),
            number: fields.u8()?,
        };
        let (generation, scheme) = (fields.u64()?, Scheme::new(fields.u8()?, fields.u8()?)?);
        let class = *[SizeClass::Small, SizeClass::Large].get(usize::from(fields.u8()?))?;
        let summary = StripeSummary { scheme, class, data_bytes: fields.u64()? };
        let digests = (0..scheme.shards()).map(|_| fields.u64().zip(fields.u32())).collect::<Option<_>>()?;
        (found == id && usize::from(id.number) < scheme.shards()).then_some(Self {
            id,
            generation,
            summary,
            digests,
        })
    }
}

fn id_bytes(id: ShardId) -> Vec<u8> {
    [&id.volume.0.to_le_bytes()[..], &id.stripe.0.to_le_bytes(), &[id.number]].concat()
}

/// The masks of the checksums, from the block that holds `offset`. With them, a block of another shard, stripe or
/// position does not verify.
fn masks(id: ShardId, offset: u64) -> impl Iterator<Item = u32> {
    let seed = crc32c(&id_bytes(id));
    (offset / SHARD_BLOCK_BYTES as u64..).map(move |block| crc32c::crc32c_append(seed, &block.to_le_bytes()))
}

/// The part of the file with the blocks that contain a range of the data.
pub fn file_range(data: &Range<u64>) -> Range<u64> {
    let position = |block: u64| {
        block.saturating_mul(STORED_BLOCK_BYTES as u64).saturating_add(SHARD_HEADER_BYTES as u64)
    };
    position(data.start / SHARD_BLOCK_BYTES as u64)..position(data.end.div_ceil(SHARD_BLOCK_BYTES as u64))
}

/// Adds the checksums to whole blocks, which start at `offset` of the shard's data.
pub fn encode_blocks(id: ShardId, offset: u64, data: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(data.len() / SHARD_BLOCK_BYTES * STORED_BLOCK_BYTES);
    for (block, mask) in data.chunks(SHARD_BLOCK_BYTES).zip(masks(id, offset)) {
        out.extend_from_slice(block);
        out.extend((crc32c(block) ^ mask).to_le_bytes());
    }
    out
}

/// Verifies the [`file_range`] of `range`, and returns that range.
pub fn decode_blocks(id: ShardId, range: &Range<u64>, mut stored: Vec<u8>) -> Option<Vec<u8>> {
    let (mut skipped, mut length) = (range.start as usize % SHARD_BLOCK_BYTES, 0);
    for (at, mask) in (0..stored.len()).step_by(STORED_BLOCK_BYTES).zip(masks(id, range.start)) {
        let (block, checksum) = stored.get(at..at + STORED_BLOCK_BYTES)?.split_last_chunk()?;
        if crc32c(block) ^ mask != u32::from_le_bytes(*checksum) {
            return None;
        }
        stored.copy_within(at + skipped..at + SHARD_BLOCK_BYTES, length);
        length += SHARD_BLOCK_BYTES - std::mem::take(&mut skipped);
    }
    let wanted = (range.end - range.start) as usize;
    stored.truncate(wanted);
    (length >= wanted).then_some(stored)
}
