//! Compacts the volumes that their servers cannot rewrite in place.

use hay_cluster_client::master::VolumeInfo;
use hay_common::error::{ErrorCode, Failure};
use hay_common::tiers::COMPACTION_TARGET;

use crate::app::App;

/// Has the masters move a volume with garbage out of the bucket or its shards. Returns false for other volumes.
pub(crate) async fn compact_by_move(app: &App, volume: &VolumeInfo) -> Result<bool, Failure> {
    if !volume.is_cold_or_coded() || volume.garbage_bytes == 0 {
        return Ok(false);
    }
    match app.deps.master.move_volume(volume.id, COMPACTION_TARGET, false).await {
        // The volume is on ordinary disks of the cold tier.
        Err(failure) if failure.code == ErrorCode::InvalidArgument => Ok(false),
        started => started.map(|_| true),
    }
}
