//! The users and groups of a tenant.

use std::fmt;

use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use serde::{Deserialize, Serialize};

use crate::caller::TokenHash;

/// A user or group of a tenant, identified by its name or its id.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrincipalRef {
    User(String),
    Group(String),
}

impl fmt::Display for PrincipalRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::User(name) => write!(f, "user {name}"),
            Self::Group(name) => write!(f, "group {name}"),
        }
    }
}

/// A user's role in its tenant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// An ordinary user, with only the access that is granted.
    Member,
    /// Has the same access as the tenant's own keys, and also manages its users.
    Manager,
}

/// The kind of a named principal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrincipalKind {
    User(Role),
    /// A group of users and of other groups.
    Group,
}

/// A change to a tenant's users or groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrincipalChange {
    /// Creates a user without keys, or an empty group.
    Create {
        /// A random id.
        id: PrincipalId,
        name: String,
        /// Whether to create a user, with its role, or a group.
        kind: PrincipalKind,
    },
    /// Deletes a user with all its keys, or a group without its members.
    Delete(PrincipalRef),
    /// Sets a user's role in the tenant.
    SetRole { user: String, role: Role },
    /// Adds a user or group to a group.
    AddMember {
        group: String,
        /// Adding a group adds all its members.
        member: PrincipalRef,
    },
    /// Removes a user or group from a group.
    RemoveMember { group: String, member: PrincipalRef },
    /// Maps an OpenID Connect identity to a user.
    AddIdentity { user: String, identity: Identity },
    /// Removes such a mapping.
    RemoveIdentity { user: String, identity: Identity },
    /// Refuses all of a user's credentials, or accepts them again.
    SetDisabled { user: String, is_disabled: bool },
}

impl PrincipalChange {
    /// Whether the change increases the space used.
    pub fn grows(&self) -> bool {
        matches!(self, Self::Create { .. } | Self::AddMember { .. } | Self::AddIdentity { .. })
    }
}

/// Asks for the user of an identity whose token the gateway has verified.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignIn {
    pub identity: Identity,
    /// Without a rule, the identity must already be mapped to a user.
    pub rule: Option<RuleMatch>,
}

/// Like [`SignIn`], for credentials that keep the groups of their own token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSignIn {
    pub sign_in: SignIn,
    /// When the issuer made the token, in ms since the Unix epoch.
    pub issued_ms: u64,
    /// The result must stay usable until this time.
    pub until_ms: u64,
    /// Whether the result is for a link that outlives the token. Such a link also loses the groups that the
    /// user's newest token lacks.
    pub outlives_token: bool,
}

/// Describes temporary S3 credentials for the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedSession {
    pub access_key_id: String,
    /// The caller's `RoleSessionName`.
    pub name: String,
    pub expires_ms: u64,
    pub has_policy: bool,
}

/// What a gateway's rule assigns to a token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleMatch {
    /// The rule's name. A subject has a separate user for each.
    pub role: String,
    /// A name or an id.
    pub tenant: String,
    /// Groups that must exist.
    pub groups: Vec<String>,
    /// Groups from the token's claims. Those that the tenant does not have are skipped.
    pub claimed_groups: Vec<String>,
}

/// The user that a [`SignIn`] has found or created.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SignedIn {
    /// Authenticates the user while it has the identity, and never again.
    pub token: TokenHash,
    pub user: PrincipalId,
    pub user_name: String,
    pub tenant_name: String,
}

/// Selects the users or groups to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum PrincipalSelector {
    /// All users, ordered by name.
    Users,
    /// All groups, ordered by name.
    Groups,
    /// The direct members of this group. Groups come first; otherwise the order is unspecified.
    MembersOf(String),
    /// Only this user, including its identities.
    User(String),
}

/// A request for a page of users or groups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalsQuery {
    pub tenant: TenantId,
    pub selector: PrincipalSelector,
    /// The cursor from the previous page, or empty for the first page.
    pub after: Vec<u8>,
    /// Maximum page size. 0 selects the default.
    pub limit: usize,
}

/// A user or group as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrincipalSummary {
    /// Never reused.
    pub id: PrincipalId,
    pub name: PrincipalRef,
    /// Whether the user is a manager of the tenant.
    pub is_manager: bool,
    pub is_disabled: bool,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The user's OpenID Connect identities, each with its creation time in ms. Set only for
    /// [`PrincipalSelector::User`].
    pub identities: Vec<(Identity, u64)>,
}
