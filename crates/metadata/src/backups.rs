//! Metadata backups. A backup's *export* is the file of metadata rows that a filer writes for download.

use std::time::Duration;

use hay_common::ids::BackupId;
use hay_common::model::Copy;
use serde::{Deserialize, Serialize};

/// A retained backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Backup {
    pub id: BackupId,
    /// When the backup started, in ms since the Unix epoch.
    pub taken_ms: u64,
    /// Time until the backup expires. `None` if it is kept until released.
    pub remaining_ms: Option<u64>,
    /// The current metadata was restored from this backup.
    pub is_source: bool,
    /// Size in bytes and SHA-256 of the export, while it is readable.
    pub export: Option<(u64, [u8; 32])>,
    /// The export is being written.
    pub is_exporting: bool,
    /// Human-readable reason why the export is unreadable. Empty if there was no error.
    pub problem: String,
    /// The whole backup is stored in volumes.
    pub in_volumes: bool,
}

/// A change to the set of backups.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupsChange {
    /// Starts a backup of the current state, which protects its contents from garbage collection for the
    /// given time.
    Begin(BackupId, Duration),
    /// Releases a backup.
    Release(BackupId),
    /// Records that the part of the export with this number is stored in a volume, as this copy.
    Stored(BackupId, u32, Copy),
}
