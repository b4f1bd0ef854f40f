//! Paginated directory listings.

use hay_common::limits::LIST_PAGE_DEFAULT;
use http::Method;

use super::answer::Listing;
use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

impl Client {
    /// Returns one page of a directory listing.
    pub async fn list(
        &self,
        directory: &RemotePath,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<Listing, ApiError> {
        self.list_prefixed(directory, "", recursive, after).await
    }

    /// Returns one page of a listing, restricted to names in `directory` that start with `prefix`.
    pub async fn list_prefixed(
        &self,
        directory: &RemotePath,
        prefix: &str,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<Listing, ApiError> {
        let route = routes::list(directory, prefix, recursive, LIST_PAGE_DEFAULT, after);
        self.json(Method::GET, &route).await
    }
}
