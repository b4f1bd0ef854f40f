//! What the bytes in the volumes are used for.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The bytes in all volumes and in the bucket, counting one replica of each volume. The other sizes add up to
/// `total_bytes`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SpaceUse {
    pub total_bytes: u64,
    /// Contents of files, uploads and backups.
    pub in_use_bytes: u64,
    /// Unreferenced contents that are in their grace period, are kept for a backup, or are being deleted. Those
    /// in the grace period are estimated from a sample if there are many.
    pub awaiting_collection_bytes: u64,
    /// Deleted needles, which compaction reclaims.
    pub garbage_bytes: u64,
    /// Needles that no metadata refers to. `hay fsck --cluster --repair` deletes them.
    pub orphan_bytes: u64,
    /// Like `orphan_bytes`, but while the volumes are changing, so that writes and deletions in progress are
    /// included.
    pub unconfirmed_bytes: u64,
    /// Headers, checksums and tombstones.
    pub overhead_bytes: u64,
}
