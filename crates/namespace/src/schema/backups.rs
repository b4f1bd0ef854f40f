//! What is kept of backups. See [`super::values`].

use hay_common::ids::BackupId;
use serde::{Deserialize, Serialize};

use super::values::Row;

/// A backup of the metadata that is kept somewhere.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupRow {
    /// The log time when it was begun. What was condemned since then it may still refer to.
    pub since_ms: u64,
    /// When that was for people, in ms since 1970.
    pub taken_ms: u64,
    /// Forgotten then, in log time; `None`: only when somebody says so.
    pub expires_ms: Option<u64>,
}

/// That these metadata came back from a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredRow {
    /// Which one.
    pub backup: BackupId,
    /// Drawn then: what was given out before is none of these metadata's.
    pub incarnation: u128,
}

impl Row for BackupRow {
    const NAME: &'static str = "backup";
}

impl Row for RestoredRow {
    const NAME: &'static str = "restored";
}
