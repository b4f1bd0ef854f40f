//! What the parts of a metadata backup are called that stands in volumes.
//!
//! Other needles are named by their contents. These are named by what they are, so that they are found among all others when nothing is
//! left that says where they are:
//!
//! ```text
//!  0          6                          12       16                          32
//!  ┌──────────┬──────────────────────────┬────────┬───────────────────────────┐
//!  │ "hayBak" │ front of the backup's id │ number │ SHA-256 of what is before │
//!  └──────────┴──────────────────────────┴────────┴───────────────────────────┘
//!   the needle's key: 16 bytes                    with them, what stands in the records
//!                                                 in the place of a content's hash
//! ```
//!
//! Of 280,000 billion contents one has a key that begins so by chance, and nobody can make many that do; the rest of its hash says that
//! it is none.

use sha2::{Digest, Sha256};

use crate::ids::{BackupId, ContentHash, NeedleKey};
use crate::limits::BACKUP_PIECE_BYTES;

/// The first bytes of each name.
pub const MARK: [u8; 6] = *b"hayBak";
/// Bits of a backup's id in a name.
const ID_BITS: u32 = 48;

/// One needle of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BackupPart {
    /// The front of the backup's id: its first 6 bytes.
    pub backup: u64,
    /// 0: what the backup is, as in its `backup.json`; it is stored last. Then the rows, [`BACKUP_PIECE_BYTES`] in each.
    pub number: u32,
}

impl BackupPart {
    /// Part `number` of a backup.
    pub fn new(id: BackupId, number: u32) -> Self {
        Self { backup: (u128::from_be_bytes(*id.as_bytes()) >> (128 - ID_BITS)) as u64, number }
    }

    /// How many parts hold `bytes` of rows.
    pub fn count(bytes: u64) -> u64 {
        bytes.div_ceil(BACKUP_PIECE_BYTES as u64)
    }

    /// How the names of all parts of its backup begin.
    pub fn prefix(self) -> [u8; 12] {
        let mut prefix = [0; 12];
        prefix.iter_mut().zip(self.key().0.to_be_bytes()).for_each(|(to, from)| *to = from);
        prefix
    }

    /// The needle's key.
    pub fn key(self) -> NeedleKey {
        let mark = MARK.iter().fold(0, |mark, byte| mark << 8 | u128::from(*byte));
        NeedleKey(mark << (32 + ID_BITS) | u128::from(self.backup) << 32 | u128::from(self.number))
    }

    /// The part that a needle of that key is, if it is one: what it holds has to be looked at.
    pub fn of_key(key: NeedleKey) -> Option<Self> {
        let backup = (key.0 >> 32) as u64 & ((1 << ID_BITS) - 1);
        let part = Self { backup, number: key.0 as u32 };
        (part.key() == key).then_some(part)
    }

    /// What stands in the records in the place of a content's hash.
    pub fn hash(self) -> ContentHash {
        let key = self.key().0.to_be_bytes();
        let sum = Sha256::digest(key);
        let mut hash = [0; 32];
        hash.iter_mut().zip(key.iter().chain(sum.iter())).for_each(|(to, from)| *to = *from);
        ContentHash(hash)
    }

    /// The part that is called so in the records. `None`: it is a content.
    pub fn of_hash(hash: &ContentHash) -> Option<Self> {
        Self::of_key(hash.needle_key()).filter(|part| part.hash() == *hash)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_is_known_by_its_names_and_a_content_is_none() {
        let id: BackupId = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40".parse().unwrap();
        let part = BackupPart::new(id, 0x102);
        assert_eq!(part.key().to_string(), "68617942616b0b7c2f1e5a7d00000102");
        assert_eq!(BackupPart::of_key(part.key()), Some(part));
        assert_eq!(BackupPart::of_hash(&part.hash()), Some(part));
        assert_eq!(part.hash().needle_key(), part.key());
        assert_eq!(part.prefix()[..], part.hash().0[..12]);
        // A content whose hash begins like a part's name.
        let mut chance = part.hash();
        chance.0[31] ^= 1;
        assert_eq!(
            (BackupPart::of_hash(&chance), BackupPart::of_key(chance.needle_key())),
            (None, Some(part))
        );
        assert_eq!(BackupPart::of_key(NeedleKey(7)), None);
    }

    #[test]
    fn rows_fill_whole_parts_but_for_the_last() {
        let piece = BACKUP_PIECE_BYTES as u64;
        assert_eq!([1, piece, piece + 1].map(BackupPart::count), [1, 1, 2]);
    }
}
