//! Shared namespaces.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Returns the page of shared namespaces after the name `after`.
    pub async fn namespaces(&self, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::NAMESPACES, encode_query(after))).await
    }

    /// Returns a shared namespace and its members.
    pub async fn namespace(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::namespace(name)).await
    }

    /// Creates a shared namespace. `wanted` is the request body.
    pub async fn create_namespace(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::NAMESPACES, Some(wanted)).await
    }

    /// Deletes a shared namespace and its contents.
    pub async fn delete_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::namespace(name), None).await.map(drop)
    }

    /// Invites a tenant, or changes a member's permission.
    pub async fn add_namespace_member(
        &self,
        name: &str,
        tenant: &str,
        permission: Option<&str>,
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "permission": permission });
        self.change(Method::POST, &routes::in_namespace(name, "members"), Some(&wanted)).await
    }

    /// Removes a member from a shared namespace.
    pub async fn remove_namespace_member(&self, name: &str, tenant: &str) -> Result<(), ApiError> {
        let route = format!("{}?member={}", routes::in_namespace(name, "members"), encode_query(tenant));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Joins or leaves a namespace as the caller's tenant. `deed` is `join` or `leave`.
    pub async fn belong_to_namespace(&self, name: &str, deed: &str) -> Result<(), ApiError> {
        self.change(Method::POST, &routes::in_namespace(name, deed), None).await.map(drop)
    }

    /// Sets a shared namespace's quota.
    pub async fn set_namespace_quota(&self, name: &str, quota: &Value) -> Result<Value, ApiError> {
        self.change(Method::PUT, &routes::in_namespace(name, "quota"), Some(quota)).await
    }
}
