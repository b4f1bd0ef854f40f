//! Who has access and why, and the files that clients hold open.

use hay_common::ids::PrincipalId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{ChangeActor, Timestamp};

/// One way in which a principal, or a class of callers, has access.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AccessItem {
    /// `user:NAME` or `key:NAME`; `principal` (a user, key or group of another tenant); `tenant` (its managers and
    /// tenant keys); `everybody` (with a token); `anonymous` (without one); or `administrators`.
    pub who: String,
    /// The tenant to which `who` belongs.
    pub tenant: Option<String>,
    pub principal: Option<PrincipalId>,
    /// `role`, `grant`, `group`, `link`, `share`, `namespace` or `policy` (a bucket policy or an ACL).
    /// A member of a shared namespace can admit its own users, whom only it and administrators see.
    pub reason: String,
    /// The role, tenant, group, public link, link target or share through which the access comes.
    pub via: Option<String>,
    /// The file or directory on which the access is given.
    pub path: String,
    /// `viewer`, `editor`, `owner`, or `upload` for an upload link, which allows no reads.
    /// For the reason `policy`, only reading is examined.
    pub permission: String,
    pub expires_at: Option<Timestamp>,
    /// What else the access depends on, or null if it is unconditional.
    pub condition: Option<String>,
    /// Whether a `tenant` also stands for the ordinary users whom it admits, as each member of a shared namespace can.
    #[serde(default)]
    pub admits_users: bool,
    /// Set if the access comes through a public link.
    #[serde(default)]
    pub public_link: Option<LinkOrigin>,
}

/// The label and creator of a public link, as in the list of links.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LinkOrigin {
    pub label: String,
    pub creator: ChangeActor,
}

/// A page, which can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AccessPage {
    pub items: Vec<AccessItem>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
}

/// One client's locks on a file, or its handle.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OpenFile {
    pub id: String,
    /// `handle`, `shared_lock` or `exclusive_lock`.
    pub kind: String,
    /// The file's last known path.
    pub path: String,
    pub holder: Option<ChangeActor>,
    /// What the file counts against the quota because it is open. All its holders share this.
    pub quota_bytes: u64,
}

/// A page, which can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct OpenFilePage {
    pub items: Vec<OpenFile>,
    /// The cursor for the next page, or null on the last.
    pub next: Option<String>,
}

/// Ends locks and handles. Those that have ended already are ignored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[serde(deny_unknown_fields)]
pub struct EndOpenFilesRequest {
    /// The path that was listed.
    pub path: String,
    /// The IDs of at most 200 items.
    pub ids: Vec<String>,
}

/// Names a link with the same paths as its creation did.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
#[serde(deny_unknown_fields)]
pub struct AcceptLinkRequest {
    /// The path to which the link must point.
    pub source: String,
    /// The path of the link.
    pub target: String,
}
