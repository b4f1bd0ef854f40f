//! Opens and closes the cursors of webhooks.
//!
//! A cursor exists only while its tree has changes that its target has not been offered, so the cursors are the
//! deliverer's work list, and idle trees cost nothing. The commit that closes a cursor marks the feed's row, and the
//! tree's next change opens the cursor again in its own commit. Both write that row, so no change falls between them.
//!
//! A rule for all trees is stored once. A tree's first change after such a rule was set or deleted updates the copies in
//! its cursors. The tree has not changed in between, so the rule applies exactly from and until its own commit.

use std::collections::BTreeSet;

use hay_common::ids::TenantId;

use super::event_rules;
use super::feed::read_feed;
use crate::command::Context;
use crate::limits::{WEBHOOK_CURSORS_MAX, WEBHOOK_ENDED_RULES_MAX};
use crate::rows::log_state::active_version;
use crate::rows::{Order, Rows, RowsError, collect_keys, read};
use crate::schema::events::{self as schema, CursorRow, RuleForAll, RulesForAllRow, StoredRule};
use crate::schema::jobs::Partition;
use crate::schema::keys::{self, Family};
use crate::schema::values::{EmptyValue, FeedRow, SERVICE_SINCE};

/// Call this before changes are appended to `feed`, which the caller stores.
pub(super) fn open_idle(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    feed: &mut FeedRow,
) -> Result<(), RowsError> {
    if !feed.events.has_idle_rules && feed.events.rules_epoch == context.rules_epoch {
        return Ok(());
    }
    (feed.events.has_idle_rules, feed.events.rules_epoch) = (false, context.rules_epoch);
    let for_all_key = schema::rules_for_all(Partition::of_tenant(tree));
    context.batch.prefetch(vec![keys::tenant(tree), schema::rules(tree), for_all_key.clone()])?;
    if !context.exists(&keys::tenant(tree))? {
        return Ok(());
    }
    let for_all: RulesForAllRow = context.read(&for_all_key)?.unwrap_or_default();
    let own_targets: BTreeSet<_> =
        event_rules::load(context.batch, tree)?.into_iter().map(|stored| stored.rule.target).collect();
    let targets = || own_targets.union(&for_all.targets);
    context.batch.prefetch(targets().map(|target| schema::cursor(target, tree)).collect())?;
    for target in targets() {
        let key = schema::cursor(target, tree);
        let current: Vec<_> = for_all.rules.iter().filter(|common| common.rule.target == *target).collect();
        let is_needed = own_targets.contains(target) || !current.is_empty();
        let old = context.read::<CursorRow>(&key)?;
        if let Some(mut cursor) = old.or_else(|| is_needed.then(|| CursorRow::at(tree, feed.last))) {
            update_copies(&mut cursor, &current, feed.last);
            context.batch.put(key, &cursor);
        }
    }
    Ok(())
}

/// Makes the `current` rules apply to the changes after `last`, and no others.
fn update_copies(cursor: &mut CursorRow, current: &[&RuleForAll], last: u64) {
    let is_copy = |copy: &StoredRule, common: &RuleForAll| {
        copy.until.is_none() && copy.directory == common.directory && copy.rule == common.rule
    };
    for copy in &mut cursor.rules {
        if !current.iter().any(|common| is_copy(copy, common)) {
            copy.until.get_or_insert(last);
        }
    }
    for common in current {
        if !cursor.rules.iter().any(|copy| is_copy(copy, common)) {
            let RuleForAll { directory, rule } = (*common).clone();
            cursor.rules.push(StoredRule { directory, rule, after: last, until: None, owner: None });
        }
    }
    cursor.rules.retain(|copy| !copy.is_finished(cursor.position));
    let excess = cursor.rules.len().saturating_sub(current.len() + WEBHOOK_ENDED_RULES_MAX);
    for dropped in cursor.rules.extract_if(.., |copy| copy.until.is_some()).take(excess) {
        let first = dropped.after.max(cursor.position);
        cursor.status.lost_changes += dropped.until.unwrap_or(first) - first;
    }
}

/// Makes the tree's next change open the cursors that its rules lack.
pub(crate) fn mark_idle(context: &mut Context<'_, '_>, tree: TenantId) -> Result<(), RowsError> {
    let mut feed = read_feed(context.batch, tree)?;
    feed.events.has_idle_rules = true;
    context.batch.put(keys::feed(tree), &feed);
    Ok(())
}

pub(crate) fn rules_for_all(rows: &dyn Rows) -> Result<RulesForAllRow, RowsError> {
    Ok(read(rows, &schema::rules_for_all(Partition(0)))?.unwrap_or_default())
}

/// Returns up to `max` trees that have rules of their own for a target.
pub(crate) fn users(rows: &dyn Rows, target: &str, max: usize) -> Result<Vec<TenantId>, RowsError> {
    let range = match active_version(rows, u8::MAX)? < SERVICE_SINCE {
        true => schema::cursors(target),
        false => schema::users(target),
    };
    let found = collect_keys(rows, &range, Order::Forward, max)?;
    found
        .iter()
        .map(|key| schema::tree_in(key).ok_or_else(|| RowsError::truncated_key(Family::WebhookUser)))
        .collect()
}

/// Before [`SERVICE_SINCE`], a cursor stayed as long as its rules, and so stood for its user.
pub(crate) fn on_activation(context: &mut Context<'_, '_>, version: u8) -> Result<(), RowsError> {
    if context.version < SERVICE_SINCE && version >= SERVICE_SINCE {
        let all = keys::all(Family::WebhookCursor);
        for key in collect_keys(context.batch, &all, Order::Forward, WEBHOOK_CURSORS_MAX)? {
            context.batch.put(schema::user_of_cursor(&key), &EmptyValue);
        }
    }
    Ok(())
}

/// Removes the cursors that the rules for all trees have opened in a deleted tree.
pub(crate) fn clear(context: &mut Context<'_, '_>, tree: TenantId) -> Result<(), RowsError> {
    if context.rules_epoch > 0 {
        for target in rules_for_all(context.batch)?.targets {
            context.batch.remove(schema::cursor(&target, tree));
        }
    }
    Ok(())
}
