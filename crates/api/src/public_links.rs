//! Public links with passwords, and the link policy.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{CreatedPublicLink, PresignMethod, PublicLink};

/// A request for a public link: a presigned URL that can be listed and revoked.
// It repeats `PublicLinkRequest`, because serde does not support `flatten` with `deny_unknown_fields`.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "PublicLinkRequest")]
#[non_exhaustive]
pub struct NewPublicLink {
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

impl std::fmt::Debug for NewPublicLink {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("NewPublicLink").field("path", &self.path).finish_non_exhaustive()
    }
}

/// A public link, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PublicLink")]
#[non_exhaustive]
pub struct ListedPublicLink {
    #[serde(flatten)]
    pub link: PublicLink,
    /// Whether the link has a password.
    #[serde(default)]
    pub password: bool,
}

impl ListedPublicLink {
    pub fn new(link: PublicLink, password: bool) -> Self {
        Self { link, password }
    }
}

/// A new public link. Its URL is shown only in this response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CreatedPublicLink")]
#[non_exhaustive]
pub struct IssuedPublicLink {
    #[serde(flatten)]
    pub created: CreatedPublicLink,
    /// Whether the link has a password.
    #[serde(default)]
    pub password: bool,
}

impl IssuedPublicLink {
    pub fn new(url: String, listed: ListedPublicLink) -> Self {
        Self { created: CreatedPublicLink { url, link: listed.link }, password: listed.password }
    }
}

/// Up to 100 public links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PublicLinkPage")]
#[non_exhaustive]
pub struct PublicLinkListing {
    pub links: Vec<ListedPublicLink>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
}

impl PublicLinkListing {
    pub fn new(links: Vec<ListedPublicLink>, next: Option<String>) -> Self {
        Self { links, next }
    }
}

/// A public link, without its secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "PublicLink")]
#[non_exhaustive]
pub struct BoundPublicLink {
    #[serde(flatten)]
    pub listed: ListedPublicLink,
    pub binding: LinkBinding,
}

impl BoundPublicLink {
    pub fn new(listed: ListedPublicLink, binding: LinkBinding) -> Self {
        Self { listed, binding }
    }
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

/// Up to 100 public links.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[schemars(rename = "PublicLinkPage")]
pub struct BoundPublicLinkPage {
    pub links: Vec<BoundPublicLink>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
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
#[non_exhaustive]
pub struct LinkPolicy {
    pub creators: LinkCreators,
    /// The longest lifetime of a link, in seconds.
    pub max_lifetime: u64,
    /// Whether the caller may create a download link to the requested path.
    pub may_create: bool,
}

impl LinkPolicy {
    pub fn new(creators: LinkCreators, max_lifetime: u64, may_create: bool) -> Self {
        Self { creators, max_lifetime, may_create }
    }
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
