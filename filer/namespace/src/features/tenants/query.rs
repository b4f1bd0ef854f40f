//! Listings of tenants and keys.

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use crate::access::accounts::{existing_tenant, find_tenant};
use crate::access::authentication::{authenticate, require_tenant_access};
use crate::access::provisioning::{oversees, require_key_manager, require_provisioner};
use crate::command::TokenHash;
use crate::limits::{NAMESPACES_PER_TENANT_MAX, TENANTS_REPORTED_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, first, read, refuse};
use crate::schema::keys::{self, Family, Key};
use crate::schema::principals::principal;
use crate::schema::provisioning::{Provisioning, provisioned_name, provisioned_names, provisioning};
use crate::schema::shared_namespaces::memberships;
use crate::schema::tenants::{UsedNameRow, imported_access_key};
use crate::schema::values::{
    DeletedTenantRow, KeyRow, PrincipalRow, Row, TenantNameRow, TenantRow, UsageRow,
};

pub use hay_metadata::keys::KeyInfo;
pub use hay_metadata::tenants::TenantSelector;

/// A tenant as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TenantInfo {
    pub id: TenantId,
    pub name: String,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The deletion time, in ms.
    pub deleted_ms: Option<u64>,
    /// When the tenant was suspended, in ms.
    pub suspended_ms: Option<u64>,
    pub usage: UsageRow,
    /// The active mounts, which `usage` counts as files.
    pub mounts: u64,
    pub provisioning: Option<Provisioning>,
}

/// Returns tenants, and whether there are more.
///
/// # Errors
/// `forbidden` for other tenants, unless the caller is an administrator or a provisioner; `not_found` if no
/// tenant has the name. A provisioner sees only its own tenants.
pub fn tenants(
    rows: &dyn Rows,
    token: &TokenHash,
    selector: &TenantSelector,
) -> OpResult<(Vec<TenantInfo>, bool)> {
    let auth = authenticate(rows, token)?;
    if *selector == TenantSelector::Own {
        require_tenant_access(&auth)?;
        return Ok((vec![tenant(rows, auth.tenant)?], false));
    }
    require_provisioner(&auth)?;
    match selector {
        TenantSelector::Own => Ok((vec![tenant(rows, auth.tenant)?], false)),
        TenantSelector::Named(name) => match find_tenant(rows, name)? {
            Some(id) if oversees(rows, &auth, id)? => Ok((vec![tenant(rows, id)?], false)),
            _ => refuse(ErrorCode::NotFound, format!("tenant {name:?} not found")),
        },
        TenantSelector::All { after, limit } => {
            let (mut range, cursor) = match auth.administrator {
                true => (keys::all(Family::TenantName), keys::tenant_name(after)),
                false => (provisioned_names(auth.tenant), provisioned_name(auth.tenant, after)),
            };
            range.start = start_after(cursor, after);
            let (ids, more) = page::<TenantNameRow>(rows, range, *limit)?;
            let tenants = ids.into_iter().map(|(_, row)| tenant(rows, row.tenant));
            Ok((tenants.collect::<Result<_, _>>()?, more))
        }
        TenantSelector::Deleted => {
            let (deleted_rows, more) = page(rows, keys::all(Family::DeletedTenant), TENANTS_REPORTED_MAX)?;
            let mut tenants = Vec::new();
            for (key, row) in deleted_rows {
                let info = deleted(rows, &key, row)?;
                if oversees(rows, &auth, info.id)? {
                    tenants.push(info);
                }
            }
            Ok((tenants, more))
        }
    }
}

fn tenant(rows: &dyn Rows, id: TenantId) -> Result<TenantInfo, RowsError> {
    let TenantRow { name, created_ms, suspended_ms, .. } = read(rows, &keys::tenant(id))?
        .ok_or_else(|| RowsError::Contradiction(format!("name index refers to missing tenant {id}")))?;
    let usage = read(rows, &keys::usage(id))?.unwrap_or_default();
    let provisioning = read(rows, &provisioning(id))?;
    let joined = collect_keys(rows, &memberships(id, true), Order::Forward, NAMESPACES_PER_TENANT_MAX)?;
    let mounts = joined.len() as u64;
    Ok(TenantInfo { id, name, created_ms, deleted_ms: None, suspended_ms, usage, mounts, provisioning })
}

fn deleted(rows: &dyn Rows, key: &[u8], row: DeletedTenantRow) -> Result<TenantInfo, RowsError> {
    let id = keys::tenant_in(key).ok_or_else(|| RowsError::truncated_key(Family::DeletedTenant))?;
    let DeletedTenantRow { name, created_ms, deleted_ms } = row;
    let usage = read(rows, &keys::usage(id))?.unwrap_or_default();
    let provisioning = read(rows, &provisioning(id))?;
    Ok(TenantInfo {
        id,
        name,
        created_ms,
        deleted_ms: Some(deleted_ms),
        suspended_ms: None,
        usage,
        mounts: 0,
        provisioning,
    })
}

/// Whether any deleted tenant still has data.
pub fn is_any_deleted(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::DeletedTenant), Order::Forward)?.is_some())
}

/// Returns a page of a tenant's keys after the name `after`, in name order, and whether there are more.
///
/// # Errors
/// `forbidden` unless the caller is an administrator, or manages or provisions the tenant; `not_found` if
/// the tenant does not exist.
pub fn tenant_keys(
    rows: &dyn Rows,
    token: &TokenHash,
    tenant: TenantId,
    after: &str,
    limit: usize,
) -> OpResult<(Vec<KeyInfo>, bool)> {
    require_key_manager(rows, &authenticate(rows, token)?, tenant)?;
    existing_tenant(rows, tenant)?;
    let mut range = keys::tenant_keys(tenant);
    range.start = start_after(keys::tenant_key(tenant, after), after);
    let (found, more) = page(rows, range, limit)?;
    let info = |(key, row): (Key, KeyRow)| {
        let user: Option<PrincipalRow> = read(rows, &principal(tenant, row.principal))?;
        let oldest_id = row.previous.first().map_or(row.id, |old| old.id);
        let imported =
            oldest_id.map_or(Ok(None), |id| read::<UsedNameRow>(rows, &imported_access_key(id)))?;
        Ok(KeyInfo {
            name: String::from_utf8_lossy(keys::tenant_key_name(&key)).into_owned(),
            principal: row.principal,
            administrator: row.administrator,
            access: row.access,
            created_ms: row.created_ms,
            user: user.map(|row| row.name),
            id: row.id,
            ends_ms: row.ends_ms,
            previous: row.previous.iter().map(|old| (old.id, old.ends_ms)).collect(),
            imported_id: imported.map(|row| row.name),
        })
    };
    Ok((found.into_iter().map(info).collect::<Result<_, RowsError>>()?, more))
}

/// Returns the first key of the page after the name `after`, with which `key` ends.
fn start_after(mut key: Key, after: &str) -> Key {
    if !after.is_empty() {
        key.push(0);
    }
    key
}

type Page<R> = (Vec<(Key, R)>, bool);

fn page<R: Row>(rows: &dyn Rows, range: std::ops::Range<Key>, limit: usize) -> Result<Page<R>, RowsError> {
    let limit = if limit == 0 { LIST_PAGE_DEFAULT } else { limit.min(LIST_PAGE_MAX) };
    let (mut found, mut more) = (Vec::new(), false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if found.len() == limit {
            more = true;
            return Ok(Walk::Stop);
        }
        found.push((key.to_vec(), R::decode(value)?));
        Ok(Walk::Continue)
    })?;
    Ok((found, more))
}
