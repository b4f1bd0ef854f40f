//! Listings of a tenant's users and groups, for its managers.

use hay_common::ids::{PrincipalId, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::PrincipalRef;
use crate::access::accounts::{existing_tenant, find_principal, identities_of};
use crate::access::authentication::{authenticate, require_manager};
use crate::access::permissions::{members, principal_in};
use crate::command::TokenHash;
use crate::rows::{OpResult, Order, Rows, Walk, read};
use crate::schema::grants::parse_grant;
use crate::schema::keys::Key;
use crate::schema::principals::{IdentityRow, principal, principal_names};
use crate::schema::values::{PrincipalNameRow, PrincipalRow, Row};

pub use hay_metadata::principals::PrincipalSelector;

/// A user or group. Identities are included only when a single user is requested.
pub type PrincipalInfo = (PrincipalId, PrincipalRow, Vec<IdentityRow>);

/// A page of users or groups, and the cursor for the next page.
pub type PrincipalPage = (Vec<PrincipalInfo>, Option<Vec<u8>>);

/// Lists up to `limit` users or groups of a tenant after the cursor.
///
/// # Errors
/// `forbidden` unless the caller manages the tenant; `not_found` if the tenant or group does not exist.
pub fn list_principals(
    rows: &dyn Rows,
    token: &TokenHash,
    tenant: TenantId,
    selector: &PrincipalSelector,
    after: &[u8],
    limit: usize,
) -> OpResult<PrincipalPage> {
    require_manager(&authenticate(rows, token)?, tenant)?;
    existing_tenant(rows, tenant)?;
    let range = match selector {
        PrincipalSelector::Users => principal_names(tenant, false),
        PrincipalSelector::Groups => principal_names(tenant, true),
        PrincipalSelector::MembersOf(name) => {
            let (group, _) = find_principal(&PrincipalRef::Group(name.clone()), rows, tenant)?;
            members(tenant, group)
        }
        PrincipalSelector::User(name) => {
            let (id, row) = find_principal(&PrincipalRef::User(name.clone()), rows, tenant)?;
            let identities = identities_of(rows, tenant, Some(id))?.into_iter().map(|(_, row)| row);
            return Ok((vec![(id, row, identities.collect())], None));
        }
    };
    let limit = if limit == 0 { LIST_PAGE_DEFAULT } else { limit.min(LIST_PAGE_MAX) };
    let prefix_len = range.start.len();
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
        ids.push(match selector {
            PrincipalSelector::Users | PrincipalSelector::Groups => {
                Some(PrincipalNameRow::decode(value)?.principal)
            }
            _ => parse_grant(key).and_then(|(_, tuple)| principal_in(&tuple.subject)),
        });
        last = key.get(prefix_len..).unwrap_or_default().to_vec();
        Ok(Walk::Continue)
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
