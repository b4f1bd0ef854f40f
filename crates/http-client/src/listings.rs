//! What is in a directory, page by page.

use hay_common::limits::LIST_PAGE_DEFAULT;
use http::Method;

use super::answer::Listing;
use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

impl Client {
    /// One page of a listing.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
    pub async fn list(
        &self,
        directory: &RemotePath,
        recursive: bool,
        after: Option<&str>,
    ) -> Result<Listing, ApiError> {
        self.list_prefixed(directory, "", recursive, after).await
    }

    /// The same of what has a name in the directory that begins with `prefix`.
    ///
    /// # Errors
    /// What the server or the connection says, after the retries.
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
