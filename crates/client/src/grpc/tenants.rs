//! Filer calls for tenants and their keys.

use bytes::Bytes;
use hay_common::error::Failure;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_proto::convert::{ConvertError, WireId, optional, required};
use hay_proto::rpc::{DynFiler, to_failure};
use hay_proto::v1::{self, administer, command::Op, list_tenants_request::Which};
use tonic::Request;

use super::filer::{caller, idempotency, usage};
use super::{namespaces, people};
use crate::filer::{Caller, Change, Idempotency, Key, NewSecret, Quota, Tenant, WhichTenants};

pub(crate) async fn tenants(
    filer: &DynFiler,
    from: Caller,
    which: WhichTenants,
) -> Result<(Vec<Tenant>, bool), Failure> {
    let which = match which {
        WhichTenants::Own => Which::Own(v1::Empty {}),
        WhichTenants::Named(name) => Which::Named(name),
        WhichTenants::All { after, limit } => Which::All(v1::NamePage { after, limit }),
        WhichTenants::Deleted => Which::Deleted(v1::Empty {}),
    };
    let request = v1::ListTenantsRequest { caller: caller(from), which: Some(which) };
    let reply = filer.list_tenants(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    let tenants = reply.tenants.into_iter().map(tenant).collect::<Result<_, _>>()?;
    Ok((tenants, reply.more))
}

fn tenant(report: v1::TenantReport) -> Result<Tenant, ConvertError> {
    Ok(Tenant {
        usage: usage(required("tenant.usage", report.usage)?)?,
        created_ms: report.created_ms,
        deleted_ms: report.deleted_ms,
        suspended_ms: report.suspended_ms,
    })
}

pub(crate) async fn keys(
    filer: &DynFiler,
    from: Caller,
    tenant: TenantId,
    after: String,
    limit: u32,
) -> Result<(Vec<Key>, bool), Failure> {
    let page = Some(v1::NamePage { after, limit });
    let request = v1::ListKeysRequest { caller: caller(from), tenant: tenant.to_wire(), page };
    let reply = filer.list_keys(Request::new(request)).await.map_err(|status| to_failure(&status))?;
    let reply = reply.into_inner();
    let keys = reply.keys.into_iter().map(key).collect::<Result<_, _>>()?;
    Ok((keys, reply.more))
}

fn key(report: v1::KeyReport) -> Result<Key, ConvertError> {
    Ok(Key {
        name: report.name,
        principal: PrincipalId::from_wire("key.principal", &report.principal)?,
        administrator: report.administrator,
        read_only: report.read_only,
        created_ms: report.created_ms,
        user: Some(report.user).filter(|name| !name.is_empty()),
        access_key: optional("key.access_key_id", &report.access_key_id)?,
        expires_ms: report.expires_ms,
        replaced: report.replaced.iter().map(replaced).collect::<Result<_, _>>()?,
    })
}

fn replaced(old: &v1::ReplacedSecret) -> Result<(Option<KeyId>, u64), ConvertError> {
    Ok((optional("replaced_secret.access_key_id", &old.access_key_id)?, old.expires_ms))
}

fn secret(new: NewSecret) -> (Bytes, Option<v1::KeySecret>) {
    let kept = v1::KeySecret { id: new.id.to_wire(), sealed: new.sealed.into() };
    (Bytes::copy_from_slice(&new.token_hash), Some(kept))
}

pub(super) fn quota(quota: Option<v1::Quota>) -> Quota {
    let v1::Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = quota.unwrap_or_default();
    Quota { hard_bytes, soft_bytes, hard_objects, soft_objects }
}

pub(crate) fn administer_op(change: Change, once: Option<Idempotency>) -> Op {
    let change = match change {
        Change::CreateTenant { name, tenant, root } => administer::Change::CreateTenant(v1::CreateTenant {
            name,
            tenant: tenant.to_wire(),
            root_id: root.to_wire(),
        }),
        Change::DeleteTenant(tenant) => {
            administer::Change::DeleteTenant(v1::DeleteTenant { tenant: tenant.to_wire() })
        }
        Change::SuspendTenant(tenant) => {
            administer::Change::SuspendTenant(v1::SuspendTenant { tenant: tenant.to_wire() })
        }
        Change::ResumeTenant(tenant) => {
            administer::Change::ResumeTenant(v1::ResumeTenant { tenant: tenant.to_wire() })
        }
        Change::RenameTenant { tenant, name } => {
            administer::Change::RenameTenant(v1::RenameTenant { tenant: tenant.to_wire(), name })
        }
        Change::CreateKey { tenant, name, user, principal, secret: new, read_only, expires_ms } => {
            let (token_hash, secret) = secret(new);
            administer::Change::CreateKey(v1::CreateKey {
                tenant: tenant.to_wire(),
                name,
                principal: principal.to_wire(),
                token_hash,
                read_only,
                user: user.unwrap_or_default(),
                secret,
                expires_ms,
            })
        }
        Change::RotateKey { tenant, name, secret: new, overlap_ms } => {
            let (token_hash, secret) = secret(new);
            let tenant = tenant.to_wire();
            administer::Change::RotateKey(v1::RotateKey { tenant, name, token_hash, secret, overlap_ms })
        }
        Change::SetQuota { tenant, quota } => {
            let Quota { hard_bytes, soft_bytes, hard_objects, soft_objects } = quota;
            let quota = Some(v1::Quota { hard_bytes, soft_bytes, hard_objects, soft_objects });
            administer::Change::SetQuota(v1::SetQuota { tenant: tenant.to_wire(), quota })
        }
        Change::SetCharging(mode) => {
            administer::Change::SetCharging(v1::SetCharging { mode: mode.to_string() })
        }
        Change::SetEncryption { tenant, path, encryption, key } => {
            administer::Change::Encryption(v1::SetEncryption {
                tenant: tenant.to_wire(),
                path: path.into(),
                encryption: encryption.map(|encryption| encryption.to_string()).unwrap_or_default(),
                key: key.map(Into::into),
            })
        }
        Change::SetChunking { tenant, path, chunking } => administer::Change::Chunking(v1::SetChunking {
            tenant: tenant.to_wire(),
            path: path.into(),
            chunking: chunking.map(|chunking| chunking.to_string()).unwrap_or_default(),
        }),
        Change::RevokeKey { tenant, name } => {
            administer::Change::RevokeKey(v1::RevokeKey { tenant: tenant.to_wire(), name })
        }
        Change::Namespace { name, deed } => namespaces::change(name, deed),
        Change::People { tenant, change } => administer::Change::People(people::change(tenant, change)),
    };
    let (idempotency_key, idempotency_fingerprint) = idempotency(once);
    Op::Administer(v1::Administer { change: Some(change), idempotency_key, idempotency_fingerprint })
}

/// Returns the id of the object that a command created.
pub(crate) fn made(outcome: &v1::Outcome) -> Option<[u8; 16]> {
    outcome.made.as_ref().try_into().ok()
}
