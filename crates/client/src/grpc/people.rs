//! Filer calls for users and groups.

use hay_common::error::Failure;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_proto::convert::{ConvertError, WireId, required};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, list_people_request::Which, people::Change};
use tonic::Request;

use super::filer::caller;
use crate::filer::{Caller, NamedPrincipal, PeopleChange, Person, WhichPeople};

pub(super) fn named(who: NamedPrincipal) -> v1::NamedPrincipal {
    match who {
        NamedPrincipal::User(name) => v1::NamedPrincipal { name, is_group: false },
        NamedPrincipal::Group(name) => v1::NamedPrincipal { name, is_group: true },
    }
}

pub(super) fn named_in(who: v1::NamedPrincipal) -> NamedPrincipal {
    if who.is_group { NamedPrincipal::Group(who.name) } else { NamedPrincipal::User(who.name) }
}

pub(super) fn change(tenant: TenantId, change: PeopleChange) -> v1::People {
    let of = |group, who| v1::Membership { group, member: Some(named(who)) };
    let called = |user, Identity { issuer, subject }| v1::UserIdentity { user, issuer, subject };
    let change = match change {
        PeopleChange::Create { id, named: who, is_manager } => Change::Create(v1::CreatePrincipal {
            id: id.to_wire(),
            named: Some(named(who)),
            manager: is_manager,
        }),
        PeopleChange::Delete(who) => Change::Delete(named(who)),
        PeopleChange::SetRole { user, is_manager } => {
            Change::SetRole(v1::SetRole { user, manager: is_manager })
        }
        PeopleChange::AddMember(group, who) => Change::AddMember(of(group, who)),
        PeopleChange::RemoveMember(group, who) => Change::RemoveMember(of(group, who)),
        PeopleChange::AddIdentity(user, identity) => Change::AddIdentity(called(user, identity)),
        PeopleChange::RemoveIdentity(user, identity) => Change::RemoveIdentity(called(user, identity)),
    };
    v1::People { tenant: tenant.to_wire(), change: Some(change) }
}

pub(crate) async fn people(
    filer: &DynFiler,
    from: Caller,
    tenant: TenantId,
    which: WhichPeople,
    (after, limit): (Vec<u8>, u32),
) -> Result<(Vec<Person>, Option<Vec<u8>>), Failure> {
    let which = match which {
        WhichPeople::Users => Which::Users(v1::Empty {}),
        WhichPeople::Groups => Which::Groups(v1::Empty {}),
        WhichPeople::MembersOf(name) => Which::MembersOf(name),
        WhichPeople::User(name) => Which::User(name),
    };
    let request = v1::ListPeopleRequest {
        caller: caller(from),
        tenant: tenant.to_wire(),
        which: Some(which),
        after: after.into(),
        limit,
    };
    let reply = filer.list_people(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    let people = reply.people.into_iter().map(person).collect::<Result<_, _>>()?;
    Ok((people, Some(reply.next.to_vec()).filter(|next| !next.is_empty())))
}

fn person(report: v1::PrincipalReport) -> Result<Person, ConvertError> {
    let known =
        |v1::IdentityReport { issuer, subject, created_ms }| (Identity { issuer, subject }, created_ms);
    Ok(Person {
        id: PrincipalId::from_wire("principal.id", &report.id)?,
        named: named_in(required("principal.named", report.named)?),
        is_manager: report.manager,
        created_ms: report.created_ms,
        identities: report.identities.into_iter().map(known).collect(),
    })
}
