//! Shares, imports and links between tenants.
//!
//! A *share reference* is the secret token that a tenant presents to import a share.

use std::fmt;

use hay_common::ids::{EntryId, ImportId, ShareId, TenantId};
use serde::{Deserialize, Serialize};

use crate::caller::Idempotency;
use crate::permissions::Relation;

/// A command that concerns shares, imports or links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sharing {
    pub change: SharingChange,
    pub idempotency: Option<Idempotency>,
}

/// See [`Sharing`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharingChange {
    /// Creates a share.
    Create(CreateShare),
    /// Revokes a share. Its imported files become unreadable, unless it was created with `keep`.
    Revoke(ShareId),
    /// Starts an import from another tenant's share.
    Import(ImportShared),
    /// Continues an import.
    ContinueImport {
        import: ImportId,
        /// As in [`ImportShared::batch_size`].
        batch_size: u32,
    },
    /// Creates a link into another tenant's tree.
    Link(CreateLink),
}

/// Creates a share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateShare {
    /// A random id.
    pub share: ShareId,
    /// The file or directory to share.
    pub path: String,
    /// SHA-256 of the share reference, the secret token that allows importing.
    pub reference: SecretHash,
    /// When the share stops accepting imports, in ms since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// Names or ids of the tenants that may import. If empty, any holder of the reference may.
    pub allowed: Vec<String>,
    /// Maximum number of imports.
    pub max_imports: Option<u64>,
    /// The hash of the password, derived by the gateway with a slow key derivation function.
    pub password: Option<SecretHash>,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
}

/// Starts an import from another tenant's share.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportShared {
    /// A random id, from which the ids of the new entries are derived.
    pub import: ImportId,
    /// SHA-256 of the share reference, the secret token that allows importing.
    pub reference: SecretHash,
    /// As in [`CreateShare::password`].
    pub password: Option<SecretHash>,
    /// The target path. A trailing slash is ignored, since the share determines whether it is a directory.
    pub target: String,
    /// Maximum number of files, directories and chunks in this command. Further commands import the rest.
    /// The filer sets this; a client leaves it 0.
    pub batch_size: u32,
}

/// Creates a link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateLink {
    /// The tree that the link points into.
    pub source_tree: TenantId,
    /// The path that the link points to. A directory may be named without its slash.
    pub source: String,
    /// The path of the link itself. A trailing slash is ignored.
    pub target: String,
    /// The permission that the link's tenant must have on the source. It is granted if it is missing and the
    /// caller may grant it.
    pub relation: Relation,
    /// The id of the link's entry.
    pub entry_id: EntryId,
    /// As in [`crate::files::PutFile::directory_seed`].
    pub directory_seed: u128,
}

/// A hash that is redacted in logs: the SHA-256 of a share reference, or a password hash.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretHash(pub [u8; 32]);

impl fmt::Debug for SecretHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SecretHash(…)")
    }
}

impl SecretHash {
    /// Compares in constant time.
    pub fn ct_eq(&self, other: &Self) -> bool {
        let differences = self.0.iter().zip(&other.0).fold(0, |bits, (a, b)| bits | (a ^ b));
        std::hint::black_box(differences) == 0
    }
}

/// The totals of an import so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportProgress {
    pub id: ImportId,
    pub files: u64,
    /// Excludes the destination's parent directories.
    pub directories: u64,
    /// The sum of the files' sizes.
    pub bytes: u64,
    /// Files skipped because the share does not offer them or their destination was occupied.
    pub skipped: u64,
    /// Whether the share is a directory.
    pub is_directory: bool,
    /// Whether the import must be continued.
    pub more: bool,
}

/// A request for a page of the shares of the caller's tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShareQuery {
    /// The last share of the previous page.
    pub after: Option<ShareId>,
    /// Maximum page size.
    pub limit: usize,
}

/// A share as its owner sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Share {
    pub id: ShareId,
    pub path: String,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// When the share stops accepting imports.
    pub expires_ms: Option<u64>,
    /// As given at creation. If empty, any tenant with the reference may import.
    pub allowed_tenants: Vec<String>,
    pub max_imports: Option<u64>,
    /// Number of imports so far.
    pub imports: u64,
    pub has_password: bool,
    /// Whether imported files stay readable after the share is revoked.
    pub keep: bool,
    /// Whether imports are disabled after too many wrong passwords.
    pub locked: bool,
    /// Whether the shared entry has left its path, or is a file that was written again.
    #[serde(default)]
    pub is_missing: bool,
}
