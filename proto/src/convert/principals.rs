//! Conversions of the types in `hay_metadata::principals`.

use hay_common::error::Failure;
use hay_common::identity::Identity;
use hay_common::ids::{PrincipalId, TenantId};
use hay_metadata::caller::Caller;
use hay_metadata::principals::{
    PrincipalChange, PrincipalKind, PrincipalRef, PrincipalSelector, PrincipalSummary, PrincipalsQuery, Role,
};

use super::action::NoMessage;
use super::{
    ConvertError, Paged, WireId, decode_all, decode_caller, encode_all, encode_limit, non_empty, required,
};
use crate::v1;
use crate::v1::change_principals::Change as WireChange;
use crate::v1::list_principals_request::Selector;

impl From<PrincipalRef> for v1::NamedPrincipal {
    fn from(principal: PrincipalRef) -> Self {
        match principal {
            PrincipalRef::User(name) => Self { name, is_group: false },
            PrincipalRef::Group(name) => Self { name, is_group: true },
        }
    }
}

impl From<v1::NamedPrincipal> for PrincipalRef {
    fn from(principal: v1::NamedPrincipal) -> Self {
        if principal.is_group { Self::Group(principal.name) } else { Self::User(principal.name) }
    }
}

impl TryFrom<PrincipalChange> for WireChange {
    type Error = NoMessage;

    fn try_from(change: PrincipalChange) -> Result<Self, NoMessage> {
        let membership = |group, member: PrincipalRef| v1::Membership { group, member: Some(member.into()) };
        let mapping = |user, Identity { issuer, subject }| v1::UserIdentity { user, issuer, subject };
        Ok(match change {
            PrincipalChange::Create { id, name, kind } => Self::Create(v1::CreatePrincipal {
                id: id.to_wire(),
                name: Some(v1::NamedPrincipal { name, is_group: kind == PrincipalKind::Group }),
                manager: kind == PrincipalKind::User(Role::Manager),
            }),
            PrincipalChange::Delete(principal) => Self::Delete(principal.into()),
            PrincipalChange::SetRole { user, role } => {
                Self::SetRole(v1::SetRole { user, manager: role == Role::Manager })
            }
            PrincipalChange::AddMember { group, member } => Self::AddMember(membership(group, member)),
            PrincipalChange::RemoveMember { group, member } => Self::RemoveMember(membership(group, member)),
            PrincipalChange::AddIdentity { user, identity } => Self::AddIdentity(mapping(user, identity)),
            PrincipalChange::RemoveIdentity { user, identity } => {
                Self::RemoveIdentity(mapping(user, identity))
            }
            PrincipalChange::SetDisabled { .. } => return Err(NoMessage),
        })
    }
}

impl TryFrom<WireChange> for PrincipalChange {
    type Error = ConvertError;

    fn try_from(change: WireChange) -> Result<Self, ConvertError> {
        let role = |is_manager| if is_manager { Role::Manager } else { Role::Member };
        Ok(match change {
            WireChange::Create(create) => {
                let v1::NamedPrincipal { name, is_group } = required("create_principal.name", create.name)?;
                Self::Create {
                    id: PrincipalId::from_wire("create_principal.id", &create.id)?,
                    name,
                    kind: if is_group {
                        PrincipalKind::Group
                    } else {
                        PrincipalKind::User(role(create.manager))
                    },
                }
            }
            WireChange::Delete(principal) => Self::Delete(principal.into()),
            WireChange::SetRole(set) => Self::SetRole { user: set.user, role: role(set.manager) },
            WireChange::AddMember(v1::Membership { group, member }) => {
                Self::AddMember { group, member: required("change_principals.member", member)?.into() }
            }
            WireChange::RemoveMember(v1::Membership { group, member }) => {
                Self::RemoveMember { group, member: required("change_principals.member", member)?.into() }
            }
            WireChange::AddIdentity(v1::UserIdentity { user, issuer, subject }) => {
                Self::AddIdentity { user, identity: Identity { issuer, subject } }
            }
            WireChange::RemoveIdentity(v1::UserIdentity { user, issuer, subject }) => {
                Self::RemoveIdentity { user, identity: Identity { issuer, subject } }
            }
        })
    }
}

impl v1::ListPrincipalsRequest {
    pub fn new(caller: Caller, query: PrincipalsQuery) -> Self {
        let selector = match query.selector {
            PrincipalSelector::Users => Selector::Users(v1::Empty {}),
            PrincipalSelector::Groups => Selector::Groups(v1::Empty {}),
            PrincipalSelector::MembersOf(name) => Selector::MembersOf(name),
            PrincipalSelector::User(name) => Selector::User(name),
        };
        Self {
            caller: Some(caller.into()),
            tenant: query.tenant.to_wire(),
            selector: Some(selector),
            after: query.after.into(),
            limit: encode_limit(query.limit),
        }
    }
}

impl TryFrom<v1::ListPrincipalsRequest> for (Caller, PrincipalsQuery) {
    type Error = Failure;

    fn try_from(request: v1::ListPrincipalsRequest) -> Result<Self, Failure> {
        let query = PrincipalsQuery {
            selector: match required("list_principals.selector", request.selector)? {
                Selector::Users(_) => PrincipalSelector::Users,
                Selector::Groups(_) => PrincipalSelector::Groups,
                Selector::MembersOf(name) => PrincipalSelector::MembersOf(name),
                Selector::User(name) => PrincipalSelector::User(name),
            },
            tenant: TenantId::from_wire("list_principals.tenant", &request.tenant)?,
            after: request.after.into(),
            limit: request.limit as usize,
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<Paged<PrincipalSummary, Option<Vec<u8>>>> for v1::ListPrincipalsReply {
    fn from(Paged { items, next }: Paged<PrincipalSummary, Option<Vec<u8>>>) -> Self {
        Self { principals: encode_all(items), next: next.unwrap_or_default().into() }
    }
}

impl TryFrom<v1::ListPrincipalsReply> for (Vec<PrincipalSummary>, Option<Vec<u8>>) {
    type Error = ConvertError;

    fn try_from(reply: v1::ListPrincipalsReply) -> Result<Self, ConvertError> {
        Ok((decode_all(reply.principals)?, non_empty(reply.next.into())))
    }
}

impl From<PrincipalSummary> for v1::PrincipalReport {
    fn from(principal: PrincipalSummary) -> Self {
        let identity =
            |(Identity { issuer, subject }, created_ms)| v1::IdentityReport { issuer, subject, created_ms };
        Self {
            id: principal.id.to_wire(),
            name: Some(principal.name.into()),
            manager: principal.is_manager,
            disabled: principal.is_disabled,
            created_ms: principal.created_ms,
            identities: principal.identities.into_iter().map(identity).collect(),
        }
    }
}

impl TryFrom<v1::PrincipalReport> for PrincipalSummary {
    type Error = ConvertError;

    fn try_from(report: v1::PrincipalReport) -> Result<Self, ConvertError> {
        let identity =
            |v1::IdentityReport { issuer, subject, created_ms }| (Identity { issuer, subject }, created_ms);
        Ok(Self {
            id: PrincipalId::from_wire("principal.id", &report.id)?,
            name: required("principal.name", report.name)?.into(),
            is_manager: report.manager,
            is_disabled: report.disabled,
            created_ms: report.created_ms,
            identities: report.identities.into_iter().map(identity).collect(),
        })
    }
}
