//! Metadata backups.

use hay_api as api;
use hay_common::ids::BackupId;

use super::client::Client;
use super::error::ApiError;
use super::routes::route;

impl Client {
    /// Lists the retained backups.
    pub async fn backups(&self) -> Result<api::BackupList, ApiError> {
        self.call(route(&api::LIST_BACKUPS)).await
    }

    /// Starts a backup that is kept for `keep_s` seconds. Repeating the call with the same `id` starts no
    /// second one.
    pub async fn begin_backup(&self, id: BackupId, keep_s: u64) -> Result<(), ApiError> {
        self.call(route(&api::BEGIN_BACKUP).query("id", id).query("keep", keep_s).expecting()).await
    }

    /// Releases a backup, so that it no longer protects contents from garbage collection.
    pub async fn release_backup(&self, id: BackupId) -> Result<(), ApiError> {
        self.mutate(route(&api::RELEASE_BACKUP).at(id)).await
    }

    /// Stores one part of a backup in a volume. `None` stores the manifest, which must come last.
    pub async fn store_backup_part(
        &self,
        id: BackupId,
        part: Option<u64>,
    ) -> Result<api::StoredBackupPart, ApiError> {
        self.call(route(&api::STORE_BACKUP).at(id).optional("part", part)).await
    }

    /// Downloads the next bytes of a backup, starting at byte `offset`. The result is empty at the end.
    pub async fn read_backup(&self, id: BackupId, offset: u64) -> Result<Vec<u8>, ApiError> {
        self.bytes(&route(&api::READ_BACKUP).at(id).query("from", offset)).await
    }
}
