//! What others may do in a tree.

use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient, Idempotency, NamedPrincipal};
use crate::grpc::permissions as grpc;

/// Whom something is granted to.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Grantee {
    /// Whoever has a token.
    Everybody,
    /// All keys of a tenant.
    Tenant(String),
    /// One key, user or group of a tenant, by its id: the principal behind it.
    Key(String, PrincipalId),
    /// A user or a group of the tree's own tenant.
    Named(NamedPrincipal),
}

/// Lets somebody do something with what is at a path, or no longer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Permit {
    /// Where.
    pub path: String,
    /// Whom.
    pub to: Grantee,
    /// What.
    pub change: PermitChange,
    /// Acts once for its key.
    pub idempotency: Option<Idempotency>,
}

/// What is granted, or no longer. Relations are `owner`, `editor` and `viewer`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitChange {
    /// A relation, and the moment at which it ends, in ms since 1970.
    Grant(String, Option<u64>),
    /// A relation, or all.
    Revoke(Option<String>),
}

/// Something that is granted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Granted {
    /// On what is at this path; of a list of all: that was there when it was granted.
    pub path: String,
    /// Which relation.
    pub relation: String,
    /// To whom.
    pub to: Grantee,
    /// Until when, in ms since 1970.
    pub expires_ms: Option<u64>,
    /// Since when.
    pub made_ms: u64,
    /// By whom.
    pub by: PrincipalId,
}

/// Which grants are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichGrants {
    /// Those on what is at a path, and on the directories above it.
    At(String),
    /// All of the tree, after the place at which the page before ended.
    All(Vec<u8>),
}

impl FilerClient {
    /// Grants or revokes.
    pub async fn permit(&self, caller: Caller, permit: Permit) -> Result<(), Failure> {
        self.commit_anywhere(caller, grpc::permit_op(permit)).await.map(drop)
    }

    /// The id of a tenant, where the caller may see what is at a path of its tree. `not_found`, the same whether or not there is such a
    /// tenant or path, where it may not.
    pub async fn open_tree(&self, caller: Caller, tenant: &str, path: &str) -> Result<TenantId, Failure> {
        self.once_more((), |()| grpc::open_tree(&self.0.filer, caller, tenant, path)).await
    }

    /// Whether the caller, or whoever else is named, has a relation to what is at a path.
    pub async fn check_permission(
        &self,
        caller: Caller,
        path: &str,
        relation: &str,
        other: Option<Grantee>,
    ) -> Result<bool, Failure> {
        self.once_more(other, |other| grpc::check(&self.0.filer, caller, (path, relation), other)).await
    }

    /// What is granted, and where the next page begins.
    pub async fn grants(
        &self,
        caller: Caller,
        which: WhichGrants,
    ) -> Result<(Vec<Granted>, Option<Vec<u8>>), Failure> {
        self.once_more(which, |which| grpc::grants(&self.0.filer, caller, which)).await
    }
}
