//! Public links, and the audit of presigned URLs. The URLs themselves are signed by the gateways and
//! stored nowhere.

use hay_common::ids::EntryId;
use serde::{Deserialize, Serialize};

use crate::feed::NamedActor;
use crate::shares::SecretHash;

/// The operation that a presigned URL allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PresignedMethod {
    Download,
    Upload,
}

/// The creation or a use of a presigned URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PresignedEvent {
    /// Connects the records of a URL's uses to that of its creation. It is not secret.
    pub id: u64,
    /// A path without links. It ends in a slash for a directory.
    pub path: String,
    pub method: PresignedMethod,
    /// The URL's expiry, in ms since the Unix epoch.
    pub expires_ms: u64,
    /// False for the URL's creation.
    pub is_use: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicLinkQuery {
    pub selector: PublicLinkSelector,
    /// The previous page's `next`.
    pub after: Option<u128>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublicLinkSelector {
    /// The links to the tenant's files, and those that it has created in other trees.
    All,
    /// The links at, below and above a path.
    Path(String),
    Id(u64),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicLinkPage {
    pub links: Vec<PublicLinkInfo>,
    pub next: Option<u128>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicLinkInfo {
    pub url: PresignedEvent,
    /// How the caller addresses the path's tree. Empty for its own.
    pub tree_prefix: String,
    pub label: String,
    pub state: PublicLinkState,
    pub creator: NamedActor,
    pub created_ms: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PublicLinkState {
    Active,
    /// The creator's secret, identity or grant has ended, or the link policy forbids the link.
    NoAccess,
    /// Nothing is at the path of a download, or the link's file or directory has left its path.
    Missing,
    /// The link is from an earlier release, and its path may have another file or directory by now.
    Suspended,
}

/// Whether a public link passes to another file or directory that takes its path.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkBinding {
    /// It does not: it is older than bindings, and therefore suspended.
    #[default]
    Unbound,
    /// It does, at its creator's request.
    Name,
    /// It works only with this directory. `None` if its path had no directory when it was bound.
    Directory(Option<EntryId>),
    /// It works only while its file stays at the path.
    File,
}

/// What a public link shows to its visitors, and requires of them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTerms {
    /// Empty if the label is private.
    pub label: String,
    pub password: Option<SecretHash>,
    /// The URL's expiry, or the earlier one that the link policy sets.
    pub expires_ms: u64,
}

impl LinkTerms {
    /// The terms of a presigned URL.
    pub fn until(expires_ms: u64) -> Self {
        Self { label: String::new(), password: None, expires_ms }
    }
}

/// Who may create public links to a tree's files, and for how long.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkPolicy {
    pub creators: LinkCreators,
    pub lifetime_s_max: Option<u64>,
}

/// The least access to a path that the creator of a public link needs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum LinkCreators {
    Viewers,
    Editors,
    Owners,
    Managers,
    Nobody,
    /// Editors of the tenant that owns the tree, and owners from other tenants.
    #[default]
    Default,
}

/// A link policy, applied to one caller and path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkAllowance {
    pub policy: LinkPolicy,
    pub may_create: bool,
    /// The longest lifetime of the caller's presigned URLs.
    pub presigned_s_max: Option<u64>,
}
