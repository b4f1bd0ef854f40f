//! Shared namespaces: trees that several tenants use together.

use hay_common::encryption::WrappedKey;
use hay_common::ids::{EntryId, TenantId};
use serde::{Deserialize, Serialize};

use crate::permissions::Relation;
use crate::tenants::Usage;

/// Creates or changes a shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeNamespace {
    pub name: String,
    pub op: NamespaceOp,
}

/// The operation of a [`ChangeNamespace`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceOp {
    /// Creates the namespace.
    Create(NewNamespace),
    /// Deletes the namespace and frees its name. Its contents are removed in the background.
    Delete,
    /// Adds or invites a tenant, or changes a member's relation.
    AddMember {
        member: NewMember,
        /// A random base for the ids of the entries that mount the namespace in a member's tree.
        seed: u128,
    },
    /// Removes a member or withdraws an invitation.
    RemoveMember {
        /// The tenant's name or id.
        member: String,
    },
    /// The caller's tenant accepts an invitation.
    Join {
        /// A random base for the ids of the entries that mount the namespace in the tenant's tree.
        seed: u128,
    },
    /// The caller's tenant declines an invitation, or leaves.
    Leave,
}

impl NamespaceOp {
    /// Whether the operation increases the space used.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create(_) | Self::AddMember { .. } | Self::Join { .. })
    }
}

/// A new shared namespace.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNamespace {
    /// A random id.
    pub id: TenantId,
    /// The id of the root directory.
    pub root: EntryId,
    /// The name or id of the owning tenant. `None` means the caller's.
    pub owner: Option<String>,
    /// The members besides the owner.
    pub members: Vec<NewMember>,
    /// The relation of members that are added without one.
    pub default: Relation,
    /// A random base for the ids of the entries that mount the namespace in the members' trees.
    pub seed: u128,
    /// A new encryption secret, used if the namespace is to be encrypted and has no secret yet.
    pub key: Option<WrappedKey>,
}

/// A tenant to add or invite.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewMember {
    /// The name or id of a tenant.
    pub tenant: String,
    /// `None` selects the namespace's default relation.
    pub relation: Option<Relation>,
}

/// Selects the shared namespaces to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum NamespaceSelector {
    /// The namespace with this name.
    Named(String),
    /// A page of all namespaces, ordered by name.
    All {
        /// Cursor: start after this name. Empty for the first page.
        after: String,
        /// Maximum number of results.
        limit: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Namespace {
    /// The id, name, usage and quota.
    pub usage: Usage,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The permission of members that were given no explicit one.
    pub default_permission: String,
    /// The membership of the caller's tenant, if any. Its `tenant` name is not filled in.
    pub own: Option<Member>,
    /// Members and invited tenants. Set only if the namespace was requested by name.
    pub members: Vec<Member>,
}

/// A member of a shared namespace, or an invited tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The tenant's name.
    pub tenant: String,
    /// `owner`, `editor` or `viewer`.
    pub permission: String,
    /// False if the tenant is only invited.
    pub has_joined: bool,
    /// In ms since the Unix epoch.
    pub since_ms: u64,
}
