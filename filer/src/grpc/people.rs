//! Wire conversions for users and groups.

use hay_common::error::Failure;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_namespace::command::TokenHash;
use hay_namespace::people::query::{PeoplePage, Person, WhichPeople};
use hay_namespace::people::{Named, PeopleChange};
use hay_namespace::schema::people::IdentityRow;
use hay_namespace::schema::values::{Role, Sort};
use hay_proto::convert::{WireId, required};
use hay_proto::v1::{self, list_people_request::Which, people::Change};

use super::inbound;
use crate::server::people::WantedPeople;

/// Decodes the name of a user or group.
pub(super) fn named(given: v1::NamedPrincipal) -> Named {
    if given.is_group { Named::Group(given.name) } else { Named::User(given.name) }
}

/// Encodes the name of a user or group.
pub(super) fn named_out(named: Named) -> v1::NamedPrincipal {
    match named {
        Named::User(name) => v1::NamedPrincipal { name, is_group: false },
        Named::Group(name) => v1::NamedPrincipal { name, is_group: true },
    }
}

fn role(is_manager: bool) -> Role {
    if is_manager { Role::Manager } else { Role::Member }
}

fn member(of: v1::Membership) -> Result<(String, Named), Failure> {
    Ok((of.group, named(required("people.member", of.member)?)))
}

fn identity(of: v1::UserIdentity) -> (String, Identity) {
    (of.user, Identity { issuer: of.issuer, subject: of.subject })
}

/// Decodes a change to a tenant's users and groups.
pub(super) fn people(wanted: v1::People) -> Result<(TenantId, PeopleChange), Failure> {
    let change = match required("people.change", wanted.change)? {
        Change::Create(create) => {
            let (name, sort) = match named(required("create_principal.named", create.named)?) {
                Named::User(name) => (name, Sort::User(role(create.manager))),
                Named::Group(name) => (name, Sort::Group),
            };
            PeopleChange::Create {
                id: PrincipalId::from_wire("create_principal.id", &create.id)?,
                name,
                sort,
            }
        }
        Change::Delete(gone) => PeopleChange::Delete(named(gone)),
        Change::SetRole(set) => PeopleChange::SetRole { user: set.user, role: role(set.manager) },
        Change::AddMember(of) => {
            let (group, member) = member(of)?;
            PeopleChange::AddMember { group, member }
        }
        Change::RemoveMember(of) => {
            let (group, member) = member(of)?;
            PeopleChange::RemoveMember { group, member }
        }
        Change::AddIdentity(of) => {
            let (user, identity) = identity(of);
            PeopleChange::AddIdentity { user, identity }
        }
        Change::RemoveIdentity(of) => {
            let (user, identity) = identity(of);
            PeopleChange::RemoveIdentity { user, identity }
        }
    };
    Ok((TenantId::from_wire("people.tenant", &wanted.tenant)?, change))
}

/// Decodes a request to list users or groups.
pub(super) fn wanted(request: v1::ListPeopleRequest) -> Result<(TokenHash, WantedPeople), Failure> {
    let which = match required("list_people.which", request.which)? {
        Which::Users(_) => WhichPeople::Users,
        Which::Groups(_) => WhichPeople::Groups,
        Which::MembersOf(name) => WhichPeople::MembersOf(name),
        Which::User(name) => WhichPeople::User(name),
    };
    let wanted = WantedPeople {
        tenant: TenantId::from_wire("list_people.tenant", &request.tenant)?,
        which,
        after: request.after.into(),
        limit: request.limit as usize,
    };
    Ok((inbound::token(request.caller)?, wanted))
}

/// Encodes a page of users or groups.
pub(super) fn page((people, next): PeoplePage) -> v1::ListPeopleReply {
    let known = |IdentityRow { identity, created_ms, .. }| v1::IdentityReport {
        issuer: identity.issuer,
        subject: identity.subject,
        created_ms,
    };
    let report = |(id, row, identities): Person| v1::PrincipalReport {
        id: id.to_wire(),
        manager: row.sort == Sort::User(Role::Manager),
        created_ms: row.created_ms,
        named: Some(v1::NamedPrincipal { is_group: row.is_group(), name: row.name }),
        identities: identities.into_iter().map(known).collect(),
    };
    v1::ListPeopleReply {
        people: people.into_iter().map(report).collect(),
        next: next.unwrap_or_default().into(),
    }
}
