//! The change feed: every change to a tenant's tree, in commit order.
//!
//! The command that makes a change also writes its record, so the feed matches the tree on any engine and
//! after any crash. Records are numbered per tenant without gaps, so a reader misses none and learns nothing
//! about other tenants. The retention period limits how long a reader may be offline
//! (docs/design/metadata.md).

use hay_common::ids::TenantId;

use crate::command::{Context, Reply, retention};
use crate::rows::{Order, Rows, RowsError, Walk, read};
use crate::schema::keys::{self, Family};
use crate::schema::values::{ChangeRow, EmptyValue, FeedRow, Row, TreeChange};

pub mod query;

/// Appends changes to a tenant's feed, in order.
pub(crate) fn append_changes(
    context: &mut Context<'_, '_>,
    tenant: TenantId,
    changes: impl IntoIterator<Item = TreeChange>,
) -> Result<(), RowsError> {
    let mut changes = changes.into_iter().peekable();
    if changes.peek().is_none() {
        return Ok(());
    }
    let key = keys::feed(tenant);
    let mut feed: FeedRow = context.read(&key)?.unwrap_or_default();
    let ms = context.timestamp_ms();
    if feed.last == feed.expired {
        context.batch.put(keys::change_expiry(ms, tenant), &EmptyValue);
    }
    for change in changes {
        feed.last += 1;
        context.batch.put(keys::change(tenant, feed.last), &ChangeRow { ms, change });
    }
    context.batch.put(key, &feed);
    Ok(())
}

/// Whether any records have expired. Checking first avoids proposing a command, which costs an fsync.
pub fn is_due(rows: &dyn Rows, kept_ms: u64) -> Result<bool, RowsError> {
    retention::is_due(rows, Family::ChangeExpiry, kept_ms)
}

/// Removes up to `max` records that are older than `kept_ms`.
pub(crate) fn expire(context: &mut Context<'_, '_>, kept_ms: u64, max: u32) -> Result<Reply, RowsError> {
    retention::expire(context, Family::ChangeExpiry, kept_ms, max, |context, key, until_ms, max| {
        let tenant = keys::expiring_changes(key).ok_or_else(|| truncated("ChangeExpiry"))?;
        drop_oldest(context, tenant, until_ms, max)
    })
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
    let retained_range = keys::change(tenant, feed.expired.saturating_add(1))..keys::change(tenant, u64::MAX);
    context.batch.walk(&retained_range, Order::Forward, &mut |_, value| {
        let ms = ChangeRow::decode(value)?.ms;
        oldest_ms.get_or_insert(ms);
        if ms > until_ms || dropped == max {
            next_ms = Some(ms);
            return Ok(Walk::Stop);
        }
        dropped += 1;
        Ok(Walk::Continue)
    })?;
    let Some(oldest_ms) = oldest_ms else { return Ok(0) };
    for _ in 0..dropped {
        feed.expired += 1;
        context.batch.remove(keys::change(tenant, feed.expired));
    }
    context.batch.remove(keys::change_expiry(oldest_ms, tenant));
    if let Some(ms) = next_ms {
        context.batch.put(keys::change_expiry(ms, tenant), &EmptyValue);
    }
    context.batch.put(keys::feed(tenant), &feed);
    Ok(dropped)
}

/// Returns the numbers of a tenant's newest and last expired changes.
fn read_feed(rows: &dyn Rows, tenant: TenantId) -> Result<FeedRow, RowsError> {
    Ok(read(rows, &keys::feed(tenant))?.unwrap_or_default())
}
