//! Shared namespaces.

use hay_api as api;
use http::Method;
use serde::de::IgnoredAny;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

impl Client {
    /// Returns the page of shared namespaces after the name `after`.
    pub async fn namespaces(&self, after: &str) -> Result<api::NamespacePage, ApiError> {
        self.json(Method::GET, &format!("{}?after={}", routes::NAMESPACES, encode_query(after))).await
    }

    /// Returns a shared namespace and its members.
    pub async fn namespace(&self, name: &str) -> Result<api::Namespace, ApiError> {
        self.json(Method::GET, &routes::namespace(name)).await
    }

    /// Creates a shared namespace.
    pub async fn create_namespace(
        &self,
        request: &api::CreateNamespaceRequest,
    ) -> Result<api::Namespace, ApiError> {
        self.mutate_with(Method::POST, routes::NAMESPACES, request).await
    }

    /// Deletes a shared namespace and its contents.
    pub async fn delete_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.delete(&routes::namespace(name)).await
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
        self.mutate_with(Method::POST, &routes::in_namespace(name, "members"), &request).await
    }

    /// Removes a member from a shared namespace.
    pub async fn remove_namespace_member(&self, name: &str, tenant: &str) -> Result<(), ApiError> {
        self.delete(&format!("{}?member={}", routes::in_namespace(name, "members"), encode_query(tenant)))
            .await
    }

    /// Accepts an invitation to a shared namespace for the caller's tenant.
    pub async fn join_namespace(&self, name: &str) -> Result<api::Namespace, ApiError> {
        self.mutate(Method::POST, &routes::in_namespace(name, "join")).await
    }

    /// Leaves a shared namespace, or declines an invitation to it.
    pub async fn leave_namespace(&self, name: &str) -> Result<(), ApiError> {
        self.mutate::<IgnoredAny>(Method::POST, &routes::in_namespace(name, "leave")).await.map(drop)
    }

    /// Replaces a shared namespace's quota.
    pub async fn set_namespace_quota(
        &self,
        name: &str,
        quota: &api::SetQuotaRequest,
    ) -> Result<api::Namespace, ApiError> {
        self.mutate_with(Method::PUT, &routes::in_namespace(name, "quota"), quota).await
    }
}
