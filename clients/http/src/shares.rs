//! Shares, imports and links between tenants.

use hay_api as api;
use hay_common::ids::ShareId;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Creates a share. The response contains its secret reference.
    pub async fn create_share(
        &self,
        request: &api::CreateShareRequest,
    ) -> Result<api::CreatedShare, ApiError> {
        self.mutate_with(Method::POST, routes::SHARES, request).await
    }

    /// Returns the page of a tenant's shares after the ID `after`. An empty `tenant` means the caller's.
    pub async fn shares(&self, tenant: &str, after: &str) -> Result<api::SharePage, ApiError> {
        let (tenant, after) = (encode_query(tenant), encode_query(after));
        self.json(Method::GET, &format!("{}?after={after}&tenant={tenant}", routes::SHARES)).await
    }

    /// Revokes a share. An empty `tenant` means the caller's.
    pub async fn revoke_share(&self, tenant: &str, id: ShareId) -> Result<(), ApiError> {
        self.delete(&format!("{}/{id}?tenant={}", routes::SHARES, encode_query(tenant))).await
    }

    /// Creates a link into another tenant's tree.
    pub async fn create_link(&self, request: &api::CreateLinkRequest) -> Result<api::Link, ApiError> {
        self.mutate_with(Method::POST, routes::SYMLINKS, request).await
    }

    /// Imports another tenant's share. If a request times out, the retry resumes the import.
    pub async fn import(&self, request: &api::ImportRequest) -> Result<api::ImportResult, ApiError> {
        self.mutate_with(Method::POST, routes::IMPORTS, request).await
    }
}
