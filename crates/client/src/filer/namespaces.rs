//! Shared namespaces: trees that several tenants use together.

use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};

use super::{Caller, FilerClient, Intent, Usage};
use crate::grpc::namespaces as grpc;

#[derive(Debug, Clone, PartialEq, Eq)]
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
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// A query for shared namespaces.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichNamespaces {
    /// The namespace with this name, including its members.
    Named(String),
    /// A page of all namespaces visible to the caller, sorted by name.
    All {
        /// The last name of the previous page. Empty for the first page.
        after: String,
        /// Maximum page size.
        limit: u32,
    },
}

/// A tenant to add or invite.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewMember {
    /// Tenant name or id.
    pub tenant: String,
    /// If `None`, the namespace's default.
    pub permission: Option<String>,
}

/// An operation on a shared namespace. Each `ids` field is a random seed for the ids of new entries.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamespaceDeed {
    /// Creates the namespace.
    Create {
        /// Randomly generated.
        id: TenantId,
        /// Random id of the root directory.
        root: EntryId,
        /// The owning tenant. If `None`, the caller's tenant.
        owner: Option<String>,
        /// Members other than the owner.
        members: Vec<NewMember>,
        /// The permission of members that were given no explicit one.
        default_permission: String,
        ids: u128,
        /// Used if the namespace inherits encryption from its owner and the secret for that does not exist
        /// yet.
        key: Option<WrappedKey>,
    },
    /// Deletes the namespace and everything in it.
    Delete,
    /// Adds or invites a tenant, or changes a member's permission.
    AddMember { member: NewMember, ids: u128 },
    /// Removes a tenant from the namespace.
    RemoveMember(String),
    /// The caller's tenant accepts its invitation.
    Join { ids: u128 },
    /// The caller's tenant declines its invitation, or leaves.
    Leave,
}

impl FilerClient {
    /// Returns the selected namespaces and whether more pages follow.
    pub async fn namespaces(
        &self,
        caller: Caller,
        which: WhichNamespaces,
    ) -> Result<(Vec<Namespace>, bool), Failure> {
        self.once_more(which, |which| grpc::namespaces(&self.0.filer, caller, which)).await
    }

    /// If `path` contains a mount, returns the shared namespace's id and the path within it.
    pub async fn mounted(
        &self,
        caller: Caller,
        path: &str,
        intent: Intent,
    ) -> Result<Option<(TenantId, String)>, Failure> {
        match self.once_more((), |()| grpc::mounted(&self.0.filer, caller, path, intent)).await {
            // An older filer rejects this query, and has no namespaces anyway.
            Err(unknown) if unknown.code == ErrorCode::InvalidArgument => Ok(None),
            found => found,
        }
    }
}
