//! Granting, revoking and checking permissions in a tree.

use std::fmt;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::PrincipalId;
use serde::{Deserialize, Serialize};

use crate::caller::Idempotency;
use crate::principals::PrincipalRef;

pub use hay_permissions::Relation;

/// Parses a relation that a caller has named.
///
/// # Errors
/// Returns `invalid_argument` if the name is unknown.
pub fn parse_relation(name: &str) -> Result<Relation, Failure> {
    Relation::named(name).ok_or_else(|| {
        let text = format!("invalid permission {name:?}: use owner, editor or viewer");
        Failure::new(ErrorCode::InvalidArgument, text)
    })
}

/// Like [`parse_relation`], but an empty name means `None`.
///
/// # Errors
/// Returns `invalid_argument` if the name is unknown.
pub fn parse_optional_relation(name: &str) -> Result<Option<Relation>, Failure> {
    Some(name).filter(|name| !name.is_empty()).map(parse_relation).transpose()
}

/// Grants or revokes a permission.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetPermission {
    /// Refers to the entry that has this path when the command is applied.
    pub path: String,
    pub to: Grantee,
    pub change: PermissionChange,
    pub idempotency: Option<Idempotency>,
}

/// The recipient of a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Grantee {
    /// Every authenticated caller.
    Everybody,
    /// A tenant: its managers, and the API keys that belong to the tenant rather than to a user.
    Tenant {
        /// The tenant's name or id.
        name: String,
    },
    /// One key, user or group, by id.
    Key {
        /// The name or id of its tenant.
        tenant: String,
        principal: PrincipalId,
    },
    /// A user or group of the tenant that owns the tree.
    Named(PrincipalRef),
}

impl fmt::Display for Grantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Everybody => f.write_str("everybody"),
            Self::Tenant { name } => write!(f, "tenant {name}"),
            Self::Key { tenant, principal } => write!(f, "principal {principal} of tenant {tenant}"),
            Self::Named(principal) => fmt::Display::fmt(principal, f),
        }
    }
}

/// A grant or a revocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PermissionChange {
    Grant {
        relation: Relation,
        /// When the grant expires, in ms since the Unix epoch.
        expires_ms: Option<u64>,
    },
    Revoke {
        /// `None` revokes all relations.
        relation: Option<Relation>,
    },
    /// A grant that also opens the earlier snapshots and trash items that the granter can open.
    GrantWithEarlier { relation: Relation, expires_ms: Option<u64> },
}

/// What a caller is about to do at a path. It only determines how a denial is audited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intent {
    Read,
    Write,
    Delete,
    /// Manage grants, shares or policies.
    Administer,
}

/// Selects the grants to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantSelector {
    /// The grants on a path and its ancestors, from the innermost outwards.
    At(String),
    /// All grants of the tree after this cursor, in unspecified order.
    All(Vec<u8>),
}

/// A grant as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantInfo {
    /// The entry's current path.
    pub path: String,
    pub relation: Relation,
    /// The grantee, with its tenant given by name.
    pub to: Grantee,
    /// When the grant expires, in ms.
    pub expires_ms: Option<u64>,
    /// When the grant was made, in ms.
    pub created_ms: u64,
    /// The principal that made the grant.
    pub granted_by: PrincipalId,
}
