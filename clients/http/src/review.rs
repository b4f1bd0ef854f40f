//! The access review. In each listing, `after` is empty for the first page.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns a page of those who can open a file or directory.
    pub async fn readers(&self, path: &RemotePath, after: &str) -> Result<api::AccessPage, ApiError> {
        self.call(route(&api::LIST_READERS).query("path", path.absolute()).query("after", after)).await
    }

    /// Returns a page of what `user:NAME` or `key:NAME` can open. `tenant` defaults to the caller's.
    pub async fn reachable(
        &self,
        tenant: Option<&str>,
        principal: &str,
        after: &str,
    ) -> Result<api::AccessPage, ApiError> {
        let route = route(&api::LIST_REACHABLE).query("tenant", tenant.unwrap_or_default());
        self.call(route.query("principal", principal).query("after", after)).await
    }

    /// Returns a page of the locks and handles at and below `path`.
    pub async fn open_files(&self, path: &RemotePath, after: &str) -> Result<api::OpenFilePage, ApiError> {
        self.call(route(&api::LIST_OPEN_FILES).query("path", path.absolute()).query("after", after)).await
    }

    /// Ends items of one page of [`Client::open_files`].
    pub async fn end_open_files(&self, path: &RemotePath, ids: Vec<String>) -> Result<(), ApiError> {
        let mut request = api::EndOpenFilesRequest::default();
        request.path = path.absolute();
        request.ids = ids;
        self.mutate(route(&api::END_OPEN_FILES).json(&request)).await
    }

    /// Allows writes through the link at `link`, provided that it points to `source`.
    pub async fn accept_link(&self, source: &RemotePath, link: &RemotePath) -> Result<(), ApiError> {
        let mut request = api::AcceptLinkRequest::default();
        request.source = source.absolute();
        request.target = link.absolute();
        self.mutate(route(&api::ACCEPT_LINK).json(&request)).await
    }
}
