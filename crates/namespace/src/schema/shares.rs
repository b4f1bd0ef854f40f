//! What is kept of what tenants share with each other: keys and values. See [`super::keys`] and [`super::values`].

use std::fmt;
use std::ops::Range;

use hay_common::encryption::Encryption;
use hay_common::ids::{EntryId, ImportId, ManifestId, ShareId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{Attribute, DecodeRowError, EntryRow, ManifestRow, Row, decode_current};

/// 32 bytes that no log shows: SHA-256 of a reference, or what a slow hash makes of a password.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hidden(pub [u8; 32]);

impl fmt::Debug for Hidden {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Hidden(…)")
    }
}

impl Hidden {
    /// Whether both are the same. It takes as long wherever they differ.
    pub fn is(&self, other: &Self) -> bool {
        let differences = self.0.iter().zip(&other.0).fold(0, |all, (one, other)| all | (one ^ other));
        std::hint::black_box(differences) == 0
    }
}

/// A share.
pub fn share(tenant: TenantId, id: ShareId) -> Key {
    key(Family::Share, &[tenant.as_bytes(), id.as_bytes()])
}

/// All shares of a tenant.
pub fn shares(tenant: TenantId) -> Range<Key> {
    under(key(Family::Share, &[tenant.as_bytes()]))
}

/// The share in a key of [`share`].
pub fn share_in(key: &[u8]) -> Option<ShareId> {
    ShareId::from_slice(key.get(1 + ID_BYTES..)?)
}

/// The share behind a reference.
pub fn reference(hash: &Hidden) -> Key {
    key(Family::ShareReference, &[&hash.0])
}

/// That what was imported by a share can't be read any more.
pub fn withdrawn(id: ShareId) -> Key {
    key(Family::Withdrawn, &[id.as_bytes()])
}

/// An import of several commits.
pub fn import(tenant: TenantId, id: ImportId) -> Key {
    key(Family::Import, &[tenant.as_bytes(), id.as_bytes()])
}

/// All imports of a tenant that are remembered.
pub fn imports(tenant: TenantId) -> Range<Key> {
    under(key(Family::Import, &[tenant.as_bytes()]))
}

/// What a tenant lets others import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRow {
    /// Where it stood when it was shared. A directory's path ends in a slash.
    pub path: String,
    /// The entry that stood there. Another one in its place is not shared.
    pub entry: EntryId,
    /// The key of its reference.
    pub reference: Hidden,
    /// When it was made, in ms.
    pub created_ms: u64,
    /// From then on nobody imports it.
    pub expires_ms: Option<u64>,
    /// Who may import it; empty: whoever has the reference.
    pub allowed: Vec<Allowed>,
    /// How often it may be imported.
    pub max_imports: Option<u64>,
    /// How often it was.
    pub imports: u64,
    /// What a slow hash makes of its password.
    pub password: Option<Hidden>,
    /// Wrong ones in a row.
    pub wrong_passwords: u32,
    /// Whether what was imported stays when it is revoked.
    pub keep: bool,
}

/// A tenant that may import something.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    /// As it was named.
    pub name: String,
    /// Who had the name then. Nobody did: the owner is not told, for that is not his business, and nobody comes in by it later.
    pub tenant: Option<TenantId>,
}

/// The share behind a reference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceRow {
    /// Whose it is.
    pub tenant: TenantId,
    /// Which.
    pub share: ShareId,
}

/// An import, and how far it is.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRow {
    /// Whose share it is.
    pub owner: TenantId,
    /// Which.
    pub share: ShareId,
    /// What is shared.
    pub from: String,
    /// Where it comes to stand. Ends in a slash as `from` does.
    pub to: String,
    /// Whether the share can be withdrawn from what was imported.
    pub can_withdraw: bool,
    /// When it was begun, in ms.
    pub begun_ms: u64,
    /// From this path on, counted from either name, entries are still to come; `None`: all have.
    pub next: Option<Vec<u8>>,
    /// A file with many chunks that is under way: its manifest, and the one that is being made.
    pub part: Option<(ManifestId, ManifestId)>,
    /// Ids that were given.
    pub ids: u64,
    /// What has come.
    pub sums: ImportSums,
}

/// What has come by an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ImportSums {
    /// Files.
    pub files: u64,
    /// Directories, without those above the target.
    pub directories: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    /// Files that were not the owner's to give, or in whose place something stood.
    pub left_out: u64,
}

/// What is kept of the answer to a command about shares.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingAnswer {
    /// A share was made.
    Made(ShareId),
    /// A share was revoked.
    Revoked,
    /// The password was wrong: nothing was imported, and that was counted. So many more may be tried.
    WrongPassword(u32),
    /// Some of an import has come, or all.
    Imported {
        /// Which.
        import: ImportId,
        /// All that has come.
        sums: ImportSums,
        /// Whether a directory is shared.
        is_directory: bool,
        /// Whether there is more to come.
        more: bool,
    },
    /// A link was made.
    Linked,
}

impl EntryRow {
    /// The share that it came by, where that can be withdrawn.
    pub fn came_by(&self) -> Option<ShareId> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Imported(share) => Some(*share),
            _ => None,
        })
    }
}

impl Row for ManifestRow {
    const NAME: &'static str = "manifest";
    const VERSION: u8 = 3;

    /// Where no share gave it, and nothing of it is encrypted, it is version 1 as ever: nobody pays for what he does not use.
    fn encode(&self) -> Vec<u8> {
        let encoded = match (self.came_by, self.kept) {
            (None, Encryption::None) => postcard::to_extend(&self.state, vec![1]),
            (came_by, Encryption::None) => postcard::to_extend(&(self.state, came_by), vec![2]),
            _ => postcard::to_extend(self, vec![Self::VERSION]),
        };
        // Growing a Vec can't fail, and postcard refuses none of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let read = match bytes.split_first() {
            Some((1, rest)) => postcard::take_from_bytes(rest).map(|(state, rest)| ((state, None), rest)),
            Some((2, rest)) => postcard::take_from_bytes(rest),
            _ => return decode_current(bytes),
        };
        match read {
            Ok(((state, came_by), [])) => Ok(Self { came_by, ..Self::new(state) }),
            Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
        }
    }
}

impl Row for ShareRow {
    const NAME: &'static str = "share";
}

impl Row for ReferenceRow {
    const NAME: &'static str = "share-reference";
}

impl Row for ImportRow {
    const NAME: &'static str = "import";
}
