//! Lists shared namespaces for their members, invitees and administrators.

use hay_common::ids::TenantId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::{MemberRow, SpaceRow, find, member_of, members_of};
use crate::apply::Applied;
use crate::command::Caller;
use crate::limits::SPACES_PER_TENANT_MAX;
use crate::permissions::{enter, name_of};
use crate::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use crate::schema::keys::{self, Family};
use crate::schema::spaces::{MOUNTS, last_id, memberships, space, space_name};
use crate::schema::values::{Row, TenantRow, TokenRow, UsageRow};

/// A shared namespace as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpaceInfo {
    pub name: String,
    pub row: SpaceRow,
    /// The creation time, in ms.
    pub created_ms: u64,
    pub usage: UsageRow,
    /// The membership or invitation of the caller's tenant.
    pub own: Option<MemberRow>,
    /// Members and invitees by tenant name. Filled only when a single namespace is requested.
    pub members: Vec<(String, MemberRow)>,
}

/// Selects the shared namespaces to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichSpaces {
    /// The namespace with this name.
    Named(String),
    /// A page of all namespaces, ordered by name.
    All {
        /// Cursor: start after this name. Empty for the first page.
        after: String,
        /// Maximum number of results.
        limit: usize,
    },
}

/// Returns shared namespaces, and whether there are more. Administrators see all. Others see those of which
/// their tenant is a member or invitee.
///
/// # Errors
/// `forbidden` for users who do not manage their tenant; `not_found` if the named namespace is not visible.
pub fn spaces(rows: &dyn Rows, caller: Caller, which: &WhichSpaces) -> Applied<(Vec<SpaceInfo>, bool)> {
    let who = enter(rows, caller)?;
    let (after, limit) = match which {
        WhichSpaces::Named(name) => {
            let row = find(rows, &who, name)?.row;
            let mut info = info(rows, &who, (name.clone(), row))?;
            for (tenant, row) in members_of(rows, row.id)? {
                info.members.push((name_of(rows, tenant)?, row));
            }
            return Ok((vec![info], false));
        }
        WhichSpaces::All { after, limit: 0 } => (after, LIST_PAGE_DEFAULT),
        WhichSpaces::All { after, limit } => (after, (*limit).min(LIST_PAGE_MAX)),
    };
    let mut found =
        if who.administrator { all(rows, after, limit + 1)? } else { own(rows, who.tenant, after)? };
    let more = found.len() > limit;
    found.truncate(limit);
    Ok((found.into_iter().map(|one| info(rows, &who, one)).collect::<Result<_, _>>()?, more))
}

type Named = (String, SpaceRow);

/// Returns up to `max` of the cluster's namespaces whose names sort after `after`.
fn all(rows: &dyn Rows, after: &str, max: usize) -> Result<Vec<Named>, RowsError> {
    let (mut found, mut range) = (Vec::new(), keys::all(Family::Space));
    range.start = space(after);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        let name = String::from_utf8_lossy(space_name(key)).into_owned();
        if name != after {
            found.push((name, SpaceRow::decode(value)?));
        }
        Ok(if found.len() < max { Walk::On } else { Walk::Stop })
    })?;
    Ok(found)
}

/// Returns all of one tenant's namespaces whose names sort after `after`. Their number is bounded.
fn own(rows: &dyn Rows, tenant: TenantId, after: &str) -> Result<Vec<Named>, RowsError> {
    let mut found = Vec::new();
    for has_joined in [false, true] {
        for key in keys_of(rows, &memberships(tenant, has_joined), Order::Forward, SPACES_PER_TENANT_MAX)? {
            let id = last_id(&key).ok_or_else(|| RowsError::cut_short(Family::Membership))?;
            let there: Option<TenantRow> = read(rows, &keys::tenant(id))?;
            let Some(name) = there.as_ref().and_then(|row| row.name.strip_prefix(MOUNTS)) else { continue };
            if name > after
                && let Some(row) = read(rows, &space(name))?
            {
                found.push((name.to_owned(), row));
            }
        }
    }
    found.sort_by(|one, other| one.0.cmp(&other.0));
    Ok(found)
}

fn info(rows: &dyn Rows, who: &TokenRow, (name, row): Named) -> Result<SpaceInfo, RowsError> {
    let there: Option<TenantRow> = read(rows, &keys::tenant(row.id))?;
    Ok(SpaceInfo {
        name,
        row,
        created_ms: there.map_or(0, |there| there.created_ms),
        usage: read(rows, &keys::usage(row.id))?.unwrap_or_default(),
        own: member_of(rows, row.id, who.tenant)?,
        members: Vec::new(),
    })
}
