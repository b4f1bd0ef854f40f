//! Files behind a trait, so that a simulated disk can stand in for the real one and fail as it likes.
//!
//! All calls block. None may be made on an async thread but [`DiskFile::try_read_cached`], which never waits for a disk (but for memory
//! that was swapped out, where files live in it).
//!
//! Calls that change something know the line that they come from (`#[track_caller]`). Those lines are the crash points: a disk of the
//! tests ends its process at each of them (docs/design/volume-store.md).

mod publish;
mod real;
mod uncached;

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

pub use publish::{atomic_publish, publish_with};
pub use real::RealDisk;

/// How a file is opened.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenMode {
    /// It must exist; it is not changed.
    Read,
    /// It must exist.
    ReadWrite,
    /// It must not exist. Mode 0600.
    CreateNew,
}

/// Room on the file system of a directory, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Space {
    /// What an unprivileged process may still write.
    pub free: u64,
    /// The whole.
    pub total: u64,
}

/// A directory tree. A stat error is never taken for "absent": only `NotFound` is.
pub trait Disk: Send + Sync + 'static {
    /// Opens or creates a file.
    #[track_caller]
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Opens a file, which must exist, to read what the medium holds of it: past what is cached, as far as that can be done, and
    /// without driving out what others have cached.
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open(path, OpenMode::Read)
    }
    /// Creates a directory and those above it; not yet durable: see [`Disk::sync_dir`].
    #[track_caller]
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// The names in a directory, sorted.
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>>;
    /// The length of a file, or `None` where nothing is.
    fn file_len(&self, path: &Path) -> io::Result<Option<u64>>;
    /// Moves a file over another in the same file system.
    #[track_caller]
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    #[track_caller]
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Makes created, renamed and removed names of a directory durable.
    #[track_caller]
    fn sync_dir(&self, path: &Path) -> io::Result<()>;
    /// Room on the file system that holds `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// Holds `path` (created where missing) against other processes until the guard is dropped.
    /// `WouldBlock` when another process has it.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>>;
    /// `None`: its calls block, and belong on threads that may. A simulated disk, whose calls return at once, says how much
    /// simulated time the next piece of work takes; it is done in turn with everything else (see `hay-blocking`).
    fn takes(&self) -> Option<Duration> {
        None
    }
}

/// A lock that lives as long as this does.
pub trait DirLock: Send + Sync {}

/// What of a synced write has failed.
#[derive(Debug)]
pub enum SyncedWriteError {
    /// The write; nothing was synced.
    Write(io::Error),
    /// The sync, or one of both: what is on disk is unknown, as after [`DiskFile::sync_data`].
    Sync(io::Error),
}

/// An open file. Positions are explicit; many threads may use it at once.
pub trait DiskFile: Send + Sync {
    /// Fills `buf` from `offset`, or fewer bytes where the file ends.
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    /// As [`DiskFile::read_at`], if that needs no waiting for the disk; `None` where it would (or where the kernel
    /// can't tell). Where only the first part is cached, that part. May be called on an async thread.
    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>>;
    /// Writes all of `parts`, one after the other, from `offset`.
    #[track_caller]
    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()>;
    /// As [`DiskFile::write_all_at`], and on disk when it returns. Nothing is said of what others have written meanwhile.
    #[track_caller]
    fn write_synced_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> Result<(), SyncedWriteError> {
        write_then_sync(self, parts, offset)
    }
    /// `fdatasync`. After an error the file's unsynced content is unknown: never call it again to make sure.
    #[track_caller]
    fn sync_data(&self) -> io::Result<()>;
    /// Writes zeros from `from` to `to` and syncs them, so that later syncs below `to` need no journal.
    #[track_caller]
    fn zero_ahead(&self, from: u64, to: u64) -> io::Result<()>;
    /// Cuts or extends the file.
    #[track_caller]
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Its length now.
    fn len(&self) -> io::Result<u64>;
    /// Whether it is empty.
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

/// A disk that many hold.
pub type SharedDisk = Arc<dyn Disk>;

/// Reads exactly `buf.len()` bytes, or `UnexpectedEof`.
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

/// Whether an error says that the disk is full (`ENOSPC`, `EDQUOT`).
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
