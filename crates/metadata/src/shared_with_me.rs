//! The listing of everything that is shared with a caller. These types travel in the postcard encoding.

use hay_common::ids::ShareId;
use hay_common::model::EntryKind;
use serde::{Deserialize, Serialize};

use crate::permissions::Relation;

/// A request for one page.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedWithMeQuery {
    /// The kinds of item to list. Empty selects all.
    pub kinds: Vec<SharedKind>,
    /// The previous page's `next`.
    pub after: Option<Vec<u8>>,
    /// Maximum number of items.
    pub limit: usize,
}

/// A page, which may be short or empty even if more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedWithMePage {
    pub items: Vec<SharedItem>,
    /// The position of the scan. It can contain ids and paths that the caller may not know, so the gateway
    /// encrypts it.
    pub next: Option<Vec<u8>>,
}

/// The way in which something is shared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SharedKind {
    Invitation,
    Namespace,
    Grant,
    Share,
    Link,
}

/// The grantee through which a grant reaches the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantedVia {
    /// The caller's own user or key.
    Direct,
    /// A group of the caller's tenant, by name.
    Group(String),
    Tenant,
    Everybody,
}

/// Something that is shared with the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SharedItem {
    pub kind: SharedKind,
    /// The namespace's name, or the last segment of the entry's path. Empty for a root directory.
    pub name: String,
    /// The path as the caller would write it, with a leading slash. `None` for shares and invitations.
    pub path: Option<String>,
    /// The type of the entry. For a link, that of its destination.
    pub entry_kind: EntryKind,
    /// The name of the tenant that owns the files. `None` in a shared namespace.
    pub owner: Option<String>,
    pub relation: Relation,
    /// When the grant or share expires, in ms since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// Set for a grant.
    pub via: Option<GrantedVia>,
    /// A link's destination, in the form of `path`.
    pub target: Option<String>,
    /// Set for a share.
    pub share: Option<ShareId>,
    /// Whether importing the share requires a password.
    pub has_password: bool,
    /// For an invitation, the names of the tenants that own the namespace.
    #[serde(default)]
    pub invited_by: Vec<String>,
}
