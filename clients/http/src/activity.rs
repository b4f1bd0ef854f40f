//! Who sends requests now, and who has read or changed a path.

use hay_api as api;
use http::Method;

use super::client::Client;
use super::error::ApiError;
use super::routes;
use crate::remote::RemotePath;

const AUDITED_DIRECTORIES: &str = "/api/nfs/audit/directories";

impl Client {
    /// Returns up to `limit` of the busiest tenants and callers. Only an administrator sees other tenants.
    pub async fn activity(&self, limit: usize) -> Result<api::Activity, ApiError> {
        self.json(Method::GET, &format!("/api/nfs/activity?limit={limit}")).await
    }

    /// Returns a page of a path's changes since a Unix time in milliseconds. `after` is empty for the first page.
    pub async fn history(
        &self,
        path: &RemotePath,
        since_ms: u64,
        after: &str,
    ) -> Result<api::HistoryPage, ApiError> {
        self.json(
            Method::GET,
            &format!("{}&since_ms={since_ms}", routes::page_at("/api/nfs/history", path, after)),
        )
        .await
    }

    /// Returns the audited directories of the tree that has `path`.
    pub async fn audited_directories(&self, path: &RemotePath) -> Result<api::AuditedDirectories, ApiError> {
        self.json(Method::GET, &routes::at(AUDITED_DIRECTORIES, path)).await
    }

    /// Turns the auditing of the tenant's own reads and deletes in a directory on or off.
    pub async fn set_audited(
        &self,
        directory: &RemotePath,
        is_on: bool,
    ) -> Result<api::AuditedDirectories, ApiError> {
        self.mutate(
            if is_on { Method::PUT } else { Method::DELETE },
            &routes::at(AUDITED_DIRECTORIES, directory),
        )
        .await
    }
}
