//! Shares, imports and links between tenants.

use hay_api as api;
use hay_common::ids::ShareId;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Creates a share. The response contains its secret reference.
    pub async fn create_share(
        &self,
        request: &api::CreateShareRequest,
    ) -> Result<api::CreatedShare, ApiError> {
        self.mutate(route(&api::CREATE_SHARE).json(request)).await
    }

    /// Returns the page of a tenant's shares after the ID `after`. An empty `tenant` means the caller's.
    pub async fn shares(&self, tenant: &str, after: &str) -> Result<api::SharePage, ApiError> {
        self.call(route(&api::LIST_SHARES).query("after", after).query("tenant", tenant)).await
    }

    /// Revokes a share. An empty `tenant` means the caller's.
    pub async fn revoke_share(&self, tenant: &str, id: ShareId) -> Result<(), ApiError> {
        self.mutate(route(&api::REVOKE_SHARE).at(id).query("tenant", tenant)).await
    }

    /// Creates a link into another tenant's tree.
    pub async fn create_link(&self, request: &api::CreateLinkRequest) -> Result<api::Link, ApiError> {
        self.mutate(route(&api::CREATE_LINK).json(request)).await
    }

    /// Imports another tenant's share. If a request times out, the retry resumes the import.
    pub async fn import(&self, request: &api::ImportRequest) -> Result<api::ImportResult, ApiError> {
        self.mutate(route(&api::IMPORT_SHARE).json(request)).await
    }
}
