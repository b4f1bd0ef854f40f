//! The index of contents that tenants have imported from each other. It exists on every engine
//! (docs/design/quotas-and-usage.md).
//!
//! The import's commit writes a row for both tenants, and the commit in which the importer drops the content
//! removes both. Rows are keyed by tenant, direction and hash, so each query is one range scan. The index
//! grants no access.

use std::collections::BTreeSet;

use hay_common::ids::{ContentHash, TenantId};
use hay_common::limits::{LIST_PAGE_DEFAULT, LIST_PAGE_MAX};
use hay_common::model::Chunk;

use super::SINCE;
use super::revoked::{Revocations, is_open};
use crate::apply::{Applied, Context, may_write};
use crate::command::Caller;
use crate::limits::{IMPORT_SOURCES_MAX, SPACES_PER_TENANT_MAX};
use crate::permissions::enter;
use crate::rows::{Order, Rows, RowsError, Walk, keys_of, read};
use crate::schema::charging::{
    ImportedRow, OwnRow, ShareType, SharedContentRow, Side, Source, shared_content, shared_contents,
    shared_place, shared_with,
};
use crate::schema::keys::{Family, own};
use crate::schema::shares::withdrawn;
use crate::schema::spaces::{last_id, memberships};
use crate::schema::values::Row;

/// First state-machine version whose rows name the shares that a content was imported through.
pub const SOURCES_SINCE: u8 = 6;

/// Records that `tenant` imported a content from `owner`, unless an unrevoked import from another owner is
/// already recorded.
pub(crate) fn note(
    context: &mut Context<'_, '_>,
    (owner, tenant): (TenantId, TenantId),
    (chunk, source): (&Chunk, Source),
    own: &mut OwnRow,
) -> Result<(), RowsError> {
    let has_sources = context.version >= SOURCES_SINCE;
    if context.version < SINCE || (own.from.is_some() && !has_sources) {
        return Ok(());
    }
    let first = SharedContentRow { size: chunk.size, by: source.by, since_ms: context.moment() };
    let mut row = ImportedRow { first, sources: has_sources.then_some(source).into_iter().collect() };
    if let Some(earlier) = own.from {
        let known = context.read::<ImportedRow>(&shared_content(tenant, Side::From, &chunk.hash, earlier))?;
        let Some(known) = known.filter(|known| !known.sources.is_empty()) else { return Ok(()) };
        if earlier == owner && known.sources.contains(&source) {
            return Ok(());
        }
        let mut sources = Vec::new();
        for known in known.sources {
            sources.extend(is_open(context.batch, &known)?.then_some(known));
        }
        match (sources.len(), earlier == owner) {
            (0, _) => forget(context, (earlier, tenant), &chunk.hash),
            (_, false) => return Ok(()),
            (IMPORT_SOURCES_MAX.., true) => row = ImportedRow { first: known.first, sources: Vec::new() },
            (_, true) => row = ImportedRow { first: known.first, sources: [sources, row.sources].concat() },
        }
    }
    own.from = Some(owner);
    context.batch.put(shared_content(tenant, Side::From, &chunk.hash, owner), &row);
    context.batch.put(shared_content(owner, Side::To, &chunk.hash, tenant), &row);
    Ok(())
}

/// Removes both index rows when the importer drops the content.
pub(crate) fn forget(
    context: &mut Context<'_, '_>,
    (owner, tenant): (TenantId, TenantId),
    hash: &ContentHash,
) {
    context.batch.remove(shared_content(tenant, Side::From, hash, owner));
    context.batch.remove(shared_content(owner, Side::To, hash, tenant));
}

/// Removes up to `max` rows of a deleted tenant's exports. The importers keep the contents.
pub(crate) fn clear(context: &mut Context<'_, '_>, tenant: TenantId, max: usize) -> Result<usize, RowsError> {
    let gone = keys_of(context.batch, &shared_contents(tenant, Side::To, None), Order::Forward, max)?;
    let done = gone.len();
    gone.into_iter().for_each(|key| context.batch.remove(key));
    Ok(done)
}

/// A query of the index.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SharedQuery {
    /// Whether to list imports or exports.
    pub side: Side,
    /// Only this content.
    pub hash: Option<ContentHash>,
    /// Cursor: start after this position. Empty for the first page.
    pub after: Vec<u8>,
    /// Maximum number of results.
    pub limit: usize,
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
fn in_spaces(rows: &dyn Rows, tenant: TenantId, hash: &ContentHash) -> Result<Vec<SharedContent>, RowsError> {
    let mut found = Vec::new();
    for key in keys_of(rows, &memberships(tenant, true), Order::Forward, SPACES_PER_TENANT_MAX)? {
        let space = last_id(&key).ok_or_else(|| RowsError::cut_short(Family::Membership))?;
        if let Some(own) = read::<OwnRow>(rows, &own(space, hash))? {
            let row = SharedContentRow { size: own.size, by: ShareType::Consortium, since_ms: own.since_ms };
            found.push(SharedContent { hash: *hash, other: space, row });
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
    wanted: &SharedQuery,
) -> Applied<(Vec<SharedContent>, Option<Vec<u8>>)> {
    let who = enter(rows, caller)?;
    may_write(&who)?;
    let limit = if wanted.limit == 0 { LIST_PAGE_DEFAULT } else { wanted.limit.min(LIST_PAGE_MAX) };
    let mut range = shared_contents(who.tenant, wanted.side, wanted.hash.as_ref());
    if !wanted.after.is_empty() {
        let all = shared_contents(who.tenant, wanted.side, None).start;
        range.start = range.start.max([all.as_slice(), &wanted.after, &[0]].concat());
    }
    let (mut found, mut last, mut more) = (Vec::new(), Vec::new(), false);
    if let (Some(hash), Side::From, true) = (wanted.hash, wanted.side, wanted.after.is_empty()) {
        found = in_spaces(rows, who.tenant, &hash)?;
    }
    // Matches in shared namespaces have no cursor position, so they all go on the first page, in addition to
    // its limit.
    let mut page = Vec::new();
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if page.len() >= limit {
            more = true;
            return Ok(Walk::Stop);
        }
        let (hash, other) = shared_with(key).ok_or_else(|| RowsError::cut_short(Family::SharedContent))?;
        page.push((hash, other, ImportedRow::decode(value)?));
        last = shared_place(key).to_vec();
        Ok(Walk::On)
    })?;
    let sources = page.iter().flat_map(|(.., row)| &row.sources).filter_map(|source| source.revocable);
    rows.look_ahead(sources.collect::<BTreeSet<_>>().into_iter().map(withdrawn).collect())?;
    let mut revocations = Revocations::new(rows);
    for (hash, other, row) in page {
        let tenants = if wanted.side == Side::From { (other, who.tenant) } else { (who.tenant, other) };
        let by = revocations.open_type(tenants, &hash, &row)?;
        found.extend(by.map(|by| SharedContent { hash, other, row: SharedContentRow { by, ..row.first } }));
    }
    Ok((found, more.then_some(last)))
}
