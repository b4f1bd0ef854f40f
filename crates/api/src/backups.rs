//! Metadata backups.

use hay_common::ids::{BackupId, VolumeId};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::timestamp::Timestamp;

/// A metadata backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Backup {
    pub id: BackupId,
    /// When the backup was taken.
    pub taken: Timestamp,
    /// Remaining retention in seconds, or null if the backup is kept until released.
    #[serde(rename = "left_s")]
    pub remaining_s: Option<u64>,
    /// Whether the cluster's metadata was restored from this backup.
    pub restored_from: bool,
    /// Size in bytes, or null while the backup is not readable.
    pub bytes: Option<u64>,
    pub sha256: Option<String>,
    /// Whether the backup is still being written.
    #[serde(rename = "coming")]
    pub in_progress: bool,
    /// Whether the backup is stored in the cluster's own volumes.
    pub in_volumes: bool,
    /// Why writing the backup failed, if it did.
    pub problem: Option<String>,
}

/// The retained backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Backups")]
pub struct BackupList {
    pub backups: Vec<Backup>,
}

/// A part of a backup that was stored in a volume.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "StoredPart")]
pub struct StoredBackupPart {
    pub volume: VolumeId,
    pub bytes: u32,
    /// The master key needed to decrypt the part, if the cluster uses encryption. It must be the same for all
    /// parts of a backup.
    pub master_key: Option<String>,
}

/// The age of the metadata backups, and the schedule of the gateway that served the request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupStatus {
    /// Number of retained backups.
    pub retained: u32,
    /// Seconds since the newest one was taken, or null if there is none.
    pub newest_age_s: Option<u64>,
    /// Seconds between scheduled backups, or null without a schedule.
    pub every_s: Option<u64>,
    /// Whether the schedule has not produced a backup for two intervals, or its first one has failed.
    pub overdue: bool,
    /// Why the last scheduled backup failed, if it did.
    pub problem: Option<String>,
}
