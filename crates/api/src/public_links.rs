//! Public links and the link policy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChangeActor, PresignMethod, Timestamp};

/// A request for a public link: a presigned URL that can be listed and revoked.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PublicLinkRequest {
    /// An existing file or directory for a download, or the file that an upload creates or replaces.
    pub path: String,
    #[serde(default)]
    pub method: PresignMethod,
    /// The link's lifetime in seconds, at most 365 days. Default: 7 days, or the link policy's maximum if that is
    /// less. The link never outlives a temporary or external token that requests it, unless that comes from single
    /// sign-on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    pub expires_in: Option<u64>,
    /// Lets a browser show a media file instead of saving it.
    #[serde(default)]
    pub inline: bool,
    /// A note of at most 100 characters for listings and the link's visitors.
    #[serde(default)]
    pub label: String,
    /// A password that visitors must give. Programs send it with HTTP Basic authentication, under any user name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
}

impl std::fmt::Debug for PublicLinkRequest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PublicLinkRequest").field("path", &self.path).finish_non_exhaustive()
    }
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

/// What is shown of a public link both at its creation and in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicLinkDetails {
    /// Also identifies the link in the audit log.
    pub id: String,
    pub path: String,
    pub method: PresignMethod,
    pub label: String,
    pub state: PublicLinkState,
    pub creator: ChangeActor,
    pub created_at: Timestamp,
    pub expires_at: Timestamp,
    /// Whether the link has a password.
    #[serde(default)]
    pub password: bool,
}

/// A public link, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicLink {
    #[serde(flatten)]
    pub details: PublicLinkDetails,
    pub binding: LinkBinding,
}

/// A new public link. Its URL is shown only in this response.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CreatedPublicLink {
    /// The secret path and query. Append it to the server's base address, including any proxy prefix.
    pub url: String,
    #[serde(flatten)]
    pub details: PublicLinkDetails,
}

impl std::fmt::Debug for CreatedPublicLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("CreatedPublicLink").field("details", &self.details).finish_non_exhaustive()
    }
}

/// Up to 100 public links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PublicLinkPage {
    pub links: Vec<PublicLink>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
}

/// What a public link is bound to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LinkBinding {
    /// Its folder, or for the upload of one file that file's folder.
    Folder,
    /// Whatever has its path, as the link's creator has asked.
    Name,
    /// Its file, which may be overwritten.
    File,
}

/// The least access to a path that the creator of a public link needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LinkCreators {
    /// The tenant's own callers who can write to the path, and those of other tenants who can grant access to it.
    Default,
    /// Every caller who can read the path.
    Viewers,
    /// Callers who can write to the path.
    Editors,
    /// Callers who can grant access to the path.
    Owners,
    /// The tenant's managers and its own keys, or those of a shared namespace's owners.
    Managers,
    /// Public links are off, also for administrators.
    Nobody,
}

/// Who may create public links to the files of a tenant or a shared namespace, and for how long.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkPolicy {
    pub creators: LinkCreators,
    /// The longest lifetime of a link, in seconds.
    pub max_lifetime: u64,
    /// Whether the caller may create a download link to the requested path.
    pub may_create: bool,
}

/// A change of a link policy. Omitted settings stay as they are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct LinkPolicyChange {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub creators: Option<LinkCreators>,
    /// The longest lifetime of a link in seconds, at most 365 days.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "hay_common::units::json::seconds")]
    pub max_lifetime: Option<u64>,
}
