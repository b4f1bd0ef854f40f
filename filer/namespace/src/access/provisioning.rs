//! What a provisioner may do (docs/design/tenants.md).
//!
//! A provisioner is a tenant, so it has a name, keys and an audit log, and outlives any key. Each provisioned tenant
//! records its provisioner. The role lists the changes that it allows, so a new kind of change is refused. A
//! provisioner manages only its own tenants, and cannot lift a suspension or a rate limit.
//!
//! Only the tenant's own keys hold the role, because only an administrator can create those. A manager could pass it
//! on. A provisioner never gets the secret of a user's key, because a manager can add identities. A tenant that gets an
//! administrator's key leaves its provisioner in the same commit.
//!
//! No existing tenant or key becomes a provisioner or an administrator. `--refuse-privileged` relies on that: the
//! filer's answer that a token has neither role cannot become wrong, so a gateway reuses the one that it caches for
//! admission, and tenants' requests cost no further call. For any other token, known or not, the gateway asks the filer
//! on each request, and refuses the request if it gets no answer.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::tenants::Change;

use super::accounts::{existing_tenant, is_user_key, tenant_not_found};
use super::authentication::{require_manager, require_write};
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::keys::{self, Family};
use crate::schema::provisioning::{Provisioning, provisioned_tenant, provisioned_tenants, provisioning};
use crate::schema::values::{KeyRow, TokenRow};

/// Fails with `forbidden` unless the caller is an administrator or a provisioner.
pub(crate) fn require_provisioner(auth: &TokenRow) -> OpResult<()> {
    match auth.administrator || auth.provisioner {
        true => Ok(()),
        false => {
            refuse(ErrorCode::Forbidden, "this operation requires a cluster administrator or a provisioner")
        }
    }
}

pub(crate) fn provisioner_of(rows: &dyn Rows, tenant: TenantId) -> Result<Option<TenantId>, RowsError> {
    Ok(match read(rows, &provisioning(tenant))? {
        Some(Provisioning::ProvisionedBy(provisioner)) => Some(provisioner),
        Some(Provisioning::Provisioner) | None => None,
    })
}

pub(crate) fn is_provisioner(rows: &dyn Rows, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(read(rows, &provisioning(tenant))? == Some(Provisioning::Provisioner))
}

/// Whether the caller is an administrator, or the provisioner of `tenant`, which may have been deleted.
pub(crate) fn oversees(rows: &dyn Rows, auth: &TokenRow, tenant: TenantId) -> Result<bool, RowsError> {
    Ok(auth.administrator || (auth.provisioner && provisioner_of(rows, tenant)? == Some(auth.tenant)))
}

/// Returns up to `max` of a provisioner's tenants, including deleted ones, in the order of their ids.
pub(crate) fn tenants_of(
    rows: &dyn Rows,
    provisioner: TenantId,
    after: Option<TenantId>,
    max: usize,
) -> Result<Vec<TenantId>, RowsError> {
    let mut range = provisioned_tenants(provisioner);
    let prefix_bytes = range.start.len();
    if let Some(after) = after {
        range.start = keys::under(provisioned_tenant(provisioner, after)).end;
    }
    let tenant_in = |key: &keys::Key| {
        let tenant = key.get(prefix_bytes..).and_then(TenantId::from_slice);
        tenant.ok_or_else(|| RowsError::truncated_key(Family::ProvisionedTenant))
    };
    collect_keys(rows, &range, Order::Forward, max)?.iter().map(tenant_in).collect()
}

/// To a provisioner, a tenant that is not its own looks like one that does not exist.
fn require_own_tenant(rows: &dyn Rows, auth: &TokenRow, tenant: TenantId) -> OpResult<()> {
    if tenant == auth.tenant {
        let text = "only a cluster administrator manages a provisioner and its keys; name one of its tenants";
        return refuse(ErrorCode::Forbidden, text);
    }
    if oversees(rows, auth, tenant)? { Ok(()) } else { tenant_not_found(tenant) }
}

/// Checks that the caller may see the keys of `tenant`.
pub(crate) fn require_key_manager(rows: &dyn Rows, auth: &TokenRow, tenant: TenantId) -> OpResult<()> {
    match auth.provisioner {
        true => require_own_tenant(rows, auth, tenant),
        false => require_manager(auth, tenant),
    }
}

/// Whether the provisioner role allows a change. For a kind of change that the role does not cover, this is false,
/// and the caller has the rights of any tenant key.
///
/// # Errors
/// `forbidden` or `not_found`, if the role covers this kind of change but not this one.
pub(crate) fn allows(rows: &dyn Rows, auth: &TokenRow, change: &Change) -> OpResult<bool> {
    if !auth.provisioner {
        return Ok(false);
    }
    let tenant = match change {
        Change::CreateTenant { .. } => return require_write(auth).map(|()| true),
        Change::DeleteTenant { tenant }
        | Change::SetQuota { tenant, .. }
        | Change::SetQuotaCount { tenant, .. }
        | Change::RotateKey { tenant, .. }
        | Change::RevokeKey { tenant, .. }
        | Change::SetKeyDisabled { tenant, .. } => *tenant,
        Change::MakeKey(key) | Change::MakeKeyWithPolicy { key, access_key_id: None, .. } => key.tenant,
        _ => return Ok(false),
    };
    require_write(auth)?;
    require_own_tenant(rows, auth, tenant)?;
    // A suspension keeps the tenant's files, and a deletion would free its name for an unsuspended successor.
    if matches!(change, Change::DeleteTenant { .. }) && existing_tenant(rows, tenant)?.suspended_ms.is_some()
    {
        let text = "the tenant is suspended; ask a cluster administrator to resume or delete it";
        return refuse(ErrorCode::Forbidden, text);
    }
    // With a manager's secret, it could add identities.
    if yields_user_secret(rows, change)? {
        let text = "a provisioner cannot create or rotate a user's key; use a key of the tenant's manager";
        return refuse(ErrorCode::Forbidden, text);
    }
    Ok(true)
}

fn yields_user_secret(rows: &dyn Rows, change: &Change) -> Result<bool, RowsError> {
    match change {
        Change::MakeKey(key) | Change::MakeKeyWithPolicy { key, .. } => Ok(key.user.is_some()),
        Change::RotateKey { tenant, name, .. } => {
            let key: Option<KeyRow> = read(rows, &keys::tenant_key(*tenant, name))?;
            key.map_or(Ok(false), |key| is_user_key(rows, *tenant, &key))
        }
        _ => Ok(false),
    }
}
