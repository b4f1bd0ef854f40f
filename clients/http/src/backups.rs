//! Metadata backups.

use hay_api as api;
use hay_common::ids::BackupId;
use http::Method;
use serde::de::IgnoredAny;

use super::client::Client;
use super::error::ApiError;
use super::routes;

impl Client {
    /// Lists the retained backups.
    pub async fn backups(&self) -> Result<api::BackupList, ApiError> {
        self.json(Method::GET, routes::BACKUPS).await
    }

    /// Starts a backup that is kept for `keep_s` seconds. Repeating the call with the same `id` starts no
    /// second one.
    pub async fn begin_backup(&self, id: BackupId, keep_s: u64) -> Result<(), ApiError> {
        let route = format!("{}?id={id}&keep={keep_s}", routes::BACKUPS);
        self.json::<IgnoredAny>(Method::POST, &route).await.map(drop)
    }

    /// Releases a backup, so that it no longer protects contents from garbage collection.
    pub async fn release_backup(&self, id: BackupId) -> Result<(), ApiError> {
        self.delete(&format!("{}/{id}", routes::BACKUPS)).await
    }

    /// Stores one part of a backup in a volume. `None` stores the manifest, which must come last.
    pub async fn store_backup_part(
        &self,
        id: BackupId,
        part: Option<u64>,
    ) -> Result<api::StoredBackupPart, ApiError> {
        let part = part.map(|part| format!("?part={part}")).unwrap_or_default();
        self.json(Method::POST, &format!("{}/{id}/volumes{part}", routes::BACKUPS)).await
    }

    /// Downloads the next bytes of a backup, starting at byte `offset`. The result is empty at the end.
    pub async fn read_backup(&self, id: BackupId, offset: u64) -> Result<Vec<u8>, ApiError> {
        self.bytes(&format!("{}/{id}/rows?from={offset}", routes::BACKUPS)).await
    }
}
