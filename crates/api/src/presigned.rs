//! Presigned URLs, with which a client that has no token downloads or uploads one path.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The operation that a presigned URL allows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PresignMethod {
    /// GET and HEAD of a file, or of a directory as a zip archive.
    #[default]
    Download,
    /// PUT of one file.
    Upload,
}

/// A request for a presigned URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PresignRequest {
    /// An existing file or directory for a download, or the file that an upload creates or replaces.
    pub path: String,
    #[serde(default)]
    pub method: PresignMethod,
    /// The URL's lifetime in seconds, at most 604,800 (7 days). Default: 3,600. The URL never outlives a
    /// temporary or external token that requests it, unless that comes from single sign-on. The link policy can
    /// shorten it too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    pub expires_in: Option<u64>,
    /// Lets a browser show an image, audio, video or PDF file instead of saving it. Others are still saved.
    #[serde(default)]
    pub inline: bool,
}

/// A new presigned URL. It is shown only in this response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PresignedUrl {
    /// The secret path and query. Append it to the server's base address, including any proxy prefix.
    pub url: String,
    /// Identifies the URL in the audit log.
    pub id: String,
    pub method: PresignMethod,
    pub expires_at: Timestamp,
}

impl std::fmt::Debug for PresignedUrl {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PresignedUrl").field("id", &self.id).finish_non_exhaustive()
    }
}
