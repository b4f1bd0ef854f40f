//! Wire conversions for permissions.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::PrincipalId;
use hay_namespace::audit::Attempt;
use hay_namespace::command::Caller;
use hay_namespace::permissions::query::{GrantInfo, WhichGrants};
use hay_namespace::permissions::{Grantee, Permit, PermitChange};
use hay_permissions::Relation;
use hay_proto::convert::{WireId, optional, required, text};
use hay_proto::v1::{self, permissions_request::Ask, permit};

use super::{inbound, people, spaces};
use crate::server::permissions::{Asked, Told};

pub(super) fn relation(name: &str) -> Result<Relation, Failure> {
    Relation::named(name).ok_or_else(|| {
        Failure::new(ErrorCode::InvalidArgument, format!("{name:?} is none of owner, editor and viewer"))
    })
}

fn grantee(given: v1::Grantee) -> Result<Grantee, Failure> {
    if let Some(named) = given.named {
        return Ok(Grantee::Named(people::named(named)));
    }
    let principal: Option<PrincipalId> = optional("grantee.principal", &given.principal)?;
    match (given.tenant, principal) {
        (name, None) if name.is_empty() => Ok(Grantee::Everybody),
        (name, None) => Ok(Grantee::Tenant { name }),
        (tenant, Some(principal)) => Ok(Grantee::Key { tenant, principal }),
    }
}

fn grantee_out(to: Grantee) -> v1::Grantee {
    match to {
        Grantee::Everybody => v1::Grantee::default(),
        Grantee::Tenant { name } => v1::Grantee { tenant: name, ..Default::default() },
        Grantee::Key { tenant, principal } => {
            v1::Grantee { tenant, principal: principal.to_wire(), ..Default::default() }
        }
        Grantee::Named(named) => v1::Grantee { named: Some(people::named_out(named)), ..Default::default() },
    }
}

/// Decodes a grant or a revocation.
pub(super) fn permit(wanted: v1::Permit) -> Result<Permit, Failure> {
    let change = match required("permit.change", wanted.change)? {
        permit::Change::Grant(grant) => {
            PermitChange::Grant { relation: relation(&grant.relation)?, expires_ms: grant.expires_ms }
        }
        permit::Change::Revoke(revoke) => {
            let named = Some(revoke.relation).filter(|name| !name.is_empty());
            PermitChange::Revoke { relation: named.map(|name| relation(&name)).transpose()? }
        }
    };
    Ok(Permit {
        path: text("permit.path", wanted.path)?,
        to: grantee(required("permit.to", wanted.to)?)?,
        change,
        idempotency: inbound::idempotency(wanted.idempotency_key, &wanted.idempotency_fingerprint)?,
    })
}

/// Decodes the caller and the permission query.
pub(super) fn asked(request: v1::PermissionsRequest) -> Result<(Caller, Asked), Failure> {
    let attempt = match request.intent() {
        v1::Intent::Read => Attempt::READ,
        v1::Intent::Write => Attempt::WRITE,
        v1::Intent::Delete => Attempt::Delete,
        v1::Intent::Administer => Attempt::ADMINISTER,
    };
    let asked = match required("permissions.ask", request.ask)? {
        Ask::Open(open) => {
            Asked::Open { tenant: open.tenant, path: text("open_tree.path", open.path)?, attempt }
        }
        Ask::Check(check) => Asked::Check {
            path: text("check_permission.path", check.path)?,
            relation: relation(&check.relation)?,
            other: check.of.map(grantee).transpose()?,
        },
        Ask::At(path) => Asked::List(WhichGrants::At(text("permissions.at", path)?)),
        Ask::AllAfter(after) => Asked::List(WhichGrants::All(after.into())),
        Ask::Follow(path) => Asked::Follow(text("permissions.follow", path)?),
        Ask::Mounted(path) => Asked::Mounted(text("permissions.mounted", path)?, attempt),
        Ask::Namespaces(which) => Asked::Spaces(spaces::which(which)?),
    };
    Ok((inbound::caller(request.caller)?, asked))
}

/// Encodes the reply to a permission query.
pub(super) fn told(told: Told) -> v1::PermissionsReply {
    match told {
        Told::Open(tree) => v1::PermissionsReply { tree: tree.to_wire(), ..Default::default() },
        Told::Check(allowed) => v1::PermissionsReply { allowed, ..Default::default() },
        Told::Follow(tree, path) | Told::Mounted(Some((tree, path))) => {
            v1::PermissionsReply { tree: tree.to_wire(), path: path.into(), ..Default::default() }
        }
        Told::Mounted(None) => v1::PermissionsReply::default(),
        Told::Spaces(found) => spaces::told(found),
        Told::List((grants, next)) => v1::PermissionsReply {
            permissions: grants.into_iter().map(report).collect(),
            next: next.unwrap_or_default().into(),
            ..Default::default()
        },
    }
}

fn report(grant: GrantInfo) -> v1::PermissionReport {
    v1::PermissionReport {
        path: grant.path.into(),
        relation: grant.relation.to_string(),
        to: Some(grantee_out(grant.to)),
        expires_ms: grant.expires_ms,
        made_ms: grant.made_ms,
        by: grant.by.to_wire(),
    }
}
