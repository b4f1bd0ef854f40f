//! Response types. Unknown fields are ignored, so that an older client works with a newer server.

use serde::{Deserialize, Serialize};

/// The type of a directory entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryType {
    /// A regular file.
    File,
    /// A directory.
    Directory,
    /// A link to a path in another tenant's tree.
    Symlink,
    /// The mount point of a shared namespace.
    Mount,
}

/// One entry of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The last path segment.
    pub name: String,
    /// The full path, without a leading slash. A directory's path ends in a slash.
    pub path: String,
    /// The type of the entry.
    #[serde(rename = "type")]
    pub kind: EntryType,
    /// Size in bytes; 0 for a directory.
    #[serde(default)]
    pub size: u64,
    /// The content hash, without quotes.
    #[serde(default, deserialize_with = "unquoted")]
    pub etag: Option<String>,
    /// The modification time, as sent by the server.
    #[serde(default)]
    pub modified: Option<serde_json::Value>,
    /// The content type given at upload.
    #[serde(default)]
    pub content_type: Option<String>,
    /// A link's target, if the server returned it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// Deserializes an entity tag, removing the quotes that it has in HTTP headers.
fn unquoted<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let tag: Option<String> = Option::deserialize(deserializer)?;
    Ok(tag.map(|tag| tag.trim_matches('"').to_owned()))
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Listing {
    /// The entries, sorted bytewise by name.
    pub entries: Vec<Entry>,
    /// Cursor for the next page, if there is one.
    #[serde(default)]
    pub next: Option<String>,
}

/// A chunk of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChunk {
    /// SHA-256 of the chunk.
    pub hash: String,
    /// Byte offset in the file.
    pub offset: u64,
    /// Size in bytes.
    pub size: u32,
}

/// One page of a file's chunks.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct FileChunks {
    /// The content hash of the file, without quotes.
    #[serde(deserialize_with = "unquoted")]
    pub etag: Option<String>,
    /// The chunks, in file order.
    pub chunks: Vec<FileChunk>,
    /// Cursor for the next page, if there is one.
    pub next: Option<u64>,
}

/// The metadata returned by a HEAD request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stat {
    /// The path, with a leading slash.
    pub path: String,
    /// File or directory.
    #[serde(rename = "type")]
    pub kind: EntryType,
    /// Size in bytes; `None` for a directory.
    pub size: Option<u64>,
    /// The content hash, without quotes.
    pub etag: Option<String>,
    /// The unparsed `Last-Modified` header.
    pub modified: Option<String>,
    /// The content type given at upload.
    pub content_type: Option<String>,
    /// The `X-Haystore-Meta-*` headers, keyed by lower-case name without the prefix.
    pub metadata: std::collections::BTreeMap<String, String>,
    /// The real path, if the request followed a link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// The file's chunks, if they were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Vec<FileChunk>>,
}

impl Stat {
    /// Whether this is a directory that was not reached through a link. Deletes and renames do not follow
    /// links.
    pub fn is_own_directory(&self) -> bool {
        self.kind == EntryType::Directory && self.link.is_none()
    }
}
