//! The users and groups of a tenant.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Returns the identity that the token authenticates.
    pub async fn whoami(&self) -> Result<api::Whoami, ApiError> {
        self.call(route(&api::WHOAMI)).await
    }

    /// Returns a page of a tenant's users. `after` is the previous page's `next`, or empty.
    pub async fn users(&self, tenant: &str, after: &str) -> Result<api::UserPage, ApiError> {
        self.call(route(&api::LIST_USERS).query("tenant", tenant).query("after", after)).await
    }

    /// Disables a user, or enables it again.
    pub async fn set_user_disabled(
        &self,
        tenant: &str,
        name: &str,
        is_disabled: bool,
    ) -> Result<(), ApiError> {
        let endpoint = if is_disabled { &api::DISABLE_USER } else { &api::ENABLE_USER };
        self.mutate(route(endpoint).at(name).query("tenant", tenant)).await
    }

    /// Creates a user.
    pub async fn create_user(
        &self,
        tenant: &str,
        name: &str,
        role: api::Role,
    ) -> Result<api::User, ApiError> {
        let request = api::CreateUserRequest { tenant: Some(tenant.to_owned()), name: name.to_owned(), role };
        self.mutate(route(&api::CREATE_USER).json(&request)).await
    }

    /// Sets a user's role.
    pub async fn set_role(&self, tenant: &str, name: &str, role: api::Role) -> Result<(), ApiError> {
        let request = api::SetRoleRequest { role };
        self.mutate(route(&api::SET_ROLE).at(name).query("tenant", tenant).json(&request)).await
    }

    /// Deletes a user and revokes the user's keys.
    pub async fn delete_user(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::DELETE_USER).at(name).query("tenant", tenant)).await
    }

    /// Lists a user's OpenID Connect identities.
    pub async fn identities(&self, tenant: &str, user: &str) -> Result<api::IdentityList, ApiError> {
        self.call(route(&api::LIST_IDENTITIES).at(user).query("tenant", tenant)).await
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
        self.mutate(route(&api::ADD_IDENTITY).at(user).query("tenant", tenant).json(&request)).await
    }

    /// Removes an OpenID Connect identity from a user.
    pub async fn remove_identity(
        &self,
        tenant: &str,
        user: &str,
        issuer: &str,
        subject: &str,
    ) -> Result<(), ApiError> {
        let route = route(&api::REMOVE_IDENTITY).at(user).query("tenant", tenant).query("issuer", issuer);
        self.mutate(route.query("subject", subject)).await
    }

    /// Returns a page of a tenant's groups. `after` is the previous page's `next`, or empty.
    pub async fn groups(&self, tenant: &str, after: &str) -> Result<api::GroupPage, ApiError> {
        self.call(route(&api::LIST_GROUPS).query("tenant", tenant).query("after", after)).await
    }

    /// Creates a group.
    pub async fn create_group(&self, tenant: &str, name: &str) -> Result<api::Group, ApiError> {
        let request = api::CreateGroupRequest { tenant: Some(tenant.to_owned()), name: name.to_owned() };
        self.mutate(route(&api::CREATE_GROUP).json(&request)).await
    }

    /// Deletes a group.
    pub async fn delete_group(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.mutate(route(&api::DELETE_GROUP).at(name).query("tenant", tenant)).await
    }

    /// Returns a page of a group's direct members. `after` is the previous page's `next`, or empty.
    pub async fn group_members(
        &self,
        tenant: &str,
        group: &str,
        after: &str,
    ) -> Result<api::GroupMemberPage, ApiError> {
        self.call(route(&api::LIST_MEMBERS).at(group).query("tenant", tenant).query("after", after)).await
    }

    /// Adds a member, `user:NAME` or `group:NAME`, to a group.
    pub async fn add_group_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let request = api::AddGroupMemberRequest { member: member.to_owned() };
        self.mutate(route(&api::ADD_MEMBER).at(group).query("tenant", tenant).json(&request)).await
    }

    /// Removes a member from a group.
    pub async fn remove_group_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = route(&api::REMOVE_MEMBER).at(group).query("tenant", tenant).query("member", member);
        self.mutate(route).await
    }
}
