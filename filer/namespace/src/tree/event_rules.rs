//! Changes a tree's own event rules.

use std::collections::BTreeSet;

use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::events::{Audience, EVENT_NAMES, EventRule, QUOTA_EVENT_NAMES, selects};

use crate::access::membership::is_owner;
use crate::access::rule_owners::owner_has_access;
use crate::command::Context;
use crate::limits::{EVENT_RULE_NAME_BYTES_MAX, EVENT_RULES_BYTES_MAX, WEBHOOK_CURSORS_MAX};
use crate::rows::{OpResult, Order, Rows, RowsError, collect_keys, read, refuse};
use crate::schema::events::{
    self as schema, CursorRow, OWNERS_SINCE, RuleOwner, RulesRow, SINCE, StoredRule, TargetRow,
};
use crate::schema::keys::{self, Family};
use crate::schema::values::{EmptyValue, Row, SERVICE_SINCE};
use crate::tree::event_cursors;
use crate::tree::feed::read_feed;

/// Includes the removed rules that still have events to deliver.
pub(crate) fn load(rows: &dyn Rows, tree: TenantId) -> Result<Vec<StoredRule>, RowsError> {
    Ok(read::<RulesRow>(rows, &schema::rules(tree))?.unwrap_or_default().rules)
}

/// Returns a bucket's notification configuration.
pub(crate) fn of_bucket(
    rows: &dyn Rows,
    tree: TenantId,
    directory: &str,
) -> Result<Vec<EventRule>, RowsError> {
    let rules = load(rows, tree)?.into_iter().filter(|stored| stored.configures(directory));
    Ok(rules.map(|stored| stored.rule).collect())
}

/// Adds rules, which apply from the next change on.
pub(crate) fn add(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    directory: &str,
    new: &[EventRule],
    owner: RuleOwner,
) -> OpResult<()> {
    if new.is_empty() {
        return Ok(());
    }
    let (mut rules, after) = (load(context.batch, tree)?, read_feed(context.batch, tree)?.last);
    for rule in new {
        check(context, rule, |target| target.admits(tree))?;
        if rules
            .iter()
            .any(|old| old.until.is_none() && old.directory == directory && old.rule.name == rule.name)
        {
            return invalid(format!(
                "{directory:?} already has an event rule {:?}; choose another name",
                rule.name
            ));
        }
        add_user(context, tree, &rule.target, after)?;
        let owner = (context.version >= OWNERS_SINCE).then_some(owner);
        let stored =
            StoredRule { directory: directory.to_owned(), rule: rule.clone(), after, until: None, owner };
        if !owner_has_access(context.batch, tree, &stored, context.timestamp_ms())? {
            let text = format!(
                "an event rule works only while its owner has access; ask for `viewer` on {directory:?}"
            );
            return refuse(ErrorCode::Forbidden, text);
        }
        rules.push(stored);
    }
    let row = RulesRow { rules };
    if row.encode().len() > EVENT_RULES_BYTES_MAX {
        return invalid(format!(
            "a tenant's event rules can take at most {EVENT_RULES_BYTES_MAX} bytes; delete some, and wait until \
             their events have been delivered"
        ));
    }
    context.batch.put(schema::rules(tree), &row);
    Ok(())
}

fn invalid(text: String) -> OpResult<()> {
    refuse(ErrorCode::InvalidArgument, text)
}

pub(crate) fn check(
    context: &Context<'_, '_>,
    rule: &EventRule,
    may_use: impl FnOnce(TargetRow) -> bool,
) -> OpResult<()> {
    let EventRule { name, target, events, .. } = rule;
    if !(1..=EVENT_RULE_NAME_BYTES_MAX).contains(&name.len()) || name.contains(char::is_control) {
        return invalid(format!(
            "an event rule's name must have 1 to {EVENT_RULE_NAME_BYTES_MAX} bytes, without control characters"
        ));
    }
    // One error for both cases, so that a tenant cannot probe for the targets of others.
    if !context.read(&schema::target(target))?.is_some_and(may_use) {
        return invalid(format!(
            "webhook target {target:?} does not exist, or is not open to this tenant or namespace; an administrator \
             defines targets with `hay webhook target set`"
        ));
    }
    // The owner of a bucket's configuration need not manage the tree.
    let has_quotas = context.version >= SERVICE_SINCE && rule.arn.is_none();
    let known = || EVENT_NAMES.iter().chain(QUOTA_EVENT_NAMES.iter().filter(|_| has_quotas));
    match events.iter().find(|pattern| !known().any(|event| selects(pattern, event))) {
        Some(unknown) => invalid(format!(
            "event {unknown:?} is not supported; use s3:ObjectCreated:*, s3:ObjectRemoved:*, \
             s3:LifecycleExpiration:*{} or one of their events",
            if has_quotas { ", s3:Quota:*" } else { "" }
        )),
        None if events.is_empty() => invalid(format!("event rule {name:?} needs at least one event")),
        None => Ok(()),
    }
}

fn add_user(context: &mut Context<'_, '_>, tree: TenantId, target: &str, position: u64) -> OpResult<()> {
    if context.version >= SERVICE_SINCE {
        context.batch.put(schema::user(target, tree), &EmptyValue);
        return Ok(event_cursors::mark_idle(context, tree)?);
    }
    let key = schema::cursor(target, tree);
    if context.exists(&key)? {
        return Ok(());
    }
    let all =
        collect_keys(context.batch, &keys::all(Family::WebhookCursor), Order::Forward, WEBHOOK_CURSORS_MAX)?;
    if all.len() == WEBHOOK_CURSORS_MAX {
        return invalid(format!(
            "the store's limit of {WEBHOOK_CURSORS_MAX} pairs of tenant and webhook target is reached; use a target \
             that one of your rules already has"
        ));
    }
    context.batch.put(key, &CursorRow::at(tree, position));
    Ok(())
}

/// Ends the selected rules. The events that they have matched so far are still delivered.
pub(crate) fn end(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    is_selected: impl Fn(&StoredRule) -> bool,
) -> Result<(), RowsError> {
    if context.version < SINCE {
        return Ok(());
    }
    let mut rules = load(context.batch, tree)?;
    if !rules.iter().any(&is_selected) {
        return Ok(());
    }
    let last = read_feed(context.batch, tree)?.last;
    for rule in rules.iter_mut().filter(|rule| is_selected(rule)) {
        rule.until.get_or_insert(last);
    }
    context.batch.put(schema::rules(tree), &RulesRow { rules });
    discard_finished(context, tree)
}

/// Removes the rules of a tenant that leaves a shared namespace. A rule from before [`OWNERS_SINCE`] counts as the
/// tenant's if its target lists that tenant, and no other owner of the namespace.
pub(crate) fn on_member_removed(
    context: &mut Context<'_, '_>,
    namespace: TenantId,
    member: TenantId,
) -> Result<(), RowsError> {
    if context.version < OWNERS_SINCE {
        return Ok(());
    }
    let mut targets: BTreeSet<_> =
        load(context.batch, namespace)?.into_iter().map(|stored| stored.rule.target).collect();
    for name in std::mem::take(&mut targets) {
        let Some(TargetRow { audience: Audience::Only(trees), .. }) = context.read(&schema::target(&name))?
        else {
            continue;
        };
        let mut is_members = trees.contains(&member);
        for other in trees.into_iter().filter(|tree| *tree != member) {
            is_members = is_members && !is_owner(context.batch, namespace, other)?;
        }
        targets.extend(is_members.then_some(name));
    }
    discard(context, namespace, |stored| match stored.owner {
        Some(owner) => owner.tenant == member,
        None => targets.contains(&stored.rule.target),
    })
}

/// Removes the ended rules that have nothing left to deliver.
pub(crate) fn discard_finished(context: &mut Context<'_, '_>, tree: TenantId) -> Result<(), RowsError> {
    let mut finished = Vec::new();
    for stored in load(context.batch, tree)?.into_iter().filter(|stored| stored.until.is_some()) {
        let cursor = context.read::<CursorRow>(&schema::cursor(&stored.rule.target, tree))?;
        if cursor.is_none_or(|cursor| stored.is_finished(cursor.position)) {
            finished.push(stored);
        }
    }
    discard(context, tree, |stored| finished.contains(stored))
}

/// Removes the selected rules with their undelivered events, and the cursors that no rule needs any more.
pub(crate) fn discard(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    is_selected: impl Fn(&StoredRule) -> bool,
) -> Result<(), RowsError> {
    let (discarded, rules): (Vec<_>, Vec<_>) = load(context.batch, tree)?.into_iter().partition(is_selected);
    if discarded.is_empty() {
        return Ok(());
    }
    let in_use: BTreeSet<_> = rules.iter().map(|kept| &kept.rule.target).collect();
    for old in discarded.iter().filter(|old| !in_use.contains(&old.rule.target)) {
        context.batch.remove(schema::user(&old.rule.target, tree));
        let key = schema::cursor(&old.rule.target, tree);
        if context.read::<CursorRow>(&key)?.is_some_and(|cursor| cursor.rules.is_empty()) {
            context.batch.remove(key);
        }
    }
    match rules.is_empty() {
        true => context.batch.remove(schema::rules(tree)),
        false => context.batch.put(schema::rules(tree), &RulesRow { rules }),
    }
    Ok(())
}
