//! The access review. In each listing, `after` is empty for the first page.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::{RemotePath, encode_query};

const OPEN_FILES: &str = "/api/nfs/open-files";

impl Client {
    /// Returns a page of those who can open a file or directory.
    pub async fn readers(&self, path: &RemotePath, after: &str) -> Result<api::AccessPage, ApiError> {
        let route = routes::at(&format!("{}/readers", routes::PERMISSIONS), path);
        self.json(Method::GET, &format!("{route}&after={}", encode_query(after))).await
    }

    /// Returns a page of what `user:NAME` or `key:NAME` can open. `tenant` defaults to the caller's.
    pub async fn reachable(
        &self,
        tenant: Option<&str>,
        principal: &str,
        after: &str,
    ) -> Result<api::AccessPage, ApiError> {
        let [tenant, principal, after] = [tenant.unwrap_or_default(), principal, after].map(encode_query);
        let query = format!("tenant={tenant}&principal={principal}&after={after}");
        self.json(Method::GET, &format!("{}/reachable?{query}", routes::PERMISSIONS)).await
    }

    /// Returns a page of the locks and handles at and below `path`.
    pub async fn open_files(&self, path: &RemotePath, after: &str) -> Result<api::OpenFilePage, ApiError> {
        self.json(Method::GET, &format!("{}&after={}", routes::at(OPEN_FILES, path), encode_query(after)))
            .await
    }

    /// Ends items of one page of [`Client::open_files`].
    pub async fn end_open_files(&self, path: &RemotePath, ids: Vec<String>) -> Result<(), ApiError> {
        let mut request = api::EndOpenFilesRequest::default();
        request.path = path.absolute();
        request.ids = ids;
        self.mutate_with(Method::POST, &format!("{OPEN_FILES}/end"), &request).await
    }

    /// Allows writes through the link at `link`, provided that it points to `source`.
    pub async fn accept_link(&self, source: &RemotePath, link: &RemotePath) -> Result<(), ApiError> {
        let mut request = api::AcceptLinkRequest::default();
        request.source = source.absolute();
        request.target = link.absolute();
        self.mutate_with(Method::POST, &format!("{}/accept", routes::SYMLINKS), &request).await
    }
}
