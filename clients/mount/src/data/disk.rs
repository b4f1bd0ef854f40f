//! One tenant's cache directory, which several processes may share. All functions block.
//!
//! ```text
//! usage              the bytes in use (8, little-endian); writers lock this file
//! eviction           empty; locked during an eviction, before `usage`
//! XX/HASH.INDEX      a block or piece, then the CRC-32C (4, little-endian) of its hash, index and data
//! ```
//!
//! Readers take no lock and nothing is synced, because an incomplete file fails its checksum. A file's
//! modification time is that of its last use.
//!
//! When the cache is 95 % full, the least recently used files are removed, down to 90 %. Uncached reads wait for
//! that only if the cache fills up first. The data is plaintext, so a directory that other users can access is
//! refused.

use std::collections::BinaryHeap;
use std::fs::{self, DirBuilder, File};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::ids::{ContentHash, TenantId};

use super::limits::{DISK_RESERVE_BYTES_MAX, EVICTED_FILES_MAX, TOUCH_INTERVAL};

const CHECKSUM_BYTES: u64 = 4;
const ALLOCATION_BYTES: u64 = 4096;
const FIRST_PIECE_INDEX: u64 = 1000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct BlockId {
    pub chunk: ContentHash,
    pub index: u64,
}

impl BlockId {
    pub fn first(chunk: ContentHash) -> Self {
        Self { chunk, index: 0 }
    }

    /// Pieces are numbered after the blocks that a chunk can have.
    pub fn piece(chunk: ContentHash, index: u64) -> Self {
        Self { chunk, index: FIRST_PIECE_INDEX + index }
    }

    fn checksum(self, data: &[u8]) -> [u8; 4] {
        let name = crc32c::crc32c_append(crc32c::crc32c(&self.chunk.0), &self.index.to_le_bytes());
        crc32c::crc32c_append(name, data).to_le_bytes()
    }
}

/// The space that a block of `bytes` counts for.
pub(super) fn footprint(bytes: u64) -> u64 {
    (bytes + CHECKSUM_BYTES).next_multiple_of(ALLOCATION_BYTES)
}

/// What an eviction keeps of a full cache. It reads every directory, so it makes room for many writes.
pub(super) fn low_water_mark(bytes_max: u64) -> u64 {
    bytes_max - bytes_max / 10
}

/// Where an eviction starts, so that other writers have room while it runs.
fn high_water_mark(bytes_max: u64) -> u64 {
    bytes_max - bytes_max / 20
}

/// The file `usage`, locked until this is dropped.
struct Usage {
    file: File,
    used: u64,
    /// The configured size, or less on a nearly full disk.
    limit: u64,
}

impl Usage {
    fn has_room(&self, bytes: u64) -> bool {
        self.used.saturating_add(bytes) <= self.limit
    }

    fn set(&mut self, used: u64) -> io::Result<()> {
        self.used = used;
        self.file.write_all_at(&used.to_le_bytes(), 0)
    }
}

pub(super) struct Disk {
    pub directory: PathBuf,
    pub bytes_max: u64,
    pub clock: SharedClock,
}

impl Disk {
    /// Creates the directory. Refuses one in which another user could read or plant data.
    pub fn prepare(&self) -> io::Result<()> {
        create_private(&self.directory)?;
        let metadata = fs::symlink_metadata(&self.directory)?;
        if metadata.uid() != rustix::process::geteuid().as_raw() || metadata.mode() & 0o077 != 0 {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, "other users have access to it"));
        }
        Ok(())
    }

    fn subdirectory(&self, first_byte: u8) -> PathBuf {
        self.directory.join(format!("{first_byte:02x}"))
    }

    pub fn path(&self, id: BlockId) -> PathBuf {
        self.subdirectory(id.chunk.0[0]).join(format!("{}.{}", id.chunk, id.index))
    }

    fn now(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.clock.wall_ms())
    }

    /// Returns a block of `length` bytes, unless it is absent, unreadable or corrupt.
    pub fn read(&self, id: BlockId, length: u64) -> Option<Bytes> {
        let file = File::open(self.path(id)).ok()?;
        let mut bytes = vec![0; (length + CHECKSUM_BYTES) as usize];
        file.read_exact_at(&mut bytes, 0).ok()?;
        let checksum = bytes.split_off(length as usize);
        if checksum != id.checksum(&bytes) {
            tracing::warn!(path = %self.path(id).display(), "corrupt cache file ignored");
            return None;
        }
        let (now, last_use) = (self.now(), file.metadata().ok()?.modified().ok()?);
        if now.duration_since(last_use).is_ok_and(|age| age >= TOUCH_INTERVAL) {
            // At worst, the block is evicted early.
            let _ = file.set_modified(now);
        }
        Some(bytes.into())
    }

    fn open(&self, name: &str) -> io::Result<File> {
        File::options().read(true).write(true).create(true).truncate(false).open(self.directory.join(name))
    }

    fn lock_usage(&self) -> io::Result<Usage> {
        let (file, mut counter) = (self.open("usage")?, [0; 8]);
        file.lock()?;
        let used = match file.read_exact_at(&mut counter, 0) {
            Ok(()) => u64::from_le_bytes(counter),
            // This forces an eviction, which counts the blocks.
            Err(_) => u64::MAX,
        };
        let disk = rustix::fs::fstatvfs(&file)?;
        let reserve = (disk.f_blocks / 10).saturating_mul(disk.f_frsize).min(DISK_RESERVE_BYTES_MAX);
        let available = disk.f_bavail.saturating_mul(disk.f_frsize).saturating_add(used);
        Ok(Usage { file, used, limit: available.saturating_sub(reserve).min(self.bytes_max) })
    }

    /// Stores blocks, and evicts others if necessary. Waits for another eviction only if they do not fit.
    pub fn write(&self, blocks: &[(BlockId, Bytes)]) -> io::Result<()> {
        // The user may remove the cache at any time.
        self.prepare()?;
        let needed: u64 = blocks.iter().map(|(_, data)| footprint(data.len() as u64)).sum();
        let mut usage = self.lock_usage()?;
        if !usage.has_room(needed) {
            drop(usage);
            let eviction = self.open("eviction")?;
            eviction.lock()?;
            usage = self.evict(needed)?;
        }
        if !usage.has_room(needed) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        // After a crash the count is too high rather than too low, and the next eviction corrects it.
        usage.set(usage.used.saturating_add(needed))?;
        blocks.iter().try_for_each(|(id, data)| self.write_block(*id, data))?;
        if usage.used > high_water_mark(usage.limit) {
            drop(usage);
            let eviction = self.open("eviction")?;
            if eviction.try_lock().is_ok() {
                self.evict(0)?;
            }
        }
        Ok(())
    }

    /// Makes room for `needed` bytes and more. The caller holds the lock `eviction`.
    fn evict(&self, needed: u64) -> io::Result<Usage> {
        let usage = self.lock_usage()?;
        let (before, limit) = (usage.used, usage.limit);
        // Nothing is evicted for blocks that can never fit.
        let needed = if needed <= limit { needed } else { 0 };
        if before.saturating_add(needed) <= high_water_mark(limit) {
            return Ok(usage);
        }
        drop(usage);
        let kept = self.remove_oldest(low_water_mark(limit).min(limit - needed));
        let mut usage = self.lock_usage()?;
        // A block that was written meanwhile may count twice until the next eviction.
        usage.set(kept.saturating_add(usage.used.saturating_sub(before)))?;
        // The limit depends on the count.
        drop(usage);
        self.lock_usage()
    }

    /// Evicts the older half of the blocks of every tenant that shares the disk. Returns whether there were any.
    pub fn shrink_all(&self) -> bool {
        let siblings = self.directory.parent().and_then(|parent| fs::read_dir(parent).ok());
        let mut has_shrunk = false;
        for entry in siblings.into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().parse::<TenantId>().is_ok()
                && entry.path().join("usage").is_file()
            {
                let disk =
                    Self { directory: entry.path(), bytes_max: self.bytes_max, clock: self.clock.clone() };
                has_shrunk |= disk.halve().unwrap_or(false);
            }
        }
        has_shrunk
    }

    fn halve(&self) -> io::Result<bool> {
        self.prepare()?;
        let eviction = self.open("eviction")?;
        eviction.lock()?;
        let mut usage = self.lock_usage()?;
        let before = usage.used;
        usage.set(self.remove_oldest(before / 2))?;
        Ok(usage.used < before)
    }

    fn write_block(&self, id: BlockId, data: &[u8]) -> io::Result<()> {
        let path = self.path(id);
        let mut file = File::create(&path).or_else(|_| {
            create_private(&self.subdirectory(id.chunk.0[0]))?;
            File::create(&path)
        })?;
        file.write_all(data)?;
        file.write_all(&id.checksum(data))?;
        file.set_modified(self.now())
    }

    /// Removes the least recently used blocks beyond `kept_bytes`, and returns the bytes in use.
    fn remove_oldest(&self, kept_bytes: u64) -> u64 {
        let (mut used, mut oldest) = (0, BinaryHeap::new());
        let subdirectories = (0..=u8::MAX).filter_map(|byte| fs::read_dir(self.subdirectory(byte)).ok());
        for entry in subdirectories.flatten().flatten() {
            let Ok(metadata) = entry.metadata() else { continue };
            let bytes = metadata.len().next_multiple_of(ALLOCATION_BYTES);
            used += bytes;
            oldest.push((metadata.modified().ok(), entry.path(), bytes));
            if oldest.len() > EVICTED_FILES_MAX {
                oldest.pop();
            }
        }
        for (_, path, bytes) in oldest.into_sorted_vec() {
            if used > kept_bytes && fs::remove_file(path).is_ok() {
                used -= bytes;
            }
        }
        used
    }
}

fn create_private(directory: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)
}
