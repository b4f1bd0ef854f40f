//! What administrators ask about tenants and their keys.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

/// A key that is to be made.
#[derive(Debug, Clone, Copy)]
pub struct NewKey<'k> {
    /// Of which tenant.
    pub tenant: &'k str,
    /// What it is called.
    pub name: &'k str,
    /// The user whose it is; `None`: it is the tenant's own.
    pub user: Option<&'k str>,
    /// Whether it may change nothing.
    pub read_only: bool,
    /// Until when it is good, as the server reads it.
    pub expires: Option<&'k str>,
}

impl Client {
    /// A page of tenants, after the one of this name.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn tenants(&self, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::TENANTS, encode_query(after))).await
    }

    /// Tenants that were deleted and of which something is left.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn deleted_tenants(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?deleted=true", routes::TENANTS)).await
    }

    /// Makes a tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::TENANTS, Some(&json!({ "name": name }))).await
    }

    /// What would be deleted with a tenant, where that could be done.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn deletable_tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::DELETE, &format!("{}?dry_run=true", routes::tenant(name))).await
    }

    /// Deletes a tenant. By its id: another may have its name meanwhile.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn delete_tenant(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::tenant(id), None).await.map(drop)
    }

    /// One tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::tenant(name)).await
    }

    /// Suspends or resumes a tenant (`change`), or gives it the name `new` (`rename`).
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn change_tenant(
        &self,
        tenant: &str,
        change: &str,
        new: Option<&str>,
    ) -> Result<Value, ApiError> {
        let new = new.map(|name| json!({ "name": name }));
        self.change(Method::POST, &routes::tenant_change(tenant, change), new.as_ref()).await
    }

    /// Says what a tenant may use.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn set_quota(&self, tenant: &str, quota: &Value) -> Result<Value, ApiError> {
        self.change(Method::PUT, &routes::quota(tenant), Some(quota)).await
    }

    /// A page of a tenant's keys, after the one of this name.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn keys(&self, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let (tenant, after) = (encode_query(tenant), encode_query(after));
        self.json(Method::GET, &format!("{}?tenant={tenant}&after={after}", routes::KEYS)).await
    }

    /// Makes a key; the answer holds its token.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_key(&self, key: NewKey<'_>) -> Result<Value, ApiError> {
        let NewKey { tenant, name, user, read_only, expires } = key;
        let access = if read_only { "read" } else { "write" };
        let mut wanted =
            json!({ "tenant": tenant, "name": name, "user": user, "access": access, "expires_at": expires });
        if let Value::Object(fields) = &mut wanted {
            // An older server knows fewer fields.
            fields.retain(|_, value| !value.is_null());
        }
        self.change(Method::POST, routes::KEYS, Some(&wanted)).await
    }

    /// Gives a key another secret, which the answer holds. What it had is good for `overlap_s` seconds more.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn rotate_key(
        &self,
        tenant: &str,
        name: &str,
        overlap_s: Option<u64>,
    ) -> Result<Value, ApiError> {
        let route = routes::rotation(tenant, name);
        self.change(Method::POST, &route, Some(&json!({ "overlap_s": overlap_s }))).await
    }

    /// Has a bearer token issued that stands for the key that one asks with.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn issue_token(&self, ttl_s: Option<u64>) -> Result<Value, ApiError> {
        let ttl = ttl_s.map(|ttl| format!("?ttl={ttl}")).unwrap_or_default();
        self.change(Method::POST, &format!("{}{ttl}", routes::TOKENS), None).await
    }

    /// Revokes a key.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn revoke_key(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::key(tenant, name), None).await.map(drop)
    }
}
