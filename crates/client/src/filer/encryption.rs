//! How contents are kept at rest, and the keys that it takes.

use hay_common::chunking::Chunking;
use hay_common::encryption::{Encryption, Lock, WrappedKey};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, CopyId, DomainKeyId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::encryption as grpc;

/// What is said of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedDirectory {
    /// Empty for the root, else with a slash at the end.
    pub path: String,
    /// How contents are kept that come to it.
    pub encryption: Encryption,
    /// Since when, in ms since 1970.
    pub set_ms: u64,
}

/// A tree of which something is said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EncryptedTree {
    /// Whose it is.
    pub tenant: TenantId,
    /// The name of that.
    pub name: String,
    /// In the order of their paths.
    pub directories: Vec<EncryptedDirectory>,
}

/// How contents are kept in one tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeEncryption {
    /// What holds at the path that was asked for.
    pub encryption: Encryption,
    /// The directory of which it is said; `None`: nothing is.
    pub said_of: Option<String>,
    /// All that is said.
    pub tree: EncryptedTree,
}

/// What is said of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChunkedDirectory {
    /// Empty for the root, else with a slash at the end.
    pub path: String,
    /// How files are cut that come to it.
    pub chunking: Chunking,
    /// Since when, in ms since 1970.
    pub set_ms: u64,
}

/// How files are cut in one tree.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TreeChunking {
    /// What holds at the path that was asked for.
    pub chunking: Chunking,
    /// The directory of which it is said; `None`: nothing is.
    pub said_of: Option<String>,
    /// All that is said, in the order of the paths.
    pub directories: Vec<ChunkedDirectory>,
}

/// How contents are kept in the cluster, and what keys there are.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterEncryption {
    /// Trees of which something is said …
    pub trees: Vec<EncryptedTree>,
    /// … and whether there are more.
    pub more: bool,
    /// How many secrets open with which master key.
    pub masters: Vec<(String, u64)>,
    /// Secrets of tenants that are gone, with which others still read something.
    pub retired: u64,
}

/// A content that a tenant reads with the secret of one that is gone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Borrowed {
    /// Who reads it.
    pub tenant: TenantId,
    /// The content.
    pub hash: ContentHash,
    /// By which copy.
    pub copy: CopyId,
    /// The secret that this was sealed with, once.
    pub sealed_with: DomainKeyId,
    /// What opens it now.
    pub lock: Lock,
    /// The tenant's own secret, where it has one.
    pub own: Option<WrappedKey>,
}

/// A content's key, wrapped with the secret of the tenant that reads it.
#[derive(Clone, PartialEq, Eq)]
pub struct Reopened {
    /// As in [`Borrowed`].
    pub tenant: TenantId,
    /// As in [`Borrowed`].
    pub hash: ContentHash,
    /// As in [`Borrowed`].
    pub copy: CopyId,
    /// With which secret it opened.
    pub from: DomainKeyId,
    /// With which it opens now.
    pub by: DomainKeyId,
    /// The content's key.
    pub content_key: Vec<u8>,
}

/// Work on keys that is done.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct KeysDone {
    /// First secrets of tenants.
    pub made: Vec<(TenantId, WrappedKey)>,
    /// Contents that open with another secret.
    pub reopened: Vec<Reopened>,
    /// Secrets that open with another master key, each with the name of the one before.
    pub rewrapped: Vec<(String, WrappedKey)>,
}

/// What is wanted of the keys.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub enum KeysWanted {
    /// Nothing.
    #[default]
    Nothing,
    /// A page of all secrets: empty, or where the one before ended.
    All(Vec<u8>),
    /// A page of contents as [`Borrowed`] says, the same way.
    Borrowed(Vec<u8>),
}

/// A page of what was wanted.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct KeysFound {
    /// Secrets.
    pub keys: Vec<WrappedKey>,
    /// Contents.
    pub borrowed: Vec<Borrowed>,
    /// Where the next page begins; `None` after the last.
    pub next: Option<Vec<u8>>,
}

impl FilerClient {
    /// How contents are kept that come to a path.
    pub async fn encryption(&self, caller: Caller, path: String) -> Result<TreeEncryption, Failure> {
        self.once_more(path, |path| grpc::of_tree(&self.0.filer, caller, path)).await
    }

    /// How files are cut that come to a path.
    pub async fn chunking(&self, caller: Caller, path: String) -> Result<TreeChunking, Failure> {
        self.once_more(path, |path| grpc::chunking_of_tree(&self.0.filer, caller, path)).await
    }

    /// How contents are kept in the cluster, for administrators.
    pub async fn cluster_encryption(&self, caller: Caller) -> Result<ClusterEncryption, Failure> {
        self.once_more((), |()| grpc::of_cluster(&self.0.filer, caller)).await
    }

    /// Brings what was done about keys, and asks for more. Done once more it changes nothing more.
    pub async fn keep_keys(&self, done: KeysDone, wanted: KeysWanted) -> Result<KeysFound, Failure> {
        let asked = (done, wanted);
        self.once_more(asked, |(done, wanted)| grpc::keep_keys(&self.0.filer, done, wanted)).await
    }
}
