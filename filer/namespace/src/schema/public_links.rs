//! The rows of public links. See [`crate::features::public_links`].

use std::ops::Range;

use hay_common::ids::{EntryId, PrincipalId, TenantId};
use hay_metadata::caller::TokenHash;
use hay_metadata::presigned::{LinkBinding, LinkPolicy, PresignedEvent, PresignedMethod};
use hay_metadata::shares::SecretHash;
use hay_metadata::undo::Address;
use serde::{Deserialize, Serialize};

use super::keys::{Family, ID_BYTES, Key, key, under};
use super::values::{Attribute, DecodeRowError, EntryRow, Row, decode_current, decode_fields, encode_fields};

/// First state-machine version with public links.
pub const SINCE: u8 = 14;
/// First state-machine version with passwords, link policies, and labels that visitors see.
pub const TERMS_SINCE: u8 = 20;
/// First state-machine version that binds a download link to its file, and suspends the links that lack a binding.
pub const FILES_SINCE: u8 = 29;

/// Stored under both `tree` and `home`, so that the file's owner and the link's creator each find it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicLinkRow {
    pub url: PresignedEvent,
    pub label: String,
    /// The tree that has the path.
    pub tree: TenantId,
    /// The creator's tenant.
    pub home: TenantId,
    pub creator: PrincipalId,
    /// The secret or external identity as which the link acts.
    pub token: TokenHash,
    pub created_ms: u64,
    /// False for a link from before [`TERMS_SINCE`], whose creator was promised a private label.
    #[serde(skip)]
    pub shows_label: bool,
    #[serde(skip)]
    pub password: Option<SecretHash>,
    #[serde(skip)]
    pub binding: LinkBinding,
}

impl Row for PublicLinkRow {
    const NAME: &'static str = "public link";
    const VERSION: u8 = 3;

    /// Uses the oldest version that can hold the row, so that old logs replay to the same bytes.
    fn encode(&self) -> Vec<u8> {
        let terms = (self.shows_label, self.password);
        match (terms, self.binding) {
            ((false, None), LinkBinding::Unbound) => encode_fields(1, self, 0),
            (_, LinkBinding::Unbound) => encode_fields(2, &(self, terms), 0),
            (_, binding) => encode_fields(Self::VERSION, &(self, terms, binding), 0),
        }
    }

    fn decode(bytes: &[u8]) -> Result<Self, DecodeRowError> {
        match bytes {
            [1, rest @ ..] => decode_fields(Self::NAME, rest),
            [2, rest @ ..] => {
                let (row, shows_label, password) = decode_fields(Self::NAME, rest)?;
                Ok(Self { shows_label, password, ..row })
            }
            [3, rest @ ..] => {
                let (row, shows_label, password, binding) = decode_fields(Self::NAME, rest)?;
                Ok(Self { shows_label, password, binding, ..row })
            }
            _ => decode_current(bytes),
        }
    }
}

impl EntryRow {
    /// Whether this directory outlasts its last object only for a public link. S3 then sees only what is below it.
    pub fn is_kept_for_link(&self) -> bool {
        self.is_implicit() && self.bound_until_ms() > 0
    }

    /// The last expiry of the public links that were bound to this directory, in ms, or 0.
    pub fn bound_until_ms(&self) -> u64 {
        let expiry = |attribute: &Attribute| match attribute {
            Attribute::BoundUntil(ms) => Some(*ms),
            _ => None,
        };
        self.attributes.iter().find_map(expiry).unwrap_or_default()
    }
}

/// Whether a link's file is at its path: see [`crate::tree::linked_files`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkedFileRow {
    /// The file's directory. A file of the same name in a later directory is another one.
    pub directory: EntryId,
    /// The number in the path's history of the version for which the link was made.
    pub version_number: u64,
    /// When the file left the path, unless it has returned in time.
    pub left_ms: Option<u64>,
}

impl Row for LinkedFileRow {
    const NAME: &'static str = "linked file";
}

impl Row for LinkPolicy {
    const NAME: &'static str = "link policy";
}

impl PublicLinkRow {
    /// The two keys are equal for a link to the creator's own tree.
    pub fn keys(&self) -> [Key; 2] {
        [self.tree, self.home].map(|tenant| link(tenant, self.url.id))
    }

    /// Whether the link downloads one file of the present tree.
    pub fn is_for_file(&self) -> bool {
        let path = self.url.path.as_str();
        let is_directory = path.is_empty() || path.ends_with('/');
        self.url.method == PresignedMethod::Download && !is_directory && !Address::has_prefix(path)
    }

    /// The key of its [`LinkedFileRow`].
    pub fn file_key(&self) -> Key {
        let id = self.url.id.to_be_bytes();
        key(Family::LinkedFile, &[self.tree.as_bytes(), self.url.path.as_bytes(), &[0], &id])
    }

    pub fn expiry_key(&self) -> Key {
        let (time, id) = (self.url.expires_ms.to_be_bytes(), self.url.id.to_be_bytes());
        key(Family::PublicLinkExpiry, &[&time, self.tree.as_bytes(), &id])
    }
}

pub fn link(tenant: TenantId, id: u64) -> Key {
    key(Family::PublicLink, &[tenant.as_bytes(), &id.to_be_bytes()])
}

pub fn link_policy(tenant: TenantId) -> Key {
    key(Family::LinkPolicy, &[tenant.as_bytes()])
}

pub fn links(tenant: TenantId) -> Range<Key> {
    under(key(Family::PublicLink, &[tenant.as_bytes()]))
}

/// Converts a [`PublicLinkRow::expiry_key`] to the key of its link.
pub fn expiring_link(expiry_key: &[u8]) -> Key {
    key(Family::PublicLink, &[expiry_key.get(1 + size_of::<u64>()..).unwrap_or_default()])
}

/// The [`LinkedFileRow`]s of a file, or of all files below a directory.
pub fn linked_files(tree: TenantId, path: &str) -> Range<Key> {
    let terminator: &[u8] = if path.ends_with('/') { &[] } else { &[0] };
    under(key(Family::LinkedFile, &[tree.as_bytes(), path.as_bytes(), terminator]))
}

/// The path in a [`PublicLinkRow::file_key`].
pub fn linked_path(file_key: &[u8]) -> &[u8] {
    let end = file_key.len().saturating_sub(1 + size_of::<u64>());
    file_key.get(1 + ID_BYTES..end).unwrap_or_default()
}
