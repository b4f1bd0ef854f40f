//! The index of contents that tenants have imported from each other. It exists on every engine
//! (docs/design/tenants.md).
//!
//! The import's commit writes a row for both tenants, and the commit in which the importer drops the content
//! removes both. Rows are keyed by tenant, direction and hash, so each query is one range scan. The index
//! grants no access.
//!
//! A *source* is a share through which a content was imported.
//!
//! A row's direction is its *side*: `Side::From` rows list what a tenant imported from
//! others, and `Side::To` rows list what it exported to others.
//!
//! Shares that were never imported are left out, because they would reveal who offers a content.
//!
//! A row names one owner and up to 16 shares. It is hidden once all are revoked, even if another owner supplied the
//! content too. With more shares, or for a row from before state-machine version 6, the listing searches the importer's
//! tree for revoked files. Beyond 100,000 entries and chunks, the content stays listed.

use std::collections::BTreeSet;

use hay_common::ids::{ContentHash, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};

use super::revoked::Revocations;
use crate::access::authentication::require_write;
use crate::access::permissions::authorize_full;
use crate::command::{Caller, Context};
use crate::limits::NAMESPACES_PER_TENANT_MAX;
use crate::rows::{OpResult, Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::charging::{
    ContentRefRow, ImportedRow, ShareType, SharedContentRow, Side, shared_contents, shared_cursor,
    shared_with,
};
use crate::schema::keys::{Family, content_ref};
use crate::schema::shared_namespaces::{last_id, memberships};
use crate::schema::shares::revoked_share;
use crate::schema::values::Row;

pub use hay_metadata::usage::SharedQuery;

/// Removes up to `max` rows of a deleted tenant's exports. The importers keep the contents.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let removed = collect_keys(context.batch, &shared_contents(tenant, Side::To, None), Order::Forward, max)?;
    let done = removed.len();
    removed.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}

/// A content that the caller's tenant has in common with another tenant through a share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SharedContent {
    pub hash: ContentHash,
    /// The other tenant's id. Its name is never disclosed.
    pub other: TenantId,
    /// Size, share type and time of the import.
    pub row: SharedContentRow,
}

/// Returns the tenant's shared namespaces that hold a content. All members of a namespace have its contents
/// in common.
fn in_namespaces(
    rows: &dyn Rows,
    tenant: TenantId,
    hash: &ContentHash,
) -> Result<Vec<SharedContent>, RowsError> {
    let mut found = Vec::new();
    // `true` selects the namespaces that the tenant has joined, as opposed to its invitations.
    for key in collect_keys(rows, &memberships(tenant, true), Order::Forward, NAMESPACES_PER_TENANT_MAX)? {
        let namespace = last_id(&key).ok_or_else(|| RowsError::truncated_key(Family::Membership))?;
        if let Some(reference_row) = read::<ContentRefRow>(rows, &content_ref(namespace, hash))? {
            let row = SharedContentRow {
                size: reference_row.size,
                share_type: ShareType::Consortium,
                since_ms: reference_row.since_ms,
            };
            found.push(SharedContent { hash: *hash, other: namespace, row });
        }
    }
    Ok(found)
}

/// Returns a page of shared contents in hash order, and the cursor for the next page. Contents whose shares
/// are revoked are omitted, so a page may be short or empty although more follow.
///
/// # Errors
/// `unauthenticated`; `forbidden` for read-only keys and ordinary users; `not_found` for other tenants.
pub fn contents(
    rows: &dyn Rows,
    caller: Caller,
    query: &SharedQuery,
) -> OpResult<(Vec<SharedContent>, Option<Vec<u8>>)> {
    let auth = authorize_full(rows, caller)?;
    require_write(&auth)?;
    let limit = if query.limit == 0 { LIST_PAGE_DEFAULT } else { query.limit.min(LIST_PAGE_MAX) };
    let mut range = shared_contents(auth.tenant, query.side, query.hash.as_ref());
    if !query.after.is_empty() {
        let side_start = shared_contents(auth.tenant, query.side, None).start;
        range.start = range.start.max([side_start.as_slice(), &query.after, &[0]].concat());
    }
    let (mut found, mut last_cursor, mut more) = (Vec::new(), Vec::new(), false);
    if let (Some(hash), Side::From, true) = (query.hash, query.side, query.after.is_empty()) {
        found = in_namespaces(rows, auth.tenant, &hash)?;
    }
    // Matches in shared namespaces have no cursor position, so they all go on the first page, in addition to
    // its limit.
    let mut page = Vec::new();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if page.len() >= limit {
            more = true;
            return Ok(Walk::Stop);
        }
        let (hash, other) =
            shared_with(key).ok_or_else(|| RowsError::truncated_key(Family::SharedContent))?;
        page.push((hash, other, ImportedRow::decode(value)?));
        last_cursor = shared_cursor(key).to_vec();
        Ok(Walk::Continue)
    })?;
    let sources = page.iter().flat_map(|(.., row)| &row.sources).filter_map(|source| source.revocable_share);
    rows.prefetch(sources.collect::<BTreeSet<_>>().into_iter().map(revoked_share).collect())?;
    let mut revocations = Revocations::new(rows);
    for (hash, other, row) in page {
        // With `Side::From`, the caller imported from `other`. With `Side::To`, `other` imported from the
        // caller.
        let (owner, importer) =
            if query.side == Side::From { (other, auth.tenant) } else { (auth.tenant, other) };
        let share_type = revocations.active_share_type(owner, importer, &hash, &row)?;
        found.extend(share_type.map(|share_type| SharedContent {
            hash,
            other,
            row: SharedContentRow { share_type, ..row.first },
        }));
    }
    Ok((found, more.then_some(last_cursor)))
}
