//! Answers of the server. Unknown fields are passed over, so that an older `hay` reads a newer server.

use serde::{Deserialize, Serialize};

/// What stands at a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryType {
    /// Bytes.
    File,
    /// Other entries.
    Directory,
    /// A name for something in the tree of another tenant.
    Symlink,
    /// A shared namespace.
    Mount,
}

/// One line of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// The last segment.
    pub name: String,
    /// The whole path, without a slash in front; a directory's ends in one.
    pub path: String,
    /// File, directory or link.
    #[serde(rename = "type")]
    pub kind: EntryType,
    /// Bytes; 0 for a directory.
    #[serde(default)]
    pub size: u64,
    /// The content hash, without quotes.
    #[serde(default, deserialize_with = "unquoted")]
    pub etag: Option<String>,
    /// When it was written, as the server says it.
    #[serde(default)]
    pub modified: Option<serde_json::Value>,
    /// As the writer gave it.
    #[serde(default)]
    pub content_type: Option<String>,
    /// Where a link leads, where that is told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
}

/// An entity tag without the quotes that it has in a header.
fn unquoted<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let tag: Option<String> = Option::deserialize(deserializer)?;
    Ok(tag.map(|tag| tag.trim_matches('"').to_owned()))
}

/// One page of a listing.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct Listing {
    /// In the order of their names' bytes.
    pub entries: Vec<Entry>,
    /// Where the next page begins, if there is one.
    #[serde(default)]
    pub next: Option<String>,
}

/// A chunk of a file.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileChunk {
    /// SHA-256 of its bytes.
    pub hash: String,
    /// Where it begins in the file.
    pub offset: u64,
    /// Its bytes.
    pub size: u32,
}

/// One page of a file's chunks.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub struct FileChunks {
    /// The content hash of the file, without quotes.
    #[serde(deserialize_with = "unquoted")]
    pub etag: Option<String>,
    /// In their order.
    pub chunks: Vec<FileChunk>,
    /// Where the next page begins, if there is one.
    pub next: Option<u64>,
}

/// What HEAD tells.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stat {
    /// The path, with a slash in front.
    pub path: String,
    /// File or directory.
    #[serde(rename = "type")]
    pub kind: EntryType,
    /// Bytes of a file.
    pub size: Option<u64>,
    /// The content hash, without quotes.
    pub etag: Option<String>,
    /// `Last-Modified` as it came.
    pub modified: Option<String>,
    /// As the writer gave it.
    pub content_type: Option<String>,
    /// `X-Haystore-Meta-*` as it came, names in lower case.
    pub metadata: std::collections::BTreeMap<String, String>,
    /// Where it really stands, if a link led to it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub link: Option<String>,
    /// How it is cut, where that was asked for.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Vec<FileChunk>>,
}

impl Stat {
    /// Whether it is a directory that stands at the path itself. What a link leads to is not removed or renamed by way of it.
    pub fn is_own_directory(&self) -> bool {
        self.kind == EntryType::Directory && self.link.is_none()
    }
}
