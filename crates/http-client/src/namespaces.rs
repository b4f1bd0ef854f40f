//! Shared namespaces.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// A page of shared namespaces, after the one of this name.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn namespaces(&self, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::NAMESPACES, encode_query(after))).await
    }

    /// One shared namespace, with its members.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn namespace(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::namespace(name)).await
    }

    /// Makes one.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_namespace(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::NAMESPACES, Some(wanted)).await
    }

    /// Deletes one with all that is in it.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn delete_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::namespace(name), None).await.map(drop)
    }

    /// Asks a tenant to be a member, or says what a member may do.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn add_namespace_member(
        &self,
        name: &str,
        tenant: &str,
        permission: Option<&str>,
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "permission": permission });
        self.change(Method::POST, &routes::in_namespace(name, "members"), Some(&wanted)).await
    }

    /// Has a tenant be a member no longer.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn remove_namespace_member(&self, name: &str, tenant: &str) -> Result<(), ApiError> {
        let route = format!("{}?member={}", routes::in_namespace(name, "members"), encode_query(tenant));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Has the caller's tenant `join` or `leave`.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn belong_to_namespace(&self, name: &str, deed: &str) -> Result<(), ApiError> {
        self.change(Method::POST, &routes::in_namespace(name, deed), None).await.map(drop)
    }

    /// Says what one may use.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn set_namespace_quota(&self, name: &str, quota: &Value) -> Result<Value, ApiError> {
        self.change(Method::PUT, &routes::in_namespace(name, "quota"), Some(quota)).await
    }
}
