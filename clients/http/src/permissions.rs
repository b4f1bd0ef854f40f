//! Grants, revokes and checks permissions.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

/// The recipient of a grant.
#[derive(Debug, Clone, Copy)]
pub struct Grantee<'a> {
    /// A tenant, `user:NAME`, `group:NAME` or `everybody`.
    pub to: &'a str,
    /// The ID of a single key, user or group of that tenant.
    pub principal: Option<&'a str>,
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
        self.mutate(route(&api::GRANT_PERMISSION).json(request)).await
    }

    /// Revokes one permission, or with `None` all that the grantee has on the path.
    pub async fn revoke(
        &self,
        path: &RemotePath,
        grantee: Grantee<'_>,
        permission: Option<&str>,
    ) -> Result<(), ApiError> {
        let grants = route(&api::REVOKE_PERMISSION).query("path", path.absolute()).query("to", grantee.to);
        self.mutate(grants.optional("principal", grantee.principal).optional("permission", permission)).await
    }

    /// Checks whether `grantee`, or by default the caller, has a permission.
    pub async fn check_permission(
        &self,
        path: &RemotePath,
        permission: &str,
        grantee: Option<Grantee<'_>>,
    ) -> Result<api::PermissionCheck, ApiError> {
        let route = route(&api::CHECK_PERMISSION)
            .query("path", path.absolute())
            .query("permission", permission)
            .optional("to", grantee.map(|grantee| grantee.to))
            .optional("principal", grantee.and_then(|grantee| grantee.principal));
        self.call(route).await
    }

    /// Lists the grants on a path and its parent directories. Without a path, returns a page of all grants.
    pub async fn permissions(
        &self,
        path: Option<&RemotePath>,
        after: &str,
    ) -> Result<api::GrantPage, ApiError> {
        let grants = route(&api::LIST_PERMISSIONS);
        match path {
            Some(path) => self.call(grants.query("path", path.absolute())).await,
            None => self.call(grants.query("after", after)).await,
        }
    }

    /// Returns the S3 settings for all tenants.
    pub async fn s3_settings(&self) -> Result<api::S3Settings, ApiError> {
        self.call(route(&api::GET_S3_SETTINGS)).await
    }

    /// Changes the S3 settings for all tenants.
    pub async fn set_s3_settings(
        &self,
        change: &api::SetS3SettingsRequest,
    ) -> Result<api::S3Settings, ApiError> {
        self.mutate(route(&api::SET_S3_SETTINGS).json(change)).await
    }
}
