//! Presigned URLs, with which a client that has no token downloads or uploads one path.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChangeActor, Timestamp};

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

/// A request for a public link: a presigned URL that can be listed and revoked.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PublicLinkRequest {
    /// An existing file or directory for a download, or the file that an upload creates or replaces.
    pub path: String,
    #[serde(default)]
    pub method: PresignMethod,
    /// The link's lifetime in seconds, at most 365 days. Default: 7 days. The link never outlives a
    /// temporary or external token that requests it, unless that comes from single sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    pub expires_in: Option<u64>,
    /// Lets a browser show a media file instead of saving it.
    #[serde(default)]
    pub inline: bool,
    /// A note of at most 100 characters for listings and the link's visitors.
    #[serde(default)]
    pub label: String,
}

/// Whether a public link works now. Bucket policies are not considered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum PublicLinkState {
    /// The link works.
    Active,
    /// The creator's secret, identity or permission has ended, or the link policy forbids the link.
    NoAccess,
    /// The link's file or folder was moved or deleted.
    Missing,
    /// The link is from a release before 0.5.0, and its path may have another file or folder by now. It can be resumed.
    Suspended,
}

/// A public link, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicLink {
    /// Also identifies the link in the audit log.
    pub id: String,
    pub path: String,
    pub method: PresignMethod,
    pub label: String,
    pub state: PublicLinkState,
    pub creator: ChangeActor,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
}

/// A new public link. Its URL is shown only in this response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedPublicLink {
    /// The secret path and query. Append it to the server's base address, including any proxy prefix.
    pub url: String,
    #[serde(flatten)]
    pub link: PublicLink,
}

impl std::fmt::Debug for CreatedPublicLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedPublicLink").field("link", &self.link).finish_non_exhaustive()
    }
}

/// Up to 100 public links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicLinkPage {
    pub links: Vec<PublicLink>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
}
