//! Checksums start from where the bytes belong, so that bytes of another place never pass; and the hash of a needle's name
//! within its volume.

use hay_common::ids::{Cookie, Incarnation, NeedleKey, VolumeId};

use crate::HEADER_BYTES;
use crate::codec::Room;

/// Seeds of one file's checksums: CRC32C over (incarnation, volume id, offset).
///
/// The offset shows misdirected writes; the incarnation shows what an older file left on reused blocks, and, being
/// random and known to no client, keeps content from posing as records where recovery looks for the next one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seeds {
    file: u32,
    volume: VolumeId,
}

impl Seeds {
    /// Of the file `incarnation` of `volume`.
    pub fn new(volume: VolumeId, incarnation: Incarnation) -> Self {
        let file = crc32c::crc32c(incarnation.as_bytes());
        Self { file: crc32c::crc32c_append(file, &volume.0.to_le_bytes()), volume }
    }

    /// Of the journal of tombstones beside that file: its records never pass in the file itself, nor the file's in it.
    pub fn of_journal(self) -> Self {
        Self { file: crc32c::crc32c_append(self.file, b"tombstones"), ..self }
    }

    /// The checksum of the header at `offset` that is `body` but for it: started from there, by one sum over both. Of so few bytes the
    /// call costs more than the sum.
    pub fn header(self, offset: u64, body: &[u8; HEADER_BYTES - 4]) -> u32 {
        let mut bytes = [0; HEADER_BYTES + 4];
        let mut room = Room(&mut bytes);
        room.put(&offset.to_le_bytes());
        room.put(body);
        crc32c::crc32c_append(self.file, &bytes)
    }

    /// Of a needle's name in this volume.
    pub fn name(self, key: NeedleKey, cookie: Cookie) -> NameHash {
        NameHash::new(self.volume, key, cookie)
    }
}

/// Where a needle stands in indexes and checkpoints: 40 bits of hash over (volume, key, cookie). The same on every replica,
/// so that replicas can be compared by it. Not a secret: the cookie, which no client knows, keeps clients from choosing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct NameHash {
    /// Which of the index's 256 shards.
    pub(crate) shard: u8,
    /// What tells it from others there.
    pub(crate) rest: u32,
}

impl NameHash {
    /// Part of the format: checkpoints hold it.
    pub fn new(volume: VolumeId, key: NeedleKey, cookie: Cookie) -> Self {
        let place = u64::from(volume.0) << 32 | u64::from(cookie.0);
        let key = fold((key.0 >> 64) as u64 ^ 0x9e37_79b9_7f4a_7c15, key.0 as u64 ^ 0xd6e8_feb8_6659_fd93);
        let hash = fold(key ^ place, 0xa076_1d64_78bd_642f);
        Self { shard: (hash >> 56) as u8, rest: (hash >> 24) as u32 }
    }

    /// For order-free sums over many names.
    pub(crate) fn digest(self) -> u64 {
        let name = u64::from(self.shard) << 32 | u64::from(self.rest);
        fold(name ^ 0xe703_7ed1_a0b4_28db, 0x8ebc_6af0_9c88_c6e3)
    }
}

/// Both halves of a product: each bit of it depends on all of both factors.
fn fold(a: u64, b: u64) -> u64 {
    let product = u128::from(a) * u128::from(b);
    (product >> 64) as u64 ^ product as u64
}
