//! Webhooks. A *target* is a URL that an administrator has defined. A *rule* sends the events below a directory
//! to a target.

use hay_common::ids::TenantId;
use serde::{Deserialize, Serialize};

/// The events of files. A rule names them with the prefix `s3:`.
pub const EVENT_NAMES: [&str; 10] = [
    "ObjectCreated:Put",
    "ObjectCreated:Post",
    "ObjectCreated:Copy",
    "ObjectCreated:CompleteMultipartUpload",
    "ObjectCreated:RenameDirectory",
    "ObjectRemoved:Delete",
    "ObjectRemoved:DeleteMarkerCreated",
    "ObjectRemoved:RenameDirectory",
    "LifecycleExpiration:Delete",
    "LifecycleExpiration:DeleteMarkerCreated",
];

/// The events of a tree's quota, which S3 does not have.
pub const QUOTA_EVENT_NAMES: [&str; 4] =
    ["Quota:SoftLimitExceeded", "Quota:SoftLimitCleared", "Quota:HardLimitNear", "Quota:HardLimitCleared"];

/// Whether a pattern such as `s3:ObjectCreated:*` selects an event.
pub fn selects(pattern: &str, event: &str) -> bool {
    pattern.strip_prefix("s3:").is_some_and(|pattern| match pattern.strip_suffix(":*") {
        Some(group) => event.split(':').next() == Some(group),
        None => pattern == event,
    })
}

/// The label under which a target's signing secret is derived from the cluster key.
pub fn secret_purpose(salt: u128) -> String {
    format!("signatures of webhook {salt:032x}")
}

#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct EventRule {
    /// Unique within its directory.
    pub name: String,
    pub target: String,
    /// How an S3 client spelled the target. Such a rule is a setting of its bucket, and ends with it.
    pub arn: Option<String>,
    /// Patterns for [`selects`].
    pub events: Vec<String>,
    /// The start of the path, relative to the directory.
    pub prefix: String,
    pub suffix: String,
}

/// The trees that may have rules for a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Audience<Tree> {
    All,
    Only(Vec<Tree>),
}

/// Creates a target, or changes the fields that are set.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SetTarget {
    pub name: String,
    /// The gateway has checked its syntax.
    pub url: Option<String>,
    /// Names of tenants, or `shared/NAME`.
    pub audience: Option<Audience<String>>,
    pub batch_events: Option<u32>,
    /// Random. It is used for a new target, or with `new_secret`.
    pub salt: u128,
    pub new_secret: bool,
    /// Ends the pause after a restore, and resets the count of lost changes.
    pub resume: bool,
}

/// Each change can be repeated, so deleting what does not exist succeeds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EventChange {
    SetTarget(SetTarget),
    /// Also deletes the target's rules and its undelivered events. If many trees use it, this must be repeated until the
    /// target is gone.
    DeleteTarget {
        name: String,
    },
    /// A `tree` of `None` is the caller's own.
    SetRule {
        tree: Option<TenantId>,
        directory: String,
        rule: EventRule,
    },
    DeleteRule {
        tree: Option<TenantId>,
        directory: String,
        name: String,
    },
    /// Sets a rule on `directory` in every tree, present and future.
    SetRuleForAll {
        directory: String,
        rule: EventRule,
    },
    DeleteRuleForAll {
        directory: String,
        name: String,
    },
}

/// How the delivery to a target is going.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DeliveryStatus {
    /// The time of the oldest change that awaits delivery.
    pub waiting_ms: Option<u64>,
    /// Why the last request failed.
    pub problem: Option<String>,
    /// The number of changes that expired from the feed first. Not all of them need have matched a rule.
    pub lost_changes: u64,
}

/// A target, as administrators see it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TargetInfo {
    pub name: String,
    pub url: String,
    pub audience: Audience<String>,
    pub batch_events: u32,
    pub salt: u128,
    /// Whether the metadata was restored since the target was created or resumed.
    pub is_paused: bool,
    /// The number of trees that have rules of their own for it.
    pub trees: u32,
    /// Whether a rule for all trees names it.
    pub has_rule_for_all: bool,
    pub status: DeliveryStatus,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleInfo {
    pub directory: String,
    pub rule: EventRule,
    pub is_failing: bool,
}

/// A tree's rules, and the names of the targets that it may use.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TreeRules {
    pub rules: Vec<RuleInfo>,
    pub targets: Vec<String>,
}
