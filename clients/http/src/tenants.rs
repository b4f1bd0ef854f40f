//! Administration of tenants and keys. A tenant is specified by its name or ID.

use hay_api as api;
use hay_common::ids::TenantId;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the page of tenants after the name `after`.
    pub async fn tenants(&self, after: &str) -> Result<api::TenantPage, ApiError> {
        self.call(route(&api::LIST_TENANTS).query("after", after)).await
    }

    /// Lists the deleted tenants whose data is still being removed.
    pub async fn deleted_tenants(&self) -> Result<api::TenantPage, ApiError> {
        self.call(route(&api::LIST_TENANTS).query("deleted", true)).await
    }

    /// Creates a tenant.
    pub async fn create_tenant(&self, name: &str) -> Result<api::Tenant, ApiError> {
        let route = route(&api::CREATE_TENANT).json(&api::CreateTenantRequest { name: name.to_owned() });
        self.mutate(route).await
    }

    /// Creates a tenant whose own keys create and manage other tenants.
    pub async fn create_provisioner(&self, name: &str) -> Result<api::Tenant, ApiError> {
        let request = api::CreateTenantRequest { name: name.to_owned() };
        self.mutate(route(&api::CREATE_PROVISIONER).json(&request)).await
    }

    /// Assigns a tenant to a provisioner, or to none.
    pub async fn set_provisioner(
        &self,
        tenant: &str,
        provisioner: Option<&str>,
    ) -> Result<api::Tenant, ApiError> {
        let request = api::SetProvisionerRequest { provisioner: provisioner.map(str::to_owned) };
        self.mutate(route(&api::SET_PROVISIONER).at(tenant).json(&request)).await
    }

    /// Checks that a tenant can be deleted, and returns it.
    pub async fn delete_tenant_dry_run(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.call(route(&api::DELETE_TENANT).at(tenant).query("dry_run", true).expecting()).await
    }

    /// Deletes a tenant. Takes its ID, because the name may have been reused.
    pub async fn delete_tenant(&self, id: TenantId) -> Result<(), ApiError> {
        self.mutate(route(&api::DELETE_TENANT).at(id).expecting()).await
    }

    /// Returns one tenant.
    pub async fn tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.call(route(&api::GET_TENANT).at(tenant)).await
    }

    /// Suspends a tenant, so that its keys are rejected.
    pub async fn suspend_tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.mutate(route(&api::SUSPEND_TENANT).at(tenant)).await
    }

    /// Resumes a suspended tenant.
    pub async fn resume_tenant(&self, tenant: &str) -> Result<api::Tenant, ApiError> {
        self.mutate(route(&api::RESUME_TENANT).at(tenant)).await
    }

    /// Renames a tenant.
    pub async fn rename_tenant(&self, tenant: &str, new_name: &str) -> Result<api::Tenant, ApiError> {
        let request = api::RenameTenantRequest { name: new_name.to_owned() };
        self.mutate(route(&api::RENAME_TENANT).at(tenant).json(&request)).await
    }

    /// Replaces a tenant's quota.
    pub async fn set_quota(
        &self,
        tenant: &str,
        quota: &api::SetQuotaRequest,
    ) -> Result<api::Tenant, ApiError> {
        self.mutate(route(&api::SET_QUOTA).at(tenant).json(quota)).await
    }

    /// Sets how a tenant's quota counts bytes. Repeating an interrupted call continues it.
    pub async fn set_quota_count(
        &self,
        tenant: &str,
        count: api::QuotaCount,
    ) -> Result<api::Tenant, ApiError> {
        self.mutate(route(&api::SET_QUOTA_COUNT).at(tenant).json(&api::SetQuotaCountRequest { count })).await
    }

    /// Returns a tenant's rate limits.
    pub async fn rate_limits(&self, tenant: &str) -> Result<api::RateLimits, ApiError> {
        self.call(route(&api::GET_RATE_LIMITS).at(tenant)).await
    }

    /// Replaces a tenant's rate limits. Each gateway enforces them on its own.
    pub async fn set_rate_limits(
        &self,
        tenant: &str,
        limits: &api::SetRateLimitsRequest,
    ) -> Result<api::RateLimits, ApiError> {
        self.mutate(route(&api::SET_RATE_LIMITS).at(tenant).json(limits)).await
    }

    /// Returns the page of a tenant's keys after the name `after`.
    pub async fn keys(&self, tenant: &str, after: &str) -> Result<api::KeyPage, ApiError> {
        self.call(route(&api::LIST_KEYS).query("tenant", tenant).query("after", after)).await
    }

    /// Disables a key, or enables it again.
    pub async fn set_key_disabled(
        &self,
        tenant: &str,
        name: &str,
        is_disabled: bool,
    ) -> Result<(), ApiError> {
        let endpoint = if is_disabled { &api::DISABLE_KEY } else { &api::ENABLE_KEY };
        self.mutate(route(endpoint).at(name).query("tenant", tenant)).await
    }

    /// Creates a key. The response contains its token.
    pub async fn create_key(&self, request: &api::CreateKeyRequest) -> Result<api::CreatedKey, ApiError> {
        self.mutate(route(&api::CREATE_KEY).json(request)).await
    }

    /// Creates a key with an existing S3 access key ID and secret.
    pub async fn import_key(&self, request: &api::ImportKeyRequest) -> Result<api::ImportedKey, ApiError> {
        self.mutate(route(&api::IMPORT_KEY).json(request)).await
    }

    /// Like [`Client::create_key`]. With a policy, the key signs only the S3 requests that it allows.
    pub async fn create_key_with_policy(
        &self,
        key: &api::CreateKeyRequest,
        policy: Option<&str>,
    ) -> Result<api::CreatedKey, ApiError> {
        let Some(policy) = policy else { return self.create_key(key).await };
        let request = api::CreateKeyWithPolicyRequest { key: key.clone(), policy: policy.to_owned() };
        self.mutate(route(&api::CREATE_KEY_WITH_POLICY).json(&request)).await
    }

    /// Like [`Client::import_key`]. With a policy, the key signs only the S3 requests that it allows.
    pub async fn import_key_with_policy(
        &self,
        key: &api::ImportKeyRequest,
        policy: Option<&str>,
    ) -> Result<api::ImportedKey, ApiError> {
        let Some(policy) = policy else { return self.import_key(key).await };
        let request = api::ImportKeyWithPolicyRequest { key: key.clone(), policy: policy.to_owned() };
        self.mutate(route(&api::IMPORT_KEY_WITH_POLICY).json(&request)).await
    }

    /// Returns the policy that narrows a key's access.
    pub async fn key_policy(&self, tenant: &str, name: &str) -> Result<api::KeyPolicy, ApiError> {
        self.call(route(&api::GET_KEY_POLICY).at(name).query("tenant", tenant)).await
    }

    /// Tells whether a key has been imported, and with this secret. Changes nothing.
    pub async fn check_import(&self, request: &api::ImportKeyRequest) -> Result<api::ImportCheck, ApiError> {
        self.mutate(route(&api::CHECK_IMPORT).json(request)).await
    }

    /// Replaces an imported key's secret, which ends its sessions and presigned URLs.
    pub async fn replace_secret(&self, request: &api::ReplaceSecretRequest) -> Result<(), ApiError> {
        self.mutate(route(&api::REPLACE_SECRET).json(request)).await
    }

    /// Gives a key a new secret, returned in the response. Older secrets stay valid for `overlap_s` seconds.
    pub async fn rotate_key(
        &self,
        tenant: &str,
        name: &str,
        overlap_s: Option<u64>,
    ) -> Result<api::RotatedKey, ApiError> {
        let request = api::RotateKeyRequest { overlap_s };
        self.mutate(route(&api::ROTATE_KEY).at(name).query("tenant", tenant).json(&request)).await
    }

    /// Issues a temporary token for the caller's key.
    pub async fn issue_token(&self, ttl_s: Option<u64>) -> Result<api::IssuedToken, ApiError> {
        self.mutate(route(&api::ISSUE_TOKEN).optional("ttl", ttl_s)).await
    }

    /// Revokes a key.
    pub async fn revoke_key(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::REVOKE_KEY).at(name).query("tenant", tenant)).await
    }
}
