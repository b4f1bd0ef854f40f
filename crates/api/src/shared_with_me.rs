//! The listing of everything that is shared with the caller.

use hay_common::ids::ShareId;
use hay_common::model::EntryKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A page of the items that are shared with the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedWithMePage {
    /// May be short or empty even if more pages follow.
    pub items: Vec<SharedItem>,
    /// Pass this as `after` to get the next page. Null on the last page.
    pub next: Option<String>,
}

/// Something that is shared with the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SharedItem {
    /// `invitation`, `namespace`, `grant`, `share` or `link`.
    pub kind: String,
    /// The namespace's name, or the last segment of the entry's path. Empty for a root directory.
    pub name: String,
    /// The current path as the caller would write it, such as `/handbook/` or `/tenant:acme/reports/`. Null
    /// for shares and invitations, which have no path until they are accepted.
    pub path: Option<String>,
    /// The type of the entry. For a link, that of its destination.
    #[serde(rename = "type")]
    pub entry_kind: EntryKind,
    /// The name of the tenant that owns the files. Null in a shared namespace.
    pub owner: Option<String>,
    /// `viewer`, `editor` or `owner`.
    pub permission: String,
    /// When the grant or share expires.
    pub expires_at: Option<Timestamp>,
    /// How a grant reaches the caller: `direct`, `group:NAME`, `tenant` or `everybody`.
    pub via: Option<String>,
    /// A link's destination, in the form of `path`.
    pub target: Option<String>,
    /// A share's ID. This is not the secret reference, which only the owner can provide.
    pub share: Option<ShareId>,
    /// Whether importing the share requires a password.
    pub password: bool,
    /// For an invitation, the names of the tenants that own the namespace now. Only owners invite, and any of them
    /// can withdraw the invitation.
    #[serde(default)]
    pub invited_by: Vec<String>,
    /// What to do next: `list` the directory or `read` the file at `path`, `import` the share with a
    /// reference from its owner, or `join` the namespace.
    pub action: String,
}
