//! A disk that kills its process with SIGKILL at a chosen crash point, and counts the hits of each point.
//!
//! A *crash point* is a source line that modifies the disk.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::panic::Location;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, SharedDisk, Space};
use parking_lot::Mutex;
use rustix::process::{Signal, getpid, kill_process};

/// A source line that modifies the disk, such as `volume-server/src/store/housekeeping.rs:38`.
pub(super) type Point = String;

/// Counts the hits of each crash point, and decides where the process dies.
#[derive(Default)]
pub(super) struct CrashPlan {
    hit_counts: Mutex<BTreeMap<Point, u32>>,
    /// The point at which to die, and the number of its hits before that.
    kill_at: Option<(Point, u32)>,
}

impl CrashPlan {
    pub fn crashing_at(kill_at: Option<(Point, u32)>) -> Arc<Self> {
        Arc::new(Self { kill_at, ..Self::default() })
    }

    pub fn hit_counts(&self) -> BTreeMap<Point, u32> {
        self.hit_counts.lock().clone()
    }

    #[track_caller]
    fn record_hit(&self) {
        let from = Location::caller();
        let point = format!("{}:{}", from.file(), from.line());
        // The lock is held through the kill, so no other thread gets past its next disk modification.
        let mut hit_counts = self.hit_counts.lock();
        let hits = hit_counts.entry(point.clone()).or_default();
        if self.kill_at == Some((point, *hits)) {
            kill_process(getpid(), Signal::KILL).unwrap();
        }
        *hits += 1;
    }
}

/// Wraps a disk or a file, adding a crash point before each modifying call and in the middle of each write.
pub(super) struct Crashing<T> {
    inner: T,
    plan: Arc<CrashPlan>,
}

impl Crashing<SharedDisk> {
    pub fn around(inner: SharedDisk, plan: Arc<CrashPlan>) -> SharedDisk {
        Arc::new(Self { inner, plan })
    }
}

impl DiskFile for Crashing<Arc<dyn DiskFile>> {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }

    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.inner.try_read_cached(buf, offset)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let all: Vec<u8> = parts.iter().flat_map(|part| part.iter().copied()).collect();
        let (front, back) = all.split_at(all.len() / 2);
        self.plan.record_hit();
        self.inner.write_all_at(&[IoSlice::new(front)], offset)?;
        self.plan.record_hit();
        self.inner.write_all_at(&[IoSlice::new(back)], offset + front.len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.sync_data()
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.preallocate_zeros(from, from.midpoint(to))?;
        self.plan.record_hit();
        self.inner.preallocate_zeros(from.midpoint(to), to)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}

impl Disk for Crashing<SharedDisk> {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        if mode == OpenMode::CreateNew {
            self.plan.record_hit();
        }
        Ok(Arc::new(Crashing { inner: self.inner.open(path, mode)?, plan: self.plan.clone() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.read_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.file_len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.plan.record_hit();
        self.inner.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.inner.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.inner.lock(path)
    }
}
