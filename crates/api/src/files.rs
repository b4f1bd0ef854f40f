//! Files, directories and the change feed.
//!
//! - An archive has no GET form, because that would need a token in the URL.
//! - A page's `withheld` reveals no more than a listing. It is `prefix` for a change in a directory that the caller
//!   may not list, and always `prefix` if the caller may not list that.

use std::collections::BTreeMap;

use hay_common::model::EntryKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A file, a directory, a link, or the mount point of a shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Entry {
    /// The last segment of the path.
    pub name: String,
    /// The full path, without a leading slash. A directory's path ends in a slash.
    pub path: String,
    #[serde(rename = "type")]
    pub kind: EntryKind,
    pub size: u64,
    pub etag: Option<String>,
    pub modified: Timestamp,
    pub content_type: Option<String>,
    /// A link's destination.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// User metadata. In a listing, present only with `metadata=true`: for a file if the caller may read it,
    /// and for a directory if it has any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<BTreeMap<String, String>>,
    /// Whether the file comes from a revocable share, and becomes unreadable with it. Present only if true, in a
    /// listing or a lookup.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revocable: bool,
    /// Stays the same when the entry is renamed or overwritten. Null for the root of a tree.
    pub id: Option<String>,
}

/// An entry with its user metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EntryDetails {
    #[serde(flatten)]
    pub entry: Entry,
    /// A file's first 64 chunks. Present only with `chunks=true`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Vec<FileChunk>>,
    /// The hard quota of the entry's tree. Present only with `quota=true`, if there is one that the caller may see.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub quota_bytes: Option<u64>,
}

/// Changes the user metadata of a file or directory. Other names keep their values.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MetadataUpdate {
    /// The names to add or replace, with their values.
    #[serde(default)]
    pub set: BTreeMap<String, String>,
    /// The names to remove.
    #[serde(default)]
    pub remove: Vec<String>,
}

/// A page of a directory listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EntriesPage")]
pub struct EntryPage {
    pub entries: Vec<Entry>,
    /// The last entry's path relative to the directory, to pass as `after`. Null on the last page.
    pub next: Option<String>,
}

/// A page of a search by name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SearchPage {
    /// May be short or empty even if more pages follow.
    pub entries: Vec<Entry>,
    /// The paths of the shared namespaces that this page passed. Each needs a search of its own.
    pub mounts: Vec<String>,
    /// Pass this as `after` to continue. Null when the search is complete.
    pub next: Option<String>,
}

/// A chunk of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FileChunk {
    /// SHA-256 of the chunk.
    pub hash: String,
    /// Byte offset of the chunk in the file.
    pub offset: u64,
    pub size: u32,
}

/// A page of a file's chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "FileChunksPage")]
pub struct FileChunkPage {
    /// The file's ETag. If it changes between pages, the file was replaced.
    pub etag: Option<String>,
    /// File size in bytes.
    pub size: u64,
    pub chunks: Vec<FileChunk>,
    /// Offset of the next chunk, to pass as `after`. Null on the last page.
    pub next: Option<u64>,
    /// Whether the file can be the base of a delta.
    #[serde(default)]
    pub reusable: bool,
    /// Whether a delta should state its MD5.
    #[serde(default)]
    pub wants_md5: bool,
    /// The file's hexadecimal MD5, if it is known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    /// User metadata.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<BTreeMap<String, String>>,
}

/// Renames a file or directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Renaming")]
#[serde(deny_unknown_fields)]
pub struct RenameRequest {
    pub from: String,
    pub to: String,
    /// Whether to replace an existing entry at `to`.
    #[serde(default)]
    pub replace: bool,
}

/// The result of a rename.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Renamed")]
pub struct RenameResult {
    pub from: String,
    pub to: String,
    /// Whether an existing entry at `to` was replaced.
    pub replaced: bool,
}

/// The number of entries that a recursive delete removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Removed")]
pub struct RemoveResult {
    pub removed: u64,
}

/// Concatenates files into a new one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Joining")]
#[serde(deny_unknown_fields)]
pub struct ConcatRequest {
    /// Path of the new file.
    pub path: String,
    /// The parts of the new file, in order.
    #[schemars(length(min = 1))]
    pub parts: Vec<ConcatPart>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
}

/// A part of a concatenation. It has exactly one of `path`, `upload` and `zeros`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "JoinedPart")]
#[serde(deny_unknown_fields)]
pub struct ConcatPart {
    /// A stored file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<String>,
    /// The ID of one of the caller's unfinished uploads. Its received chunks must have no gap.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// A number of zero bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zeros: Option<u64>,
    /// `bytes=A-B` or `bytes=A-`: the range to use, which must lie entirely within the file or upload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub range: Option<String>,
    /// The ETag that the file must have.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_match: Option<String>,
}

/// Downloads a directory as an archive.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Archiving")]
#[serde(deny_unknown_fields)]
pub struct ArchiveRequest {
    /// The directory to archive. Entry names are relative to it.
    pub path: String,
    #[serde(default)]
    pub format: ArchiveFormat,
}

/// The archive format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ArchiveFormat {
    #[default]
    Tar,
    Zip,
}

impl ArchiveFormat {
    /// The file name extension, which is also the format's name in JSON.
    pub fn extension(self) -> &'static str {
        match self {
            Self::Tar => "tar",
            Self::Zip => "zip",
        }
    }

    pub const fn media_type(self) -> &'static str {
        match self {
            Self::Tar => "application/x-tar",
            Self::Zip => "application/zip",
        }
    }
}

/// A change to a file, directory or link.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Change")]
pub struct ChangeEvent {
    /// `created`, `replaced`, `removed` or `renamed`.
    pub change: String,
    #[serde(rename = "type")]
    pub kind: EntryKind,
    pub path: String,
    /// The previous path of a renamed entry.
    pub from: Option<String>,
    /// The ID of the changed entry.
    pub id: String,
    pub size: Option<u64>,
    pub etag: Option<String>,
    pub time: Timestamp,
    /// Pass this as `after` to resume after this change.
    pub cursor: String,
    /// Null for changes that an earlier release recorded.
    pub actor: Option<ChangeActor>,
}

/// Who made a change. A field is null if the caller may not know it, or if its subject was deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangeActor {
    /// `principal` (a user or key), `anonymous`, `lifecycle` or `system`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The name of the principal's tenant.
    pub tenant: Option<String>,
    /// The principal's ID.
    pub principal: Option<String>,
    /// `user:NAME` or `key:NAME`.
    pub name: Option<String>,
}

/// A page of the change feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ChangesPage")]
pub struct ChangePage {
    pub changes: Vec<ChangeEvent>,
    /// Pass this as `after` to continue.
    pub next: String,
    /// Whether further changes are already available.
    pub more: bool,
    /// A path at or below which a bucket policy may have withheld changes from this page. List it to find them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub withheld: Option<String>,
}
