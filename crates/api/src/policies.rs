//! Per-directory policies for chunking and encryption, and master keys.

use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::ids::TenantId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A directory's chunking policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ChunkedDirectory")]
pub struct DirectoryChunking {
    pub path: String,
    pub chunking: Chunking,
    /// When the policy was set.
    pub since: Timestamp,
}

/// The effective chunking policy at a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HowCut")]
pub struct EffectiveChunking {
    pub path: String,
    pub chunking: Chunking,
    /// The directory on which the effective policy is set, or null if the default applies.
    #[serde(rename = "said_of")]
    pub set_on: Option<String>,
    /// Every chunking policy of the tenant or shared namespace that contains `path`.
    pub directories: Vec<DirectoryChunking>,
}

/// Sets a directory's chunking policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewChunking")]
#[serde(deny_unknown_fields)]
pub struct SetChunkingRequest {
    pub path: String,
    /// The new policy, or null to inherit it from the parent directory.
    pub chunking: Option<Chunking>,
}

/// A directory's encryption policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EncryptedDirectory")]
pub struct DirectoryEncryption {
    pub path: String,
    pub encryption: Encryption,
    /// When the policy was set.
    pub since: Timestamp,
}

/// The effective encryption policy at a path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "HowEncrypted")]
pub struct EffectiveEncryption {
    pub path: String,
    pub encryption: Encryption,
    /// The directory on which the effective policy is set, or null if the default applies.
    #[serde(rename = "said_of")]
    pub set_on: Option<String>,
    /// Every encryption policy of the tenant or shared namespace that contains `path`.
    pub directories: Vec<DirectoryEncryption>,
}

/// Sets a directory's encryption policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewEncryption")]
#[serde(deny_unknown_fields)]
pub struct SetEncryptionRequest {
    pub path: String,
    /// The new policy, or null to inherit it from the parent directory.
    pub encryption: Option<Encryption>,
}

/// The encryption policies of one tenant or shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EncryptedTree")]
pub struct TreeEncryption {
    pub tenant: TenantId,
    pub name: String,
    pub directories: Vec<DirectoryEncryption>,
}

/// An encryption master key that is in use. It wraps the secrets from which the keys of stored data are
/// derived.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MasterKey {
    pub name: String,
    /// Number of encryption secrets wrapped with this key. The key must be kept while any remain.
    pub secrets: u64,
    /// Why the responding gateway cannot use the key. Null if it can, or if the key is declared lost.
    pub problem: Option<String>,
    /// Whether the key is declared lost, by the gateway's `--lost-master-keys`.
    pub lost: bool,
}

/// The encryption policies of all tenants and shared namespaces, and the master keys in use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EncryptionStatus {
    /// The tenants and shared namespaces that have encryption policies.
    pub trees: Vec<TreeEncryption>,
    /// Whether `trees` is truncated.
    pub more: bool,
    pub master_keys: Vec<MasterKey>,
    /// Whether the responding gateway has a master key. `master_keys` omits one that is not in use yet.
    pub has_master_key: bool,
    /// Number of deleted tenants' encryption secrets that are kept because other tenants imported files from
    /// those tenants. A background job removes these dependencies and then the secrets.
    pub retired_secrets: u64,
    pub remaining: RemainingPlaintext,
}

/// What background jobs have yet to encrypt or erase. Files that are older than their policy are not counted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RemainingPlaintext {
    /// Files and directories that were moved, restored or imported, and wait to be encrypted.
    pub pending: u64,
    /// Replaced chunks that wait for the end of the grace period, or of a backup that has them.
    pub awaiting_deletion: u64,
    /// Replaced chunks that stay because another tenant stores the same data.
    pub held_by_others: u64,
    /// Volumes that wait for compaction.
    pub volumes: u64,
    /// Whether the filers' log and database wait for compaction, because they may have small files.
    pub in_metadata: bool,
    /// Whether a count has stopped at its limit.
    pub more: bool,
}

/// The result of rewrapping all encryption secrets with the newest master key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Rotated")]
pub struct MasterKeyRotation {
    pub master_key: String,
    /// Number of secrets rewrapped with `master_key`.
    pub rewrapped: u64,
    /// Number of secrets that were already wrapped with `master_key`.
    pub unchanged: u64,
}
