//! The steps of a plan, and how they are shown.

use std::fmt;

use hay_api as api;
use hay_common::chunking::Chunking;
use hay_common::encryption::Encryption;
use hay_common::text::escape_controls;
use hay_common::units::format_duration;
use hay_http_client::remote::{RemotePath, RemotePathError};
use hay_metadata::declarations::Item;
use serde::Serialize;

use super::document::{BucketSetting, Links};
use crate::admin::quota::format_like_limit;
use crate::support::display::variant_name;

/// The order of the steps. An interrupted run must not leave access that neither the old nor the new state gives,
/// so access is taken away first, and given only once the buckets are protected.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Tenants,
    Restrict,
    WebhookTargets,
    Configure,
    Allow,
    /// Late, so that a key which works also finds its bucket.
    Keys,
    /// Disabling, where it can safely wait for the new keys.
    OldKeys,
}

/// One write request.
pub struct Step {
    pub phase: Phase,
    /// `None` for a webhook target.
    pub tenant: Option<String>,
    pub bucket: Option<String>,
    pub change: Change,
}

/// Tells the store whether the document lists an item. It changes no access, so the plan does not show it.
pub struct Record {
    pub tenant: String,
    pub item: Item,
}

pub enum Change {
    CreateTenant,
    SetTarget {
        name: String,
        request: api::SetWebhookTargetRequest,
    },
    SetQuota(api::SetQuotaRequest),
    SetQuotaCount(api::QuotaCount),
    SetTrash {
        period_s: u64,
    },
    SetLinks(Links),
    SetEncryption(Option<Encryption>),
    SetChunking(Option<Chunking>),
    CreateUser {
        name: String,
        role: api::Role,
    },
    SetRole {
        user: String,
        role: api::Role,
    },
    DisableUser {
        name: String,
    },
    EnableUser {
        name: String,
    },
    CreateGroup {
        name: String,
    },
    AddMember {
        group: String,
        member: String,
    },
    RemoveMember {
        group: String,
        member: String,
    },
    ImportKey {
        key: api::ImportKeyRequest,
        policy: Option<String>,
    },
    DisableKey {
        name: String,
        user: String,
    },
    EnableKey {
        name: String,
    },
    CreateBucket,
    SetBucketQuota {
        limit_bytes: Option<u64>,
    },
    SetBucket(BucketSetting),
    /// The texts of the bucket's policy. `new` is `None` if no statement remains.
    RemovePublicAccess {
        old: String,
        new: Option<String>,
    },
    SetRule(api::SetWebhookRuleRequest),
    Grant {
        to: String,
        permission: String,
    },
    Revoke(api::Grant),
}

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Action {
    Create,
    Set,
    Remove,
}

/// The path of a bucket, or of a tenant's root.
pub fn directory(tenant: &str, bucket: Option<&str>) -> Result<RemotePath, RemotePathError> {
    Ok(RemotePath::parse(&format!("tenant:{tenant}/{}", bucket.unwrap_or_default()))?.as_directory())
}

impl Step {
    /// The step as a line of the plan.
    pub fn line(&self) -> String {
        match self.describe().0 {
            Action::Create => format!("+ {self}"),
            Action::Set => format!("~ {self}"),
            Action::Remove => format!("- {self}"),
        }
    }

    pub fn describe(&self) -> (Action, String) {
        use Action::{Create, Remove, Set};
        let place = describe_place(self.bucket.as_deref());
        match &self.change {
            Change::CreateTenant => {
                (Create, format!("tenant {}", self.tenant.as_deref().unwrap_or_default()))
            }
            // The URL can hold a secret.
            Change::SetTarget { name, .. } => (Set, format!("webhook target {name}")),
            Change::SetQuota(quota) => (Set, format!("quota to {}", describe_quota(quota))),
            Change::SetQuotaCount(count) => (Set, format!("quota count to {}", variant_name(count))),
            Change::SetTrash { period_s: 0 } => (Set, "trash to off".to_owned()),
            Change::SetTrash { period_s } => {
                (Set, format!("trash to {}", format_duration(period_s.saturating_mul(1000))))
            }
            Change::SetLinks(_) => (Set, "link policy".to_owned()),
            Change::SetEncryption(mode) => {
                (Set, format!("encryption of {place} to {}", mode.map_or("inherit", |mode| mode.as_str())))
            }
            Change::SetChunking(mode) => {
                (Set, format!("chunking of {place} to {}", mode.map_or("inherit", |mode| mode.as_str())))
            }
            Change::CreateUser { name, role } => (Create, format!("user {name} ({})", variant_name(role))),
            Change::SetRole { user, role } => (Set, format!("role of user {user} to {}", variant_name(role))),
            Change::DisableUser { name } => (Set, format!("user {name} to disabled")),
            Change::EnableUser { name } => (Set, format!("user {name} to enabled")),
            Change::CreateGroup { name } => (Create, format!("group {name}")),
            Change::AddMember { group, member } => (Create, format!("member {member} of group {group}")),
            Change::RemoveMember { group, member } => (Remove, format!("member {member} of group {group}")),
            Change::ImportKey { key, .. } => (Create, format!("key {}", key.name)),
            Change::DisableKey { name, .. } => (Set, format!("key {name} to disabled")),
            Change::EnableKey { name } => (Set, format!("key {name} to enabled")),
            Change::CreateBucket => (Create, place),
            Change::SetBucketQuota { limit_bytes: None } => (Remove, format!("quota of {place}")),
            Change::SetBucketQuota { limit_bytes: Some(bytes) } => {
                (Set, format!("quota of {place} to {}", format_like_limit(*bytes, *bytes)))
            }
            Change::SetBucket(BucketSetting { name, document, .. }) => {
                (if document.is_some() { Set } else { Remove }, format!("{name} of {place}"))
            }
            Change::RemovePublicAccess { .. } => {
                (Remove, format!("public access from the policy of {place}"))
            }
            Change::SetRule(rule) => (Set, format!("webhook {} of {place}", rule.name)),
            Change::Grant { to, permission } => (Create, format!("grant of {permission} to {to} on {place}")),
            Change::Revoke(grant) => (Remove, describe_grant(grant, &place)),
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (action, object) = self.describe();
        write!(formatter, "{} {}", variant_name(action), escape_controls(&object))?;
        match (&self.change, &self.tenant) {
            // The tenant may only have been renamed.
            (Change::CreateTenant, _) => write!(formatter, " (new and empty)"),
            (_, Some(tenant)) => write!(formatter, " in {tenant}"),
            (_, None) => Ok(()),
        }
    }
}

pub fn describe_place(bucket: Option<&str>) -> String {
    bucket.map_or_else(|| "the root".to_owned(), |bucket| format!("bucket {bucket}"))
}

pub fn describe_grant(grant: &api::Grant, place: &str) -> String {
    let only = grant.principal.map(|id| format!(" ({id})")).unwrap_or_default();
    format!("grant of {} to {}{only} on {place}", grant.permission, grant.to)
}

fn describe_quota(quota: &api::SetQuotaRequest) -> String {
    let limits = [
        quota.hard_bytes.map(|bytes| format_like_limit(bytes, bytes)),
        quota.soft_bytes.map(|bytes| format!("{} (soft)", format_like_limit(bytes, bytes))),
        quota.hard_objects.map(|objects| format!("{objects} objects")),
        quota.soft_objects.map(|objects| format!("{objects} objects (soft)")),
    ];
    let limits: Vec<_> = limits.into_iter().flatten().collect();
    if limits.is_empty() { "none".to_owned() } else { limits.join(", ") }
}
