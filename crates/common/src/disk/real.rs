//! Implementation of the disk interface on the operating system's file system.
//!
//! The optimisations need Linux. Elsewhere only the client runs, and the defaults of the interface apply.
//!
//! Files on tmpfs are read on the request's thread. Linux refuses `RWF_NOWAIT` there, which would otherwise send every
//! read to the blocking pool. Read-ahead with `POSIX_FADV_WILLNEED` gains nothing.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

use std::fs::{self, File};
use std::io::{self, IoSlice, IoSliceMut};
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustix::io::Errno;
#[cfg(target_os = "linux")]
use rustix::io::ReadWriteFlags;

#[cfg(target_os = "linux")]
use super::direct::DirectAppend;
#[cfg(target_os = "linux")]
use super::uncached::UncachedFile;
use super::{DirLock, Disk, DiskFile, OpenMode, SharedDisk, Space};
#[cfg(target_os = "linux")]
use super::{SyncedWriteError, write_then_sync};

/// The operating system's file system.
#[derive(Debug, Clone, Copy, Default)]
pub struct RealDisk;

impl RealDisk {
    pub fn shared() -> SharedDisk {
        Arc::new(Self)
    }
}

impl Disk for RealDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>> {
        let mut options = fs::OpenOptions::new();
        options.read(true).mode(0o600);
        match mode {
            OpenMode::Read => {}
            OpenMode::ReadWrite => {
                options.write(true);
            }
            OpenMode::CreateNew => {
                options.write(true).create_new(true);
            }
        }
        Ok(Arc::new(RealFile::new(options.open(path)?)))
    }

    #[cfg(target_os = "linux")]
    fn open_uncached(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(UncachedFile::open(path)?))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)
    }

    fn read_dir(&self, path: &Path) -> io::Result<Vec<PathBuf>> {
        let mut names = fs::read_dir(path)?
            .map(|e| e.map(|e| PathBuf::from(e.file_name())))
            .collect::<Result<Vec<_>, _>>()?;
        names.sort();
        Ok(names)
    }

    fn file_len(&self, path: &Path) -> io::Result<Option<u64>> {
        match fs::metadata(path) {
            Ok(meta) => Ok(Some(meta.len())),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        File::open(path)?.sync_all()
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let stat = rustix::fs::statvfs(path)?;
        // As in the percentage that `df` prints, blocks reserved for root count as neither used nor free.
        let reserved = stat.f_bfree.saturating_sub(stat.f_bavail);
        Ok(Space {
            free: stat.f_bavail.saturating_mul(stat.f_frsize),
            total: stat.f_blocks.saturating_sub(reserved).saturating_mul(stat.f_frsize),
        })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DirLock>> {
        let file =
            fs::OpenOptions::new().read(true).write(true).create(true).truncate(false).mode(0o600).open(path);
        let file = match file {
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {
                File::open(path).map_err(|_| error)?
            }
            opened => opened?,
        };
        match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => Ok(Box::new(RealLock(file))),
            Err(Errno::WOULDBLOCK) => Err(io::ErrorKind::WouldBlock.into()),
            Err(e) => Err(e.into()),
        }
    }
}

/// A file lock, released on drop or when the process exits.
struct RealLock(File);

impl Drop for RealLock {
    /// Unlocks explicitly, because closing the file is not enough: a child just forked by another thread
    /// shares the descriptor until it execs, and the next attempt to lock would fail.
    fn drop(&mut self) {
        // Unlocking a locked file cannot fail.
        let _ = rustix::fs::flock(&self.0, rustix::fs::FlockOperation::Unlock);
    }
}

impl DirLock for RealLock {}

struct RealFile {
    file: File,
    /// The file system overwrites data in place, rather than by copy-on-write.
    writes_in_place: bool,
    /// The file system is in memory, so reads never wait for a disk.
    is_memory: bool,
    /// The file system's block size or the page size, whichever is larger.
    block_bytes: usize,
}

/// Magic numbers of file systems that overwrite in place: ext2/3/4 and XFS.
const IN_PLACE: [u64; 2] = [0xef53, 0x5846_5342];
/// Magic numbers of memory file systems: tmpfs and ramfs. Linux does not support `RWF_NOWAIT` on them.
const IN_MEMORY: [u64; 2] = [0x0102_1994, 0x8584_58f6];

impl RealFile {
    fn new(file: File) -> Self {
        // If `fstatfs` fails, assume neither kind.
        let stat = rustix::fs::fstatfs(&file);
        let kind = stat.map(|stat| stat.f_type as u64);
        let block_bytes = stat.map_or(0, |stat| stat.f_bsize as usize).max(rustix::param::page_size());
        let is_one_of = |kinds: [u64; 2]| kind.is_ok_and(|kind| kinds.contains(&kind));
        Self { writes_in_place: is_one_of(IN_PLACE), is_memory: is_one_of(IN_MEMORY), block_bytes, file }
    }
}

/// Maximum number of buffers per system call (`IOV_MAX`).
const PARTS_MAX: usize = 1024;

/// Zeros are written in pieces of this size, because each write blocks other writes to the file.
static ZEROS: [u8; 128 << 10] = [0; 128 << 10];
/// Bytes of zeros written between syncs. Other writers' syncs queue behind them.
const ZEROS_PER_SYNC: usize = 2 << 20;

/// Writes all of `parts`, in one system call if possible.
pub(super) fn write_vectored(file: &File, parts: &[IoSlice<'_>], mut offset: u64) -> io::Result<()> {
    let mut parts = parts.to_vec();
    let mut remaining: &mut [IoSlice<'_>] = &mut parts;
    IoSlice::advance_slices(&mut remaining, 0);
    while !remaining.is_empty() {
        let batch = remaining.get(..remaining.len().min(PARTS_MAX)).unwrap_or(remaining);
        match rustix::io::pwritev(file, batch, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                offset += n as u64;
                IoSlice::advance_slices(&mut remaining, n);
            }
            Err(Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

impl DiskFile for RealFile {
    fn read_at(&self, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        loop {
            match self.file.read_at(buf, offset) {
                Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
                other => return other,
            }
        }
    }

    #[cfg(target_os = "linux")]
    fn try_read_cached(&self, buf: &mut [u8], offset: u64) -> io::Result<Option<usize>> {
        if self.is_memory {
            // This may wait for swapped-out pages, like any other memory access.
            return self.read_at(buf, offset).map(Some);
        }
        match rustix::io::preadv2(&self.file, &mut [IoSliceMut::new(buf)], offset, ReadWriteFlags::NOWAIT) {
            Ok(n) => Ok(Some(n)),
            // Not cached, or the file system does not support `RWF_NOWAIT`: leave the read to a blocking
            // thread.
            Err(Errno::AGAIN | Errno::OPNOTSUPP | Errno::INTR | Errno::NOSYS) => Ok(None),
            Err(e) => Err(e.into()),
        }
    }

    #[cfg(not(target_os = "linux"))]
    fn try_read_cached(&self, _buf: &mut [u8], _offset: u64) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn write_all_at(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<()> {
        write_vectored(&self.file, parts, offset)
    }

    /// Writes and syncs in one system call, which waits only for its own bytes. `fdatasync` would wait for
    /// all dirty pages of the file, such as preallocated zeros.
    ///
    /// Copy-on-write file systems use two calls. There an overwrite can hit a full disk, and a single call
    /// would not show whether the write failed (recoverable) or the sync (final).
    #[cfg(target_os = "linux")]
    fn write_synced_at(&self, parts: &[IoSlice<'_>], offset: u64) -> Result<(), SyncedWriteError> {
        if parts.len() > PARTS_MAX || !self.writes_in_place {
            return write_then_sync(self, parts, offset);
        }
        match rustix::io::pwritev2(&self.file, parts, offset, ReadWriteFlags::DSYNC) {
            Ok(written) if written == parts.iter().map(|part| part.len()).sum::<usize>() => Ok(()),
            // A short or interrupted write, or a file system that does not support the combined call.
            Ok(_) | Err(Errno::INTR | Errno::OPNOTSUPP | Errno::NOSYS) => {
                write_then_sync(self, parts, offset)
            }
            Err(error) => Err(SyncedWriteError::Sync(error.into())),
        }
    }

    /// Only ext4 and XFS get direct writes. Other file systems ignore them, or skip their own compression.
    #[cfg(target_os = "linux")]
    fn append_at(
        &self,
        parts: &[IoSlice<'_>],
        offset: u64,
        direct_buffers: &mut [Vec<u8>],
    ) -> io::Result<()> {
        let is_direct =
            !direct_buffers.is_empty() && self.writes_in_place && self.len().is_ok_and(|len| len == offset);
        if !is_direct {
            return self.write_all_at(parts, offset);
        }
        let len = parts.iter().map(|part| part.len()).sum();
        match DirectAppend::open(&self.file, self.block_bytes, direct_buffers, len) {
            Some(direct) => direct.write(parts, offset),
            None => self.write_all_at(parts, offset),
        }
    }

    /// Linux starts the write-back of dirty pages that are declared unneeded, and keeps them cached.
    #[cfg(target_os = "linux")]
    fn start_write_back(&self, from: u64, to: u64) {
        if let Some(len) = std::num::NonZeroU64::new(to.saturating_sub(from)) {
            let _ = rustix::fs::fadvise(&self.file, from, Some(len), rustix::fs::Advice::DontNeed);
        }
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn preallocate_zeros(&self, from: u64, to: u64) -> io::Result<()> {
        let (mut at, mut unsynced) = (from, 0);
        while at < to {
            let piece = ZEROS.len().min(usize::try_from(to - at).unwrap_or(ZEROS.len()));
            let zeros = ZEROS.get(..piece).unwrap_or(&ZEROS);
            self.write_all_at(&[IoSlice::new(zeros)], at)?;
            at += piece as u64;
            unsynced += piece;
            if unsynced >= ZEROS_PER_SYNC {
                self.file.sync_data()?;
                unsynced = 0;
            }
        }
        self.file.sync_all()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.metadata().map(|m| m.len())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::{atomic_publish, read_exact_at};

    #[test]
    fn vectored_writes_read_back_with_and_without_cache() {
        let dir = tempfile::tempdir().unwrap();
        let disk = RealDisk;
        let file = disk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        let triples: Vec<[u8; 3]> = (0..5000u32).map(|i| [i as u8, (i >> 8) as u8, 9]).collect();
        let parts: Vec<IoSlice<'_>> = triples.iter().map(|m| IoSlice::new(m)).collect();
        let mut read_back = vec![0; 15_000];
        for is_synced in [false, true] {
            file.set_len(0).unwrap();
            match is_synced {
                false => file.write_all_at(&parts, 7).unwrap(),
                // All parts need a separate write and sync; the first 1,000 fit in one combined call.
                true => {
                    file.write_synced_at(&parts, 7).unwrap();
                    file.write_synced_at(&parts[..1000], 7).unwrap();
                }
            }
            read_exact_at(file.as_ref(), &mut read_back, 7).unwrap();
            assert_eq!(read_back, triples.concat());
        }
        let mut cached = vec![0; 15_000];
        if let Some(n) = file.try_read_cached(&mut cached, 7).unwrap() {
            assert_eq!(cached[..n], read_back[..n]);
        }
        assert!(read_exact_at(file.as_ref(), &mut read_back, 8).is_err());
    }

    #[test]
    fn memory_file_system_reads_never_block() {
        // Skip the test if the machine has no memory file system there.
        let Ok(dir) = tempfile::tempdir_in("/dev/shm") else { return };
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_all_at(&[IoSlice::new(b"in memory")], 0).unwrap();
        let mut read = [0; 20];
        assert_eq!(file.try_read_cached(&mut read, 3).unwrap(), Some(6));
        assert_eq!(&read[..6], b"memory");
    }

    #[test]
    fn dropped_lock_is_released_despite_inherited_descriptor() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let lock = RealLock(File::create(&path).unwrap());
        rustix::fs::flock(&lock.0, rustix::fs::FlockOperation::NonBlockingLockExclusive).unwrap();
        // Shares the open file description, as after a fork.
        let inherited = lock.0.try_clone().unwrap();
        let try_lock = || RealDisk.lock(&path).map(drop).map_err(|error| error.kind());
        assert_eq!(try_lock(), Err(io::ErrorKind::WouldBlock));
        drop(lock);
        assert_eq!(try_lock(), Ok(()));
        drop(inherited);
    }

    #[test]
    fn preallocation_writes_zeros_and_keeps_earlier_data() {
        let dir = tempfile::tempdir().unwrap();
        let file = RealDisk.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_all_at(&[IoSlice::new(b"head")], 0).unwrap();
        file.preallocate_zeros(4, 3 << 20).unwrap();
        assert_eq!(file.len().unwrap(), 3 << 20);
        let mut all = vec![1; 3 << 20];
        read_exact_at(file.as_ref(), &mut all, 0).unwrap();
        assert_eq!(&all[..4], b"head");
        assert!(all[4..].iter().all(|b| *b == 0));
    }

    #[test]
    fn lock_is_exclusive_until_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("lock");
        let lock_guard = RealDisk.lock(&path).unwrap();
        assert_eq!(RealDisk.lock(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(lock_guard);
        RealDisk.lock(&path).unwrap();
    }

    #[test]
    fn publish_replaces_file_despite_leftover_temporary() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        fs::write(dir.path().join("f.new"), b"half").unwrap();
        atomic_publish(&RealDisk, &path, b"one").unwrap();
        atomic_publish(&RealDisk, &path, b"two").unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"two");
        assert_eq!(RealDisk.read_dir(dir.path()).unwrap(), [PathBuf::from("f")]);
    }
}
