//! The users and groups of a tenant.

use hay_common::error::Failure;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::people as grpc;

/// A user or a group of a tenant, by name or id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamedPrincipal {
    User(String),
    Group(String),
}

/// A change to a tenant's users or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeopleChange {
    /// Creates a user without keys, or an empty group.
    Create {
        /// Randomly generated.
        id: PrincipalId,
        named: NamedPrincipal,
        /// Whether the user is a manager of the tenant.
        is_manager: bool,
    },
    /// Deletes a group, or a user and all the user's keys.
    Delete(NamedPrincipal),
    /// Sets whether a user is a manager of the tenant.
    SetRole {
        /// The user's name.
        user: String,
        is_manager: bool,
    },
    /// Adds a user or group to the named group.
    AddMember(String, NamedPrincipal),
    /// Removes a user or group from the named group.
    RemoveMember(String, NamedPrincipal),
    /// Maps an OpenID Connect identity to the named user.
    AddIdentity(String, Identity),
    /// Removes an identity from the named user.
    RemoveIdentity(String, Identity),
}

/// A user or a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Person {
    /// Never reused.
    pub id: PrincipalId,
    pub named: NamedPrincipal,
    /// Whether the user is a manager of the tenant.
    pub is_manager: bool,
    /// Creation time, in ms since the Unix epoch.
    pub created_ms: u64,
    /// The user's OpenID Connect identities, each with its creation time in ms. Set only for
    /// `WhichPeople::User`.
    pub identities: Vec<(Identity, u64)>,
}

/// A query for a tenant's users or groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichPeople {
    Users,
    Groups,
    /// The direct members of the named group.
    MembersOf(String),
    /// Only the named user.
    User(String),
}

impl FilerClient {
    /// Returns up to `limit` users or groups of a tenant, and the next page's cursor. `after` is empty for
    /// the first page.
    pub async fn people(
        &self,
        caller: Caller,
        tenant: TenantId,
        which: WhichPeople,
        (after, limit): (Vec<u8>, u32),
    ) -> Result<(Vec<Person>, Option<Vec<u8>>), Failure> {
        let wanted = (which, after);
        self.once_more(wanted, |(which, after)| {
            grpc::people(&self.0.filer, caller, tenant, which, (after, limit))
        })
        .await
    }
}
