//! Paginated directory listings.

use hay_api as api;
use hay_common::limits::LIST_PAGE_DEFAULT;

use super::client::Client;
use super::error::ApiError;
use super::routes::{Route, route};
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
        self.list_route(page_route(directory, prefix, recursive, LIST_PAGE_DEFAULT, after)).await
    }

    /// Like [`Client::list`], and asks for each file's user metadata. [`api::Entry::metadata`] is `None` if
    /// the caller may not read the file.
    pub async fn list_with_metadata(
        &self,
        directory: &RemotePath,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<api::EntryPage, ApiError> {
        let page = page_route(directory, "", recursive, LIST_PAGE_DEFAULT, after);
        self.list_route(page.query("metadata", true)).await
    }

    /// Returns the first entry of `directory` whose name starts with `prefix`, with its user metadata.
    pub async fn first_entry(
        &self,
        directory: &RemotePath,
        prefix: &str,
    ) -> Result<Option<api::Entry>, ApiError> {
        let page = page_route(directory, prefix, false, 1, None);
        Ok(self.list_route(page.query("metadata", true)).await?.entries.into_iter().next())
    }

    async fn list_route(&self, route: Route<(), api::EntryPage>) -> Result<api::EntryPage, ApiError> {
        let mut page = self.call(route).await?;
        for etag in page.entries.iter_mut().filter_map(|entry| entry.etag.as_mut()) {
            *etag = etag.trim_matches('"').to_owned();
        }
        Ok(page)
    }
}

pub(super) fn page_route(
    directory: &RemotePath,
    prefix: &str,
    recursive: bool,
    limit: usize,
    after: Option<&str>,
) -> Route<(), api::EntryPage> {
    route(&api::LIST_DIRECTORY)
        .at(directory.as_str().trim_end_matches('/'))
        .query("recursive", recursive)
        .query("limit", limit)
        .optional("prefix", Some(prefix).filter(|prefix| !prefix.is_empty()))
        .optional("after", after)
}
