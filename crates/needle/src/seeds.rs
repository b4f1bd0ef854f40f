//! Checksum seeds, which bind a record to its file and offset, and the hash of a needle's name.

use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};

use crate::HEADER_BYTES;
use crate::codec::FieldWriter;

/// Seeds for one file's checksums: the CRC32C of incarnation, volume id and offset.
///
/// The offset detects misdirected writes. The incarnation detects data that an older file left in reused
/// blocks. It is also random and unknown to clients, so uploaded content cannot pass as a record when
/// recovery searches for the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seeds {
    file: u32,
    volume: VolumeId,
}

impl Seeds {
    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        let file = crc32c::crc32c(incarnation.as_bytes());
        Self { file: crc32c::crc32c_append(file, &volume.0.to_le_bytes()), volume }
    }

    /// Derives the seeds of the deletion journal, so that journal records never verify in the data file, and
    /// vice versa.
    pub fn for_journal(self) -> Self {
        Self { file: crc32c::crc32c_append(self.file, b"tombstones"), ..self }
    }

    /// Computes the checksum of the header at `offset`. `body` is the header without its checksum. Both are
    /// hashed in one call, because call overhead dominates for so few bytes.
    pub fn header(self, offset: u64, body: &[u8; HEADER_BYTES - 4]) -> u32 {
        let mut bytes = [0; HEADER_BYTES + 4];
        let mut writer = FieldWriter(&mut bytes);
        writer.put(&offset.to_le_bytes());
        writer.put(body);
        crc32c::crc32c_append(self.file, &bytes)
    }

    /// Hashes a needle's name in this volume.
    pub fn name(self, key: NeedleKey, cookie: Cookie) -> NeedleIdHash {
        NeedleIdHash::new(self.volume, key, cookie)
    }
}

/// The key of a needle in indexes and checkpoints: a 40-bit hash of volume, key and cookie. It is the same on
/// every replica, so replicas can be compared by it. The hash needs no secret: clients do not know the
/// cookie, so they cannot choose hash values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NeedleIdHash {
    /// The index shard, from 0 to 255.
    pub(crate) shard: u8,
    /// The remaining 32 bits, which identify the needle within the shard.
    pub(crate) hash: u32,
}

impl NeedleIdHash {
    /// This function is part of the file format, because checkpoints store its result.
    pub fn new(volume: VolumeId, key: NeedleKey, cookie: Cookie) -> Self {
        let volume_and_cookie = u64::from(volume.0) << 32 | u64::from(cookie.0);
        let key = fold((key.0 >> 64) as u64 ^ 0x9e37_79b9_7f4a_7c15, key.0 as u64 ^ 0xd6e8_feb8_6659_fd93);
        let hash = fold(key ^ volume_and_cookie, 0xa076_1d64_78bd_642f);
        Self { shard: (hash >> 56) as u8, hash: (hash >> 24) as u32 }
    }

    /// This name's contribution to an order-independent digest.
    pub(crate) fn digest(self) -> u64 {
        let name = u64::from(self.shard) << 32 | u64::from(self.hash);
        fold(name ^ 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3)
    }
}

/// XORs the two halves of the 128-bit product, which mixes all bits of both factors.
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> 64) as u64 ^ product as u64
}
