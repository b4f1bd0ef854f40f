//! Administration of tenants and keys. A tenant is specified by its name or ID.

use hay_api as api;
use hay_common::ids::TenantId;
use http::Method;
use serde::de::IgnoredAny;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

const POLICY_KEYS: &str = "/api/nfs/policy-keys";

impl Client {
    /// Returns the page of tenants after the name `after`.
    pub async fn tenants(&self, after: &str) -> Result<api::TenantPage, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::TENANTS, encode_query(after))).await
    }

    /// Lists the deleted tenants whose data is still being removed.
    pub async fn deleted_tenants(&self) -> Result<api::TenantPage, ApiError> {
        self.json(Method::GET, &format!("{}?deleted=true", routes::TENANTS)).await
    }

    /// Creates a tenant.
    pub async fn create_tenant(&self, name: &str) -> Result<api::Tenant, ApiError> {
        self.mutate_with(Method::POST, routes::TENANTS, &api::CreateTenantRequest { name: name.to_owned() })
            .await
    }

    /// Checks that a tenant can be deleted, and returns it.
    pub async fn delete_tenant_dry_run(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.json(Method::DELETE, &format!("{}?dry_run=true", routes::tenant(tenant))).await
    }

    /// Deletes a tenant. Takes its ID, because the name may have been reused.
    pub async fn delete_tenant(&self, id: TenantId) -> Result<(), ApiError> {
        self.delete(&routes::tenant(&id.to_string())).await
    }

    /// Returns one tenant.
    pub async fn tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.json(Method::GET, &routes::tenant(tenant)).await
    }

    /// Suspends a tenant, so that its keys are rejected.
    pub async fn suspend_tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.mutate(Method::POST, &routes::tenant_action(tenant, "suspend")).await
    }

    /// Resumes a suspended tenant.
    pub async fn resume_tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.mutate(Method::POST, &routes::tenant_action(tenant, "resume")).await
    }

    /// Renames a tenant.
    pub async fn rename_tenant(&self, tenant: &str, new_name: &str) -> Result<api::Tenant, ApiError> {
        let request = api::RenameTenantRequest { name: new_name.to_owned() };
        self.mutate_with(Method::POST, &routes::tenant_action(tenant, "rename"), &request).await
    }

    /// Replaces a tenant's quota.
    pub async fn set_quota(
        &self,
        tenant: &str,
        quota: &api::SetQuotaRequest,
    ) -> Result<api::Tenant, ApiError> {
        self.mutate_with(Method::PUT, &routes::quota(tenant), quota).await
    }

    /// Sets how a tenant's quota counts bytes. Repeating an interrupted call continues it.
    pub async fn set_quota_count(
        &self,
        tenant: &str,
        count: api::QuotaCount,
    ) -> Result<api::Tenant, ApiError> {
        let route = format!("{}/count", routes::quota(tenant));
        self.mutate_with(Method::PUT, &route, &api::SetQuotaCountRequest { count }).await
    }

    /// Returns a tenant's rate limits.
    pub async fn rate_limits(&self, tenant: &str) -> Result<api::RateLimits, ApiError> {
        self.json(Method::GET, &routes::rate_limits(tenant)).await
    }

    /// Replaces a tenant's rate limits. Each gateway enforces them on its own.
    pub async fn set_rate_limits(
        &self,
        tenant: &str,
        limits: &api::SetRateLimitsRequest,
    ) -> Result<api::RateLimits, ApiError> {
        self.mutate_with(Method::PUT, &routes::rate_limits(tenant), limits).await
    }

    /// Returns the page of a tenant's keys after the name `after`.
    pub async fn keys(&self, tenant: &str, after: &str) -> Result<api::KeyPage, ApiError> {
        let route = format!("{}?tenant={}&after={}", routes::KEYS, encode_query(tenant), encode_query(after));
        self.json(Method::GET, &route).await
    }

    /// Disables a key, or enables it again.
    pub async fn set_key_disabled(
        &self,
        tenant: &str,
        name: &str,
        is_disabled: bool,
    ) -> Result<(), ApiError> {
        let action = if is_disabled { "disable" } else { "enable" };
        let route =
            format!("{}/{}/{action}?tenant={}", routes::KEYS, encode_query(name), encode_query(tenant));
        self.mutate::<IgnoredAny>(Method::POST, &route).await.map(drop)
    }

    /// Creates a key. The response contains its token.
    pub async fn create_key(&self, request: &api::CreateKeyRequest) -> Result<api::CreatedKey, ApiError> {
        self.mutate_with(Method::POST, routes::KEYS, request).await
    }

    /// Creates a key with an existing S3 access key ID and secret.
    pub async fn import_key(&self, request: &api::ImportKeyRequest) -> Result<api::ImportedKey, ApiError> {
        self.mutate_with(Method::POST, routes::IMPORTED_KEYS, request).await
    }

    /// Like [`Client::create_key`]. With a policy, the key signs only the S3 requests that it allows.
    pub async fn create_key_with_policy(
        &self,
        key: &api::CreateKeyRequest,
        policy: Option<&str>,
    ) -> Result<api::CreatedKey, ApiError> {
        let Some(policy) = policy else { return self.create_key(key).await };
        let request = api::CreateKeyWithPolicyRequest { key: key.clone(), policy: policy.to_owned() };
        self.mutate_with(Method::POST, POLICY_KEYS, &request).await
    }

    /// Like [`Client::import_key`]. With a policy, the key signs only the S3 requests that it allows.
    pub async fn import_key_with_policy(
        &self,
        key: &api::ImportKeyRequest,
        policy: Option<&str>,
    ) -> Result<api::ImportedKey, ApiError> {
        let Some(policy) = policy else { return self.import_key(key).await };
        let request = api::ImportKeyWithPolicyRequest { key: key.clone(), policy: policy.to_owned() };
        self.mutate_with(Method::POST, &format!("{POLICY_KEYS}/import"), &request).await
    }

    /// Returns the policy that narrows a key's access.
    pub async fn key_policy(&self, tenant: &str, name: &str) -> Result<api::KeyPolicy, ApiError> {
        let route = format!("{}/{}/policy?tenant={}", routes::KEYS, encode_query(name), encode_query(tenant));
        self.json(Method::GET, &route).await
    }

    /// Tells whether a key has been imported, and with this secret. Changes nothing.
    pub async fn check_import(&self, request: &api::ImportKeyRequest) -> Result<api::ImportCheck, ApiError> {
        self.mutate_with(Method::POST, routes::IMPORT_CHECK, request).await
    }

    /// Replaces an imported key's secret, which ends its sessions and presigned URLs.
    pub async fn replace_secret(&self, request: &api::ReplaceSecretRequest) -> Result<(), ApiError> {
        self.mutate_with(Method::POST, routes::SECRET_REPLACEMENT, request).await
    }

    /// Gives a key a new secret, returned in the response. Older secrets stay valid for `overlap_s` seconds.
    pub async fn rotate_key(
        &self,
        tenant: &str,
        name: &str,
        overlap_s: Option<u64>,
    ) -> Result<api::RotatedKey, ApiError> {
        self.mutate_with(Method::POST, &routes::rotation(tenant, name), &api::RotateKeyRequest { overlap_s })
            .await
    }

    /// Issues a temporary token for the caller's key.
    pub async fn issue_token(&self, ttl_s: Option<u64>) -> Result<api::IssuedToken, ApiError> {
        let ttl = ttl_s.map(|ttl| format!("?ttl={ttl}")).unwrap_or_default();
        self.mutate(Method::POST, &format!("{}{ttl}", routes::TOKENS)).await
    }

    /// Revokes a key.
    pub async fn revoke_key(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.delete(&routes::key(tenant, name)).await
    }
}
