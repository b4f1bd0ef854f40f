//! The file system interface. It lets tests substitute a simulated disk that injects faults.
//!
//! All calls block and must not be made on an async thread. The exception is [`DiskFile::try_read_cached`],
//! which never waits for a disk, although on a memory file system it may wait for swapped-out pages.
//!
//! Calls that modify the disk record their call site with `#[track_caller]`. These sites are the crash points: a test
//! disk kills the process at each of them.
//!
//! Manual failpoints would cover only expected problems. The on-disk needle index bypasses this interface and is
//! tested with random kills.

#[cfg(target_os = "linux")]
mod direct;
mod publish;
mod real;
#[cfg(target_os = "linux")]
mod uncached;
mod watch;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use publish::{atomic_publish, publish_with};
pub use real::RealDisk;
pub use watch::{RunningSync, SYNC_SLOW, SyncTimes, SyncWatch};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file read-only.
    Read,
    /// Opens an existing file for reading and writing.
    ReadWrite,
    /// Creates a file with mode 0600. Fails if it exists.
    CreateNew,
}

/// Capacity of a file system, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// Space available to an unprivileged process.
    pub free: u64,
    pub total: u64,
}

/// A directory tree. Only `NotFound` means that a file is absent; any other stat error is reported.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates a file.
    #[track_caller]
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens an existing file for reads that bypass the page cache where possible. They see what is on the
    /// medium and do not evict other cached data.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, OpenMode::Read)
    }
    /// Creates a directory and its parents. They are not durable until [`Disk::sync_dir`] is called.
    #[track_caller]
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the sorted names in a directory.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// Returns the length of a file, or `None` if it does not exist.
    fn file_len(&self, path: &Path) -> io::Result<Option<u64>>;
    /// Renames a file within one file system, replacing any file at `to`.
    #[track_caller]
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    #[track_caller]
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Makes creations, renames and removals in a directory durable.
    #[track_caller]
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Returns the capacity of the file system that holds `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// Locks `path` against other processes until the guard is dropped, creating the file if necessary. Fails
    /// with `WouldBlock` if another process holds the lock.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// The simulated duration of the next blocking disk task. A real disk returns `None`: its calls block and
    /// must run on blocking threads. A simulated disk's calls return at once and run inline (see
    /// `hay-blocking`).
    fn simulated_latency(&self) -> Option<Duration> {
        None
    }
}

/// A guard that holds a lock until it is dropped.
pub trait DirLock: Send + Sync {}

/// The step of a synced write that failed.
#[derive(Debug)]
pub enum SyncedWriteError {
    /// The write failed, and no sync was attempted.
    Write(io::Error),
    /// The sync failed, or a combined write and sync did. The state on disk is unknown, as after a failed
    /// [`DiskFile::sync_data`].
    Sync(io::Error),
}

/// An open file. All I/O is positional, so many threads may use it concurrently.
pub trait DiskFile: Send + Sync {
    /// Fills `buf` from `offset`. Reads fewer bytes at the end of the file.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Like [`DiskFile::read_at`], but returns `None` if the read would wait for the disk or the kernel
    /// cannot determine that. If only a prefix is cached, reads that prefix. May be called on an async
    /// thread.
    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>>;
    /// Writes all of `parts` contiguously, starting at `offset`.
    #[track_caller]
    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// Like [`DiskFile::write_all_at`], but the data is durable on return. Other writes to the file are not
    /// necessarily synced.
    #[track_caller]
    fn write_synced_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> Result<(), SyncedWriteError> {
        write_then_sync(self, parts, offset)
    }
    /// Like [`DiskFile::write_all_at`], for a caller that is the file's only writer. If `offset` is the end of
    /// the file and the data fits in the aligned blocks of `direct_buffers`, it is copied there and bypasses
    /// the page cache where possible. The call then waits for the disk, but the data still needs a sync.
    #[track_caller]
    fn append_at(
        &self,
        parts: &[io::IoSlice<'_>],
        offset: u64,
        _direct_buffers: &mut [Vec<u8>],
    ) -> io::Result<()> {
        self.write_all_at(parts, offset)
    }
    /// Starts writing `from..to` to the disk, without waiting for it. This is only a hint, and makes nothing durable.
    #[track_caller]
    fn start_write_back(&self, _from: u64, _to: u64) {}
    /// Calls `fdatasync`. After an error the file's unsynced content is unknown, so a failed sync must never
    /// be retried.
    #[track_caller]
    fn sync_data(&self) -> io::Result<()>;
    /// Preallocates `from..to` by writing and syncing zeros, so that later syncs below `to` need no file
    /// system journal commit.
    #[track_caller]
    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()>;
    /// Truncates or extends the file.
    #[track_caller]
    fn set_len(&self, len: u64) -> io::Result<()>;
    fn len(&self) -> io::Result<u64>;
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|len| len == 0)
    }
}

#[track_caller]
fn write_then_sync(
    file: &(impl DiskFile + ?Sized),
    parts: &[io::IoSlice<'_>],
    offset: u64,
) -> Result<(), SyncedWriteError> {
    file.write_all_at(parts, offset).map_err(SyncedWriteError::Write)?;
    file.sync_data().map_err(SyncedWriteError::Sync)
}

pub type SharedDisk = Arc<dyn Disk>;

/// Reads exactly `buf.len()` bytes, or fails with `UnexpectedEof`.
pub fn read_exact_at(file: &dyn DiskFile, buf: &mut [u8], offset: u64) -> io::Result<()> {
    let mut done = 0;
    while let Some(rest) = buf.get_mut(done..).filter(|rest| !rest.is_empty()) {
        match file.read_at(rest, offset + done as u64)? {
            0 => return Err(io::ErrorKind::UnexpectedEof.into()),
            n => done += n,
        }
    }
    Ok(())
}

/// Whether an error means that the disk is full (`ENOSPC` or `EDQUOT`).
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
