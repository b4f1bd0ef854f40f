//! The metadata of a file or directory, read from response headers.

use hay_api::FileChunk;
use hay_common::model::EntryKind;
use serde::Serialize;

/// The metadata returned by a HEAD request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Stat {
    /// The path, with a leading slash.
    pub path: String,
    /// File or directory.
    #[serde(rename = "type")]
    pub kind: EntryKind,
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
    /// Whether the file comes from a revocable share.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub revocable: bool,
    /// The file's chunks, if they were requested.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunks: Option<Vec<FileChunk>>,
}

impl Stat {
    /// Whether this is a directory that was not reached through a link. Deletes and renames do not follow
    /// links.
    pub fn is_own_directory(&self) -> bool {
        self.kind == EntryKind::Directory && self.link.is_none()
    }
}
