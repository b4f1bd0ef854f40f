//! The users and groups of a tenant.

use hay_common::error::Failure;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};

use super::{Caller, FilerClient};
use crate::grpc::people as grpc;

/// A user or a group of a tenant, by name or id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum NamedPrincipal {
    /// A user.
    User(String),
    /// A group.
    Group(String),
}

/// A change of who the users of a tenant are, and their groups.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PeopleChange {
    /// Makes a user without keys, or an empty group.
    Create {
        /// Its id. Random.
        id: PrincipalId,
        /// What it is, and its name.
        named: NamedPrincipal,
        /// Whether the user manages the tenant.
        is_manager: bool,
    },
    /// Removes a user with all his keys, or a group.
    Delete(NamedPrincipal),
    /// Says whether a user manages the tenant.
    SetRole {
        /// His name.
        user: String,
        /// Whether he does.
        is_manager: bool,
    },
    /// Puts somebody into the group of a name.
    AddMember(String, NamedPrincipal),
    /// Takes somebody out of the group of a name.
    RemoveMember(String, NamedPrincipal),
    /// Says what an issuer of tokens calls the user of a name.
    AddIdentity(String, Identity),
    /// Takes that back.
    RemoveIdentity(String, Identity),
}

/// A user or a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Person {
    /// Its id. Never used again.
    pub id: PrincipalId,
    /// What it is, and its name.
    pub named: NamedPrincipal,
    /// Whether the user manages the tenant.
    pub is_manager: bool,
    /// When it was made, in ms since 1970.
    pub created_ms: u64,
    /// What issuers of tokens call the user, and since when in ms; told only where he is asked for alone.
    pub identities: Vec<(Identity, u64)>,
}

/// Who is asked for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichPeople {
    /// The users of the tenant.
    Users,
    /// Its groups.
    Groups,
    /// Who is in the group of this name itself.
    MembersOf(String),
    /// The user of this name alone.
    User(String),
}

impl FilerClient {
    /// At most `limit` users or groups of a tenant, and where the next page begins. `after`: empty, or where the one before ended.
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
