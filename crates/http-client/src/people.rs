//! The users and groups of a tenant.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

/// Selects which principals of a tenant to list.
#[derive(Debug, Clone, Copy)]
pub enum People<'p> {
    /// All users.
    Users,
    /// All groups.
    Groups,
    /// The direct members of the named group.
    MembersOf(&'p str),
}

fn of(route: &str, tenant: &str) -> String {
    format!("{route}?tenant={}", encode_query(tenant))
}

impl Client {
    /// Returns a page of users, groups or members. `after` is the previous page's `next`.
    pub async fn people(&self, which: People<'_>, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let route = match which {
            People::Users => routes::USERS.to_owned(),
            People::Groups => routes::GROUPS.to_owned(),
            People::MembersOf(group) => routes::members_of(group),
        };
        self.json(Method::GET, &format!("{}&after={}", of(&route, tenant), encode_query(after))).await
    }

    /// Creates a user.
    pub async fn create_user(&self, tenant: &str, name: &str, role: &str) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "name": name, "role": role });
        self.change(Method::POST, routes::USERS, Some(&wanted)).await
    }

    /// Sets a user's role.
    pub async fn set_role(&self, tenant: &str, name: &str, role: &str) -> Result<(), ApiError> {
        let route = of(&routes::user(name), tenant);
        self.change(Method::PUT, &route, Some(&json!({ "role": role }))).await.map(drop)
    }

    /// Lists a user's OpenID Connect identities.
    pub async fn identities(&self, tenant: &str, user: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &of(&routes::identities(user), tenant)).await
    }

    /// Maps an OpenID Connect identity to a user.
    pub async fn add_identity(
        &self,
        (tenant, user): (&str, &str),
        (issuer, subject): (&str, &str),
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "issuer": issuer, "subject": subject });
        self.change(Method::POST, &of(&routes::identities(user), tenant), Some(&wanted)).await
    }

    /// Removes an OpenID Connect identity from a user.
    pub async fn remove_identity(
        &self,
        (tenant, user): (&str, &str),
        (issuer, subject): (&str, &str),
    ) -> Result<(), ApiError> {
        let route = of(&routes::identities(user), tenant);
        let route = format!("{route}&issuer={}&subject={}", encode_query(issuer), encode_query(subject));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Creates a group.
    pub async fn create_group(&self, tenant: &str, name: &str) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "name": name });
        self.change(Method::POST, routes::GROUPS, Some(&wanted)).await
    }

    /// Deletes a user and revokes the user's keys.
    pub async fn delete_user(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &of(&routes::user(name), tenant), None).await.map(drop)
    }

    /// Deletes a group.
    pub async fn delete_group(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &of(&routes::group(name), tenant), None).await.map(drop)
    }

    /// Adds a member, `user:NAME` or `group:NAME`, to a group.
    pub async fn add_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = of(&routes::members_of(group), tenant);
        self.change(Method::POST, &route, Some(&json!({ "member": member }))).await.map(drop)
    }

    /// Removes a member from a group.
    pub async fn remove_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = format!("{}&member={}", of(&routes::members_of(group), tenant), encode_query(member));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }
}
