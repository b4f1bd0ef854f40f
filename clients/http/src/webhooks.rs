//! Webhook targets and event rules.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Lists all targets with the state of their delivery.
    pub async fn webhook_targets(&self) -> Result<api::WebhookTargets, ApiError> {
        self.call(route(&api::LIST_WEBHOOK_TARGETS)).await
    }

    /// Creates or changes a target.
    pub async fn set_webhook_target(
        &self,
        name: &str,
        request: &api::SetWebhookTargetRequest,
    ) -> Result<api::WebhookTarget, ApiError> {
        self.mutate(route(&api::SET_WEBHOOK_TARGET).at(name).json(request)).await
    }

    /// Returns a target's signing secret.
    pub async fn webhook_secret(&self, name: &str) -> Result<api::WebhookSecret, ApiError> {
        self.call(route(&api::GET_WEBHOOK_SECRET).at(name)).await
    }

    /// Lists the rules at and below a directory.
    pub async fn webhook_rules(&self, path: &RemotePath) -> Result<api::WebhookRules, ApiError> {
        self.call(route(&api::LIST_WEBHOOK_RULES).query("path", path.as_str())).await
    }

    /// Like [`Client::webhook_rules`], for the administrators' rules for all tenants.
    pub async fn webhook_rules_for_all(&self, path: &RemotePath) -> Result<api::WebhookRules, ApiError> {
        self.call(route(&api::LIST_WEBHOOK_RULES).query("path", path.as_str()).query("all_tenants", true))
            .await
    }

    /// Deletes a rule for all tenants, if it exists.
    pub async fn delete_webhook_rule_for_all(&self, path: &RemotePath, name: &str) -> Result<(), ApiError> {
        let rule = route(&api::DELETE_WEBHOOK_RULE).query("path", path.as_str()).query("name", name);
        self.mutate(rule.query("all_tenants", true)).await
    }

    /// Creates or replaces a rule.
    pub async fn set_webhook_rule(&self, request: &api::SetWebhookRuleRequest) -> Result<(), ApiError> {
        self.mutate(route(&api::SET_WEBHOOK_RULE).json(request)).await
    }

    /// Deletes a rule, if it exists.
    pub async fn delete_webhook_rule(&self, path: &RemotePath, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::DELETE_WEBHOOK_RULE).query("path", path.as_str()).query("name", name)).await
    }
}
