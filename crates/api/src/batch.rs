//! Reading, writing and copying many files in one request.
//!
//! - A batch copy is refused with 412 for a link, a second tree, an audited directory of the caller's own tree, data
//!   that must be read for encryption or an MD5, a file of several chunks whose target is encrypted, files beyond the
//!   tenant's request rate, or an overloaded filer.
//! - A batch copy refuses the same headers as a batch write, except `Idempotency-Key`.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::error::ErrorFields;
use crate::files::FileChunk;
use crate::timestamp::Timestamp;

/// Reads many small files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchReadRequest {
    /// The files to read. They may be in different trees.
    pub paths: Vec<String>,
    /// The SHA-256 of chunks that the client has. A file that consists of these is returned without its data.
    #[serde(default)]
    pub cached: Vec<String>,
}

/// The result for one path of a batch read: a line of JSON, which is followed by `length` bytes of data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchRecord {
    /// 200, 304 if the client has the file's chunks, or the HTTP status of `error`.
    pub status: u16,
    /// The file's size if the status is 200, otherwise 0.
    pub length: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub file: Option<BatchFile>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorFields>,
}

/// The version of a file that a batch read found.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BatchFile {
    pub size: u64,
    pub etag: Option<String>,
    pub modified: Timestamp,
    /// All of the file's chunks, with which a client verifies the data.
    pub chunks: Vec<FileChunk>,
    /// The entry's ID.
    pub id: Option<String>,
    pub content_type: Option<String>,
    /// User metadata.
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// Whether the file comes from a revocable share. Present only if true.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub revocable: bool,
}

/// One file of a batch write: a line of JSON, which is followed by `length` bytes of data. The optional fields mean the
/// same as the headers of a PUT.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BatchWriteRecord {
    pub path: String,
    pub length: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, String>,
    /// Hexadecimal SHA-256 of the data.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_match: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub if_none_match: Option<String>,
    /// The file can be sent again with this key, in a batch or with PUT, and is stored once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub idempotency_key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<crate::Labels>,
}

/// The results of a batch write, in the order of its files.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchWriteResults {
    pub results: Vec<BatchWriteResult>,
}

/// The response that a PUT of one file would have had.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchWriteResult {
    pub status: u16,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub entry: Option<crate::Entry>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<ErrorFields>,
}

/// Copies files within the caller's own tree, in one commit.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct BatchCopyRequest {
    pub files: Vec<BatchCopyFile>,
    /// Skips a file whose target exists, instead of replacing the target.
    #[serde(default)]
    pub keep_existing: bool,
}

/// The source and target paths of one copy.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BatchCopyFile {
    pub from: String,
    pub to: String,
}

/// What a batch has copied.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BatchCopyResult {
    pub files: u64,
    pub bytes: u64,
    /// The number of files whose target was kept.
    pub skipped: u64,
}
