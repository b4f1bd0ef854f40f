//! What tenants share with each other.

use http::Method;
use serde_json::Value;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Makes a share; the answer holds its reference.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_share(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::SHARES, Some(wanted)).await
    }

    /// A page of the shares of a tenant, after the one of this id. Without a name: of the caller's own tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn shares(&self, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let (tenant, after) = (encode_query(tenant), encode_query(after));
        self.json(Method::GET, &format!("{}?after={after}&tenant={tenant}", routes::SHARES)).await
    }

    /// Ends a share of a tenant; without a name: of the caller's own.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn revoke_share(&self, tenant: &str, id: &str) -> Result<(), ApiError> {
        let route = format!("{}/{}?tenant={}", routes::SHARES, encode_query(id), encode_query(tenant));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Makes a link into the tree of another tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_link(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::SYMLINKS, Some(wanted)).await
    }

    /// Imports what another tenant shares. Where that takes longer than one answer, the next try goes on with it.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn import(&self, wanted: &Value) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::IMPORTS, Some(wanted)).await
    }
}
