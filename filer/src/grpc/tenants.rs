//! Wire conversions for tenants and their keys.

use hay_common::charging::UnknownCharging;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{EntryId, KeyId, PrincipalId, TenantId};
use hay_namespace::command::{Administer, Change, TokenHash};
use hay_namespace::schema::values::{Access, Quota, Sealed, UsageRow};
use hay_namespace::tenants::query::{KeyInfo, TenantInfo, WhichTenants};
use hay_namespace::tenants::{NewKey, NewSecret};
use hay_proto::convert::{WireId, array, required};
use hay_proto::v1::{self, administer, list_tenants_request::Which};

use super::{chunking, encryption, inbound, people, spaces};
use crate::limits::SEALED_SECRET_BYTES_MAX;

fn secret(token_hash: &[u8], given: v1::KeySecret) -> Result<NewSecret, Failure> {
    if given.sealed.len() > SEALED_SECRET_BYTES_MAX {
        return Err(Failure::new(ErrorCode::TooLarge, "no sealed secret is that long"));
    }
    Ok(NewSecret {
        id: KeyId::from_wire("key_secret.id", &given.id)?,
        token: TokenHash(array("key.token_hash", token_hash)?),
        sealed: Sealed(given.sealed.into()),
    })
}

fn create_key(create: v1::CreateKey) -> Result<Change, Failure> {
    let tenant = TenantId::from_wire("create_key.tenant", &create.tenant)?;
    let principal = PrincipalId::from_wire("create_key.principal", &create.principal)?;
    let access = if create.read_only { Access::Read } else { Access::Write };
    let user = Some(create.user).filter(|name| !name.is_empty());
    let Some(given) = create.secret else {
        // Older gateways do not support users, so the key belongs to the tenant itself.
        let token = TokenHash(array("create_key.token_hash", &create.token_hash)?);
        return Ok(Change::CreateKey { tenant, name: create.name, principal, token, access });
    };
    Ok(Change::MakeKey(NewKey {
        tenant,
        name: create.name,
        user,
        principal,
        access,
        secret: secret(&create.token_hash, given)?,
        ends_ms: create.expires_ms,
    }))
}

/// Decodes an administrative command.
pub(super) fn administer(wanted: v1::Administer) -> Result<Administer, Failure> {
    let change = match required("administer.change", wanted.change)? {
        administer::Change::CreateTenant(create) => Change::CreateTenant {
            name: create.name,
            tenant: TenantId::from_wire("create_tenant.tenant", &create.tenant)?,
            root: EntryId::from_wire("create_tenant.root_id", &create.root_id)?,
        },
        administer::Change::DeleteTenant(delete) => {
            Change::DeleteTenant { tenant: TenantId::from_wire("delete_tenant.tenant", &delete.tenant)? }
        }
        administer::Change::SuspendTenant(suspend) => {
            Change::SuspendTenant { tenant: TenantId::from_wire("suspend_tenant.tenant", &suspend.tenant)? }
        }
        administer::Change::ResumeTenant(resume) => {
            Change::ResumeTenant { tenant: TenantId::from_wire("resume_tenant.tenant", &resume.tenant)? }
        }
        administer::Change::RenameTenant(rename) => Change::RenameTenant {
            tenant: TenantId::from_wire("rename_tenant.tenant", &rename.tenant)?,
            name: rename.name,
        },
        administer::Change::CreateKey(create) => create_key(create)?,
        administer::Change::RotateKey(rotate) => Change::RotateKey {
            tenant: TenantId::from_wire("rotate_key.tenant", &rotate.tenant)?,
            name: rotate.name,
            secret: secret(&rotate.token_hash, required("rotate_key.secret", rotate.secret)?)?,
            overlap_ms: rotate.overlap_ms,
        },
        administer::Change::SetCharging(set) => {
            let wrong = |error: UnknownCharging| Failure::new(ErrorCode::InvalidArgument, error.to_string());
            Change::SetCharging { mode: set.mode.parse().map_err(wrong)? }
        }
        administer::Change::SetQuota(set) => {
            let quota = set.quota.unwrap_or_default();
            Change::SetQuota {
                tenant: TenantId::from_wire("set_quota.tenant", &set.tenant)?,
                quota: Quota {
                    hard_bytes: quota.hard_bytes,
                    soft_bytes: quota.soft_bytes,
                    hard_objects: quota.hard_objects,
                    soft_objects: quota.soft_objects,
                },
            }
        }
        administer::Change::RevokeKey(revoke) => Change::RevokeKey {
            tenant: TenantId::from_wire("revoke_key.tenant", &revoke.tenant)?,
            name: revoke.name,
        },
        administer::Change::Encryption(wanted) => Change::Encryption(encryption::set(wanted)?),
        administer::Change::Chunking(wanted) => Change::Chunking(chunking::set(wanted)?),
        administer::Change::Namespace(wanted) => Change::Space(spaces::change(wanted)?),
        administer::Change::People(wanted) => {
            let (tenant, change) = people::people(wanted)?;
            Change::People { tenant, change }
        }
    };
    let idempotency = inbound::idempotency(wanted.idempotency_key, &wanted.idempotency_fingerprint)?;
    Ok(Administer { change, idempotency })
}

/// Decodes a request to list tenants.
pub(super) fn which(request: v1::ListTenantsRequest) -> Result<(TokenHash, WhichTenants), Failure> {
    let which = match required("list_tenants.which", request.which)? {
        Which::Own(_) => WhichTenants::Own,
        Which::Named(name) => WhichTenants::Named(name),
        Which::All(page) => {
            let (after, limit) = name_page(page)?;
            WhichTenants::All { after, limit }
        }
        Which::Deleted(_) => WhichTenants::Deleted,
    };
    Ok((inbound::token(request.caller)?, which))
}

/// Decodes a request to list keys: the caller's token, the tenant, the name to start after, and the limit.
pub(super) fn keys_page(
    request: v1::ListKeysRequest,
) -> Result<(TokenHash, (TenantId, String, usize)), Failure> {
    let (after, limit) = name_page(request.page.unwrap_or_default())?;
    let tenant = TenantId::from_wire("list_keys.tenant", &request.tenant)?;
    Ok((inbound::token(request.caller)?, (tenant, after, limit)))
}

pub(super) fn name_page(page: v1::NamePage) -> Result<(String, usize), Failure> {
    if page.after.len() > hay_common::limits::SEGMENT_BYTES_MAX {
        return Err(Failure::new(ErrorCode::InvalidArgument, "no name is as long as the one in `after`"));
    }
    Ok((page.after, page.limit as usize))
}

/// Encodes a tenant's usage and quota.
pub(super) fn usage(id: TenantId, name: String, usage: &UsageRow) -> v1::UsageReport {
    v1::UsageReport {
        tenant: id.to_wire(),
        name,
        logical_bytes: usage.logical_bytes,
        files: usage.files,
        directories: usage.directories,
        uploading_bytes: usage.uploading_bytes,
        quota: Some(v1::Quota {
            hard_bytes: usage.quota.hard_bytes,
            soft_bytes: usage.quota.soft_bytes,
            hard_objects: usage.quota.hard_objects,
            soft_objects: usage.quota.soft_objects,
        }),
    }
}

/// Encodes a page of tenants.
pub(super) fn tenants((tenants, more): (Vec<TenantInfo>, bool)) -> v1::ListTenantsReply {
    let report = |tenant: TenantInfo| v1::TenantReport {
        usage: Some(usage(tenant.id, tenant.name, &tenant.usage)),
        created_ms: tenant.created_ms,
        deleted_ms: tenant.deleted_ms,
        suspended_ms: tenant.suspended_ms,
    };
    v1::ListTenantsReply { tenants: tenants.into_iter().map(report).collect(), more }
}

fn replaced((id, expires_ms): (Option<KeyId>, u64)) -> v1::ReplacedSecret {
    v1::ReplacedSecret { access_key_id: id.map(|id| id.to_wire()).unwrap_or_default(), expires_ms }
}

/// Encodes a page of keys.
pub(super) fn keys((keys, more): (Vec<KeyInfo>, bool)) -> v1::ListKeysReply {
    let report = |key: KeyInfo| v1::KeyReport {
        name: key.name,
        principal: key.principal.to_wire(),
        administrator: key.administrator,
        read_only: key.access == Access::Read,
        created_ms: key.created_ms,
        user: key.user.unwrap_or_default(),
        access_key_id: key.id.map(|id| id.to_wire()).unwrap_or_default(),
        expires_ms: key.ends_ms,
        replaced: key.before.into_iter().map(replaced).collect(),
    };
    v1::ListKeysReply { keys: keys.into_iter().map(report).collect(), more }
}
