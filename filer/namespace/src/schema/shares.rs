//! Keys and values of shares and imports. See [`super::keys`] and [`super::values`].

use std::ops::Range;

use hay_common::encryption::Encryption;
use hay_common::ids::{EntryId, ImportId, ManifestId, ShareId, TenantId};
use hay_common::prefixed::encode_after;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{Attribute, DecodeRowError, EntryRow, ManifestRow, Row, decode_current, encode_fields};
use crate::limits::SHARE_WRONG_PASSWORDS_MAX;

pub use hay_metadata::shares::SecretHash;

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

/// The index key from a reference's hash to its share.
pub fn reference(hash: &SecretHash) -> Key {
    key(Family::ShareReference, &[&hash.0])
}

/// The marker that a share is revoked, which makes its imported files unreadable.
pub fn revoked_share(id: ShareId) -> Key {
    key(Family::RevokedShare, &[id.as_bytes()])
}

/// A multi-commit import.
pub fn import(tenant: TenantId, id: ImportId) -> Key {
    key(Family::Import, &[tenant.as_bytes(), id.as_bytes()])
}

/// All remembered imports of a tenant.
pub fn imports(tenant: TenantId) -> Range<Key> {
    under(key(Family::Import, &[tenant.as_bytes()]))
}

/// A share: a file or directory that other tenants may import.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareRow {
    /// The path at the time of sharing. A directory's ends in a slash.
    pub path: String,
    /// The shared entry. Another entry at the same path is not shared.
    pub entry: EntryId,
    /// The hash of the share's reference.
    pub reference: SecretHash,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// No imports are accepted from this time on.
    pub expires_ms: Option<u64>,
    /// The tenants that may import. If empty, any holder of the reference may.
    pub allowed: Vec<Allowed>,
    /// Maximum number of imports.
    pub max_imports: Option<u64>,
    /// Number of imports so far.
    pub imports: u64,
    /// The slow hash of the password.
    pub password: Option<SecretHash>,
    /// Number of consecutive wrong passwords.
    pub wrong_passwords: u32,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
    /// The newest number in the owner's change feed at the creation. `None` before [`super::arrival::SINCE`]. Only
    /// version 2 of the row has it, after the other fields.
    #[serde(skip)]
    pub last_change: Option<u64>,
}

impl ShareRow {
    pub fn accepts_imports(&self, now_ms: u64) -> bool {
        self.expires_ms.is_none_or(|end| end > now_ms)
            && self.max_imports.is_none_or(|max| self.imports < max)
            && self.wrong_passwords < SHARE_WRONG_PASSWORDS_MAX
    }
}

/// A recipient of a share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowed {
    /// The name as the owner gave it.
    pub name: String,
    /// The tenant that had the name at creation, if any. An unknown name is accepted silently, so that tenant
    /// names stay private, and never admits a later tenant of that name.
    pub tenant: Option<TenantId>,
}

/// Maps a reference's hash to its share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReferenceRow {
    /// The share's owner.
    pub tenant: TenantId,
    pub share: ShareId,
}

/// An import and its progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportRow {
    /// The share's owner.
    pub owner: TenantId,
    pub share: ShareId,
    /// The shared path, in the owner's tree.
    pub from: String,
    /// The target path. Ends in a slash if `from` does.
    pub to: String,
    /// Whether revoking the share makes the imported files unreadable.
    pub is_revocable: bool,
    /// The start time, in ms.
    pub started_ms: u64,
    /// The cursor, relative to `from` and `to`: the first path still to import. `None` when complete.
    pub next: Option<Vec<u8>>,
    /// For a large file that is partly imported, the owner's manifest and the new one.
    pub part: Option<(ManifestId, ManifestId)>,
    /// Number of ids reserved so far for new entries and manifests.
    pub ids: u64,
    /// The totals so far.
    pub totals: ImportTotals,
}

/// The totals of an import.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ImportTotals {
    pub files: u64,
    /// Directories, excluding the target's ancestors.
    pub directories: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    /// Files skipped because the share does not offer them, or because their target path was taken.
    pub skipped: u64,
}

/// The stored reply to a share command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingAnswer {
    /// A share was created.
    Created(ShareId),
    /// A share was revoked.
    Revoked,
    /// The password was wrong, so nothing was imported and the attempt was counted. Holds the number of
    /// attempts left.
    WrongPassword(u32),
    /// An import has made progress or completed.
    Imported {
        import: ImportId,
        /// The totals so far.
        totals: ImportTotals,
        /// Whether the shared entry is a directory.
        is_directory: bool,
        /// Whether more steps remain.
        more: bool,
    },
    /// A link was created.
    Linked,
}

impl EntryRow {
    /// The revocable share that the entry was imported from, if any.
    pub fn source_share(&self) -> Option<ShareId> {
        self.attributes.iter().find_map(|attribute| match attribute {
            Attribute::Imported(share) => Some(*share),
            _ => None,
        })
    }
}

impl Row for ManifestRow {
    const NAME: &'static str = "manifest";
    const VERSION: u8 = 3;

    /// Uses the oldest version that can hold the row, so that shares and encryption cost nothing where they
    /// are unused.
    fn encode(&self) -> Vec<u8> {
        let encoded = match (self.source_share, self.min_encryption) {
            (None, Encryption::None) => encode_after(vec![1], &self.state),
            (source_share, Encryption::None) => encode_after(vec![2], &(self.state, source_share)),
            _ => encode_after(vec![Self::VERSION], self),
        };
        // Growing a `Vec` cannot fail, and postcard supports all of these types.
        encoded.unwrap_or_default()
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let read = match bytes.split_first() {
            Some((1, rest)) => postcard::take_from_bytes(rest).map(|(state, rest)| ((state, None), rest)),
            Some((2, rest)) => postcard::take_from_bytes(rest),
            _ => return decode_current(bytes),
        };
        match read {
            Ok(((state, source_share), [])) => Ok(Self { source_share, ..Self::new(state) }),
            Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
        }
    }
}

impl Row for ShareRow {
    const NAME: &'static str = "share";
    const VERSION: u8 = 2;

    fn encode(&self) -> Vec<u8> {
        match self.last_change {
            None => encode_fields(1, self, 0),
            Some(last_change) => encode_fields(Self::VERSION, &(self, last_change), 0),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        let read = match bytes.split_first() {
            Some((1, rest)) => postcard::take_from_bytes::<Self>(rest),
            Some((2, rest)) => postcard::take_from_bytes::<(Self, u64)>(rest)
                .map(|((row, change), rest)| (Self { last_change: Some(change), ..row }, rest)),
            _ => return decode_current(bytes),
        };
        match read {
            Ok((row, [])) => Ok(row),
            Ok(_) | Err(_) => Err(DecodeRowError::Damaged { row: Self::NAME }),
        }
    }
}

impl Row for ReferenceRow {
    const NAME: &'static str = "share-reference";
}

impl Row for ImportRow {
    const NAME: &'static str = "import";
}
