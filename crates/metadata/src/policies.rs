//! Per-directory encryption and chunking policies, and the maintenance of encryption keys.
//!
//! There are three levels of keys (see `docs/design/tenants.md`):
//!
//! - A *content key* encrypts one content.
//! - An *encryption secret*, or *secret* in this module, belongs to a tenant or to the cluster. Content keys
//!   are derived from it. A `DomainKeyId` identifies it.
//! - A *master key* wraps (encrypts) secrets. Only gateways hold it; it is unrelated to the master servers.
//!
//! An *importer* is a tenant that imported files from another tenant's share. It decrypts them with that
//! tenant's secret. If that tenant is deleted, a gateway wraps the content keys with the importer's own
//! secret, so that the old secret can be destroyed.

use std::collections::BTreeMap;

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, KeyMaterial, WrappedKey};
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};
use serde::{Deserialize, Serialize};

/// A policy that is set on a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryPolicy<T> {
    /// Empty for the root; otherwise ends in a slash. Updated by renames.
    pub path: String,
    /// The policy's value.
    pub value: T,
    /// When the policy was set, in ms.
    pub set_ms: u64,
}

/// Sets the encryption policy for new contents in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetEncryption {
    /// The tenant or shared namespace that contains the directory.
    pub tenant: TenantId,
    /// Empty for the root; otherwise ends in a slash.
    pub path: String,
    /// `None` inherits the parent directory's policy.
    pub encryption: Option<Encryption>,
    /// A new encryption secret, used only if the tenant or the cluster has none yet.
    pub key: Option<WrappedKey>,
}

/// Sets the chunking policy for new files in a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetChunking {
    /// The tenant or shared namespace that contains the directory.
    pub tenant: TenantId,
    /// Empty for the root; otherwise ends in a slash.
    pub path: String,
    /// `None` inherits the parent directory's policy.
    pub chunking: Option<Chunking>,
}

/// The encryption policy at a path, and all policies of its tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectiveEncryption {
    /// The mode that applies at the requested path.
    pub encryption: Encryption,
    /// The directory on which that mode is set. `None` if no policy applies.
    pub set_on: Option<String>,
    pub tree: TreeEncryption,
}

/// The chunking policy at a path, and all policies of its tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EffectiveChunking {
    /// The mode that applies at the requested path.
    pub chunking: Chunking,
    /// The directory on which that mode is set. `None` if no policy applies.
    pub set_on: Option<String>,
    /// All policies in the tree, sorted by path.
    pub directories: Vec<DirectoryPolicy<Chunking>>,
}

/// The encryption policies of a tree.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeEncryption {
    pub tenant: TenantId,
    /// The tenant's name.
    pub name: String,
    /// The policies, ordered by path.
    pub directories: Vec<DirectoryPolicy<Encryption>>,
}

/// The cluster's encryption policies, and counts of the encryption secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClusterEncryption {
    /// The trees that have policies.
    pub trees: Vec<TreeEncryption>,
    /// Whether `trees` was truncated.
    pub more: bool,
    /// Number of encryption secrets wrapped by each master key, by its name.
    pub secrets_by_master_key: BTreeMap<String, u64>,
    /// Number of deleted tenants' secrets that are kept because other tenants imported files encrypted with
    /// them.
    pub retired_secrets: u64,
}

/// Keys that a gateway has created or rewrapped, for the filer to store. The filer skips an item if the
/// stored key has changed since the gateway read it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeyMaintenance {
    /// New encryption secrets for tenants that had none.
    pub new_secrets: Vec<(TenantId, WrappedKey)>,
    /// Content keys of imported files, now wrapped with the importing tenant's own secret.
    pub content_keys: Vec<RewrappedContentKey>,
    /// Secrets that are now wrapped with another master key.
    pub rewrapped: Vec<RewrappedSecret>,
}

/// A content key that was rewrapped with another secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrappedContentKey {
    /// The tenant that imported the content from a share.
    pub tenant: TenantId,
    pub hash: ContentHash,
    /// The copy that the tenant used when the gateway read it.
    pub copy: CopyId,
    /// The encryption secret that the tenant has needed so far.
    pub old_secret: DomainKeyId,
    /// The importing tenant's own encryption secret.
    pub new_secret: DomainKeyId,
    /// The content key, wrapped with `new_secret`.
    pub content_key: Vec<u8>,
}

/// A secret that was rewrapped with another master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RewrappedSecret {
    /// The name of the previous master key.
    pub old_master_key: String,
    /// The newly wrapped secret.
    pub key: WrappedKey,
}

/// Selects the encryption secrets or contents that a gateway wants to inspect for rewrapping.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum KeysQuery {
    #[default]
    Nothing,
    /// A page of all secrets after this cursor, which is empty for the first page.
    All(Vec<u8>),
    /// A page of the contents that tenants still read with the secrets of deleted tenants, with the same kind
    /// of cursor.
    Dependencies(Vec<u8>),
}

/// The reply to a [`KeysQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct KeysPage {
    pub keys: Vec<WrappedKey>,
    pub dependencies: Vec<SecretDependency>,
    /// Cursor for the next page. `None` after the last.
    pub next: Option<Vec<u8>>,
}

/// A content that a tenant decrypts with a deleted tenant's secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SecretDependency {
    /// The tenant that imported the content from a share.
    pub tenant: TenantId,
    pub hash: ContentHash,
    /// The copy that the tenant reads.
    pub copy: CopyId,
    /// The secret with which the copy was originally encrypted.
    pub original_secret: DomainKeyId,
    /// The keys that currently decrypt the copy.
    pub key_material: KeyMaterial,
    /// The importing tenant's own encryption secret, if it has one.
    pub own_secret: Option<WrappedKey>,
}
