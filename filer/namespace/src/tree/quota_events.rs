//! Records in a tree's feed when its usage crosses a limit of its quota, for webhooks (docs/guides/webhooks.md).
//!
//! A hard limit refuses the write that would pass it, mostly before there is a command. The event for a hard limit
//! therefore comes shortly before it. Usage must fall clearly before a limit is cleared, so that a tree which stays at
//! its limit sends one event.

use hay_common::ids::TenantId;
use hay_metadata::tenants::Quota;

use crate::command::Context;
use crate::contents::quota;
use crate::rows::RowsError;
use crate::schema::events::{QuotaCrossing, QuotaLimit};
use crate::schema::keys;
use crate::schema::values::{FeedRow, SERVICE_SINCE, TreeChange};
use crate::tree::feed::{append_changes, read_feed};

/// A hard limit is near from this usage on.
const NEAR_PERCENT: u128 = 95;
/// A crossed limit is cleared at or below this usage.
const CLEARED_PERCENT: u128 = 90;

/// Ends a command: records the crossings that it has caused.
pub(crate) fn record(context: &mut Context<'_, '_>) -> Result<(), RowsError> {
    if context.version >= SERVICE_SINCE {
        for (tree, quota_before) in std::mem::take(&mut context.changed_quotas) {
            record_tree(context, tree, &quota_before)?;
        }
    }
    Ok(())
}

fn record_tree(context: &mut Context<'_, '_>, tree: TenantId, quota_before: &Quota) -> Result<(), RowsError> {
    let row = quota::usage(context.batch, tree)?;
    let mut feed: FeedRow = read_feed(context.batch, tree)?;
    let mut crossings = Vec::new();
    for limit in QuotaLimit::ALL {
        let usage = if limit.counts_bytes() { quota::bytes(&row) } else { quota::entries(&row) };
        let (max, bit) = (max_of(&row.quota, limit), 1 << limit as u8);
        let was_crossed = feed.events.crossed_limits & bit != 0;
        // A new limit is judged afresh.
        let lingers = was_crossed && max == max_of(quota_before, limit);
        let is_crossed =
            max.is_some_and(|max| reaches(limit, max, usage) || (lingers && !clears(max, usage)));
        if is_crossed != was_crossed {
            feed.events.crossed_limits ^= bit;
            crossings.push(TreeChange::Quota(QuotaCrossing { limit, is_upwards: is_crossed, max, usage }));
        }
    }
    if crossings.is_empty() || !context.exists(&keys::tenant(tree))? {
        return Ok(());
    }
    context.batch.put(keys::feed(tree), &feed);
    append_changes(context, tree, crossings)
}

fn max_of(quota: &Quota, limit: QuotaLimit) -> Option<u64> {
    match limit {
        QuotaLimit::SoftBytes => quota.soft_bytes,
        QuotaLimit::SoftObjects => quota.soft_objects,
        QuotaLimit::HardBytes => quota.hard_bytes,
        QuotaLimit::HardObjects => quota.hard_objects,
    }
}

fn reaches(limit: QuotaLimit, max: u64, usage: u64) -> bool {
    match limit.is_hard() {
        true => u128::from(usage) * 100 >= u128::from(max) * NEAR_PERCENT,
        false => usage > max,
    }
}

fn clears(max: u64, usage: u64) -> bool {
    u128::from(usage) * 100 <= u128::from(max) * CLEARED_PERCENT
}
