//! The users and groups of a tenant.

use http::Method;
use serde_json::{Value, json};

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::encode_query;

/// Some of a tenant's people.
#[derive(Debug, Clone, Copy)]
pub enum People<'p> {
    /// All users.
    Users,
    /// All groups.
    Groups,
    /// Who is in a group itself.
    MembersOf(&'p str),
}

fn of(route: &str, tenant: &str) -> String {
    format!("{route}?tenant={}", encode_query(tenant))
}

impl Client {
    /// A page of users, groups or members, after `next` of the page before.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn people(&self, which: People<'_>, tenant: &str, after: &str) -> Result<Value, ApiError> {
        let route = match which {
            People::Users => routes::USERS.to_owned(),
            People::Groups => routes::GROUPS.to_owned(),
            People::MembersOf(group) => routes::members_of(group),
        };
        self.json(Method::GET, &format!("{}&after={}", of(&route, tenant), encode_query(after))).await
    }

    /// Makes a user.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_user(&self, tenant: &str, name: &str, role: &str) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "name": name, "role": role });
        self.change(Method::POST, routes::USERS, Some(&wanted)).await
    }

    /// Says what a user is to the tenant.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn set_role(&self, tenant: &str, name: &str, role: &str) -> Result<(), ApiError> {
        let route = of(&routes::user(name), tenant);
        self.change(Method::PUT, &route, Some(&json!({ "role": role }))).await.map(drop)
    }

    /// What issuers of tokens call a user.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn identities(&self, tenant: &str, user: &str) -> Result<Value, ApiError> {
        self.json(Method::GET, &of(&routes::identities(user), tenant)).await
    }

    /// Says what an issuer of tokens calls a user.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn add_identity(
        &self,
        (tenant, user): (&str, &str),
        (issuer, subject): (&str, &str),
    ) -> Result<Value, ApiError> {
        let wanted = json!({ "issuer": issuer, "subject": subject });
        self.change(Method::POST, &of(&routes::identities(user), tenant), Some(&wanted)).await
    }

    /// Takes that back.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn remove_identity(
        &self,
        (tenant, user): (&str, &str),
        (issuer, subject): (&str, &str),
    ) -> Result<(), ApiError> {
        let route = of(&routes::identities(user), tenant);
        let route = format!("{route}&issuer={}&subject={}", encode_query(issuer), encode_query(subject));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }

    /// Makes a group.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn create_group(&self, tenant: &str, name: &str) -> Result<Value, ApiError> {
        let wanted = json!({ "tenant": tenant, "name": name });
        self.change(Method::POST, routes::GROUPS, Some(&wanted)).await
    }

    /// Removes a user with all his keys.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn delete_user(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &of(&routes::user(name), tenant), None).await.map(drop)
    }

    /// Removes a group.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn delete_group(&self, tenant: &str, name: &str) -> Result<(), ApiError> {
        self.change(Method::DELETE, &of(&routes::group(name), tenant), None).await.map(drop)
    }

    /// Puts somebody into a group.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn add_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = of(&routes::members_of(group), tenant);
        self.change(Method::POST, &route, Some(&json!({ "member": member }))).await.map(drop)
    }

    /// Takes somebody out of a group.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn remove_member(&self, tenant: &str, group: &str, member: &str) -> Result<(), ApiError> {
        let route = format!("{}&member={}", of(&routes::members_of(group), tenant), encode_query(member));
        self.change(Method::DELETE, &route, None).await.map(drop)
    }
}
