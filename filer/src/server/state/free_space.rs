//! The free-space reserve. Commands that grow the store are refused before the log or RocksDB hits a full
//! disk.

use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_common::disk::SharedDisk;
use hay_common::error::{ErrorCode, Failure};
use hay_common::space::describe_full;

use crate::limits::OPTIONAL_SPACE_BYTES_MIN;

/// Tracks whether free space is above the reserve.
pub(crate) struct FreeSpaceReserve {
    disk: SharedDisk,
    dir: PathBuf,
    reserve_bytes: u64,
    free_bytes: AtomicU64,
    full: AtomicBool,
}

impl FreeSpaceReserve {
    pub fn new(disk: SharedDisk, dir: PathBuf, reserve_bytes: u64) -> Self {
        Self { disk, dir, reserve_bytes, free_bytes: AtomicU64::new(0), full: AtomicBool::new(false) }
    }

    /// Measures the free space, blocking the thread.
    pub fn measure(&self) {
        let full = match self.disk.space(&self.dir) {
            Ok(space) => {
                self.free_bytes.store(space.free, Ordering::Relaxed);
                let above_reserve = space.free.saturating_sub(self.reserve_bytes);
                metrics::gauge!("hay_disk_free_bytes", "role" => "filer").set(above_reserve as f64);
                space.free < self.reserve_bytes
            }
            Err(error) => {
                // Treat unknown free space as a full disk.
                tracing::warn!(%error, dir = %self.dir.display(), "cannot measure free space");
                true
            }
        };
        let was_full = self.full.swap(full, Ordering::Relaxed);
        metrics::gauge!("hay_filer_storage_full").set(if full { 1.0 } else { 0.0 });
        match (was_full, full) {
            (false, true) => tracing::warn!(
                dir = %self.dir.display(),
                reserve_bytes = self.reserve_bytes,
                "free space is below the reserve; refusing writes, allowing deletes"
            ),
            (true, false) => {
                tracing::info!(dir = %self.dir.display(), "free space is above the reserve; accepting writes")
            }
            _ => {}
        }
    }

    /// Whether free space is so close to the reserve that optional files should go.
    pub fn is_near(&self) -> bool {
        self.free_bytes.load(Ordering::Relaxed) < self.reserve_bytes.saturating_add(OPTIONAL_SPACE_BYTES_MIN)
    }

    /// Returns `storage_full` if free space was below the reserve at the last measurement.
    pub fn check(&self) -> Result<(), Failure> {
        if self.full.load(Ordering::Relaxed) {
            let text =
                describe_full("the filer", self.free_bytes.load(Ordering::Relaxed), self.reserve_bytes);
            return Err(Failure::new(ErrorCode::StorageFull, text));
        }
        Ok(())
    }
}
