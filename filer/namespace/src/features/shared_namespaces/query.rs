//! Lists shared namespaces for their members, invitees and administrators.

use hay_common::ids::TenantId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::{find, members_of};
use crate::access::accounts::name_of;
use crate::access::membership::member_of;
use crate::access::permissions::authorize_full;
use crate::command::Caller;
use crate::limits::NAMESPACES_PER_TENANT_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::keys::{self, Family};
use crate::schema::shared_namespaces::{
    MOUNT_DIRECTORY, MemberRow, SharedNamespaceRow, last_id, memberships, namespace_key, namespace_name,
};
use crate::schema::values::{Row, TenantRow, TokenRow, UsageRow};

pub use hay_metadata::namespaces::NamespaceSelector;

/// A shared namespace as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamespaceInfo {
    pub name: String,
    pub row: SharedNamespaceRow,
    /// The creation time, in ms.
    pub created_ms: u64,
    pub usage: UsageRow,
    /// The membership or invitation of the caller's tenant.
    pub own: Option<MemberRow>,
    /// Members and invitees by tenant name. Filled only when a single namespace is requested.
    pub members: Vec<(String, MemberRow)>,
}

/// Returns shared namespaces, and whether there are more. Administrators see all. Others see those of which
/// their tenant is a member or invitee.
///
/// # Errors
/// `forbidden` for users who do not manage their tenant; `not_found` if the named namespace is not visible.
pub fn list_namespaces(
    rows: &dyn Rows,
    caller: Caller,
    selector: &NamespaceSelector,
) -> OpResult<(Vec<NamespaceInfo>, bool)> {
    let auth = authorize_full(rows, caller)?;
    let (after, limit) = match selector {
        NamespaceSelector::Named(name) => {
            let row = find(rows, &auth, name)?.row;
            let mut info = info(rows, &auth, name.clone(), row)?;
            for (tenant, row) in members_of(rows, row.id)? {
                info.members.push((name_of(rows, tenant)?, row));
            }
            return Ok((vec![info], false));
        }
        NamespaceSelector::All { after, limit: 0 } => (after, LIST_PAGE_DEFAULT),
        NamespaceSelector::All { after, limit } => (after, (*limit).min(LIST_PAGE_MAX)),
    };
    let mut found = if auth.administrator {
        all_namespaces(rows, after, limit + 1)?
    } else {
        tenant_namespaces(rows, auth.tenant, after)?
    };
    let more = found.len() > limit;
    found.truncate(limit);
    Ok((found.into_iter().map(|(name, row)| info(rows, &auth, name, row)).collect::<Result<_, _>>()?, more))
}

type NamedNamespace = (String, SharedNamespaceRow);

/// Returns up to `max` of the cluster's namespaces whose names sort after `after`.
fn all_namespaces(rows: &dyn Rows, after: &str, max: usize) -> Result<Vec<NamedNamespace>, RowsError> {
    let (mut found, mut range) = (Vec::new(), keys::all(Family::SharedNamespace));
    range.start = namespace_key(after);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let name = String::from_utf8_lossy(namespace_name(key)).into_owned();
        if name != after {
            found.push((name, SharedNamespaceRow::decode(value)?));
        }
        Ok(if found.len() < max { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(found)
}

/// Returns all of one tenant's namespaces whose names sort after `after`. Their number is bounded.
fn tenant_namespaces(
    rows: &dyn Rows,
    tenant: TenantId,
    after: &str,
) -> Result<Vec<NamedNamespace>, RowsError> {
    let mut found = Vec::new();
    for has_joined in [false, true] {
        for key in
            collect_keys(rows, &memberships(tenant, has_joined), Order::Forward, NAMESPACES_PER_TENANT_MAX)?
        {
            let id = last_id(&key).ok_or_else(|| RowsError::truncated_key(Family::Membership))?;
            let existing: Option<TenantRow> = read(rows, &keys::tenant(id))?;
            let Some(name) = existing.as_ref().and_then(|row| row.name.strip_prefix(MOUNT_DIRECTORY)) else {
                continue;
            };
            if name > after
                && let Some(row) = read(rows, &namespace_key(name))?
            {
                found.push((name.to_owned(), row));
            }
        }
    }
    found.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(found)
}

fn info(
    rows: &dyn Rows,
    auth: &TokenRow,
    name: String,
    row: SharedNamespaceRow,
) -> Result<NamespaceInfo, RowsError> {
    let existing: Option<TenantRow> = read(rows, &keys::tenant(row.id))?;
    Ok(NamespaceInfo {
        name,
        row,
        created_ms: existing.map_or(0, |existing| existing.created_ms),
        usage: read(rows, &keys::usage(row.id))?.unwrap_or_default(),
        own: member_of(rows, row.id, auth.tenant)?,
        members: Vec::new(),
    })
}
