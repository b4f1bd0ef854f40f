//! Paginated directory listings.

use hay_api as api;
use hay_common::limits::LIST_PAGE_DEFAULT;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

impl Client {
    /// Returns one page of a directory listing. The ETags have no quotes, like those of [`Client::stat`].
    pub async fn list(
        &self,
        directory: &RemotePath,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<api::EntryPage, ApiError> {
        self.list_prefixed(directory, "", recursive, after).await
    }

    /// Returns one page of a listing, restricted to names in `directory` that start with `prefix`.
    pub async fn list_prefixed(
        &self,
        directory: &RemotePath,
        prefix: &str,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<api::EntryPage, ApiError> {
        let route = routes::list(directory, prefix, recursive, LIST_PAGE_DEFAULT, after);
        self.list_route(&route).await
    }

    /// Like [`Client::list`], and asks for each file's user metadata. [`api::Entry::metadata`] is `None` if
    /// the caller may not read the file.
    pub async fn list_with_metadata(
        &self,
        directory: &RemotePath,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<api::EntryPage, ApiError> {
        let route = routes::list(directory, "", recursive, LIST_PAGE_DEFAULT, after);
        self.list_route(&format!("{route}&metadata=true")).await
    }

    /// Returns the first entry of `directory` whose name starts with `prefix`, with its user metadata.
    pub async fn first_entry(
        &self,
        directory: &RemotePath,
        prefix: &str,
    ) -> Result<Option<api::Entry>, ApiError> {
        let route = routes::list(directory, prefix, false, 1, None);
        Ok(self.list_route(&format!("{route}&metadata=true")).await?.entries.into_iter().next())
    }

    async fn list_route(&self, route: &str) -> Result<api::EntryPage, ApiError> {
        let mut page: api::EntryPage = self.json(Method::GET, route).await?;
        for etag in page.entries.iter_mut().filter_map(|entry| entry.etag.as_mut()) {
            *etag = etag.trim_matches('"').to_owned();
        }
        Ok(page)
    }
}
