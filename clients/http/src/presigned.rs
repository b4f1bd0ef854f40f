//! Presigned URLs and public links.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::remote::{RemotePath, encode_query};
use super::routes;

const LINK_POLICY: &str = "/api/nfs/public-link-policy";

impl Client {
    /// Creates a presigned URL. Unlike the server's, the returned `url` is absolute.
    pub async fn presign(&self, request: &api::PresignRequest) -> Result<api::PresignedUrl, ApiError> {
        let created: api::PresignedUrl = self.mutate_with(Method::POST, routes::PRESIGN, request).await?;
        Ok(api::PresignedUrl { url: format!("{}{}", self.server(), created.url), ..created })
    }

    /// Returns a page of the public links at, below or above `path`, or of all that concern the caller's tenant.
    /// `after` is empty for the first page.
    pub async fn public_links(
        &self,
        path: Option<&RemotePath>,
        after: &str,
    ) -> Result<api::PublicLinkPage, ApiError> {
        let route = format!("{}?path={}&after={}", routes::PUBLIC_LINKS, encoded(path), encode_query(after));
        self.json(Method::GET, &route).await
    }

    /// Creates a public link. Unlike the server's, the returned `url` is absolute.
    pub async fn create_public_link(
        &self,
        request: &api::PublicLinkRequest,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        self.create_link_at(routes::PUBLIC_LINKS, request).await
    }

    /// Like [`Client::create_public_link`], but the link passes to a directory that later takes its path.
    pub async fn create_public_link_by_name(
        &self,
        request: &api::PublicLinkRequest,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        self.create_link_at(&format!("{}?follow_name=true", routes::PUBLIC_LINKS), request).await
    }

    async fn create_link_at(
        &self,
        route: &str,
        request: &api::PublicLinkRequest,
    ) -> Result<api::CreatedPublicLink, ApiError> {
        let created: api::CreatedPublicLink = self.mutate_with(Method::POST, route, request).await?;
        Ok(api::CreatedPublicLink { url: format!("{}{}", self.server(), created.url), ..created })
    }

    /// Resumes a suspended link that [`Client::public_links`] lists for `path`.
    pub async fn resume_public_link(&self, id: &str, path: Option<&RemotePath>) -> Result<(), ApiError> {
        self.mutate(
            Method::POST,
            &format!("{}/{}/resume?path={}", routes::PUBLIC_LINKS, encode_query(id), encoded(path)),
        )
        .await
    }

    /// Returns the link policy of the tree that has `path`.
    pub async fn link_policy(&self, path: &RemotePath) -> Result<api::LinkPolicy, ApiError> {
        self.json(Method::GET, &routes::at(LINK_POLICY, path)).await
    }

    /// Changes the link policy of the tree with this root. Existing links obey it at once.
    pub async fn set_link_policy(
        &self,
        root: &RemotePath,
        change: &api::LinkPolicyChange,
    ) -> Result<api::LinkPolicy, ApiError> {
        self.mutate_with(Method::PUT, &routes::at(LINK_POLICY, root), change).await
    }

    /// Revokes a link that [`Client::public_links`] lists for `path`.
    pub async fn revoke_public_link(&self, id: &str, path: Option<&RemotePath>) -> Result<(), ApiError> {
        self.delete(&format!("{}/{}?path={}", routes::PUBLIC_LINKS, encode_query(id), encoded(path))).await
    }
}

fn encoded(path: Option<&RemotePath>) -> String {
    encode_query(&path.map(RemotePath::absolute).unwrap_or_default())
}
