//! Listings of tenants and keys.

use hay_common::error::ErrorCode;
use hay_common::ids::{KeyId, PrincipalId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::may_administer;
use crate::apply::{Applied, authenticate, refuse};
use crate::command::TokenHash;
use crate::limits::TENANTS_REPORTED_MAX;
use crate::people::acts_for_tenant;
use crate::people::query::may_manage;
use crate::rows::{Order, Rows, RowsError, Walk, first, read};
use crate::schema::keys::{self, Family, Key};
use crate::schema::people::principal;
use crate::schema::values::{
    Access, DeletedTenantRow, KeyRow, PrincipalRow, Row, TenantNameRow, TenantRow, UsageRow,
};

/// A key as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    pub name: String,
    pub principal: PrincipalId,
    /// Whether the key is a cluster administrator's.
    pub administrator: bool,
    pub access: Access,
    /// The creation time, in ms.
    pub created_ms: u64,
    /// The name of the key's user, or `None` for one of the tenant's own keys.
    pub user: Option<String>,
    /// The access key id of the current secret.
    pub id: Option<KeyId>,
    /// The key is invalid from this time on, in ms.
    pub ends_ms: Option<u64>,
    /// The access key id and expiry of each replaced secret.
    pub before: Vec<(Option<KeyId>, u64)>,
}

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
}

/// Selects the tenants to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichTenants {
    /// The caller's own tenant. Requires one of its own keys or a manager.
    Own,
    /// The tenant with this name or id.
    Named(String),
    /// A page of all tenants, ordered by name.
    All {
        /// Cursor: start after this name. Empty for the first page.
        after: String,
        /// Maximum number of results.
        limit: usize,
    },
    /// Deleted tenants that still have data, up to a limit.
    Deleted,
}

/// Returns tenants, and whether there are more.
///
/// # Errors
/// `forbidden` for other tenants, unless the caller is an administrator; `not_found` if no tenant has the
/// name.
pub fn tenants(rows: &dyn Rows, token: &TokenHash, which: &WhichTenants) -> Applied<(Vec<TenantInfo>, bool)> {
    let who = authenticate(rows, token)?;
    if *which == WhichTenants::Own {
        acts_for_tenant(&who)?;
        return Ok((vec![tenant(rows, who.tenant)?], false));
    }
    may_administer(&who)?;
    match which {
        WhichTenants::Own => Ok((vec![tenant(rows, who.tenant)?], false)),
        WhichTenants::Named(name) => {
            let id = match name.parse::<TenantId>() {
                Ok(id) => {
                    read(rows, &keys::tenant(id))?.filter(|row: &TenantRow| !row.is_space()).map(|_| id)
                }
                Err(_) => read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant),
            };
            match id {
                Some(id) => Ok((vec![tenant(rows, id)?], false)),
                None => refuse(ErrorCode::NotFound, format!("there is no tenant {name:?}")),
            }
        }
        WhichTenants::All { after, limit } => {
            let mut range = keys::all(Family::TenantName);
            range.start = past(keys::tenant_name(after), after);
            let (ids, more) = page::<TenantNameRow>(rows, range, *limit)?;
            let tenants = ids.into_iter().map(|(_, row)| tenant(rows, row.tenant));
            Ok((tenants.collect::<Result<_, _>>()?, more))
        }
        WhichTenants::Deleted => {
            let (gone, more) = page(rows, keys::all(Family::DeletedTenant), TENANTS_REPORTED_MAX)?;
            let tenants = gone.into_iter().map(|(key, row)| deleted(rows, &key, row));
            Ok((tenants.collect::<Result<_, _>>()?, more))
        }
    }
}

fn tenant(rows: &dyn Rows, id: TenantId) -> Result<TenantInfo, RowsError> {
    let TenantRow { name, created_ms, suspended_ms, .. } = read(rows, &keys::tenant(id))?
        .ok_or_else(|| RowsError::Contradiction(format!("tenant {id} is named, but not there")))?;
    let usage = read(rows, &keys::usage(id))?.unwrap_or_default();
    Ok(TenantInfo { id, name, created_ms, deleted_ms: None, suspended_ms, usage })
}

fn deleted(rows: &dyn Rows, key: &[u8], row: DeletedTenantRow) -> Result<TenantInfo, RowsError> {
    let id = keys::tenant_in(key).ok_or_else(|| RowsError::cut_short(Family::DeletedTenant))?;
    let DeletedTenantRow { name, created_ms, deleted_ms } = row;
    let usage = read(rows, &keys::usage(id))?.unwrap_or_default();
    Ok(TenantInfo { id, name, created_ms, deleted_ms: Some(deleted_ms), suspended_ms: None, usage })
}

/// Whether any deleted tenant still has data.
pub fn is_any_deleted(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(first(rows, &keys::all(Family::DeletedTenant), Order::Forward)?.is_some())
}

/// Returns a page of a tenant's keys after the name `after`, in name order, and whether there are more.
///
/// # Errors
/// `forbidden` unless the caller is an administrator or manages the tenant; `not_found` if the tenant does
/// not exist.
pub fn tenant_keys(
    rows: &dyn Rows,
    token: &TokenHash,
    tenant: TenantId,
    after: &str,
    limit: usize,
) -> Applied<(Vec<KeyInfo>, bool)> {
    may_manage(&authenticate(rows, token)?, tenant)?;
    super::known(rows, tenant)?;
    let mut range = keys::tenant_keys(tenant);
    range.start = past(keys::tenant_key(tenant, after), after);
    let (found, more) = page(rows, range, limit)?;
    let info = |(key, row): (Key, KeyRow)| {
        let user: Option<PrincipalRow> = read(rows, &principal(tenant, row.principal))?;
        Ok(KeyInfo {
            name: String::from_utf8_lossy(keys::tenant_key_name(&key)).into_owned(),
            principal: row.principal,
            administrator: row.administrator,
            access: row.access,
            created_ms: row.created_ms,
            user: user.map(|row| row.name),
            id: row.id,
            ends_ms: row.ends_ms,
            before: row.before.iter().map(|old| (old.id, old.ends_ms)).collect(),
        })
    };
    Ok((found.into_iter().map(info).collect::<Result<_, RowsError>>()?, more))
}

/// Returns the first key of the page after the name `after`, with which `key` ends.
fn past(mut key: Key, after: &str) -> Key {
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
        Ok(Walk::On)
    })?;
    Ok((found, more))
}
