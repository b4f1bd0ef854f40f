//! Webhook targets and event rules.

use hay_common::shell;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// Creates a target, or changes the fields that are given. A new target needs `url`, and `tenants` or
/// `all_tenants`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct SetWebhookTargetRequest {
    /// The receiver's URL.
    pub url: Option<String>,
    /// Accepts an `http://` URL whose host is not loopback.
    pub allow_http: bool,
    /// The tenants that may use the target. A shared namespace is `shared/NAME`.
    pub tenants: Option<Vec<String>>,
    /// Lets every tenant and shared namespace use the target.
    pub all_tenants: bool,
    /// The maximum number of events in a request, from 1 to 100. A new target has 1.
    pub batch_events: Option<u32>,
    /// Replaces the signing secret.
    pub new_secret: bool,
    /// Ends the pause after a restore, and resets `lost_changes`.
    pub resume: bool,
}

/// A URL that receives events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookTarget {
    pub name: String,
    /// The target's name in a bucket's notification configuration.
    pub arn: String,
    pub url: String,
    /// The tenants and shared namespaces that may use the target. Null if all may.
    pub tenants: Option<Vec<String>>,
    /// The number of tenants and shared namespaces that have rules of their own for it.
    pub used_by: u32,
    /// Whether a rule for all tenants sends to it.
    pub has_rule_for_all_tenants: bool,
    /// The maximum number of events in a request.
    pub batch_events: u32,
    /// Whether delivery is paused because the store was restored.
    pub paused: bool,
    /// Why delivery fails.
    pub problem: Option<String>,
    /// The time of the oldest undelivered event.
    pub waiting_since: Option<Timestamp>,
    /// The number of changes that expired from the change feed before their delivery.
    pub lost_changes: u64,
}

impl WebhookTarget {
    /// What an administrator must attend to.
    pub fn warnings(&self) -> Vec<String> {
        let Self { name, lost_changes, .. } = self;
        let resume = format!("run `hay webhook target set {} --resume`", shell::word(name));
        let problem = self.problem.as_ref().filter(|_| !self.paused);
        let warnings = [
            self.paused.then(|| format!("is paused because the store was restored; unless this is a drill, {resume}")),
            problem.map(|problem| format!("is failing: {problem}; check its receiver and URL")),
            (*lost_changes > 0).then(|| {
                format!("missed changes that expired from the feed ({lost_changes}); let its receiver rescan, then {resume}")
            }),
        ];
        warnings.into_iter().flatten().map(|warning| format!("webhook target {name} {warning}")).collect()
    }
}

/// All webhook targets.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookTargets {
    pub targets: Vec<WebhookTarget>,
}

/// The secret with which a receiver verifies requests.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookSecret {
    /// `whsec_` and the key in Base64, as Standard Webhooks libraries expect it.
    pub secret: String,
}

/// Creates an event rule, or replaces the directory's rule of that name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetWebhookRuleRequest {
    pub name: String,
    /// The directory.
    pub path: String,
    /// The name of a webhook target.
    pub target: String,
    /// Applies the rule to `path` in every tenant and shared namespace, present and future. Administrators only.
    #[serde(default)]
    pub all_tenants: bool,
    /// Event types, such as `s3:ObjectCreated:*`. Default: all events of files, and with `all_tenants` also
    /// `s3:Quota:*`.
    pub events: Option<Vec<String>>,
    /// Selects the paths that start with this, relative to the directory.
    #[serde(default)]
    pub prefix: String,
    /// Selects the paths that end with this.
    #[serde(default)]
    pub suffix: String,
}

/// Sends the events below a directory to a target.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookRule {
    pub name: String,
    /// The directory.
    pub path: String,
    pub target: String,
    pub events: Vec<String>,
    pub prefix: String,
    pub suffix: String,
    /// Whether the rule belongs to a bucket's notification configuration.
    pub s3: bool,
    /// Whether delivery to the target fails or is paused.
    pub failing: bool,
}

/// The event rules at and below a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WebhookRules {
    pub rules: Vec<WebhookRule>,
    /// The names of the targets that rules can use here.
    pub targets: Vec<String>,
}
