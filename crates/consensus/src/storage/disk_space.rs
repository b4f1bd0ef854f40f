//! Waits for free space when the disk is full, until the group shuts down.
//!
//! openraft stops permanently on a storage error, and RocksDB becomes read-only on `ENOSPC`. If the disk fills
//! despite the reserve, writes to the Raft log wait for space. A follower falls behind, a leader loses leadership,
//! and a sole member returns `storage_full`. A failed snapshot is retried every 2 s. Masters refuse nothing for
//! lack of space, but a leading one stands down below 16 MiB.
//!
//! On a copy-on-write file system such as btrfs, a write into a preallocated segment needs space too. If there is
//! none, the log deletes its spare segments and the next one, which makes space for deletes, and then waits. Only
//! the write is repeated. A failed sync of records still stops the member, because the kernel may have dropped
//! them.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hay_common::disk::is_full;

use crate::limits::LOG_DISK_FULL_RETRY;

/// Disk-full state shared by the components of one group.
#[derive(Debug, Default)]
pub(crate) struct DiskSpace {
    waiting: AtomicUsize,
    closing: AtomicBool,
}

impl DiskSpace {
    /// Whether any operation is waiting for free space.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Ends all waits for free space, because the group is shutting down.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
    }

    /// Whether the group is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Marks the disk as full until the returned guard is dropped.
    pub(crate) fn wait<'a>(&'a self, dir: &'a Path) -> WaitGuard<'a> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::error!(dir = %dir.display(), "disk full, waiting for free space");
        }
        WaitGuard { disk_space: self, dir }
    }

    /// Retries `work` while the disk is full, until the group shuts down. A failed attempt must have no
    /// lasting effect, because each retry starts over. Blocks.
    pub(crate) fn retry<T>(&self, dir: &Path, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut result = work();
        let mut waiting = None;
        while let Err(error) = &result
            && is_full(error)
            && !self.is_closing()
        {
            waiting.get_or_insert_with(|| self.wait(dir));
            std::thread::sleep(LOG_DISK_FULL_RETRY);
            result = work();
        }
        result
    }
}

/// Guard held by an operation that is waiting for free space.
pub(crate) struct WaitGuard<'a> {
    disk_space: &'a DiskSpace,
    dir: &'a Path,
}

impl Drop for WaitGuard<'_> {
    fn drop(&mut self) {
        if self.disk_space.waiting.fetch_sub(1, Ordering::Relaxed) == 1 && !self.disk_space.is_closing() {
            tracing::info!(dir = %self.dir.display(), "disk space available, resuming");
        }
    }
}
