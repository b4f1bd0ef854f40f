//! A disk wrapper that counts reads, so that the benchmark need not trust the store's own counters.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, SharedDisk, Space};
use parking_lot::Mutex;

/// A recorded read, which can be replayed without the store.
pub struct Read {
    pub file: Arc<dyn DiskFile>,
    pub offset: u64,
    pub len: usize,
}

/// Counts, and optionally records, the reads through a [`CountedDisk`].
#[derive(Default)]
pub struct Reads {
    count: AtomicU64,
    is_recording: AtomicBool,
    recorded: Mutex<Vec<Read>>,
}

impl Reads {
    /// Number of reads so far.
    pub fn count(&self) -> u64 {
        self.count.load(Ordering::Relaxed)
    }

    /// Starts recording reads.
    pub fn start_recording(&self) {
        self.is_recording.store(true, Ordering::Relaxed);
    }

    /// Returns and clears the recorded reads.
    pub fn take(&self) -> Vec<Read> {
        std::mem::take(&mut self.recorded.lock())
    }

    fn record(&self, file: &Arc<dyn DiskFile>, offset: u64, len: usize) {
        self.count.fetch_add(1, Ordering::Relaxed);
        if self.is_recording.load(Ordering::Relaxed) {
            self.recorded.lock().push(Read { file: file.clone(), offset, len });
        }
    }
}

/// A disk whose reads are counted.
pub struct CountedDisk {
    disk: SharedDisk,
    reads: Arc<Reads>,
}

impl CountedDisk {
    pub fn new(disk: SharedDisk, reads: Arc<Reads>) -> Self {
        Self { disk, reads }
    }
}

impl Disk for CountedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(CountedFile { file: self.disk.open(path, mode)?, reads: self.reads.clone() }))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.disk.read_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.disk.file_len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.disk.remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.disk.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.disk.lock(path)
    }

    fn simulated_latency(&self) -> Option<Duration> {
        self.disk.simulated_latency()
    }
}

struct CountedFile {
    file: Arc<dyn DiskFile>,
    reads: Arc<Reads>,
}

impl DiskFile for CountedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.reads.record(&self.file, offset, buf.len());
        self.file.read_at(buf, offset)
    }

    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        let read = self.file.try_read_cached(buf, offset)?;
        // After a partial cache hit, the store falls back to `read_at`, which counts the read.
        if read == Some(buf.len()) {
            self.reads.record(&self.file, offset, buf.len());
        }
        Ok(read)
    }

    fn write_all_at(&self, parts: &[io::IoSlice<'_>], offset: u64) -> io::Result<()> {
        self.file.write_all_at(parts, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        self.file.preallocate_zeros(from, to)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }
}
