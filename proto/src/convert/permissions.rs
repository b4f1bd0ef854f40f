//! Conversions of the types in `hay_metadata::permissions`.

use hay_common::error::Failure;
use hay_common::ids::PrincipalId;
use hay_metadata::caller::Caller;
use hay_metadata::permissions::{
    CheckResult, GrantInfo, GrantSelector, Grantee, Intent, PermissionChange, PermissionQuery, Relation,
    SetPermission, TreeLocation, parse_optional_relation, parse_relation,
};
use hay_metadata::shared_with_me::SharedWithMePage;

use super::action::NoMessage;
use super::caller::{decode_idempotency, encode_idempotency};
use super::{
    ConvertError, Paged, WireId, decode_all, decode_caller, encode_all, encode_optional, from_postcard,
    non_empty, optional, required, text, to_postcard,
};
use crate::v1;
use crate::v1::permissions_request::Query as WireQuery;
use crate::v1::set_permission::Change as WireChange;

/// Encodes `None` as an empty name.
pub(super) fn encode_optional_relation(relation: Option<Relation>) -> String {
    relation.map(|relation| relation.to_string()).unwrap_or_default()
}

impl From<Grantee> for v1::Grantee {
    fn from(grantee: Grantee) -> Self {
        match grantee {
            Grantee::Everybody => Self::default(),
            Grantee::Tenant { name } => Self { tenant: name, ..Self::default() },
            Grantee::Key { tenant, principal } => {
                Self { tenant, principal: principal.to_wire(), named: None }
            }
            Grantee::Named(principal) => Self { named: Some(principal.into()), ..Self::default() },
        }
    }
}

impl TryFrom<v1::Grantee> for Grantee {
    type Error = ConvertError;

    fn try_from(grantee: v1::Grantee) -> Result<Self, ConvertError> {
        if let Some(principal) = grantee.named {
            return Ok(Self::Named(principal.into()));
        }
        Ok(match optional("grantee.principal", &grantee.principal)? {
            Some(principal) => Self::Key { tenant: grantee.tenant, principal },
            None if grantee.tenant.is_empty() => Self::Everybody,
            None => Self::Tenant { name: grantee.tenant },
        })
    }
}

impl TryFrom<SetPermission> for v1::SetPermission {
    type Error = NoMessage;

    fn try_from(set: SetPermission) -> Result<Self, NoMessage> {
        let change = match set.change {
            PermissionChange::Grant { relation, expires_ms } => {
                WireChange::Grant(v1::GrantPermission { relation: relation.to_string(), expires_ms })
            }
            PermissionChange::Revoke { relation } => {
                WireChange::Revoke(v1::RevokePermission { relation: encode_optional_relation(relation) })
            }
            _ => return Err(NoMessage),
        };
        let (idempotency_key, idempotency_fingerprint) = encode_idempotency(set.idempotency);
        Ok(Self {
            path: set.path.into(),
            to: Some(set.to.into()),
            change: Some(change),
            idempotency_key,
            idempotency_fingerprint,
        })
    }
}

impl TryFrom<v1::SetPermission> for SetPermission {
    type Error = Failure;

    fn try_from(set: v1::SetPermission) -> Result<Self, Failure> {
        Ok(Self {
            change: match required("set_permission.change", set.change)? {
                WireChange::Grant(grant) => PermissionChange::Grant {
                    relation: parse_relation(&grant.relation)?,
                    expires_ms: grant.expires_ms,
                },
                WireChange::Revoke(revoke) => {
                    PermissionChange::Revoke { relation: parse_optional_relation(&revoke.relation)? }
                }
            },
            path: text("set_permission.path", set.path)?,
            to: required("set_permission.to", set.to)?.try_into()?,
            idempotency: decode_idempotency(set.idempotency_key, &set.idempotency_fingerprint)?,
        })
    }
}

impl From<Intent> for v1::Intent {
    fn from(intent: Intent) -> Self {
        match intent {
            Intent::Read => Self::Read,
            Intent::Write => Self::Write,
            Intent::Delete => Self::Delete,
            Intent::Administer => Self::Administer,
        }
    }
}

impl From<v1::Intent> for Intent {
    fn from(intent: v1::Intent) -> Self {
        match intent {
            v1::Intent::Read => Self::Read,
            v1::Intent::Write => Self::Write,
            v1::Intent::Delete => Self::Delete,
            v1::Intent::Administer => Self::Administer,
        }
    }
}

impl v1::PermissionsRequest {
    pub fn new(caller: Caller, query: PermissionQuery) -> Self {
        let intent = match query {
            PermissionQuery::OpenTree { intent, .. } | PermissionQuery::FollowMount(_, intent) => intent,
            _ => Intent::Read,
        };
        let query = match query {
            PermissionQuery::OpenTree { tenant, path, .. } => {
                WireQuery::Open(v1::OpenTree { tenant, path: path.into() })
            }
            PermissionQuery::Check { path, relation, other } => WireQuery::Check(v1::CheckPermission {
                path: path.into(),
                relation: relation.to_string(),
                other: other.map(Into::into),
            }),
            PermissionQuery::Grants(GrantSelector::At(path)) => WireQuery::At(path.into()),
            PermissionQuery::Grants(GrantSelector::All(after)) => WireQuery::AllAfter(after.into()),
            PermissionQuery::FollowLink(path) => WireQuery::FollowLink(path.into()),
            PermissionQuery::FollowMount(path, _) => WireQuery::FollowMount(path.into()),
            PermissionQuery::Namespaces(selector) => WireQuery::Namespaces(selector.into()),
            PermissionQuery::SharedWithMe(query) => WireQuery::SharedWithMe(to_postcard(&query)),
        };
        Self { caller: Some(caller.into()), query: Some(query), intent: v1::Intent::from(intent).into() }
    }
}

impl TryFrom<v1::PermissionsRequest> for (Caller, PermissionQuery) {
    type Error = Failure;

    fn try_from(request: v1::PermissionsRequest) -> Result<Self, Failure> {
        let intent = request.intent().into();
        let query = match required("permissions.query", request.query)? {
            WireQuery::Open(open) => PermissionQuery::OpenTree {
                tenant: open.tenant,
                path: text("open_tree.path", open.path)?,
                intent,
            },
            WireQuery::Check(check) => PermissionQuery::Check {
                path: text("check_permission.path", check.path)?,
                relation: parse_relation(&check.relation)?,
                other: check.other.map(TryInto::try_into).transpose()?,
            },
            WireQuery::At(path) => PermissionQuery::Grants(GrantSelector::At(text("permissions.at", path)?)),
            WireQuery::AllAfter(after) => PermissionQuery::Grants(GrantSelector::All(after.into())),
            WireQuery::FollowLink(path) => {
                PermissionQuery::FollowLink(text("permissions.follow_link", path)?)
            }
            WireQuery::FollowMount(path) => {
                PermissionQuery::FollowMount(text("permissions.follow_mount", path)?, intent)
            }
            WireQuery::Namespaces(selector) => PermissionQuery::Namespaces(selector.try_into()?),
            WireQuery::SharedWithMe(query) => {
                PermissionQuery::SharedWithMe(from_postcard("permissions.shared_with_me", &query)?)
            }
        };
        Ok((decode_caller(request.caller)?, query))
    }
}

impl From<TreeLocation> for v1::PermissionsReply {
    fn from(location: TreeLocation) -> Self {
        Self { tree: encode_optional(location.tree), path: location.path.into(), ..Self::default() }
    }
}

impl TryFrom<v1::PermissionsReply> for TreeLocation {
    type Error = ConvertError;

    fn try_from(reply: v1::PermissionsReply) -> Result<Self, ConvertError> {
        Ok(Self {
            tree: optional("permissions.tree", &reply.tree)?,
            path: text("permissions.path", reply.path)?,
        })
    }
}

impl From<SharedWithMePage> for v1::PermissionsReply {
    fn from(page: SharedWithMePage) -> Self {
        Self { shared_with_me: to_postcard(&page), ..Self::default() }
    }
}

impl TryFrom<v1::PermissionsReply> for SharedWithMePage {
    type Error = Failure;

    fn try_from(reply: v1::PermissionsReply) -> Result<Self, Failure> {
        from_postcard("permissions.shared_with_me", &reply.shared_with_me)
    }
}

impl From<CheckResult> for v1::PermissionsReply {
    fn from(result: CheckResult) -> Self {
        Self { allowed: result.allowed, ..Self::default() }
    }
}

impl TryFrom<v1::PermissionsReply> for CheckResult {
    type Error = ConvertError;

    fn try_from(reply: v1::PermissionsReply) -> Result<Self, ConvertError> {
        Ok(Self { allowed: reply.allowed })
    }
}

impl From<Paged<GrantInfo, Option<Vec<u8>>>> for v1::PermissionsReply {
    fn from(Paged { items, next }: Paged<GrantInfo, Option<Vec<u8>>>) -> Self {
        Self { permissions: encode_all(items), next: next.unwrap_or_default().into(), ..Self::default() }
    }
}

impl TryFrom<v1::PermissionsReply> for (Vec<GrantInfo>, Option<Vec<u8>>) {
    type Error = Failure;

    fn try_from(reply: v1::PermissionsReply) -> Result<Self, Failure> {
        Ok((decode_all(reply.permissions)?, non_empty(reply.next.into())))
    }
}

impl From<GrantInfo> for v1::PermissionReport {
    fn from(grant: GrantInfo) -> Self {
        Self {
            path: grant.path.into(),
            relation: grant.relation.to_string(),
            to: Some(grant.to.into()),
            expires_ms: grant.expires_ms,
            created_ms: grant.created_ms,
            granted_by: grant.granted_by.to_wire(),
        }
    }
}

impl TryFrom<v1::PermissionReport> for GrantInfo {
    type Error = Failure;

    fn try_from(grant: v1::PermissionReport) -> Result<Self, Failure> {
        Ok(Self {
            path: text("permission.path", grant.path)?,
            relation: parse_relation(&grant.relation)?,
            to: required("permission.to", grant.to)?.try_into()?,
            expires_ms: grant.expires_ms,
            created_ms: grant.created_ms,
            granted_by: PrincipalId::from_wire("permission.granted_by", &grant.granted_by)?,
        })
    }
}
