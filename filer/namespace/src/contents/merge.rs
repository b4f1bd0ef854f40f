//! Merges the duplicate copies of a content that different tenants hold.
//!
//! An upload touches only its own tenant's rows, so each tenant stores its own copy and observes nothing
//! about other tenants. Only this background step deduplicates them. It moves the references from one copy to
//! another, and the unreferenced copy is then collected like any other.
//!
//! The copy that remains is the *winner*, and the one that it replaces is the *loser*.

use std::ops::Range;

use hay_common::ids::{ContentHash, CopyId, TenantId};
use hay_common::model::{Chunk, Copy, CopyState, Location};

use crate::command::{Context, Merge, Reply};
use crate::contents::fences;
use crate::contents::gc::is_held;
use crate::contents::references::release_copy;
use crate::limits::MERGE_COPIES_MAX;
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, first, read};
use crate::schema::jobs::merge_queue;
use crate::schema::keys::{self, Family, Key};
use crate::schema::values::{ContentRefRow, CopyRow, EmptyValue, Row};

/// A content that has several referenced copies.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Duplicates {
    pub chunk: Chunk,
    /// The referenced copies. Some may be damaged.
    pub copies: Vec<Copy>,
}

/// The result of one scan for duplicates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DuplicateScan {
    /// The first content with several referenced copies.
    pub found: Option<Duplicates>,
    /// The cursor for the next scan, or `None` at the end.
    pub next: Option<Key>,
    /// Number of copies scanned.
    pub scanned: usize,
}

/// Scans about `max` copies, starting at `from` or at the first, for a content with several referenced
/// copies.
pub fn duplicates(rows: &dyn Rows, from: Option<Key>, max: usize) -> Result<DuplicateScan, RowsError> {
    let all = keys::all(Family::Copy);
    let mut group: Option<(ContentHash, Vec<Copy>)> = None;
    let mut scan = DuplicateScan { found: None, next: None, scanned: 0 };
    rows.walk(&(from.unwrap_or(all.start)..all.end), Order::Forward, &mut |key, value| {
        let (hash, _) = keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy))?;
        if group.as_ref().is_none_or(|(group_hash, _)| *group_hash != hash) {
            scan.found = group
                .take()
                .map(|(hash, copies)| referenced_copies(rows, hash, copies))
                .transpose()?
                .flatten();
            if scan.found.is_some() || scan.scanned >= max {
                scan.next = Some(keys::copies(&hash).start);
                return Ok(Walk::Stop);
            }
        }
        scan.scanned += 1;
        let (_, copies) = group.get_or_insert_with(|| (hash, Vec::new()));
        let row = CopyRow::decode(value)?;
        // Unreferenced copies must not count towards `MERGE_COPIES_MAX`. Most contents have one copy, so the
        // first is not checked.
        let is_candidate = may_merge(&row) && copies.len() < MERGE_COPIES_MAX;
        if is_candidate && (copies.is_empty() || is_held(rows, row.copy.id)?) {
            copies.push(row.copy);
        }
        Ok(Walk::Continue)
    })?;
    if scan.next.is_none() {
        scan.found = group.map(|(hash, copies)| referenced_copies(rows, hash, copies)).transpose()?.flatten();
    }
    Ok(scan)
}

/// Whether duplicates can exist. A single tenant references only one copy of each content.
pub fn has_several_tenants(rows: &dyn Rows) -> Result<bool, RowsError> {
    Ok(collect_keys(rows, &keys::all(Family::Tenant), Order::Forward, 2)?.len() > 1)
}

/// Some rows of the merge queue.
#[derive(Debug, Default)]
pub struct QueuePage {
    pub copies: Vec<(ContentHash, CopyId)>,
    /// Those of their contents that have several copies, referenced or not.
    pub repeated: Vec<ContentHash>,
}

/// Returns the first `max` rows in a range of the merge queue.
pub fn queued(rows: &dyn Rows, range: &Range<Key>, max: usize) -> Result<QueuePage, RowsError> {
    let parse = |key: &[u8]| keys::copy_in(key).ok_or_else(|| RowsError::truncated_key(Family::Copy));
    let queued = collect_keys(rows, range, Order::Forward, max)?;
    let copies: Vec<_> = queued.iter().map(|key| parse(key)).collect::<Result<_, _>>()?;
    let mut repeated = Vec::new();
    if let (Some(first), Some(last)) = (copies.first(), copies.last())
        && has_several_tenants(rows)?
    {
        // One scan with seeks, so that neighbouring contents share a read.
        let (mut wanted, mut previous) = (copies.iter().map(|copy| copy.0).peekable(), None);
        let range = keys::copies(&first.0).start..keys::copies(&last.0).end;
        rows.walk(&range, Order::Forward, &mut |key, _| {
            let hash = parse(key)?.0;
            let is_repeated = previous == Some(hash);
            repeated.extend(is_repeated.then_some(hash));
            while wanted.next_if(|next| next.0 < hash.0 || (is_repeated && *next == hash)).is_some() {}
            Ok(match wanted.peek() {
                Some(next) if *next == hash => {
                    previous = Some(hash);
                    Walk::Continue
                }
                Some(next) => Walk::Seek(keys::copies(next).start),
                None => Walk::Stop,
            })
        })?;
    }
    Ok(QueuePage { copies, repeated })
}

pub(crate) fn update_queue(
    context: &mut Context<'_, '_>,
    copies: &[(ContentHash, CopyId)],
    is_queued: bool,
) -> Reply {
    for (hash, copy) in copies {
        match is_queued {
            true => context.batch.put(merge_queue(hash, *copy), &EmptyValue),
            false => context.batch.remove(merge_queue(hash, *copy)),
        }
    }
    Reply::Progress { done: copies.len() as u64, more: false }
}

/// Whether a copy may replace another or be replaced. A copy encrypted with a tenant's own secret is
/// private to that tenant.
fn may_merge(row: &CopyRow) -> bool {
    row.key.is_none()
        && row.copy.state != CopyState::PendingDeletion
        && matches!(row.copy.location, Location::Volume { .. })
}

/// Returns the referenced copies of a content, if there are at least two.
fn referenced_copies(
    rows: &dyn Rows,
    hash: ContentHash,
    copies: Vec<Copy>,
) -> Result<Option<Duplicates>, RowsError> {
    if copies.len() < 2 {
        return Ok(None);
    }
    let (mut referenced, mut size) = (Vec::new(), 0);
    for copy in copies {
        let Some((key, _)) = first(rows, &keys::holders(copy.id), Order::Forward)? else { continue };
        let tenant = keys::holder_tenant(&key).ok_or_else(|| RowsError::truncated_key(Family::Holder))?;
        if let Some(reference_row) = read::<ContentRefRow>(rows, &keys::content_ref(tenant, &hash))? {
            size = reference_row.size;
            referenced.push(copy);
        }
    }
    Ok((referenced.len() > 1).then_some(Duplicates { chunk: Chunk { hash, size }, copies: referenced }))
}

/// Moves up to `max` tenants from the loser to the winner. Does nothing unless the winner is live and
/// referenced, which ensures that it is not about to be collected.
pub(crate) fn merge(context: &mut Context<'_, '_>, merge: &Merge) -> Result<Reply, RowsError> {
    let Merge { hash, winner, loser, max } = merge;
    let no_change = Reply::Progress { done: 0, more: false };
    let read_copy = |context: &Context<'_, '_>, id: CopyId| context.read::<CopyRow>(&keys::copy(hash, id));
    let survivor =
        read_copy(context, *winner)?.filter(|row| may_merge(row) && row.copy.state == CopyState::Live);
    if survivor.map_or(Ok(false), |row| fences::covers(context, &row.copy))? {
        return Ok(no_change);
    }
    let is_winner_held = is_held(context.batch, *winner)?;
    // Encrypted copies are interchangeable only if they have the same secret and needle key.
    let has_same_encryption = |row: &CopyRow| {
        survivor.is_some_and(|survivor| {
            survivor.copy.codec.encryption_params() == row.copy.codec.encryption_params()
        })
    };
    if winner == loser
        || !is_winner_held
        || !read_copy(context, *loser)?.is_some_and(|row| may_merge(&row) && has_same_encryption(&row))
    {
        return Ok(no_change);
    }
    let max = *max as usize;
    let mut holders =
        collect_keys(context.batch, &keys::holders(*loser), Order::Forward, max.saturating_add(1))?;
    let more = holders.len() > max;
    holders.truncate(max);
    let mut done = 0;
    for key in holders {
        let tenant: TenantId =
            keys::holder_tenant(&key).ok_or_else(|| RowsError::truncated_key(Family::Holder))?;
        let reference_key = keys::content_ref(tenant, hash);
        let Some(mut reference_row) = context
            .read::<ContentRefRow>(&reference_key)?
            .filter(|reference_row| reference_row.copy == *loser)
        else {
            // An error here would stop every filer at this command, and merging is optional.
            tracing::error!(%tenant, copy = %loser, "merge skipped a holder that does not use the copy");
            continue;
        };
        reference_row.copy = *winner;
        context.batch.put(reference_key, &reference_row);
        context.batch.put(keys::copy_tenant(*winner, tenant), &EmptyValue);
        release_copy(context, tenant, hash, *loser)?;
        done += 1;
    }
    Ok(Reply::Progress { done, more })
}
