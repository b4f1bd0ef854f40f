//! Rows that record backups. See [`super::values`].

use hay_common::ids::BackupId;
use serde::{Deserialize, Serialize};

use super::values::Row;

/// A retained metadata backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRow {
    /// The log time at which the backup began. It may reference copies marked for deletion since then.
    pub since_ms: u64,
    /// The start time shown to users, in ms since the Unix epoch.
    pub taken_ms: u64,
    /// The expiry, on the replicated clock. With `None`, the backup is kept until it is released.
    pub expires_ms: Option<u64>,
}

/// Records that the metadata was restored from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredRow {
    pub backup: BackupId,
    /// A random number drawn at the restore. It invalidates change-feed cursors issued earlier.
    pub incarnation: u128,
}

impl Row for BackupRow {
    const NAME: &'static str = "backup";
}

impl Row for RestoredRow {
    const NAME: &'static str = "restored";
}
