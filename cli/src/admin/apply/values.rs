//! The value that each step replaces, and the one that it sets. Neither contains a secret.

use std::collections::BTreeSet;

use hay_api as api;
use hay_common::text::escape_controls;
use hay_metadata::s3::{Setting, Versioning};
use hay_s3::documents::json::from_setting;
use hay_s3::documents::unset;
use reqwest::Url;
use serde_json::{Value, json};

use super::change::{Change, Step};
use super::difference;
use super::document::Links;
use super::state::{BucketState, State, TenantState};

/// Returns the step's line of the plan, followed by the values that this line does not state.
pub fn to_text(step: &Step, state: &State) -> String {
    let (old, new) = old_and_new(step, state);
    let mut lines = vec![step.line()];
    let is_stated = matches!((&old, &new), (Value::Null, Value::String(_)) | (Value::String(_), Value::Null));
    if !is_stated {
        let details = difference::lines(&old, &new);
        lines.extend(details.iter().map(|line| format!("    {}", escape_controls(line))));
    }
    lines.join("\n")
}

pub fn to_json(step: &Step, state: &State) -> Value {
    let (action, object) = step.describe();
    let (old, new) = old_and_new(step, state);
    json!({ "action": action, "tenant": step.tenant, "object": object, "old": old, "new": new })
}

/// Null stands for something that does not exist or is not set.
fn old_and_new(step: &Step, state: &State) -> (Value, Value) {
    let new_tenant = TenantState::default();
    let new_bucket = BucketState::default();
    let tenant = step.tenant.as_ref().and_then(|name| state.tenants.get(name)).unwrap_or(&new_tenant);
    let bucket = step.bucket.as_ref().and_then(|name| tenant.buckets.get(name)).unwrap_or(&new_bucket);
    let policies = if step.bucket.is_some() { &bucket.policies } else { &tenant.policies };
    let grants = if step.bucket.is_some() { &bucket.grants } else { &tenant.grants };
    match &step.change {
        Change::CreateTenant => (Value::Null, json!(step.tenant)),
        Change::SetTarget { name, request } => {
            target(state.webhook_targets.iter().find(|target| target.name == *name), request)
        }
        Change::SetQuota(quota) => (json!(tenant.quota), json!(quota)),
        Change::SetQuotaCount(count) => (json!(tenant.quota_count()), json!(count)),
        Change::SetTrash { period_s } => (period(tenant.trash_s), period(*period_s)),
        Change::SetLinks(wanted) => (links(tenant.links), links(wanted.or(tenant.links))),
        Change::SetEncryption(mode) => {
            let [old, new] =
                [policies.encryption, *mode].map(|mode| mode.map_or("inherit", |mode| mode.as_str()));
            (json!(old), json!(new))
        }
        Change::SetChunking(mode) => {
            let [old, new] =
                [policies.chunking, *mode].map(|mode| mode.map_or("inherit", |mode| mode.as_str()));
            (json!(old), json!(new))
        }
        Change::CreateUser { role, .. } => (Value::Null, json!(role)),
        Change::SetRole { user, role } => (json!(tenant.users.get(user)), json!(role)),
        Change::DisableUser { .. } | Change::DisableKey { .. } => (json!("enabled"), json!("disabled")),
        Change::EnableUser { .. } | Change::EnableKey { .. } => (json!("disabled"), json!("enabled")),
        Change::CreateGroup { name } => (Value::Null, json!(name)),
        Change::AddMember { member, .. } => (Value::Null, json!(member)),
        Change::RemoveMember { member, .. } => (json!(member), Value::Null),
        Change::ImportKey { key, policy } => (Value::Null, new_key(key, policy.as_deref())),
        Change::RemovePublicAccess { old, new } => {
            (policy_json(old), new.as_deref().map(policy_json).unwrap_or_default())
        }
        Change::CreateBucket => (Value::Null, json!(step.bucket)),
        Change::SetBucketQuota { limit_bytes } => (json!(bucket.quota_bytes), json!(limit_bytes)),
        Change::SetBucket(wanted) => {
            let old = match bucket.settings.iter().find(|stored| stored.kind == wanted.kind) {
                Some(stored) => setting(&stored.value, stored.document.as_deref()),
                None => setting(&unset(wanted.kind), None),
            };
            (old, setting(&wanted.value, wanted.document.as_deref()))
        }
        Change::SetRule(wanted) => {
            webhook(bucket.webhooks.iter().find(|rule| rule.name == wanted.name), wanted)
        }
        Change::Grant { to, permission } => {
            // Such a grant expires, and the step makes it permanent.
            let mut held = grants.iter().filter(|held| held.to == *to && held.principal.is_none());
            let replaced = held.find(|held| held.permission == *permission);
            (replaced.map_or(Value::Null, grant), json!(permission))
        }
        Change::Revoke(revoked) => (grant(revoked), Value::Null),
    }
}

fn new_key(key: &api::ImportKeyRequest, policy: Option<&str>) -> Value {
    let mut fields = vec![("user", json!(key.user)), ("access", json!(key.access))];
    fields.extend(key.expires_at.as_ref().map(|end| ("expires", json!(end))));
    fields.extend(policy.map(|text| ("policy", policy_json(text))));
    Value::from_iter(fields)
}

fn policy_json(text: &str) -> Value {
    text.trim_start_matches('\u{feff}').parse().unwrap_or_default()
}

/// Does not round, so that two different periods never look the same.
fn period(period_s: u64) -> Value {
    let units = [(86_400_u64, "d"), (3_600, "h"), (60, "min")];
    let (unit_s, name) = units.into_iter().find(|unit| period_s.is_multiple_of(unit.0)).unwrap_or((1, "s"));
    if period_s == 0 { json!("off") } else { json!(format!("{} {name}", period_s / unit_s)) }
}

fn links(policy: Links) -> Value {
    json!({ "creators": policy.creators, "max_lifetime": policy.lifetime_s_max.map(period) })
}

fn grant(grant: &api::Grant) -> Value {
    match &grant.expires_at {
        Some(end) => json!(format!("{} until {end}", grant.permission)),
        None => json!(grant.permission),
    }
}

fn setting(value: &Setting, document: Option<&str>) -> Value {
    match value {
        Setting::Versioning(Versioning::Off) => json!("off"),
        Setting::Versioning(Versioning::Enabled) => json!("enabled"),
        Setting::Versioning(Versioning::Suspended) => json!("suspended"),
        Setting::Policy(_) => document.map(policy_json).unwrap_or_default(),
        _ => from_setting(value).unwrap_or_default(),
    }
}

fn webhook(stored: Option<&api::WebhookRule>, wanted: &api::SetWebhookRuleRequest) -> (Value, Value) {
    let old = stored.map_or(Value::Null, |rule| {
        let events = names_or_all(Some(rule.events.as_slice()));
        json!({ "target": rule.target, "events": events, "prefix": rule.prefix, "suffix": rule.suffix })
    });
    let api::SetWebhookRuleRequest { target, prefix, suffix, .. } = wanted;
    let events = names_or_all(wanted.events.as_deref());
    (old, json!({ "target": target, "events": events, "prefix": prefix, "suffix": suffix }))
}

fn target(stored: Option<&api::WebhookTarget>, wanted: &api::SetWebhookTargetRequest) -> (Value, Value) {
    let old = stored.map_or(Value::Null, |target| {
        let tenants = names_or_all(target.tenants.as_deref());
        json!({ "url": redact(&target.url), "tenants": tenants, "batch": target.batch_events })
    });
    let full_url = wanted.url.as_deref().unwrap_or_default();
    let mut url = redact(full_url);
    if stored.is_some_and(|target| Url::parse(&target.url) != Url::parse(full_url)) {
        url.push_str(" (changed)");
    }
    let batch = wanted.batch_events.or(stored.map(|target| target.batch_events));
    (old, json!({ "url": url, "tenants": names_or_all(wanted.tenants.as_deref()), "batch": batch }))
}

/// A URL's user, path and query can each hold a secret.
fn redact(url: &str) -> String {
    let origin = Url::parse(url).map(|url| url.origin().ascii_serialization());
    format!("{}/...", origin.unwrap_or_default())
}

fn names_or_all(names: Option<&[String]>) -> Value {
    let sorted: Option<BTreeSet<&String>> = names.map(|names| names.iter().collect());
    sorted.map_or_else(|| json!("all"), |names| json!(names))
}
