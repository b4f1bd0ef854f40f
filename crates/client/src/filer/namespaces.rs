//! Shared namespaces: trees that several tenants use together.

use hay_common::encryption::WrappedKey;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, TenantId};

use super::{Caller, FilerClient, Usage};
use crate::grpc::namespaces as grpc;

/// A shared namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Namespace {
    /// Its id and name, and what it uses.
    pub usage: Usage,
    /// When it was made, in ms since 1970.
    pub created_ms: u64,
    /// What members may do of whom nothing else is said.
    pub default_permission: String,
    /// What the caller's tenant is there, if anything. It is not named.
    pub own: Option<Member>,
    /// Members, and tenants that are asked. Only of a namespace that was asked for by its name.
    pub members: Vec<Member>,
}

/// A member of a shared namespace, or a tenant that is asked to be one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    /// Its name.
    pub tenant: String,
    /// `owner`, `editor` or `viewer`.
    pub permission: String,
    /// Whether it is a member.
    pub has_joined: bool,
    /// Since when, in ms since 1970.
    pub since_ms: u64,
}

/// Which shared namespaces are asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichNamespaces {
    /// The one of this name, with its members.
    Named(String),
    /// A page of all that the caller may know of, in the order of their names.
    All {
        /// What comes after this name; empty: from the first on.
        after: String,
        /// At most so many.
        limit: u32,
    },
}

/// Who is to be a member.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewMember {
    /// The name or id of a tenant.
    pub tenant: String,
    /// What it may do; `None`: what is said for all.
    pub permission: Option<String>,
}

/// What is done with a shared namespace. `ids`: random, for what is made.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamespaceDeed {
    /// Makes it.
    Create {
        /// Its id. Random.
        id: TenantId,
        /// The id of its root. Random.
        root: EntryId,
        /// The tenant that owns it; `None`: the caller's.
        owner: Option<String>,
        /// The others.
        members: Vec<NewMember>,
        /// What members may do of whom nothing else is said.
        default_permission: String,
        /// See above.
        ids: u128,
        /// Taken where its contents are to be encrypted as its owner's are, and there is no secret for that yet.
        key: Option<WrappedKey>,
    },
    /// Ends it, with all that is in it.
    Delete,
    /// Has a tenant be a member, or asks it; a member may do something else from then on.
    AddMember {
        /// Who.
        member: NewMember,
        /// See above.
        ids: u128,
    },
    /// Has a tenant be a member no longer.
    RemoveMember(String),
    /// The caller's tenant accepts.
    Join {
        /// See above.
        ids: u128,
    },
    /// The caller's tenant declines, or leaves.
    Leave,
}

impl FilerClient {
    /// Shared namespaces, and whether there are more.
    pub async fn namespaces(
        &self,
        caller: Caller,
        which: WhichNamespaces,
    ) -> Result<(Vec<Namespace>, bool), Failure> {
        self.once_more(which, |which| grpc::namespaces(&self.0.filer, caller, which)).await
    }

    /// The shared namespace behind a path in which its mount is, and the path there.
    pub async fn mounted(&self, caller: Caller, path: &str) -> Result<Option<(TenantId, String)>, Failure> {
        match self.once_more((), |()| grpc::mounted(&self.0.filer, caller, path)).await {
            // An older filer does not know the question, and no namespaces.
            Err(unknown) if unknown.code == ErrorCode::InvalidArgument => Ok(None),
            found => found,
        }
    }
}
