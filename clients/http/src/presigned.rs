//! Presigned URLs and public links.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::remote::RemotePath;
use super::routes::{Route, route};

impl Client {
    /// Creates a presigned URL. Unlike the server's, the returned `url` is absolute.
    pub async fn presign(&self, request: &api::PresignRequest) -> Result<api::PresignedUrl, ApiError> {
        let created = self.mutate(route(&api::PRESIGN).json(request)).await?;
        Ok(api::PresignedUrl { url: format!("{}{}", self.server(), created.url), ..created })
    }

    /// Creates a bearer token that only reads or uploads at one path.
    pub async fn create_narrow_token(
        &self,
        request: &api::NarrowTokenRequest,
    ) -> Result<api::NarrowToken, ApiError> {
        self.mutate(route(&api::CREATE_NARROW_TOKEN).json(request)).await
    }

    /// Returns a page of the public links at, below or above `path`, or of all that concern the caller's tenant.
    /// `after` is empty for the first page.
    pub async fn public_links(
        &self,
        path: Option<&RemotePath>,
        after: &str,
    ) -> Result<api::PublicLinkPage, ApiError> {
        self.call(route(&api::LIST_PUBLIC_LINKS).query("path", absolute(path)).query("after", after)).await
    }

    /// Creates a public link. Unlike the server's, the returned `url` is absolute.
    pub async fn create_public_link(
        &self,
        request: &api::PublicLinkRequest,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        self.create_link_at(route(&api::CREATE_PUBLIC_LINK).json(request)).await
    }

    /// Like [`Client::create_public_link`], but the link passes to a directory that later takes its path.
    pub async fn create_public_link_by_name(
        &self,
        request: &api::PublicLinkRequest,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        self.create_link_at(route(&api::CREATE_PUBLIC_LINK).query("follow_name", true).json(request)).await
    }

    async fn create_link_at(
        &self,
        route: Route<(), api::CreatedPublicLink>,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        let created = self.mutate(route).await?;
        Ok(api::CreatedPublicLink { url: format!("{}{}", self.server(), created.url), ..created })
    }

    /// Resumes a suspended link that [`Client::public_links`] lists for `path`.
    pub async fn resume_public_link(&self, id: &str, path: Option<&RemotePath>) -> Result<(), ApiError> {
        self.mutate(route(&api::RESUME_PUBLIC_LINK).at(id).query("path", absolute(path))).await
    }

    /// Returns the link policy of the tree that has `path`.
    pub async fn link_policy(&self, path: &RemotePath) -> Result<api::LinkPolicy, ApiError> {
        self.call(route(&api::GET_LINK_POLICY).query("path", path.absolute())).await
    }

    /// Changes the link policy of the tree with this root. Existing links obey it at once.
    pub async fn set_link_policy(
        &self,
        root: &RemotePath,
        change: &api::LinkPolicyChange,
    ) -> Result<api::LinkPolicy, ApiError> {
        self.mutate(route(&api::SET_LINK_POLICY).query("path", root.absolute()).json(change)).await
    }

    /// Revokes a link that [`Client::public_links`] lists for `path`.
    pub async fn revoke_public_link(&self, id: &str, path: Option<&RemotePath>) -> Result<(), ApiError> {
        self.mutate(route(&api::REVOKE_PUBLIC_LINK).at(id).query("path", absolute(path))).await
    }
}

fn absolute(path: Option<&RemotePath>) -> String {
    path.map(RemotePath::absolute).unwrap_or_default()
}
