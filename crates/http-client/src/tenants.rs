//! Administration of tenants and keys.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

/// The parameters of a new key.
#[derive(Debug, Clone, Copy)]
pub struct NewKey<'k> {
    /// The tenant's name.
    pub tenant: &'k str,
    /// The key's name.
    pub name: &'k str,
    /// The user who owns the key, or `None` for a tenant key.
    pub user: Option<&'k str>,
    /// Whether the key is limited to reading.
    pub read_only: bool,
    /// The expiry date or time, which the server parses.
    pub expires: Option<&'k str>,
}

impl Client {
    /// Returns the page of tenants after the name `after`.
    pub async fn tenants(&self, after: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::TENANTS, encode_query(after))).await
    }

    /// Lists the deleted tenants whose data is still being removed.
    pub async fn deleted_tenants(&self) -> Result<Value, ApiError> {
        self.json(Method::GET, &format!("{}?deleted=true", routes::TENANTS)).await
    }

    /// Creates a tenant.
    pub async fn create_tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.change(Method::POST, routes::TENANTS, Some(&json!({ "name": name }))).await
    }

    /// Checks that a tenant can be deleted, and returns what would be deleted.
    pub async fn deletable_tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::DELETE, &format!("{}?dry_run=true", routes::tenant(name))).await
    }

    /// Deletes a tenant. Takes its id, because the name may have been reused.
    pub async fn delete_tenant(&self, id: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::tenant(id), None).await.map(drop)
    }

    /// Returns one tenant.
    pub async fn tenant(&self, name: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &routes::tenant(name)).await
    }

    /// Applies `change` to a tenant: `suspend`, `resume`, or `rename` to the name `new`.
    pub async fn change_tenant(
        &self,
        tenant: &str,
        change: &str,
        new: Option<&str>,
    ) -> Result<Value, ApiError> {
        let new = new.map(|name| json!({ "name": name }));
        self.change(Method::POST, &routes::tenant_change(tenant, change), new.as_ref()).await
    }

    /// Sets a tenant's quota.
    pub async fn set_quota(&self, tenant: &str, quota: &Value) -> Result<Value, ApiError> {
        self.change(Method::PUT, &routes::quota(tenant), Some(quota)).await
    }

    /// Returns the page of a tenant's keys after the name `after`.
    pub async fn keys(&self, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let (tenant, after) = (encode_query(tenant), encode_query(after));
        self.json(Method::GET, &format!("{}?tenant={tenant}&after={after}", routes::KEYS)).await
    }

    /// Creates a key. The response contains its token.
    pub async fn create_key(&self, key: NewKey<'_>) -> Result<Value, ApiError> {
        let NewKey { tenant, name, user, read_only, expires } = key;
        let access = if read_only { "read" } else { "write" };
        let mut wanted =
            json!({ "tenant": tenant, "name": name, "user": user, "access": access, "expires_at": expires });
        if let Value::Object(fields) = &mut wanted {
            // Omit unset fields, which an older server may not know.
            fields.retain(|_, value| !value.is_null());
        }
        self.change(Method::POST, routes::KEYS, Some(&wanted)).await
    }

    /// Gives a key a new secret, returned in the response. Older secrets stay valid for `overlap_s` seconds.
    pub async fn rotate_key(
        &self,
        tenant: &str,
        name: &str,
        overlap_s: Option<u64>,
    ) -> Result<Value, ApiError> {
        let route = routes::rotation(tenant, name);
        self.change(Method::POST, &route, Some(&json!({ "overlap_s": overlap_s }))).await
    }

    /// Issues a temporary token for the caller's key.
    pub async fn issue_token(&self, ttl_s: Option<u64>) -> Result<Value, ApiError> {
        let ttl = ttl_s.map(|ttl| format!("?ttl={ttl}")).unwrap_or_default();
        self.change(Method::POST, &format!("{}{ttl}", routes::TOKENS), None).await
    }

    /// Revokes a key.
    pub async fn revoke_key(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &routes::key(tenant, name), None).await.map(drop)
    }
}
