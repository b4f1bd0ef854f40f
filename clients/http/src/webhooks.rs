//! Webhook targets and event rules.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes::{WEBHOOK_RULES, WEBHOOK_TARGETS};
use crate::remote::{RemotePath, encode_query};

fn target_route(name: &str) -> String {
    format!("{WEBHOOK_TARGETS}/{}", encode_query(name).replace('/', "%2F"))
}

impl Client {
    /// Lists all targets with the state of their delivery.
    pub async fn webhook_targets(&self) -> Result<api::WebhookTargets, ApiError> {
        self.json(Method::GET, WEBHOOK_TARGETS).await
    }

    /// Creates or changes a target.
    pub async fn set_webhook_target(
        &self,
        name: &str,
        request: &api::SetWebhookTargetRequest,
    ) -> Result<api::WebhookTarget, ApiError> {
        self.mutate_with(Method::PUT, &target_route(name), request).await
    }

    /// Returns a target's signing secret.
    pub async fn webhook_secret(&self, name: &str) -> Result<api::WebhookSecret, ApiError> {
        self.json(Method::GET, &format!("{}/secret", target_route(name))).await
    }

    /// Deletes a target, if it exists, with its rules and its undelivered events.
    pub async fn delete_webhook_target(&self, name: &str) -> Result<(), ApiError> {
        self.mutate(Method::DELETE, &target_route(name)).await
    }

    /// Lists the rules at and below a directory.
    pub async fn webhook_rules(&self, path: &RemotePath) -> Result<api::WebhookRules, ApiError> {
        self.json(Method::GET, &format!("{WEBHOOK_RULES}?path={}", encode_query(path.as_str()))).await
    }

    /// Creates or replaces a rule.
    pub async fn set_webhook_rule(&self, request: &api::SetWebhookRuleRequest) -> Result<(), ApiError> {
        self.mutate_with(Method::PUT, WEBHOOK_RULES, request).await
    }

    /// Deletes a rule, if it exists.
    pub async fn delete_webhook_rule(&self, path: &RemotePath, name: &str) -> Result<(), ApiError> {
        let route =
            format!("{WEBHOOK_RULES}?path={}&name={}", encode_query(path.as_str()), encode_query(name));
        self.mutate(Method::DELETE, &route).await
    }
}
