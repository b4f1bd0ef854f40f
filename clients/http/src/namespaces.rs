//! Shared namespaces.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the page of shared namespaces after the name `after`.
    pub async fn namespaces(&self, after: &str) -> Result<api::NamespacePage, ApiError> {
        self.call(route(&api::LIST_NAMESPACES).query("after", after)).await
    }

    /// Returns a shared namespace and its members.
    pub async fn namespace(&self, name: &str) -> Result<api::Namespace, ApiError> {
        self.call(route(&api::GET_NAMESPACE).at(name)).await
    }

    /// Creates a shared namespace.
    pub async fn create_namespace(
        &self,
        request: &api::CreateNamespaceRequest,
    ) -> Result<api::Namespace, ApiError> {
        self.mutate(route(&api::CREATE_NAMESPACE).json(request)).await
    }

    /// Deletes a shared namespace and its contents.
    pub async fn delete_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::DELETE_NAMESPACE).at(name).expecting()).await
    }

    /// Invites a tenant, or changes a member's permission.
    pub async fn add_namespace_member(
        &self,
        name: &str,
        tenant: &str,
        permission: Option<&str>,
    ) -> Result<api::Namespace, ApiError> {
        let request = api::AddNamespaceMemberRequest {
            tenant: tenant.to_owned(),
            permission: permission.map(str::to_owned),
        };
        self.mutate(route(&api::ADD_NAMESPACE_MEMBER).at(name).json(&request)).await
    }

    /// Removes a member from a shared namespace.
    pub async fn remove_namespace_member(&self, name: &str, tenant: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::REMOVE_NAMESPACE_MEMBER).at(name).query("member", tenant)).await
    }

    /// Accepts an invitation to a shared namespace for the caller's tenant.
    pub async fn join_namespace(&self, name: &str) -> Result<api::Namespace, ApiError> {
        self.mutate(route(&api::JOIN_NAMESPACE).at(name)).await
    }

    /// Leaves a shared namespace, or declines an invitation to it.
    pub async fn leave_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::LEAVE_NAMESPACE).at(name)).await
    }

    /// Replaces a shared namespace's quota.
    pub async fn set_namespace_quota(
        &self,
        name: &str,
        quota: &api::SetQuotaRequest,
    ) -> Result<api::Namespace, ApiError> {
        self.mutate(route(&api::SET_NAMESPACE_QUOTA).at(name).json(quota)).await
    }
}
