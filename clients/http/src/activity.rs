//! Who sends requests now, and who has read or changed a path.

use hay_api as api;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;
use crate::remote::RemotePath;

impl Client {
    /// Returns up to `limit` of the busiest tenants and callers. Only an administrator sees other tenants.
    pub async fn activity(&self, limit: usize) -> Result<api::Activity, ApiError> {
        self.call(route(&api::GET_ACTIVITY).query("limit", limit)).await
    }

    /// Returns a page of a path's changes since a Unix time in milliseconds. `after` is empty for the first page.
    pub async fn history(
        &self,
        path: &RemotePath,
        since_ms: u64,
        after: &str,
    ) -> Result<api::HistoryPage, ApiError> {
        let route = route(&api::GET_HISTORY).query("path", path.absolute()).query("after", after);
        self.call(route.query("since_ms", since_ms)).await
    }

    /// Returns the audited directories of the tree that has `path`.
    pub async fn audited_directories(&self, path: &RemotePath) -> Result<api::AuditedDirectories, ApiError> {
        self.call(route(&api::LIST_AUDITED_DIRECTORIES).query("path", path.absolute())).await
    }

    /// Turns the auditing of the tenant's own reads and deletes in a directory on or off.
    pub async fn set_audited(
        &self,
        directory: &RemotePath,
        is_on: bool,
    ) -> Result<api::AuditedDirectories, ApiError> {
        let endpoint = if is_on { &api::ENABLE_AUDITING } else { &api::DISABLE_AUDITING };
        self.mutate(route(endpoint).query("path", directory.absolute())).await
    }
}
