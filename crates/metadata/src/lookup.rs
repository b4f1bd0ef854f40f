//! Lookups of entries, directory listings and contents.

use hay_common::encryption::{RequiredEncryption, WrappedKey};
use hay_common::ids::{ContentHash, ManifestId};
use hay_common::model::{Copy, EntryInfo, LocatedChunk};
use serde::{Deserialize, Serialize};

use crate::caller::Caller;

/// A lookup of an entry and a range of its chunks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolveItem {
    pub caller: Caller,
    /// A directory's path may end in a slash.
    pub path: String,
    /// The chunks to return with the entry.
    pub chunks: ChunkRange,
    /// The name or id of a tenant whose tree to use instead of the caller's.
    pub tenant: Option<String>,
}

/// Selects the chunks of a file to return.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChunkRange {
    /// Start at the chunk that contains this byte.
    pub offset: u64,
    /// If set, overrides `offset`: start this many bytes before the end of the file.
    pub suffix: Option<u64>,
    /// Maximum number of chunks.
    pub count: u32,
    pub hints: HintUse,
}

/// Whether the location of a single-chunk file may come from the hint in its entry. A hint saves lookups, but
/// may name a needle that has since been deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum HintUse {
    /// Return the current location.
    #[default]
    Ignore,
    /// Return the hint, if there is one. A caller that cannot read the chunk must ask again with `Stale`.
    Accept,
    /// Return the current location, and queue the entry's hint for a refresh.
    Stale,
}

/// An entry and the requested chunks, from one snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Resolved {
    pub entry: EntryInfo,
    pub chunks: Vec<LocatedChunk>,
}

/// A request for further chunks of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManifestQuery {
    pub manifest: ManifestId,
    /// Number of the first chunk to return.
    pub first_number: u32,
    pub count: u32,
}

/// Selects the entries to list.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ListQuery {
    /// Empty for the root; otherwise ends in a slash.
    pub directory: String,
    /// Only names in `directory` with this prefix. Contains no slash.
    pub prefix: String,
    /// Include all descendants, not only direct children.
    pub recursive: bool,
    /// Maximum number of entries. 0 selects the default.
    pub limit: usize,
    /// Cursor: start after this path, relative to `directory`.
    pub after: String,
}

/// Selects the descendants of a directory by a part of their names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchQuery {
    /// Empty for the root; otherwise ends in a slash.
    pub directory: String,
    pub name: String,
    pub limit: usize,
    /// Cursor: start after this path, relative to `directory`.
    pub after: String,
}

/// The result of one bounded step of a search.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchPage {
    /// Sorted bytewise by path.
    pub entries: Vec<EntryInfo>,
    /// The paths of the mounts that the step passed. Their contents are in other trees.
    pub mounts: Vec<String>,
    /// The last entry examined, relative to the directory, unless the search is complete.
    pub next: Option<String>,
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    /// Sorted bytewise by path.
    pub entries: Vec<EntryInfo>,
    /// Whether more pages follow.
    pub more: bool,
}

/// Asks which of the given contents the tenant already stores, so that they need not be uploaded again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedQuery {
    pub hashes: Vec<ContentHash>,
    /// The destination path. A copy counts only if it satisfies that path's encryption policy or, if `None`,
    /// the tree's strictest policy.
    pub path: Option<String>,
    /// If set, the query fails if these bytes would exceed the quota.
    pub incoming: Option<IncomingBytes>,
}

/// Bytes that a gateway is about to store.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncomingBytes {
    /// The size as it will count against the quota.
    pub bytes: u64,
    /// Whether the bytes may be the whole file, and so replace the existing file in one commit.
    pub replaces: bool,
    /// Whether the bytes go into a resumable upload, which may borrow the quota of the existing file.
    pub may_borrow: bool,
}

/// Which of the requested contents a tenant owns.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OwnedContents {
    /// One flag per requested content.
    pub owned: Vec<bool>,
    /// How the contents that are not owned must be encrypted.
    pub required_encryption: Option<RequiredEncryption>,
    /// The secrets needed to read the owned contents. Set only if the request included [`IncomingBytes`].
    pub required_secrets: Vec<WrappedKey>,
    /// The copies of the owned contents, which the gateway must verify. Set like `required_secrets`.
    pub copies: Vec<Copy>,
}
