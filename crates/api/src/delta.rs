//! Storing a file of which only the changed chunks were sent. The other chunks come from a stored file, the *base*.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Builds a file from ranges of a base and of an upload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct DeltaRequest {
    /// Path of the new file.
    pub path: String,
    /// Path of the base. Empty if no part uses one.
    #[serde(default)]
    pub base: String,
    /// The ETag that the base must have.
    #[serde(default)]
    pub base_etag: String,
    /// The ID of the caller's unfinished upload with the changed bytes. It stays open, unless its `sha256` is all zeros, and
    /// either the request has `last_use` or the quota has no space for both it and the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub upload: Option<String>,
    /// The parts of the new file, in order. A part that starts with whole chunks of its source keeps them. The rest of
    /// the part becomes one chunk, if it has at most 8 MiB.
    pub parts: Vec<DeltaPart>,
    /// The ETag that those chunks must give. On a mismatch, the file is not published.
    pub etag: String,
    /// The file's hexadecimal MD5, which becomes its ETag in S3. It is not verified.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub md5: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub content_type: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<crate::Labels>,
    /// Only checks that the quotas allow the file, and an upload of the bytes that `upload` still lacks. `upload` may be
    /// absent. The response is 204, and nothing is reserved.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
}

/// A range of bytes that becomes part of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DeltaPart {
    pub source: DeltaSource,
    /// In bytes. With the source `chunks`, it is the number of the upload's chunk at which the part starts.
    pub offset: u64,
    pub length: u64,
}

/// Where the bytes of a part are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[serde(rename_all = "snake_case")]
pub enum DeltaSource {
    Base,
    Upload,
    Chunks,
}
