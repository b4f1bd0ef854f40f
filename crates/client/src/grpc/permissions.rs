//! Filer calls for permissions.

use hay_common::error::Failure;
use hay_common::ids::{PrincipalId, TenantId};
use hay_proto::convert::{ConvertError, WireId, optional, required, text};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, command::Op, permissions_request::Ask, permit};
use tonic::Request;

use super::filer::{caller, idempotency};
use super::people;
use crate::filer::{Caller, Granted, Grantee, Intent, Permit, PermitChange, WhichGrants};

fn grantee(to: Grantee) -> v1::Grantee {
    match to {
        Grantee::Everybody => v1::Grantee::default(),
        Grantee::Tenant(tenant) => v1::Grantee { tenant, ..Default::default() },
        Grantee::Key(tenant, principal) => {
            v1::Grantee { tenant, principal: principal.to_wire(), ..Default::default() }
        }
        Grantee::Named(who) => v1::Grantee { named: Some(people::named(who)), ..Default::default() },
    }
}

fn grantee_in(to: v1::Grantee) -> Result<Grantee, ConvertError> {
    if let Some(named) = to.named {
        return Ok(Grantee::Named(people::named_in(named)));
    }
    let principal: Option<PrincipalId> = optional("grantee.principal", &to.principal)?;
    Ok(match principal {
        Some(principal) => Grantee::Key(to.tenant, principal),
        None if to.tenant.is_empty() => Grantee::Everybody,
        None => Grantee::Tenant(to.tenant),
    })
}

pub(crate) fn permit_op(wanted: Permit) -> Op {
    let change = match wanted.change {
        PermitChange::Grant(relation, expires_ms) => {
            permit::Change::Grant(v1::GrantPermission { relation, expires_ms })
        }
        PermitChange::Revoke(relation) => {
            permit::Change::Revoke(v1::RevokePermission { relation: relation.unwrap_or_default() })
        }
    };
    let (idempotency_key, idempotency_fingerprint) = idempotency(wanted.idempotency);
    Op::Permit(v1::Permit {
        path: wanted.path.into(),
        to: Some(grantee(wanted.to)),
        change: Some(change),
        idempotency_key,
        idempotency_fingerprint,
    })
}

pub(super) async fn ask(filer: &DynFiler, from: Caller, ask: Ask) -> Result<v1::PermissionsReply, Failure> {
    ask_with(filer, from, ask, Intent::Read).await
}

pub(super) async fn ask_with(
    filer: &DynFiler,
    from: Caller,
    ask: Ask,
    intent: Intent,
) -> Result<v1::PermissionsReply, Failure> {
    let intent = match intent {
        Intent::Read => v1::Intent::Read,
        Intent::Write => v1::Intent::Write,
        Intent::Delete => v1::Intent::Delete,
        Intent::Administer => v1::Intent::Administer,
    };
    let request = v1::PermissionsRequest { caller: caller(from), ask: Some(ask), intent: intent.into() };
    let reply = filer.permissions(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    Ok(reply.into_inner())
}

pub(crate) async fn open_tree(
    filer: &DynFiler,
    from: Caller,
    tenant: &str,
    path: &str,
    intent: Intent,
) -> Result<TenantId, Failure> {
    let open = v1::OpenTree { tenant: tenant.to_owned(), path: path.to_owned().into() };
    let reply = ask_with(filer, from, Ask::Open(open), intent).await?;
    Ok(TenantId::from_wire("permissions.tree", &reply.tree)?)
}

pub(crate) async fn check(
    filer: &DynFiler,
    from: Caller,
    (path, relation): (&str, &str),
    other: Option<Grantee>,
) -> Result<bool, Failure> {
    let of = other.map(grantee);
    let check = v1::CheckPermission { path: path.to_owned().into(), relation: relation.to_owned(), of };
    Ok(ask(filer, from, Ask::Check(check)).await?.allowed)
}

pub(crate) async fn grants(
    filer: &DynFiler,
    from: Caller,
    which: WhichGrants,
) -> Result<(Vec<Granted>, Option<Vec<u8>>), Failure> {
    let which = match which {
        WhichGrants::At(path) => Ask::At(path.into()),
        WhichGrants::All(after) => Ask::AllAfter(after.into()),
    };
    let reply = ask(filer, from, which).await?;
    let grants = reply.permissions.into_iter().map(granted).collect::<Result<_, _>>()?;
    Ok((grants, Some(reply.next.to_vec()).filter(|next| !next.is_empty())))
}

fn granted(report: v1::PermissionReport) -> Result<Granted, ConvertError> {
    Ok(Granted {
        path: text("permission.path", report.path)?,
        relation: report.relation,
        to: grantee_in(required("permission.to", report.to)?)?,
        expires_ms: report.expires_ms,
        made_ms: report.made_ms,
        by: PrincipalId::from_wire("permission.by", &report.by)?,
    })
}
