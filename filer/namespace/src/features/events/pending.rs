//! Turns the records after a cursor into the events that a target must receive.

use std::net::IpAddr;
use std::ops::Range;

use hay_common::hashing::content_hash;
use hay_common::ids::{ContentHash, TenantId};
use hay_metadata::events::selects;
use percent_encoding::percent_decode_str;

use super::query::tree_name;
use crate::access::buckets::scope::SHARED_PREFIX;
use crate::access::rule_owners::owner_has_access;
use crate::limits::{WEBHOOK_BATCH_MAX, WEBHOOK_SCANNED_MAX};
use crate::rows::log_state::log_time;
use crate::rows::{OpResult, Rows, TreeView, read};
use crate::schema::events::{self as schema, CursorRow, QuotaCrossing, StoredRule, TargetRow};
use crate::schema::path::escape::unescape;
use crate::schema::shared_namespaces::MOUNT_DIRECTORY;
use crate::schema::values::{Actor, ChangeRow, ObjectEvent, ObjectOperation, TreeChange};
use crate::tree::event_rules;
use crate::tree::feed::actors::ActorNames;
use crate::tree::feed::{read_feed, records};

/// Every rule gets this event in place of changes that have expired.
const LOST_EVENT: &str = "Haystore:EventsLost";

/// One event of one rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Notification {
    /// The same for every delivery of this event, and for no other event.
    pub id: ContentHash,
    /// The number of the change.
    pub number: u64,
    pub ms: u64,
    pub event: &'static str,
    pub rule: String,
    pub actor: String,
    pub client_address: Option<IpAddr>,
    /// The name of the tenant, or `shared/NAME`.
    pub tree: String,
    pub tree_id: TenantId,
    pub path: String,
    pub size: Option<u64>,
    pub object: Option<ObjectEvent>,
    pub quota: Option<QuotaCrossing>,
}

impl Notification {
    /// Where an S3 client finds the path. A file in a tenant's root has no bucket.
    pub fn bucket_and_key(&self) -> (String, String) {
        let (bucket, key) = match (self.tree.strip_prefix(MOUNT_DIRECTORY), self.path.split_once('/')) {
            (Some(namespace), _) => (format!("{SHARED_PREFIX}{namespace}"), self.path.as_str()),
            (None, Some((bucket, key))) => (bucket.to_owned(), key),
            (None, None) => (String::new(), self.path.as_str()),
        };
        (bucket, unescape(key).into_owned())
    }

    /// The path that the tree's users give to the native API.
    pub fn native_path(&self) -> String {
        match self.tree.starts_with(MOUNT_DIRECTORY) {
            true => format!("/{}/{}", self.tree, self.path),
            false => format!("/{}", self.path),
        }
    }
}

/// The events of the changes after `span.start`, up to `span.end`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pending {
    pub span: Range<u64>,
    pub notifications: Vec<Notification>,
    /// Whether those changes have expired.
    pub is_lost: bool,
    pub more: bool,
}

/// Reads on from `position`, or from the stored cursor if that is further ahead. Returns `None` if the target has
/// changed, or the tree no longer delivers to it.
pub fn pending(
    rows: &dyn Rows,
    target: &TargetRow,
    tree: TenantId,
    position: u64,
) -> OpResult<Option<Pending>> {
    let is_current = read::<TargetRow>(rows, &schema::target(&target.name))?.as_ref() == Some(target);
    let cursor = read::<CursorRow>(rows, &schema::cursor(&target.name, tree))?.filter(|_| is_current);
    let (Some(cursor), Some(name)) = (cursor, tree_name(rows, tree)?) else { return Ok(None) };
    let (start, feed) = (position.max(cursor.position), read_feed(rows, tree)?);
    let view = TreeView::new(rows, tree)?;
    let mut rules = cursor.rules;
    for stored in event_rules::load(rows, tree)? {
        if stored.rule.target == target.name && owner_has_access(&view, tree, &stored, rows.clock_ms())? {
            rules.push(stored);
        }
    }
    if start < feed.expired {
        let ms = log_time(rows)?;
        let notify = |stored: StoredRule| Notification {
            id: event_id(tree, feed.expired, target.epoch_ms, LOST_EVENT, &stored),
            number: feed.expired,
            ms,
            event: LOST_EVENT,
            rule: stored.rule.name,
            actor: "system".to_owned(),
            client_address: None,
            tree: name.clone(),
            tree_id: tree,
            path: stored.directory,
            size: None,
            object: None,
            quota: None,
        };
        rules.retain(|stored| stored.covers(start + 1, feed.expired));
        let (is_lost, notifications) = (!rules.is_empty(), rules.into_iter().map(notify).collect());
        return Ok(Some(Pending { span: start..feed.expired, notifications, is_lost, more: true }));
    }
    let (mut end, mut notifications, mut actors) = (start, Vec::new(), ActorNames::for_owner(rows, tree));
    for (number, row) in records(rows, tree, start, WEBHOOK_SCANNED_MAX)? {
        for effect in effects(&row) {
            for stored in rules.iter().filter(|stored| stored.covers(number, number)) {
                let Some(path) = effect.path_for(stored) else { continue };
                let actor = row.actor.map(|actor| actors.name(actor)).transpose()?;
                notifications.push(Notification {
                    id: event_id(tree, number, row.ms, effect.event, stored),
                    number,
                    ms: row.ms,
                    event: effect.event,
                    rule: stored.rule.name.clone(),
                    actor: actor.map_or_else(|| "unknown".to_owned(), |actor| actor.to_string()),
                    client_address: row.client_address,
                    tree: name.clone(),
                    tree_id: tree,
                    path: path.to_owned(),
                    size: effect
                        .object
                        .and_then(|object| object.etag)
                        .map(|_| row.change.file().map_or(0, |file| file.size)),
                    object: effect.object,
                    quota: effect.quota,
                });
            }
        }
        end = number;
        if notifications.len() >= WEBHOOK_BATCH_MAX {
            break;
        }
    }
    Ok(Some(Pending { span: start..end, notifications, is_lost: false, more: end < feed.last }))
}

/// Uses no name that can change. A restored store reuses change numbers, but with other times.
fn event_id(tree: TenantId, number: u64, ms: u64, event: &str, stored: &StoredRule) -> ContentHash {
    let StoredRule { directory, rule, .. } = stored;
    content_hash(
        format!("{tree} {number} {ms} {event} {}\0{}\0{directory}", rule.target, rule.name).as_bytes(),
    )
}

/// Tests a value of a rule's filter. AWS requires it to be URL-encoded, and other stores take it literally.
fn filter_matches(stored: &StoredRule, value: &str, test: impl Fn(&str) -> bool) -> bool {
    test(value)
        || (stored.rule.arn.is_some()
            && test(&percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy()))
}

/// What a change does to one path.
struct Effect<'r> {
    event: &'static str,
    path: &'r str,
    /// Whether it also concerns everything below the path.
    is_subtree: bool,
    object: Option<ObjectEvent>,
    quota: Option<QuotaCrossing>,
}

impl<'r> Effect<'r> {
    /// Returns the path to report if the rule matches. It is outside the rule's directory only for a quota.
    fn path_for(&self, stored: &'r StoredRule) -> Option<&'r str> {
        let StoredRule { directory, rule, .. } = stored;
        if !rule.events.iter().any(|pattern| selects(pattern, self.event)) {
            return None;
        }
        if self.quota.is_some() {
            return Some(self.path);
        }
        if self.is_subtree && directory.starts_with(self.path) {
            return Some(directory);
        }
        let key = unescape(self.path.strip_prefix(directory)?);
        let starts = |prefix: &str| key.starts_with(prefix) || (self.is_subtree && prefix.starts_with(&*key));
        let ends = |suffix: &str| self.is_subtree || key.ends_with(suffix);
        let is_match =
            filter_matches(stored, &rule.prefix, starts) && filter_matches(stored, &rule.suffix, ends);
        is_match.then_some(self.path)
    }
}

fn effects(row: &ChangeRow) -> Vec<Effect<'_>> {
    let bare = |event, path, is_subtree| Effect { event, path, is_subtree, object: None, quota: None };
    let mut effects = match &row.change {
        TreeChange::Renamed { from, path, .. } if path.ends_with('/') => vec![
            bare("ObjectRemoved:RenameDirectory", from.as_str(), true),
            bare("ObjectCreated:RenameDirectory", path, true),
        ],
        // A placeholder has no event, and a delete marker has a record of its own.
        TreeChange::Renamed { from, file: Some(_), .. }
            if row.event.is_some_and(|event| event.version.is_none()) =>
        {
            vec![bare("ObjectRemoved:Delete", from, false)]
        }
        TreeChange::Quota(crossing) => {
            vec![Effect { quota: Some(*crossing), ..bare(crossing.event(), "", false) }]
        }
        _ => Vec::new(),
    };
    if let Some(object) = row.event {
        let is_expiry = row.actor == Some(Actor::Lifecycle);
        let event = match object.operation {
            ObjectOperation::Put => "ObjectCreated:Put",
            ObjectOperation::Post => "ObjectCreated:Post",
            ObjectOperation::Copy => "ObjectCreated:Copy",
            ObjectOperation::CompleteMultipartUpload => "ObjectCreated:CompleteMultipartUpload",
            ObjectOperation::Delete if is_expiry => "LifecycleExpiration:Delete",
            ObjectOperation::Delete => "ObjectRemoved:Delete",
            ObjectOperation::DeleteMarkerCreated if is_expiry => "LifecycleExpiration:DeleteMarkerCreated",
            ObjectOperation::DeleteMarkerCreated => "ObjectRemoved:DeleteMarkerCreated",
        };
        effects.push(Effect { object: Some(object), ..bare(event, row.change.path(), false) });
    }
    effects
}
