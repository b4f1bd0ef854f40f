//! Granting, revoking and checking permissions in a tree.

use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient, Idempotency, NamedPrincipal};
use crate::grpc::permissions as grpc;

/// What a caller is about to do at a path. It only determines how a denial is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    Read,
    Write,
    Delete,
    /// Manage grants, shares or policies.
    Administer,
}

/// The subject of a grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grantee {
    /// Any authenticated caller.
    Everybody,
    /// All keys of a tenant.
    Tenant(String),
    /// One key, user or group of a tenant, by its principal id.
    Key(String, PrincipalId),
    /// A user or a group of the tree's own tenant.
    Named(NamedPrincipal),
}

/// A request to grant or revoke a permission on a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    pub path: String,
    pub to: Grantee,
    pub change: PermitChange,
    /// Makes retries with the same `Idempotency-Key` apply only once.
    pub idempotency: Option<Idempotency>,
}

/// A grant or revocation. Relations are `owner`, `editor` and `viewer`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitChange {
    /// Grants a relation, with an optional expiry in ms since the Unix epoch.
    Grant(String, Option<u64>),
    /// Revokes one relation, or all if `None`.
    Revoke(Option<String>),
}

/// An existing grant.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Granted {
    /// The entry's path. In a listing of the whole tree, its path at the time of the grant.
    pub path: String,
    pub relation: String,
    pub to: Grantee,
    /// Expiry, in ms since the Unix epoch.
    pub expires_ms: Option<u64>,
    /// When the permission was granted.
    pub made_ms: u64,
    /// The principal that granted it.
    pub by: PrincipalId,
}

/// A query for grants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichGrants {
    /// Grants on this path and its ancestors.
    At(String),
    /// All grants in the tree, after this cursor.
    All(Vec<u8>),
}

impl FilerClient {
    pub async fn permit(&self, caller: Caller, permit: Permit) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::permit_op(permit)).await.map(drop)
    }

    /// Returns the id of `tenant` if the caller may view `path` in its tree. Otherwise fails with
    /// `not_found`, whether or not the tenant and path exist.
    pub async fn open_tree(
        &self,
        caller: Caller,
        tenant: &str,
        path: &str,
        intent: Intent,
    ) -> Result<TenantId, Failure> {
        self.once_more((), |()| grpc::open_tree(&self.0.filer, caller, tenant, path, intent)).await
    }

    /// Checks whether the caller, or `other` if given, has `relation` on `path`.
    pub async fn check_permission(
        &self,
        caller: Caller,
        path: &str,
        relation: &str,
        other: Option<Grantee>,
    ) -> Result<bool, Failure> {
        self.once_more(other, |other| grpc::check(&self.0.filer, caller, (path, relation), other)).await
    }

    /// Returns a page of grants and the next page's cursor.
    pub async fn grants(
        &self,
        caller: Caller,
        which: WhichGrants,
    ) -> Result<(Vec<Granted>, Option<Vec<u8>>), Failure> {
        self.once_more(which, |which| grpc::grants(&self.0.filer, caller, which)).await
    }
}
