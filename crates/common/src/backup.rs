//! Needle keys for the parts of a metadata backup that is stored in volumes.
//!
//! Other needles are keyed by their content. Backup parts are keyed by backup id and part number, so that a
//! scan of the volumes can find them after all metadata is lost:
//!
//! ```text
//!  0          6                          12       16                          32
//!  ┌──────────┬──────────────────────────┬────────┬───────────────────────────┐
//!  │ "hayBak" │ prefix of the backup id  │ number │ SHA-256 of bytes 0..16    │
//!  └──────────┴──────────────────────────┴────────┴───────────────────────────┘
//!   bytes 0..16: the needle key                    all 32 bytes: used in the metadata
//!                                                  instead of a content hash
//! ```
//!
//! One content in 2^48 has a key with this prefix by chance, and it is infeasible to produce many. The rest
//! of its hash shows that such a content is not a backup part.

use sha2::{Digest, Sha256};

use crate::ids::{BackupId, ContentHash, NeedleKey};
use crate::limits::BACKUP_PIECE_BYTES;

/// The prefix of every backup part's key.
pub const KEY_PREFIX: [u8; 6] = *b"hayBak";
/// Number of bits of the backup id in a key.
const ID_BITS: u32 = 48;

/// One needle of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupPart {
    /// The first 6 bytes of the backup id.
    pub backup: u64,
    /// Part 0 is the backup's description, as in `backup.json`, and is stored last. The other parts hold the
    /// metadata rows, [`BACKUP_PIECE_BYTES`] each.
    pub number: u32,
}

impl BackupPart {
    pub fn new(id: BackupId, number: u32) -> Self {
        Self { backup: (u128::from_be_bytes(*id.as_bytes()) >> (128 - ID_BITS)) as u64, number }
    }

    /// Returns the number of parts needed for `bytes` of metadata rows.
    pub fn count(bytes: u64) -> u64 {
        bytes.div_ceil(BACKUP_PIECE_BYTES as u64)
    }

    /// The key prefix shared by all parts of this backup.
    pub fn prefix(self) -> [u8; 12] {
        let mut prefix = [0; 12];
        prefix.iter_mut().zip(self.key().0.to_be_bytes()).for_each(|(to, from)| *to = from);
        prefix
    }

    pub fn key(self) -> NeedleKey {
        let prefix = KEY_PREFIX.iter().fold(0, |prefix, byte| prefix << 8 | u128::from(*byte));
        NeedleKey(prefix << (32 + ID_BITS) | u128::from(self.backup) << 32 | u128::from(self.number))
    }

    /// Parses a needle key as a backup part. A content's key can match by chance, so the caller must also
    /// check the needle's data.
    pub fn from_key(key: NeedleKey) -> Option<Self> {
        let backup = (key.0 >> 32) as u64 & ((1 << ID_BITS) - 1);
        let part = Self { backup, number: key.0 as u32 };
        (part.key() == key).then_some(part)
    }

    /// The value that the metadata uses for this part instead of a content hash.
    pub fn hash(self) -> ContentHash {
        let key = self.key().0.to_be_bytes();
        let digest = Sha256::digest(key);
        let mut hash = [0; 32];
        hash.iter_mut().zip(key.iter().chain(digest.iter())).for_each(|(to, from)| *to = *from);
        ContentHash(hash)
    }

    /// The inverse of `hash`. Returns `None` for the hash of an ordinary content.
    pub fn from_hash(hash: &ContentHash) -> Option<Self> {
        Self::from_key(hash.needle_key()).filter(|part| part.hash() == *hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn part_keys_round_trip_and_differ_from_content_keys() {
        let id: BackupId = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40".parse().unwrap();
        let part = BackupPart::new(id, 0x102);
        assert_eq!(part.key().to_string(), "68617942616b0b7c2f1e5a7d00000102");
        assert_eq!(BackupPart::from_key(part.key()), Some(part));
        assert_eq!(BackupPart::from_hash(&part.hash()), Some(part));
        assert_eq!(part.hash().needle_key(), part.key());
        assert_eq!(part.prefix()[..], part.hash().0[..12]);
        // A content whose hash starts with a part's key by chance.
        let mut colliding_hash = part.hash();
        colliding_hash.0[31] ^= 1;
        assert_eq!(
            (BackupPart::from_hash(&colliding_hash), BackupPart::from_key(colliding_hash.needle_key())),
            (None, Some(part))
        );
        assert_eq!(BackupPart::from_key(NeedleKey(7)), None);
    }

    #[test]
    fn part_count_rounds_up() {
        let piece = BACKUP_PIECE_BYTES as u64;
        assert_eq!([1, piece, piece + 1].map(BackupPart::count), [1, 1, 2]);
    }
}
