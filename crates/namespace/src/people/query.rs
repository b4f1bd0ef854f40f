//! Listings of a tenant's users and groups, for its managers.

use hay_common::error::ErrorCode;
use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::{Named, identities};
use crate::apply::{Applied, authenticate, refuse};
use crate::command::TokenHash;
use crate::permissions::{members, principal_in};
use crate::rows::{Order, Rows, Walk, read};
use crate::schema::grants::granted;
use crate::schema::keys::Key;
use crate::schema::people::{IdentityRow, principal, principal_names};
use crate::schema::values::{PrincipalNameRow, PrincipalRow, Row, TokenRow};
use crate::tenants::known;

/// Selects the users or groups to list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WhichPeople {
    /// All users, ordered by name.
    Users,
    /// All groups, ordered by name.
    Groups,
    /// The direct members of this group. Groups come first; otherwise the order is unspecified.
    MembersOf(String),
    /// Only this user, including its identities.
    User(String),
}

/// A user or group. Identities are included only when a single user is requested.
pub type Person = (PrincipalId, PrincipalRow, Vec<IdentityRow>);

/// A page of users or groups, and the cursor for the next page.
pub type PeoplePage = (Vec<Person>, Option<Vec<u8>>);

/// Checks that the caller may manage the tenant's users.
///
/// # Errors
/// `forbidden`, whether or not the tenant exists.
pub(crate) fn may_manage(who: &TokenRow, tenant: TenantId) -> Applied<()> {
    match who.manages(tenant) {
        true => Ok(()),
        false => refuse(
            ErrorCode::Forbidden,
            "only the cluster's administrator, and users who manage the tenant, may see this",
        ),
    }
}

/// Lists up to `limit` users or groups of a tenant after the cursor.
///
/// # Errors
/// `forbidden` unless the caller manages the tenant; `not_found` if the tenant or group does not exist.
pub fn people(
    rows: &dyn Rows,
    token: &TokenHash,
    tenant: TenantId,
    which: &WhichPeople,
    (after, limit): (&[u8], usize),
) -> Applied<PeoplePage> {
    may_manage(&authenticate(rows, token)?, tenant)?;
    known(rows, tenant)?;
    let range = match which {
        WhichPeople::Users => principal_names(tenant, false),
        WhichPeople::Groups => principal_names(tenant, true),
        WhichPeople::MembersOf(name) => {
            let (group, _) = Named::Group(name.clone()).find(rows, tenant)?;
            members(tenant, group)
        }
        WhichPeople::User(name) => {
            let (id, row) = Named::User(name.clone()).find(rows, tenant)?;
            let identities = identities::of(rows, tenant, Some(id))?.into_iter().map(|(_, row)| row);
            return Ok((vec![(id, row, identities.collect())], None));
        }
    };
    let limit = if limit == 0 { LIST_PAGE_DEFAULT } else { limit.min(LIST_PAGE_MAX) };
    let front = range.start.len();
    let start = match after {
        [] => range.start.clone(),
        after => [range.start.as_slice(), after, &[0]].concat(),
    };
    let (mut ids, mut last, mut more) = (Vec::new(), Key::new(), false);
    rows.walk(&(start..range.end), Order::Forward, &mut |key, value| {
        if ids.len() == limit {
            more = true;
            return Ok(Walk::Stop);
        }
        ids.push(match which {
            WhichPeople::Users | WhichPeople::Groups => Some(PrincipalNameRow::decode(value)?.principal),
            _ => granted(key).and_then(|(_, tuple)| principal_in(&tuple.subject)),
        });
        last = key.get(front..).unwrap_or_default().to_vec();
        Ok(Walk::On)
    })?;
    let mut found = Vec::with_capacity(ids.len());
    for id in ids.into_iter().flatten() {
        // A deleted principal's memberships may be removed only later.
        if let Some(row) = read(rows, &principal(tenant, id))? {
            found.push((id, row, Vec::new()));
        }
    }
    Ok((found, more.then_some(last)))
}
