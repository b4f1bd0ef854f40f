//! The change feed: every change to a tenant's tree, in commit order.
//!
//! The command that makes a change also writes its record, so the feed matches the tree on any engine and
//! after any crash. Records are numbered per tenant without gaps, so a reader misses none and learns nothing
//! about other tenants. The retention period limits how long a reader may be offline
//! (docs/design/metadata.md).
//!
//! A recursive delete that needs several commits records each entry, because the client may stop halfway. The
//! command that expires records contains the retention period, so all filers drop the same ones.

use hay_common::ids::{EntryId, TenantId};

use super::audited::Auditor;
use super::{event_cursors, linked_files};
use crate::command::{Context, Reply, retention};
use crate::limits::LIST_PAGE_BYTES_MAX;
use crate::rows::log_state::log_time;
use crate::rows::{Order, Rows, RowsError, Walk, collect_keys, read};
use crate::schema::keys::{self, Family};
use crate::schema::values::{
    Actor, ChangeRow, EmptyValue, FeedRow, LastRenameRow, ObjectEvent, Row, TreeChange, last_rename,
};

pub mod actors;
pub mod history;
pub mod query;
mod visibility;

/// First state-machine version whose records have an actor and an S3 event, and which grantees may read.
pub const ACTORS_SINCE: u8 = 13;
/// First state-machine version whose changes get cursors that depend on their time.
const TIMED_CURSORS_SINCE: u8 = 20;

/// Appends changes to a tenant's feed, in order.
pub(crate) fn append_changes(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    changes: impl IntoIterator<Item = TreeChange>,
) -> Result<(), RowsError> {
    append_events(context, tenant, changes.into_iter().map(|change| (change, None)))
}

/// Like [`append_changes`], for changes that may concern S3 objects.
pub(crate) fn append_events(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    changes: impl IntoIterator<Item = (TreeChange, Option<ObjectEvent>)>,
) -> Result<(), RowsError> {
    let actor = (context.version >= ACTORS_SINCE).then_some(match context.actor {
        Actor::Foreign(home, principal) if home == tenant => Actor::Local(principal),
        actor => actor,
    });
    let mut changes = changes
        .into_iter()
        .filter(|(change, event)| {
            !matches!(change, TreeChange::ObjectOnly { .. }) || (actor.is_some() && event.is_some())
        })
        .peekable();
    if changes.peek().is_none() {
        return Ok(());
    }
    let key = keys::feed(tenant);
    let mut feed: FeedRow = context.read(&key)?.unwrap_or_default();
    event_cursors::open_idle(context, tenant, &mut feed)?;
    let ms = context.timestamp_ms();
    if feed.last == feed.expired {
        context.batch.put(keys::change_expiry(ms, tenant), &EmptyValue);
    }
    let has_timed_cursor = context.version >= TIMED_CURSORS_SINCE;
    let client_address = context.client_address;
    let mut auditor = Auditor::new(tenant, actor);
    for (change, event) in changes {
        auditor.record(context, &change, event)?;
        linked_files::on_change(context, tenant, &mut feed.linked, &change)?;
        feed.last += 1;
        if let Some(id) = actor.and(renamed_directory(&change)) {
            context.batch.put(last_rename(tenant, id), &LastRenameRow { number: feed.last });
        }
        let row = ChangeRow { ms, change, actor, event, has_timed_cursor, client_address };
        context.batch.put(keys::change(tenant, feed.last), &row);
    }
    context.batch.put(key, &feed);
    auditor.finish(context)
}

/// Appends an S3 event that is no change to the tree.
pub(crate) fn append_object_event(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    path: &str,
    id: EntryId,
    event: ObjectEvent,
) -> Result<(), RowsError> {
    append_events(context, tenant, [(TreeChange::ObjectOnly { id, path: path.to_owned() }, Some(event))])
}

fn renamed_directory(change: &TreeChange) -> Option<EntryId> {
    matches!(change, TreeChange::Renamed { path, .. } if path.ends_with('/')).then(|| change.id())
}

/// Removes up to `max` records that are older than `kept_ms`.
pub(crate) fn expire(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    retention::expire(context, Family::ChangeExpiry, kept_ms, max, |context, key, until_ms, max| {
        let tenant = keys::expiring_changes(key).ok_or_else(|| truncated("ChangeExpiry"))?;
        drop_oldest(context, tenant, until_ms, max)
    })
}

/// Returns up to `max` tenants that have records older than `kept_ms`, those with the oldest first.
pub fn due_tenants(rows: &dyn Rows, kept_ms: u64, max: usize) -> Result<Vec<TenantId>, RowsError> {
    let Some(until_ms) = log_time(rows)?.checked_sub(kept_ms) else { return Ok(Vec::new()) };
    let due = collect_keys(rows, &keys::until(Family::ChangeExpiry, until_ms), Order::Forward, max)?;
    due.iter().map(|key| keys::expiring_changes(key).ok_or_else(|| truncated("ChangeExpiry"))).collect()
}

/// Like [`expire`], but reads no row of another tenant.
pub(crate) fn expire_tenant(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    kept_ms: u64,
    max: u32,
) -> Result<Reply, RowsError> {
    let done = drop_oldest(context, tenant, context.log_ms.saturating_sub(kept_ms), max as usize)?;
    Ok(Reply::Progress { done: done as u64, more: done == max as usize })
}

fn truncated(family: &str) -> RowsError {
    RowsError::Contradiction(format!("truncated key in the {family} family"))
}

/// Drops up to `max` of a tenant's oldest records with timestamps up to `until_ms`. Returns the number
/// dropped.
pub(crate) fn drop_oldest(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    until_ms: u64,
    max: usize,
) -> Result<usize, RowsError> {
    let Some(mut feed) = context.read::<FeedRow>(&keys::feed(tenant))? else { return Ok(0) };
    let (mut dropped, mut oldest_ms, mut next_ms) = (0, None, None);
    let mut renames = Vec::new();
    let retained_range = keys::change(tenant, feed.expired.saturating_add(1))..keys::change(tenant, u64::MAX);
    context.batch.walk(&retained_range, Order::Forward, &mut |_, value| {
        let ChangeRow { ms, change, .. } = ChangeRow::decode(value)?;
        oldest_ms.get_or_insert(ms);
        if ms > until_ms || dropped == max {
            next_ms = Some(ms);
            return Ok(Walk::Stop);
        }
        dropped += 1;
        renames.extend(renamed_directory(&change).map(|id| last_rename(tenant, id)));
        Ok(Walk::Continue)
    })?;
    let Some(oldest_ms) = oldest_ms else { return Ok(0) };
    for _ in 0..dropped {
        feed.expired += 1;
        context.batch.remove(keys::change(tenant, feed.expired));
    }
    context.batch.prefetch(renames.clone())?;
    for key in renames {
        if context.read::<LastRenameRow>(&key)?.is_some_and(|row| row.number <= feed.expired) {
            context.batch.remove(key);
        }
    }
    context.batch.remove(keys::change_expiry(oldest_ms, tenant));
    if let Some(ms) = next_ms {
        context.batch.put(keys::change_expiry(ms, tenant), &EmptyValue);
    }
    context.batch.put(keys::feed(tenant), &feed);
    Ok(dropped)
}

/// Returns the numbers of a tenant's newest and last expired changes.
pub fn read_feed(rows: &dyn Rows, tenant: TenantId) -> Result<FeedRow, RowsError> {
    Ok(read(rows, &keys::feed(tenant))?.unwrap_or_default())
}

/// Returns the records after the number `after`, which must not have expired, with their numbers. It returns at
/// least one if there is any, and at most `max` or a page's bytes. Access is not checked.
pub fn records(
    rows: &dyn Rows,
    tenant: TenantId,
    after: u64,
    max: usize,
) -> Result<Vec<(u64, ChangeRow)>, RowsError> {
    let last = read_feed(rows, tenant)?.last.min(after.saturating_add(max as u64));
    let (mut records, mut number, mut bytes) = (Vec::new(), after, 0);
    if after >= last {
        return Ok(records);
    }
    let range = keys::change(tenant, after + 1)..keys::change(tenant, last.saturating_add(1));
    rows.walk(&range, Order::Forward, &mut |key, value| {
        if bytes >= LIST_PAGE_BYTES_MAX || keys::change_number(key) != Some(number + 1) {
            return Ok(Walk::Stop);
        }
        (number, bytes) = (number + 1, bytes + value.len());
        records.push((number, ChangeRow::decode(value)?));
        Ok(Walk::Continue)
    })?;
    if number < last && bytes < LIST_PAGE_BYTES_MAX {
        return Err(RowsError::Contradiction(format!("change {} of tenant {tenant} is missing", number + 1)));
    }
    Ok(records)
}
