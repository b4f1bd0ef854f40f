//! A test disk that injects failures and records its operations.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, RealDisk, SharedDisk, Space};
use parking_lot::{Condvar, Mutex};

/// Fault state of a test disk. After a set number of operations, either all changes fail, as after `kill -9`,
/// or only syncs.
pub(crate) struct DiskFaults {
    /// Operations that still succeed.
    pub(crate) operations_left: AtomicI64,
    syncs_only: bool,
    /// Remaining `preallocate_zeros` calls before they fail with a full disk.
    pub(crate) preallocations_left: AtomicI64,
    pub(crate) preallocations_refused: AtomicI64,
    /// If set, files cannot be created or extended.
    full: AtomicBool,
    /// If set, a full disk refuses overwrites too.
    pub(crate) is_copy_on_write: AtomicBool,
    /// If set, the next sync of a file fails with a full disk.
    pub(crate) refuses_next_sync: AtomicBool,
    /// If set, the free space that the disk reports.
    pub(crate) free_bytes: Mutex<Option<u64>>,
    /// The time that each sync takes longer.
    pub(crate) sync_delay: Mutex<Duration>,
    /// Reads of this file fail with `EIO`.
    pub(crate) bad_file: Mutex<Option<PathBuf>>,
    /// Number of operations rejected because `full` was set.
    pub(crate) full_errors: AtomicUsize,
    /// Changes to files whose path contains this string block until `unblock`.
    blocked_fragment: Mutex<Option<&'static str>>,
    unblocked: Condvar,
    waiting: AtomicUsize,
    /// The writes and syncs performed, in order.
    pub(crate) events: Mutex<Vec<Event>>,
}

/// An operation performed on a file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Event {
    /// A write, with its offset and length.
    Wrote(u64, u64),
    Synced,
    SyncedDir(PathBuf),
}

impl DiskFaults {
    /// A disk that works until a test injects a fault.
    pub(crate) fn none() -> Arc<Self> {
        Self::failing_after(i64::MAX)
    }

    /// All changes fail after the first `count`.
    pub(crate) fn failing_after(count: i64) -> Arc<Self> {
        Self::new(count, false)
    }

    /// Syncs fail after the first `count`.
    pub(crate) fn failing_syncs_after(count: i64) -> Arc<Self> {
        Self::new(count, true)
    }

    fn new(count: i64, syncs_only: bool) -> Arc<Self> {
        Arc::new(Self {
            operations_left: AtomicI64::new(count),
            syncs_only,
            preallocations_left: AtomicI64::new(i64::MAX),
            preallocations_refused: AtomicI64::new(0),
            full: AtomicBool::new(false),
            is_copy_on_write: AtomicBool::new(false),
            refuses_next_sync: AtomicBool::new(false),
            free_bytes: Mutex::default(),
            sync_delay: Mutex::default(),
            bad_file: Mutex::default(),
            full_errors: AtomicUsize::new(0),
            blocked_fragment: Mutex::new(None),
            unblocked: Condvar::new(),
            waiting: AtomicUsize::new(0),
            events: Mutex::default(),
        })
    }

    /// Fails all further changes, as if the process had been killed.
    pub(crate) fn kill(&self) {
        self.operations_left.store(0, Ordering::SeqCst);
        self.unblock();
    }

    /// Sets whether the disk is full.
    pub(crate) fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::SeqCst);
    }

    /// Blocks changes to files whose path contains `fragment`.
    pub(crate) fn block_paths_containing(&self, fragment: &'static str) {
        *self.blocked_fragment.lock() = Some(fragment);
    }

    /// Blocks changes to all files.
    pub(crate) fn block_all(&self) {
        self.block_paths_containing("");
    }

    pub(crate) fn unblock(&self) {
        *self.blocked_fragment.lock() = None;
        self.unblocked.notify_all();
    }

    /// Number of blocked operations.
    pub(crate) fn blocked_count(&self) -> usize {
        self.waiting.load(Ordering::SeqCst)
    }

    /// Whether any operation is blocked.
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked_count() > 0
    }

    fn wait_while_blocked(&self, path: &Path) {
        let mut blocked_fragment = self.blocked_fragment.lock();
        while blocked_fragment.is_some_and(|fragment| path.to_string_lossy().contains(fragment)) {
            self.waiting.fetch_add(1, Ordering::SeqCst);
            self.unblocked.wait(&mut blocked_fragment);
            self.waiting.fetch_sub(1, Ordering::SeqCst);
        }
    }

    fn check_space(&self, is_allocated: bool) -> io::Result<()> {
        let needs_space = !is_allocated || self.is_copy_on_write.load(Ordering::SeqCst);
        if self.full.load(Ordering::SeqCst) && needs_space {
            self.full_errors.fetch_add(1, Ordering::SeqCst);
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
    }

    /// Number of `preallocate_zeros` calls made while the disk was not full.
    pub(crate) fn preallocation_count(&self) -> i64 {
        i64::MAX - self.preallocations_left.load(Ordering::SeqCst)
    }

    /// The end offset of the last record write.
    pub(crate) fn last_write_end(&self) -> u64 {
        let events = self.events.lock();
        let end = |event: &Event| match event {
            // Skip writes at offset 0, which are segment headers and small files.
            Event::Wrote(from @ 1.., bytes) => Some(from + bytes),
            _ => None,
        };
        events.iter().rev().find_map(end).unwrap()
    }

    fn record(&self, event: Event) {
        self.events.lock().push(event);
    }

    fn count_operation(&self, is_sync: bool) -> io::Result<()> {
        if self.syncs_only && !is_sync {
            return Ok(());
        }
        if self.operations_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            Err(io::Error::other("the disk failed"))
        } else {
            Ok(())
        }
    }
}

pub(crate) struct FailingDisk(Arc<DiskFaults>);

impl FailingDisk {
    pub(crate) fn shared(faults: &Arc<DiskFaults>) -> SharedDisk {
        Arc::new(Self(faults.clone()))
    }
}

struct FailingFile(Arc<dyn DiskFile>, Arc<DiskFaults>, PathBuf);

impl Disk for FailingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::CreateNew {
            self.0.wait_while_blocked(path);
            self.0.check_space(false)?;
            self.0.count_operation(false)?;
        }
        Ok(Arc::new(FailingFile(RealDisk.open(path, mode)?, self.0.clone(), path.to_owned())))
    }
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir_all(path)
    }
    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        RealDisk.read_dir(path)
    }
    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        RealDisk.file_len(path)
    }
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.0.wait_while_blocked(to);
        self.0.count_operation(false)?;
        RealDisk.rename(from, to)
    }
    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.0.count_operation(false)?;
        RealDisk.remove_file(path)
    }
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.0.count_operation(true)?;
        self.0.record(Event::SyncedDir(path.to_owned()));
        RealDisk.sync_dir(path)
    }
    fn space(&self, path: &Path) -> io::Result<Space> {
        let mut space = RealDisk.space(path)?;
        space.free = self.0.free_bytes.lock().unwrap_or(space.free);
        Ok(space)
    }
    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        RealDisk.lock(path)
    }
}

impl DiskFile for FailingFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        if self.1.bad_file.lock().as_ref() == Some(&self.2) {
            return Err(rustix::io::Errno::IO.into());
        }
        self.0.read_at(buf, offset)
    }
    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.0.try_read_cached(buf, offset)
    }
    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.1.wait_while_blocked(&self.2);
        let bytes: u64 = parts.iter().map(|p| p.len() as u64).sum();
        self.1.check_space(offset + bytes <= self.0.len()?)?;
        self.1.count_operation(false)?;
        self.1.record(Event::Wrote(offset, bytes));
        self.0.write_all_at(parts, offset)
    }
    fn sync_data(&self) -> io::Result<()> {
        self.1.wait_while_blocked(&self.2);
        if self.1.refuses_next_sync.swap(false, Ordering::SeqCst) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        self.1.count_operation(true)?;
        self.1.record(Event::Synced);
        let delay = *self.1.sync_delay.lock();
        std::thread::sleep(delay);
        self.0.sync_data()
    }
    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.1.wait_while_blocked(&self.2);
        self.1.check_space(to <= self.0.len()?)?;
        if self.1.preallocations_left.fetch_sub(1, Ordering::SeqCst) <= 0 {
            self.1.preallocations_left.store(0, Ordering::SeqCst);
            self.1.preallocations_refused.fetch_add(1, Ordering::SeqCst);
            return Err(io::ErrorKind::StorageFull.into());
        }
        // On failure, half of the zeros are written.
        self.1
            .count_operation(false)
            .or_else(|e| self.0.preallocate_zeros(from, from + (to - from) / 2).and(Err(e)))?;
        self.0.preallocate_zeros(from, to)
    }
    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.set_len(len)
    }
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }
}
