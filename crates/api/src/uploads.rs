//! Resumable uploads in numbered chunks.

use std::collections::BTreeMap;

use hay_common::ids::PrincipalId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// The parameters of a new upload.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "NewUpload")]
#[serde(deny_unknown_fields)]
pub struct StartUploadRequest {
    pub path: String,
    /// Bytes, or text such as `"1.5GiB"`.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub total_size: Option<u64>,
    /// Bytes, or text such as `"1.5GiB"`.
    #[serde(default, deserialize_with = "hay_common::units::json::size")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub chunk_size: Option<u64>,
    /// Hexadecimal SHA-256 of the whole file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sha256: Option<String>,
    pub content_type: Option<String>,
    #[serde(default)]
    pub metadata: BTreeMap<String, String>,
    /// Seconds for which the upload is kept after it last received data.
    /// Text such as `"12h"` is also accepted.
    #[serde(default, deserialize_with = "hay_common::units::json::seconds")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ttl: Option<u64>,
}

/// A newly started upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Begun")]
pub struct StartedUpload {
    pub upload_id: String,
    pub chunk_count: Option<u64>,
}

/// How an upload's data arrives. The upload routes can abort every kind, but continue only a resumable upload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum UploadKind {
    /// In numbered chunks, by tus, or by the IETF's draft.
    Resumable,
    /// By S3's multipart requests.
    Multipart,
    /// In one request, such as a PUT, that is still running or was interrupted by a crash. Its `path` is empty.
    Request,
}

/// The state of an upload.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Upload {
    pub upload_id: String,
    pub kind: UploadKind,
    pub path: String,
    pub complete: bool,
    /// The file's ETag, once the upload is complete.
    pub etag: Option<String>,
    pub total_size: Option<u64>,
    pub chunk_size: Option<u64>,
    pub chunk_count: Option<u64>,
    pub received_bytes: u64,
    /// The received chunks, as inclusive ranges of chunk numbers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received: Option<Vec<(u64, u64)>>,
    /// Present if `received` may be incomplete. Pass it as `after` to get further ranges.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<u32>,
    /// When the upload was started.
    #[serde(rename = "begun")]
    pub started_at: Option<Timestamp>,
    /// The principal that started the upload.
    #[serde(rename = "begun_by")]
    pub started_by: Option<PrincipalId>,
    pub expires_at: Option<Timestamp>,
}

/// A page of uploads in progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "UploadsPage")]
pub struct UploadPage {
    pub uploads: Vec<Upload>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// A chunk that the server has received.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Chunk")]
pub struct UploadChunk {
    pub number: u64,
    pub size: u64,
    pub sha256: String,
}

/// A page of an upload's received chunks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ChunksPage")]
pub struct UploadChunkPage {
    pub chunks: Vec<UploadChunk>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<u32>,
}
