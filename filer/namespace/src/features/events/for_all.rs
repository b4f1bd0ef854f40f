//! Changes the administrators' event rules for all trees. [`crate::tree::event_cursors`] applies them.

use hay_metadata::events::EventRule;

use super::invalid;
use crate::command::Context;
use crate::limits::EVENT_RULES_FOR_ALL_BYTES_MAX;
use crate::rows::{OpResult, RowsError};
use crate::schema::events::{self as schema, RuleForAll, RulesForAllRow};
use crate::schema::jobs::Partition;
use crate::schema::keys;
use crate::schema::path::EntryPath;
use crate::schema::values::{LogTimeRow, Row};
use crate::tree::event_cursors::rules_for_all;
use crate::tree::event_rules;

pub(super) fn set(context: &mut Context<'_, '_>, directory: &str, rule: &EventRule) -> OpResult<()> {
    let directory = EntryPath::directory(directory)?.as_str();
    // A target's audience limits only the tenants' own rules.
    event_rules::check(context, rule, |_| true)?;
    let mut row = rules_for_all(context.batch)?;
    row.rules.retain(|old| old.directory != directory || old.rule.name != rule.name);
    row.rules.push(RuleForAll { directory: directory.to_owned(), rule: rule.clone() });
    // Former targets do not count, because deleting rules would not remove them.
    let only_rules = RulesForAllRow { rules: row.rules.clone(), ..RulesForAllRow::default() };
    if only_rules.encode().len() > EVENT_RULES_FOR_ALL_BYTES_MAX {
        return invalid(format!(
            "the event rules for all tenants can take at most {EVENT_RULES_FOR_ALL_BYTES_MAX} bytes; delete some"
        ));
    }
    row.targets.insert(rule.target.clone());
    store(context, &row);
    Ok(())
}

pub(super) fn delete(context: &mut Context<'_, '_>, directory: &str, name: &str) -> Result<(), RowsError> {
    let mut row = rules_for_all(context.batch)?;
    if let Some(at) = row.rules.iter().position(|old| old.directory == directory && old.rule.name == name) {
        row.rules.remove(at);
        store(context, &row);
    }
    Ok(())
}

/// Removes the rules for a target. With `is_gone`, no cursor of that target is left.
pub(super) fn forget_target(
    context: &mut Context<'_, '_>,
    target: &str,
    is_gone: bool,
) -> Result<(), RowsError> {
    let mut row = rules_for_all(context.batch)?;
    if row.targets.contains(target) {
        row.rules.retain(|old| old.rule.target != target);
        row.targets.retain(|name| !is_gone || name != target);
        store(context, &row);
    }
    Ok(())
}

fn store(context: &mut Context<'_, '_>, row: &RulesForAllRow) {
    for partition in Partition::all() {
        context.batch.put(schema::rules_for_all(partition), row);
    }
    let log_row = LogTimeRow { rules_epoch: context.rules_epoch + 1, ..context.log_row() };
    context.batch.put(keys::log_time(), &log_row);
}
