//! Encryption and chunking policies, and maintenance of encryption keys.

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, Lock, WrappedKey};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::encryption as grpc;

/// A directory's encryption policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedDirectory {
    /// Ends in a slash. Empty for the root.
    pub path: String,
    /// The mode for contents written to the directory.
    pub encryption: Encryption,
    /// When the policy was set, in ms since the Unix epoch.
    pub set_ms: u64,
}

/// The encryption policies of one tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedTree {
    pub tenant: TenantId,
    /// The tenant's name.
    pub name: String,
    /// Sorted by path.
    pub directories: Vec<EncryptedDirectory>,
}

/// The encryption policy at a path, and all policies of its tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEncryption {
    /// The effective mode at the requested path.
    pub encryption: Encryption,
    /// The directory on which that mode is set. `None` if no policy applies.
    pub said_of: Option<String>,
    /// All policies in the tree.
    pub tree: EncryptedTree,
}

/// A directory's chunking policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkedDirectory {
    /// Ends in a slash. Empty for the root.
    pub path: String,
    /// The mode for files written to the directory.
    pub chunking: Chunking,
    /// When the policy was set, in ms since the Unix epoch.
    pub set_ms: u64,
}

/// The chunking policy at a path, and all policies of its tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeChunking {
    /// The effective mode at the requested path.
    pub chunking: Chunking,
    /// The directory on which that mode is set. `None` if no policy applies.
    pub said_of: Option<String>,
    /// All policies in the tree, sorted by path.
    pub directories: Vec<ChunkedDirectory>,
}

/// The cluster's encryption policies and the status of its secrets.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterEncryption {
    /// Trees that have policies.
    pub trees: Vec<EncryptedTree>,
    /// Whether `trees` is truncated.
    pub more: bool,
    /// Number of secrets that each master key wraps.
    pub masters: Vec<(String, u64)>,
    /// Number of deleted tenants' secrets that importers still depend on.
    pub retired: u64,
}

/// A content that `tenant` decrypts with a deleted tenant's secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Borrowed {
    pub tenant: TenantId,
    pub hash: ContentHash,
    pub copy: CopyId,
    /// The secret that the copy was originally encrypted with.
    pub sealed_with: DomainKeyId,
    /// The keys that currently decrypt the copy.
    pub lock: Lock,
    /// The tenant's own secret, if it has one.
    pub own: Option<WrappedKey>,
}

/// A content key, wrapped with the secret of a tenant that imported the content.
#[derive(Clone, PartialEq, Eq)]
pub struct Reopened {
    /// As in [`Borrowed`].
    pub tenant: TenantId,
    /// As in [`Borrowed`].
    pub hash: ContentHash,
    /// As in [`Borrowed`].
    pub copy: CopyId,
    /// The old secret.
    pub from: DomainKeyId,
    /// The new secret.
    pub by: DomainKeyId,
    /// The content key, wrapped with the new secret.
    pub content_key: Vec<u8>,
}

/// Results of key maintenance, for the filer to store.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KeysDone {
    /// Secrets created for tenants that had none.
    pub made: Vec<(TenantId, WrappedKey)>,
    /// Content keys wrapped with a different secret.
    pub reopened: Vec<Reopened>,
    /// Secrets rewrapped with another master key, each with the previous master key's name.
    pub rewrapped: Vec<(String, WrappedKey)>,
}

/// A query for key maintenance work.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum KeysWanted {
    #[default]
    Nothing,
    /// A page of all secrets after this cursor, which is empty for the first page.
    All(Vec<u8>),
    /// A page of [`Borrowed`] contents, with the same kind of cursor.
    Borrowed(Vec<u8>),
}

/// The result of a `KeysWanted` query.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeysFound {
    pub keys: Vec<WrappedKey>,
    pub borrowed: Vec<Borrowed>,
    /// Cursor for the next page. `None` after the last.
    pub next: Option<Vec<u8>>,
}

impl FilerClient {
    /// Returns the encryption policy for `path`.
    pub async fn encryption(&self, caller: Caller, path: String) -> Result<TreeEncryption, Failure> {
        self.once_more(path, |path| grpc::of_tree(&self.0.filer, caller, path)).await
    }

    /// Returns the chunking policy for `path`.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<TreeChunking, Failure> {
        self.once_more(path, |path| grpc::chunking_of_tree(&self.0.filer, caller, path)).await
    }

    /// Returns the cluster's encryption status. For administrators.
    pub async fn cluster_encryption(&self, caller: Caller) -> Result<ClusterEncryption, Failure> {
        self.once_more((), |()| grpc::of_cluster(&self.0.filer, caller)).await
    }

    /// Stores the results of key maintenance and requests more work. Idempotent.
    pub async fn keep_keys(&self, done: KeysDone, wanted: KeysWanted) -> Result<KeysFound, Failure> {
        let asked = (done, wanted);
        self.once_more(asked, |(done, wanted)| grpc::keep_keys(&self.0.filer, done, wanted)).await
    }
}
