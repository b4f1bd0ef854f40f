//! Lists a tenant's own shares.

use hay_common::ids::ShareId;
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::offer::is_available;
use crate::access::authentication::require_write;
use crate::access::permissions::authorize_full;
use crate::command::Caller;
use crate::limits::LIST_PAGE_BYTES_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk};
use crate::schema::keys::Family;
use crate::schema::shares::{self, ShareRow};
use crate::schema::values::Row;

/// A share as shown in listings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedShare {
    pub id: ShareId,
    pub row: ShareRow,
    /// Whether the share still offers the entry at its path.
    pub is_available: bool,
}

/// Returns a page of the caller's tenant's shares after the id `after`, in id order, and whether there are
/// more.
///
/// # Errors
/// `unauthenticated`; `forbidden` for read-only keys and ordinary users; `not_found` for other tenants.
pub fn list(
    rows: &dyn Rows,
    caller: Caller,
    after: Option<ShareId>,
    limit: usize,
) -> OpResult<(Vec<ListedShare>, bool)> {
    let auth = authorize_full(rows, caller)?;
    require_write(&auth)?;
    let tenant = auth.tenant;
    let limit = if limit == 0 { LIST_PAGE_DEFAULT } else { limit.min(LIST_PAGE_MAX) };
    let mut range = shares::shares(tenant);
    if let Some(after) = after {
        range.start = [shares::share(tenant, after).as_slice(), &[0]].concat();
    }
    let (mut found, mut bytes, mut more) = (Vec::new(), 0, false);
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if found.len() == limit || bytes >= LIST_PAGE_BYTES_MAX {
            more = true;
            return Ok(Walk::Stop);
        }
        bytes += key.len() + value.len();
        let id = shares::share_in(key).ok_or_else(|| RowsError::truncated_key(Family::Share))?;
        found.push((id, ShareRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    let mut listed = Vec::new();
    for (id, row) in found {
        listed.push(ListedShare { id, is_available: is_available(rows, tenant, &row)?, row });
    }
    Ok((listed, more))
}
