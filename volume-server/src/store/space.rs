//! Tracks free disk space. The value is refreshed from the kernel periodically and decremented by writes in
//! between.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use hay_common::disk::{SharedDisk, Space};

/// The free space on the store's file system.
pub struct FreeSpace {
    disk: SharedDisk,
    dir: PathBuf,
    reserve: u64,
    free: AtomicU64,
    total: AtomicU64,
    is_read_only: AtomicBool,
}

impl FreeSpace {
    /// Creates the tracker and queries the file system.
    pub fn new(disk: SharedDisk, dir: PathBuf, reserve: u64) -> io::Result<Self> {
        let space = Self {
            disk,
            dir,
            reserve,
            free: AtomicU64::new(0),
            total: AtomicU64::new(0),
            is_read_only: AtomicBool::new(false),
        };
        space.refresh()?;
        Ok(space)
    }

    /// Queries the file system again. After an error, the old values remain. Blocks.
    pub fn refresh(&self) -> io::Result<()> {
        let now = self.disk.space(&self.dir)?;
        self.free.store(if self.is_read_only() { 0 } else { now.free }, Ordering::Relaxed);
        self.total.store(now.total, Ordering::Relaxed);
        Ok(())
    }

    /// Whether writing `bytes` more leaves the reserve free.
    pub fn has_space_for(&self, bytes: u64) -> bool {
        self.free.load(Ordering::Relaxed) >= self.reserve.saturating_add(bytes)
    }

    /// Whether writing `bytes` more leaves `min_free_bytes` bytes free, ignoring the reserve.
    pub fn leaves(&self, min_free_bytes: u64, bytes: u64) -> bool {
        self.free.load(Ordering::Relaxed) >= min_free_bytes.saturating_add(bytes)
    }

    /// Free bytes above the reserve.
    pub fn free_above_reserve(&self) -> u64 {
        self.free.load(Ordering::Relaxed).saturating_sub(self.reserve)
    }

    /// Subtracts written bytes from the free space.
    pub fn subtract(&self, bytes: u64) {
        // The closure always returns `Some`.
        let _ = self
            .free
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |free| Some(free.saturating_sub(bytes)));
    }

    /// Sets the free space to zero until the next refresh, after a write found the disk full.
    pub fn mark_exhausted(&self) {
        self.free.store(0, Ordering::Relaxed);
    }

    /// Sets the free space to zero for good.
    pub fn mark_read_only(&self) {
        self.is_read_only.store(true, Ordering::Relaxed);
        self.mark_exhausted();
    }

    pub fn is_read_only(&self) -> bool {
        self.is_read_only.load(Ordering::Relaxed)
    }

    /// The current estimate.
    pub fn get(&self) -> Space {
        Space { free: self.free.load(Ordering::Relaxed), total: self.total.load(Ordering::Relaxed) }
    }
}
