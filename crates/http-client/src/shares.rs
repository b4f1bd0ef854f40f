//! Shares, imports and links between tenants.

use http::Method;
use serde_json::Value;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Creates a share. The response contains its secret reference.
    pub async fn create_share(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::SHARES, Some(wanted)).await
    }

    /// Returns the page of a tenant's shares after the id `after`. An empty `tenant` means the caller's.
    pub async fn shares(&self, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let (tenant, after) = (encode_query(tenant), encode_query(after));
        self.json(Method::GET, &format!("{}?after={after}&tenant={tenant}", routes::SHARES)).await
    }

    /// Revokes a share. An empty `tenant` means the caller's.
    pub async fn revoke_share(&self, tenant: &str, id: &str) -> Result<(), ApiError> {
        let route = format!("{}/{}?tenant={}", routes::SHARES, encode_query(id), encode_query(tenant));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Creates a link into another tenant's tree.
    pub async fn create_link(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::SYMLINKS, Some(wanted)).await
    }

    /// Imports another tenant's share. If a request times out, the retry resumes the import.
    pub async fn import(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::IMPORTS, Some(wanted)).await
    }
}
