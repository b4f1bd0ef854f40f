//! The readers' cache of the entry rows of files. Readers can use it during writes.
//!
//! The cache always matches the reader's own snapshot. A counter is odd during each write, and a reader notes
//! it before it takes its snapshot.
//!
//! - The writer evicts a row before it changes the row in the engine. A cached row is therefore not older
//!   than any snapshot.
//! - Each row is stamped with an even count at which the engine held it. A reader ignores rows whose stamp is
//!   above the count that it noted, because they may be newer than its snapshot.
//! - A reader adds a row only if the counter still has the even value that it noted. It checks that under the
//!   shard's lock, so a write that begins later finds the row and evicts it.

use std::hash::BuildHasher;
use std::sync::atomic::{AtomicU64, Ordering};

use hashbrown::{DefaultHashBuilder, HashTable};
use hay_namespace::schema::keys::{self, Family};
use parking_lot::Mutex;

use super::engine::{Changes, PathIndexMode};
use crate::limits::{BLOCK_CACHE_ONLY_BYTES, CACHED_ENTRY_BYTES_MAX, ENTRY_CACHE_SHARD_BYTES};

/// An odd number whose multiples are spread evenly.
const GOLDEN_RATIO: u64 = 0x9e37_79b9_7f4a_7c15;

pub(super) struct EntryCache {
    /// Odd while a write is in progress, and after a failed one.
    writes: AtomicU64,
    hasher: DefaultHashBuilder,
    /// Empty if the cache is disabled.
    shards: Box<[Mutex<Shard>]>,
    shard_bytes_max: usize,
}

/// The write counter as a reader saw it before it took its snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteCount(u64);

impl EntryCache {
    /// Returns the part of the filer's `cache_bytes` that this cache gets.
    pub fn share_of(cache_bytes: usize, mode: PathIndexMode) -> usize {
        if mode == PathIndexMode::Memory { 0 } else { cache_bytes.saturating_sub(BLOCK_CACHE_ONLY_BYTES) / 2 }
    }

    pub fn new(bytes_max: usize) -> Self {
        let count = bytes_max.div_ceil(ENTRY_CACHE_SHARD_BYTES);
        Self {
            writes: AtomicU64::new(0),
            hasher: DefaultHashBuilder::default(),
            shards: (0..count).map(|_| Mutex::default()).collect(),
            shard_bytes_max: (bytes_max / count.max(1)).saturating_sub(size_of::<Mutex<Shard>>()),
        }
    }

    /// Call this before taking the snapshot.
    pub fn write_count(&self) -> WriteCount {
        WriteCount(self.writes.load(Ordering::SeqCst))
    }

    /// Returns the row if it is cached and a snapshot taken after `noted` holds it.
    pub fn get(&self, noted: WriteCount, key: &[u8]) -> Option<Vec<u8>> {
        let (shard, hash) = self.locate(key)?;
        let shard = shard.lock();
        let row = shard.rows.find(table_hash(hash), |row| row.key() == key)?;
        (row.stamp <= noted.0).then(|| row.value().to_vec())
    }

    /// Caches a row that was read after `noted`, unless a write has been in progress since.
    pub fn insert(&self, noted: WriteCount, key: &[u8], value: &[u8]) {
        if noted.0.is_multiple_of(2) {
            self.insert_at(noted.0, noted.0, key, value);
        }
    }

    /// Runs `write`, which writes `changes` to the engine, and caches the new rows. After a failure the
    /// changed rows are unknown, so nothing is added until a write succeeds.
    pub fn write_through<E>(
        &self,
        changes: &Changes,
        write: impl FnOnce() -> Result<(), E>,
    ) -> Result<(), E> {
        let entries = changes.range(keys::all(Family::Entry));
        let odd = self.begin_write();
        for (key, _) in entries.clone() {
            if let Some((shard, hash)) = self.locate(key) {
                shard.lock().remove(hash, key);
            }
        }
        write()?;
        for (key, value) in entries {
            if let Some(value) = value {
                self.insert_at(odd, odd + 1, key, value);
            }
        }
        self.writes.store(odd + 1, Ordering::SeqCst);
        Ok(())
    }

    /// Empties the cache and runs `change`, which may change any row.
    pub fn clear_for<T>(&self, change: impl FnOnce() -> T) -> T {
        let odd = self.begin_write();
        for shard in &self.shards {
            // Free the rows after the lock is released.
            let rows = std::mem::take(&mut *shard.lock());
            drop(rows);
        }
        let result = change();
        self.writes.store(odd + 1, Ordering::SeqCst);
        result
    }

    fn begin_write(&self) -> u64 {
        self.writes.fetch_or(1, Ordering::SeqCst) | 1
    }

    /// Caches a row if the counter is at `count`.
    fn insert_at(&self, count: u64, stamp: u64, key: &[u8], value: &[u8]) {
        if key.len() + value.len() <= CACHED_ENTRY_BYTES_MAX
            && let Some((shard, hash)) = self.locate(key)
        {
            let row =
                CachedRow { bytes: [key, value].concat().into(), stamp, hash, key_len: key.len() as u32 };
            let mut shard = shard.lock();
            if self.writes.load(Ordering::SeqCst) == count {
                shard.insert(row, self.shard_bytes_max);
            }
        }
    }

    /// Returns the key's shard and its hash in that shard, or `None` if such a row is never cached.
    /// Directories are in the `ReadCache`.
    fn locate(&self, key: &[u8]) -> Option<(&Mutex<Shard>, u32)> {
        if self.shards.is_empty() || key.first() != Some(&(Family::Entry as u8)) || keys::is_directory(key) {
            return None;
        }
        let hash = self.hasher.hash_one(key);
        let index = ((hash >> 32) * self.shards.len() as u64) >> 32;
        Some((self.shards.get(index as usize)?, hash as u32))
    }

    /// Returns the number of rows and the memory that they use.
    #[cfg(test)]
    pub fn usage(&self) -> (usize, usize) {
        self.shards.iter().map(Mutex::lock).fold((0, 0), |(rows, bytes), shard| {
            let row_bytes: usize = shard.rows.iter().map(CachedRow::allocated_bytes).sum();
            assert_eq!(row_bytes, shard.row_bytes);
            (rows + shard.rows.len(), bytes + row_bytes + shard.rows.allocation_size())
        })
    }
}

/// The table uses both the lowest and the highest bits of a hash.
fn table_hash(hash: u32) -> u64 {
    u64::from(hash).wrapping_mul(GOLDEN_RATIO)
}

struct CachedRow {
    /// The key, followed by the value.
    bytes: Box<[u8]>,
    stamp: u64,
    /// Kept so that resizing a table does not read the rows.
    hash: u32,
    key_len: u32,
}

impl CachedRow {
    fn key(&self) -> &[u8] {
        self.bytes.get(..self.key_len as usize).unwrap_or_default()
    }

    fn value(&self) -> &[u8] {
        self.bytes.get(self.key_len as usize..).unwrap_or_default()
    }

    fn table_hash(&self) -> u64 {
        table_hash(self.hash)
    }

    /// An allocator rounds a size up by as much as a quarter.
    fn allocated_bytes(&self) -> usize {
        (self.bytes.len() + self.bytes.len() / 4).next_multiple_of(16)
    }
}

#[derive(Default)]
struct Shard {
    rows: HashTable<CachedRow>,
    row_bytes: usize,
    /// Selects the next bucket to evict. Evicting adjacent buckets would crowd the rest of the table.
    victim: u64,
}

impl Shard {
    fn remove(&mut self, hash: u32, key: &[u8]) {
        if let Ok(entry) = self.rows.find_entry(table_hash(hash), |row| row.key() == key) {
            self.row_bytes -= entry.remove().0.allocated_bytes();
        }
    }

    fn insert(&mut self, row: CachedRow, bytes_max: usize) {
        // A row that is already cached has the same value, and a stamp that more readers accept.
        if self.rows.find(row.table_hash(), |cached| cached.key() == row.key()).is_some() {
            return;
        }
        if self.rows.len() == self.rows.capacity() {
            self.rebuild();
        }
        self.row_bytes += row.allocated_bytes();
        self.rows.insert_unique(row.table_hash(), row, CachedRow::table_hash);
        while self.row_bytes + self.rows.allocation_size() > bytes_max && !self.rows.is_empty() {
            self.victim = self.victim.wrapping_add(GOLDEN_RATIO);
            let bucket = self.victim as usize % self.rows.num_buckets();
            if let Ok(entry) = self.rows.get_bucket_entry(bucket) {
                self.row_bytes -= entry.remove().0.allocated_bytes();
            }
        }
        if self.rows.is_empty() {
            // The table alone exceeds the budget.
            *self = Self::default();
        }
    }

    /// Sizes the table for its rows. By itself, a half-full table doubles when removals have used up its free
    /// buckets.
    fn rebuild(&mut self) {
        let table = HashTable::with_capacity(self.rows.len() + self.rows.len() / 8 + 1);
        for row in std::mem::replace(&mut self.rows, table) {
            self.rows.insert_unique(row.table_hash(), row, CachedRow::table_hash);
        }
    }
}
