//! A disk that keeps one directory within a size limit at every moment.
//!
//! Space is reserved before a file grows, and a write that does not fit fails as on a full file system. Only
//! the on-disk needle indexes bypass this, because their libraries write files themselves. They are measured
//! whenever the free space is queried, and the store's reserve covers their growth in between.

mod budget;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{DirLock, Disk, DiskFile, OpenMode, SharedDisk, Space, SyncedWriteError};
use parking_lot::Mutex;

use crate::limits::{DIRECTORY_SLACK_BYTES, SMALL_WRITES_HEADROOM_BYTES};
use budget::{Budget, Charge, occupied};

/// The subdirectories whose files are written directly by their libraries, bypassing the `Disk` trait.
const UNTRACKED: [&str; 2] = ["index.rocksdb", "index.leveldb"];

/// A real disk on which the files below one directory have a size limit.
pub struct LimitedDisk {
    inner: SharedDisk,
    budget: Arc<Budget>,
    /// Locked while a name is opened, renamed or removed, so that each handle gets the charge of its file.
    files: Mutex<HashMap<PathBuf, Arc<Charge>>>,
}

impl LimitedDisk {
    /// Counts the files below `root`, which may be missing or already over the limit. Blocks.
    ///
    /// If `shares_limit_with` is over its own limit, this limit is lowered by the excess, so that the two
    /// directories together stay within the sum of their limits.
    pub fn open(
        inner: SharedDisk,
        root: &Path,
        limit_bytes: u64,
        shares_limit_with: Option<&Self>,
    ) -> io::Result<Arc<Self>> {
        let budget =
            Budget::new(root.to_owned(), limit_bytes, shares_limit_with.map(|other| other.budget.clone()));
        let disk = Self { inner, budget, files: Mutex::default() };
        for (path, len) in files_below(root)? {
            if disk.tracks(&path) {
                disk.files.lock().insert(path, disk.budget.charge(len));
            }
        }
        disk.measure()?;
        Ok(Arc::new(disk))
    }

    /// The bytes that writes of any size can put into an empty directory with this limit.
    pub fn usable_bytes(limit_bytes: u64) -> u64 {
        limit_bytes.saturating_sub(DIRECTORY_SLACK_BYTES + SMALL_WRITES_HEADROOM_BYTES)
    }

    /// Whether the directory holds more than its limit allows, because the limit is new or was lowered.
    pub fn is_exceeded(&self) -> bool {
        self.budget.is_exceeded()
    }

    fn tracks(&self, path: &Path) -> bool {
        let relative = path.strip_prefix(&self.budget.root);
        relative.is_ok_and(|relative| !UNTRACKED.iter().any(|name| relative.starts_with(name)))
    }

    fn measure(&self) -> io::Result<()> {
        let mut bytes = 0;
        for name in UNTRACKED {
            let files = files_below(&self.budget.root.join(name))?;
            bytes += files.iter().map(|(_, len)| occupied(*len)).sum::<u64>();
        }
        self.budget.update_untracked(bytes);
        Ok(())
    }

    fn open_counted(
        &self,
        path: &Path,
        is_new: bool,
        open: impl FnOnce() -> io::Result<Arc<dyn DiskFile>>,
    ) -> io::Result<Arc<dyn DiskFile>> {
        if !self.tracks(path) {
            return open();
        }
        let mut files = self.files.lock();
        let inner = open()?;
        let charge = match files.get(path) {
            Some(charge) if !is_new => charge.clone(),
            _ => {
                let charge = self.budget.charge(inner.len()?);
                files.insert(path.to_owned(), charge.clone());
                charge
            }
        };
        Ok(Arc::new(LimitedFile { inner, charge }))
    }
}

/// Lists the files below `root` with their lengths. Entries that vanish meanwhile are skipped.
fn files_below(root: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    fn existing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            result => result.map(Some),
        }
    }
    let (mut files, mut pending_dirs) = (Vec::new(), vec![root.to_owned()]);
    while let Some(dir) = pending_dirs.pop() {
        // A mount point has a `lost+found` directory, which only the root user can read.
        if dir.ends_with("lost+found") {
            continue;
        }
        for entry in existing(std::fs::read_dir(&dir))?.into_iter().flatten() {
            let Some(entry) = existing(entry)? else { continue };
            match existing(entry.metadata())? {
                Some(metadata) if metadata.is_dir() => pending_dirs.push(entry.path()),
                Some(metadata) => files.push((entry.path(), metadata.len())),
                None => {}
            }
        }
    }
    Ok(files)
}

impl Disk for LimitedDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        self.open_counted(path, mode == OpenMode::CreateNew, || self.inner.open(path, mode))
    }

    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        self.open_counted(path, false, || self.inner.open_uncached(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        self.inner.read_dir(path)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        self.inner.file_len(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        self.inner.rename(from, to)?;
        let moved = files.remove(from);
        files.remove(to);
        files.extend(moved.filter(|_| self.tracks(to)).map(|charge| (to.to_owned(), charge)));
        Ok(())
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        let mut files = self.files.lock();
        self.inner.remove_file(path)?;
        files.remove(path);
        Ok(())
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let real = self.inner.space(path)?;
        self.measure()?;
        // If the file system has less free space than the limit allows, report a smaller total, so that
        // `total - free` is still the space in use.
        let allowed = self.budget.free_bytes();
        let free = allowed.min(real.free);
        Ok(Space { free, total: self.budget.limit_bytes.saturating_sub(allowed - free) })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        self.inner.lock(path)
    }
}

struct LimitedFile {
    /// Declared first, so that the file is closed before its space is released.
    inner: Arc<dyn DiskFile>,
    charge: Arc<Charge>,
}

fn end_offset(parts: &[IoSlice<'_>], offset: u64) -> u64 {
    parts.iter().fold(offset, |end, part| end.saturating_add(part.len() as u64))
}

// A failed write keeps its reservation until the file is truncated, because part of it may have been written.
impl DiskFile for LimitedFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buf, offset)
    }

    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        self.inner.try_read_cached(buf, offset)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        let _writing = self.charge.resizing.read();
        self.charge.grow_to(end_offset(parts, offset))?;
        self.inner.write_all_at(parts, offset)
    }

    fn write_synced_at(&self, parts: &[IoSlice<'_>], offset: u64) -> Result<(), SyncedWriteError> {
        let _writing = self.charge.resizing.read();
        self.charge.grow_to(end_offset(parts, offset)).map_err(SyncedWriteError::Write)?;
        self.inner.write_synced_at(parts, offset)
    }

    fn append_at(
        &self,
        parts: &[IoSlice<'_>],
        offset: u64,
        direct_buffers: &mut [Vec<u8>],
    ) -> io::Result<()> {
        let _writing = self.charge.resizing.read();
        self.charge.grow_to(end_offset(parts, offset))?;
        self.inner.append_at(parts, offset, direct_buffers)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data()
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let _writing = self.charge.resizing.read();
        self.charge.grow_to(to)?;
        self.inner.preallocate_zeros(from, to)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let _resizing = self.charge.resizing.write();
        self.charge.grow_to(len)?;
        self.inner.set_len(len)?;
        self.charge.shrink_to(len);
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}
