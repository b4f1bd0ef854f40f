//! The users and groups of a tenant.

use hay_api as api;
use http::Method;
use serde::de::IgnoredAny;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

fn in_tenant(route: &str, tenant: &str) -> String {
    format!("{route}?tenant={}", encode_query(tenant))
}

fn page(route: &str, tenant: &str, after: &str) -> String {
    format!("{}&after={}", in_tenant(route, tenant), encode_query(after))
}

impl Client {
    /// Returns the identity that the token authenticates.
    pub async fn whoami(&self) -> Result<api::Whoami, ApiError> {
        self.json(Method::GET, routes::WHOAMI).await
    }

    /// Returns a page of a tenant's users. `after` is the previous page's `next`, or empty.
    pub async fn users(&self, tenant: &str, after: &str) -> Result<api::UserPage, ApiError> {
        self.json(Method::GET, &page(routes::USERS, tenant, after)).await
    }

    /// Disables a user, or enables it again.
    pub async fn set_user_disabled(
        &self,
        tenant: &str,
        name: &str,
        is_disabled: bool,
    ) -> Result<(), ApiError> {
        let route = format!("{}/{}", routes::user(name), if is_disabled { "disable" } else { "enable" });
        self.mutate::<IgnoredAny>(Method::POST, &in_tenant(&route, tenant)).await.map(drop)
    }

    /// Creates a user.
    pub async fn create_user(
        &self,
        tenant: &str,
        name: &str,
        role: api::Role,
    ) -> Result<api::User, ApiError> {
        let request = api::CreateUserRequest { tenant: Some(tenant.to_owned()), name: name.to_owned(), role };
        self.mutate_with(Method::POST, routes::USERS, &request).await
    }

    /// Sets a user's role.
    pub async fn set_role(&self, tenant: &str, name: &str, role: api::Role) -> Result<(), ApiError> {
        let route = in_tenant(&routes::user(name), tenant);
        self.mutate_with::<IgnoredAny>(Method::PUT, &route, &api::SetRoleRequest { role }).await.map(drop)
    }

    /// Deletes a user and revokes the user's keys.
    pub async fn delete_user(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.delete(&in_tenant(&routes::user(name), tenant)).await
    }

    /// Lists a user's OpenID Connect identities.
    pub async fn identities(&self, tenant: &str, user: &str) -> Result<api::IdentityList, ApiError> {
        self.json(Method::GET, &in_tenant(&routes::identities(user), tenant)).await
    }

    /// Maps an OpenID Connect identity to a user.
    pub async fn add_identity(
        &self,
        tenant: &str,
        user: &str,
        issuer: &str,
        subject: &str,
    ) -> Result<api::Identity, ApiError> {
        let request = api::AddIdentityRequest { issuer: issuer.to_owned(), subject: subject.to_owned() };
        self.mutate_with(Method::POST, &in_tenant(&routes::identities(user), tenant), &request).await
    }

    /// Removes an OpenID Connect identity from a user.
    pub async fn remove_identity(
        &self,
        tenant: &str,
        user: &str,
        issuer: &str,
        subject: &str,
    ) -> Result<(), ApiError> {
        let route = in_tenant(&routes::identities(user), tenant);
        self.delete(&format!("{route}&issuer={}&subject={}", encode_query(issuer), encode_query(subject)))
            .await
    }

    /// Returns a page of a tenant's groups. `after` is the previous page's `next`, or empty.
    pub async fn groups(&self, tenant: &str, after: &str) -> Result<api::GroupPage, ApiError> {
        self.json(Method::GET, &page(routes::GROUPS, tenant, after)).await
    }

    /// Creates a group.
    pub async fn create_group(&self, tenant: &str, name: &str) -> Result<api::Group, ApiError> {
        let request = api::CreateGroupRequest { tenant: Some(tenant.to_owned()), name: name.to_owned() };
        self.mutate_with(Method::POST, routes::GROUPS, &request).await
    }

    /// Deletes a group.
    pub async fn delete_group(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.delete(&in_tenant(&routes::group(name), tenant)).await
    }

    /// Returns a page of a group's direct members. `after` is the previous page's `next`, or empty.
    pub async fn group_members(
        &self,
        tenant: &str,
        group: &str,
        after: &str,
    ) -> Result<api::GroupMemberPage, ApiError> {
        self.json(Method::GET, &page(&routes::group_members(group), tenant, after)).await
    }

    /// Adds a member, `user:NAME` or `group:NAME`, to a group.
    pub async fn add_group_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = in_tenant(&routes::group_members(group), tenant);
        let request = api::AddGroupMemberRequest { member: member.to_owned() };
        self.mutate_with::<IgnoredAny>(Method::POST, &route, &request).await.map(drop)
    }

    /// Removes a member from a group.
    pub async fn remove_group_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = in_tenant(&routes::group_members(group), tenant);
        self.delete(&format!("{route}&member={}", encode_query(member))).await
    }
}
