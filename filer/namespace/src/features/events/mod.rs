//! The commands of webhooks (docs/guides/webhooks.md).
//!
//! The change feed is the queue. A pair of tree and target with waiting changes has a
//! [cursor](crate::tree::event_cursors) in the tree's feed, which the filer's deliverer advances.
//!
//! Only an administrator chooses the URL of a target. A restored store calls no target until an administrator resumes
//! it.

mod for_all;
pub mod pending;
pub mod query;

use hay_common::audit::{Action, CLUSTER, Event};
use hay_common::error::ErrorCode;
use hay_common::ids::TenantId;
use hay_metadata::events::{Audience, DeliveryStatus, EventChange, SetTarget};
use hay_metadata::s3::S3Action;

use self::query::{all_rows, incarnation, tree_name};
use crate::access::audit::new_event;
use crate::access::authentication::{require_administrator, require_write};
use crate::access::buckets::Denials;
use crate::access::permissions::{Requester, RequiredAccess, identify};
use crate::command::{Context, Reply, TokenHash};
use crate::limits::{
    WEBHOOK_AUDIENCE_MAX, WEBHOOK_BATCH_MAX, WEBHOOK_CURSORS_MAX, WEBHOOK_NAME_BYTES_MAX,
    WEBHOOK_TARGETS_MAX, WEBHOOK_URL_BYTES_MAX,
};
use crate::rows::{OpResult, Order, Rows, RowsError, TreeView, collect_keys, entry_at, read, refuse};
use crate::schema::events::{self as schema, Checkpoint, CursorRow, LostChangesRow, TargetRow};
use crate::schema::keys::{self, Family};
use crate::schema::path::EntryPath;
use crate::schema::s3::buckets::BucketSettings;
use crate::schema::s3::buckets::buckets;
use crate::schema::shared_namespaces::{MOUNT_DIRECTORY, SharedNamespaceRow, namespace_key};
use crate::schema::values::{Answer, SERVICE_SINCE, TenantNameRow, TokenRow};
use crate::tree::feed::read_feed;
use crate::tree::{event_cursors, event_rules};

pub use crate::schema::events::SINCE;

/// Authorises and applies a change.
pub(crate) fn change(
    context: &mut Context<'_, '_>,
    token: &TokenHash,
    auth: &TokenRow,
    change: &EventChange,
) -> OpResult<Answer> {
    match change {
        EventChange::SetTarget(request) => {
            require_administrator(auth)?;
            set_target(context, request)?;
        }
        EventChange::DeleteTarget { name } => {
            require_administrator(auth)?;
            delete_target(context, name)?;
        }
        EventChange::SetRuleForAll { directory, rule } => {
            require_administrator(auth)?;
            for_all::set(context, directory, rule)?;
        }
        EventChange::DeleteRuleForAll { directory, name } => {
            require_administrator(auth)?;
            for_all::delete(context, directory, name)?;
        }
        EventChange::SetRule { tree, directory, rule } => {
            let requester = manager(context, token, *tree)?;
            let tree = requester.auth.tenant;
            // The view has its own overlay, which may be another tree's.
            context.batch.set_overlay(None);
            let path = EntryPath::directory(directory)?.as_str();
            if entry_at(&TreeView::new(context.batch, tree)?, tree, path)?.is_none() {
                return refuse(ErrorCode::NotFound, format!("directory {path:?} not found; create it first"));
            }
            check_denials(context, &requester, path)?;
            if path.is_empty() {
                // A rule on the root sends the events of every bucket.
                for bucket in all_rows::<BucketSettings>(context.batch, &buckets(tree))?
                    .iter()
                    .filter(|bucket| bucket.has_policy)
                {
                    check_denials(context, &requester, &format!("{}/", bucket.name))?;
                }
            }
            event_rules::end(context, tree, |old| old.directory == path && old.rule.name == rule.name)?;
            event_rules::add(context, tree, path, std::slice::from_ref(rule), requester.rule_owner())?;
        }
        EventChange::DeleteRule { tree, directory, name } => {
            let requester = manager(context, token, *tree)?;
            let tree = requester.auth.tenant;
            context.batch.set_overlay(None);
            check_denials(context, &requester, directory)?;
            event_rules::end(context, tree, |old| old.directory == *directory && old.rule.name == *name)?;
        }
    }
    Ok(Answer::Done)
}

/// Removes a batch of a target's rules and cursors, and with the last batch the target.
fn delete_target(context: &mut Context<'_, '_>, name: &str) -> Result<(), RowsError> {
    let users = event_cursors::users(context.batch, name, WEBHOOK_CURSORS_MAX + 1)?;
    let cursors =
        collect_keys(context.batch, &schema::cursors(name), Order::Forward, WEBHOOK_CURSORS_MAX + 1)?;
    let is_last = users.len().max(cursors.len()) <= WEBHOOK_CURSORS_MAX;
    let rows_of = |tree: &TenantId| [schema::rules(*tree), schema::cursor(name, *tree)];
    context.batch.prefetch(users.iter().flat_map(rows_of).collect())?;
    for tree in &users {
        event_rules::discard(context, *tree, |stored| stored.rule.target == name)?;
    }
    // A rule that outlasts an interrupted deletion needs its cursor.
    if users.len() <= WEBHOOK_CURSORS_MAX {
        for key in cursors {
            context.batch.remove(key);
        }
    }
    if is_last {
        context.batch.remove(schema::losses(name));
        context.batch.remove(schema::target(name));
    }
    for_all::forget_target(context, name, is_last)
}

/// The batch must have no overlay.
fn check_denials(context: &Context<'_, '_>, requester: &Requester, directory: &str) -> OpResult<()> {
    if context.version < schema::OWNERS_SINCE {
        return Ok(());
    }
    Denials::new(&TreeView::new(context.batch, requester.auth.tenant)?, requester)
        .check_setting(S3Action::PutBucketNotification, directory)
}

fn manager(context: &Context<'_, '_>, token: &TokenHash, tree: Option<TenantId>) -> OpResult<Requester> {
    let requester = identify(context.batch, context.caller(*token, tree))?;
    requester.authorize(context.batch, RequiredAccess::Manage, context.timestamp_ms())?;
    require_write(&requester.auth)?;
    Ok(requester)
}

/// Returns the owner of the audit chain for a change, and its event.
pub(crate) fn audit_event<'c>(auth: &'c TokenRow, change: &'c EventChange) -> (&'c TenantId, Event) {
    let (owner, object, detail) = match change {
        EventChange::SetTarget(request) => (Some(&CLUSTER), &request.name, describe(request)),
        EventChange::DeleteTarget { name } => (Some(&CLUSTER), name, "target deleted".to_owned()),
        EventChange::SetRule { tree, directory, rule } => {
            (tree.as_ref(), directory, format!("rule {:?} to target {}", rule.name, rule.target))
        }
        EventChange::DeleteRule { tree, directory, name } => {
            (tree.as_ref(), directory, format!("rule {name:?} deleted"))
        }
        EventChange::SetRuleForAll { directory, rule } => (
            Some(&CLUSTER),
            directory,
            format!("rule {:?} for all tenants to target {}", rule.name, rule.target),
        ),
        EventChange::DeleteRuleForAll { directory, name } => {
            (Some(&CLUSTER), directory, format!("rule {name:?} for all tenants deleted"))
        }
    };
    (owner.unwrap_or(&auth.tenant), Event { detail, ..new_event(Action::ConfigureEvents, object.clone()) })
}

fn describe(request: &SetTarget) -> String {
    let parts = [
        Some("target set".to_owned()),
        // The rest of a URL can be a secret.
        request.url.as_ref().and_then(|url| url.split('/').nth(2)).map(|host| format!("host {host}")),
        request.new_secret.then(|| "new secret".to_owned()),
        request.resume.then(|| "resumed".to_owned()),
        request.audience.as_ref().map(|audience| match audience {
            Audience::All => "for all tenants".to_owned(),
            Audience::Only(names) => format!("for {}", names.join(" ")),
        }),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

fn invalid<T>(text: String) -> OpResult<T> {
    refuse(ErrorCode::InvalidArgument, text)
}

fn set_target(context: &mut Context<'_, '_>, request: &SetTarget) -> OpResult<()> {
    let name = &request.name;
    let mut row = match context.read(&schema::target(name))? {
        Some(row) => row,
        None => new_target(context, request)?,
    };
    row.url = request.url.clone().unwrap_or(row.url);
    if row.url.len() > WEBHOOK_URL_BYTES_MAX {
        return invalid(format!("a target's URL can have at most {WEBHOOK_URL_BYTES_MAX} bytes"));
    }
    row.batch_events = request.batch_events.unwrap_or(row.batch_events);
    if !(1..=WEBHOOK_BATCH_MAX).contains(&(row.batch_events as usize)) {
        return invalid(format!("a target's batch must have 1 to {WEBHOOK_BATCH_MAX} events"));
    }
    if let Some(audience) = &request.audience {
        row.audience = resolve(context.batch, audience)?;
    }
    if request.new_secret {
        row.salt = request.salt;
    }
    let incarnation = incarnation(context.batch)?;
    if request.resume && row.incarnation != incarnation {
        (row.incarnation, row.epoch_ms) = (incarnation, context.timestamp_ms());
    }
    if row.audience != Audience::All {
        for tree in event_cursors::users(context.batch, name, usize::MAX)? {
            if !row.admits(tree) {
                exclude(context, tree, name)?;
            }
        }
    }
    if request.resume {
        reset_losses(context, name)?;
    }
    context.batch.put(schema::target(name), &row);
    Ok(())
}

fn reset_losses(context: &mut Context<'_, '_>, target: &str) -> Result<(), RowsError> {
    context.batch.remove(schema::losses(target));
    for mut cursor in all_rows::<CursorRow>(context.batch, &schema::cursors(target))? {
        if std::mem::take(&mut cursor.status.lost_changes) > 0 {
            context.batch.put(schema::cursor(target, cursor.tree), &cursor);
        }
    }
    Ok(())
}

/// Ends a tree's deliveries to a target. It must have no rules for it, so that a mistyped list deletes none.
fn exclude(context: &mut Context<'_, '_>, tree: TenantId, target: &str) -> OpResult<()> {
    let rules = event_rules::load(context.batch, tree)?;
    if rules.iter().any(|stored| stored.until.is_none() && stored.rule.target == target)
        && let Some(name) = tree_name(context.batch, tree)?
    {
        return invalid(format!(
            "{name:?} has rules for target {target:?}; keep it in the list, or delete its rules first"
        ));
    }
    Ok(event_rules::discard(context, tree, |stored| stored.rule.target == target)?)
}

fn new_target(context: &Context<'_, '_>, request: &SetTarget) -> OpResult<TargetRow> {
    let name = &request.name;
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    if !(1..=WEBHOOK_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_allowed) {
        return invalid(format!(
            "invalid target name {name:?}: use 1 to {WEBHOOK_NAME_BYTES_MAX} letters, digits, hyphens and underscores"
        ));
    }
    let (Some(url), Some(_)) = (&request.url, &request.audience) else {
        return invalid(format!(
            "target {name:?} does not exist; to create it, give its URL and the tenants that may use it"
        ));
    };
    if all_rows::<TargetRow>(context.batch, &keys::all(Family::WebhookTarget))?.len() >= WEBHOOK_TARGETS_MAX {
        return invalid(format!("limit of {WEBHOOK_TARGETS_MAX} webhook targets reached; delete one first"));
    }
    Ok(TargetRow {
        name: name.clone(),
        url: url.clone(),
        audience: Audience::Only(Vec::new()),
        batch_events: 1,
        salt: request.salt,
        incarnation: incarnation(context.batch)?,
        epoch_ms: context.timestamp_ms(),
    })
}

/// Replaces names with ids, so that a later tenant of the same name gets no access.
fn resolve(rows: &dyn Rows, audience: &Audience<String>) -> OpResult<Audience<TenantId>> {
    let Audience::Only(names) = audience else { return Ok(Audience::All) };
    if names.len() > WEBHOOK_AUDIENCE_MAX {
        return invalid(format!(
            "a target can name at most {WEBHOOK_AUDIENCE_MAX} tenants; open it to all instead"
        ));
    }
    let find = |name: &String| {
        let id = match name.trim_start_matches('/').strip_prefix(MOUNT_DIRECTORY) {
            Some(name) => read::<SharedNamespaceRow>(rows, &namespace_key(name))?.map(|row| row.id),
            None => read::<TenantNameRow>(rows, &keys::tenant_name(name))?.map(|row| row.tenant),
        };
        id.map_or_else(|| refuse(ErrorCode::NotFound, format!("tenant or namespace {name:?} not found")), Ok)
    };
    names.iter().map(find).collect::<OpResult<_>>().map(Audience::Only)
}

/// Stores a deliverer's progress, unless the cursor is gone or further ahead. The reply counts the changes that
/// are newly known to be lost. It has `more` if the deliverer should go on. A cursor at the feed's end is closed.
pub(crate) fn advance(
    context: &mut Context<'_, '_>,
    tree: TenantId,
    target: &str,
    checkpoint: &Checkpoint,
) -> Result<Reply, RowsError> {
    let (key, Checkpoint { position, lost, waiting_ms, problem }) =
        (schema::cursor(target, tree), checkpoint.clone());
    let Some(old) = context.read::<CursorRow>(&key)?.filter(|old| old.position <= position) else {
        return Ok(Reply::Progress { done: 0, more: false });
    };
    let newly_lost = lost.end.saturating_sub(lost.start.max(old.lost_until));
    let mut lost_changes = old.status.lost_changes + newly_lost;
    let mut is_open = true;
    if context.version >= SERVICE_SINCE {
        // The count must outlast the cursor.
        add_losses(context, target, std::mem::take(&mut lost_changes))?;
        is_open = problem.is_some() || position < read_feed(context.batch, tree)?.last;
    }
    if is_open {
        let status = DeliveryStatus { waiting_ms, problem, lost_changes };
        context
            .batch
            .put(key, &CursorRow { position, lost_until: old.lost_until.max(lost.end), status, ..old });
    } else {
        context.batch.remove(key);
        event_cursors::mark_idle(context, tree)?;
    }
    event_rules::discard_finished(context, tree)?;
    Ok(Reply::Progress { done: newly_lost, more: is_open })
}

fn add_losses(context: &mut Context<'_, '_>, target: &str, count: u64) -> Result<(), RowsError> {
    if count > 0 {
        let old: LostChangesRow = context.read(&schema::losses(target))?.unwrap_or_default();
        context.batch.put(schema::losses(target), &LostChangesRow { count: old.count.saturating_add(count) });
    }
    Ok(())
}
