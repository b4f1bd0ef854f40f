//! Grants, revokes and checks permissions.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

/// The recipient of a grant.
#[derive(Debug, Clone, Copy)]
pub struct Grantee<'a> {
    /// A tenant, `user:NAME`, `group:NAME` or `everybody`.
    pub to: &'a str,
    /// The ID of a single key, user or group of that tenant.
    pub principal: Option<&'a str>,
}

impl Grantee<'_> {
    fn query(&self) -> String {
        let principal =
            self.principal.map(|id| format!("&principal={}", encode_query(id))).unwrap_or_default();
        format!("&to={}{principal}", encode_query(self.to))
    }
}

impl Client {
    /// Grants `viewer`, `editor` or `owner` on a path. `expires_at` is a date or an RFC 3339 timestamp.
    pub async fn grant(
        &self,
        path: &RemotePath,
        grantee: Grantee<'_>,
        permission: &str,
        expires_at: Option<&str>,
    ) -> Result<api::CreatedGrant, ApiError> {
        let request = api::GrantRequest {
            path: path.absolute(),
            permission: permission.to_owned(),
            to: grantee.to.to_owned(),
            principal: grantee.principal.map(str::to_owned),
            expires_at: expires_at.map(str::to_owned),
            include_earlier: false,
        };
        self.create_grant(&request).await
    }

    /// Like [`Client::grant`], with all options.
    pub async fn create_grant(&self, request: &api::GrantRequest) -> Result<api::CreatedGrant, ApiError> {
        self.mutate_with(Method::POST, routes::PERMISSIONS, request).await
    }

    /// Revokes one permission, or with `None` all that the grantee has on the path.
    pub async fn revoke(
        &self,
        path: &RemotePath,
        grantee: Grantee<'_>,
        permission: Option<&str>,
    ) -> Result<(), ApiError> {
        let permission = permission.map(|name| format!("&permission={name}")).unwrap_or_default();
        let path = encode_query(&path.absolute());
        self.delete(&format!("{}?path={path}{}{permission}", routes::PERMISSIONS, grantee.query())).await
    }

    /// Checks whether `grantee`, or by default the caller, has a permission.
    pub async fn check_permission(
        &self,
        path: &RemotePath,
        permission: &str,
        grantee: Option<Grantee<'_>>,
    ) -> Result<api::PermissionCheck, ApiError> {
        let grantee = grantee.map(|grantee| grantee.query()).unwrap_or_default();
        let path = encode_query(&path.absolute());
        let route = format!("{}/check?path={path}&permission={permission}{grantee}", routes::PERMISSIONS);
        self.json(Method::GET, &route).await
    }

    /// Lists the grants on a path and its parent directories. Without a path, returns a page of all grants.
    pub async fn permissions(
        &self,
        path: Option<&RemotePath>,
        after: &str,
    ) -> Result<api::GrantPage, ApiError> {
        let query = match path {
            Some(path) => format!("path={}", encode_query(&path.absolute())),
            None => format!("after={}", encode_query(after)),
        };
        self.json(Method::GET, &format!("{}?{query}", routes::PERMISSIONS)).await
    }

    /// Returns the S3 settings for all tenants.
    pub async fn s3_settings(&self) -> Result<api::S3Settings, ApiError> {
        self.json(Method::GET, routes::S3_SETTINGS).await
    }

    /// Changes the S3 settings for all tenants.
    pub async fn set_s3_settings(
        &self,
        change: &api::SetS3SettingsRequest,
    ) -> Result<api::S3Settings, ApiError> {
        self.mutate_with(Method::PUT, routes::S3_SETTINGS, change).await
    }
}
