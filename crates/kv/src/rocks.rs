//! RocksDB engine tuned for low memory use: the block cache, two memtables and a small amount per file.

use std::path::Path;

use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, Cache, DB, DBCompressionType, DBRecoveryMode, ErrorKind, Options,
    ReadOptions, WriteBatch, WriteOptions,
};

use crate::{Batch, Engine, KvError, Row};

/// Size of one memtable. There are at most two: one takes writes while the other is flushed.
const MEMTABLE_BYTES: usize = 2 << 20;
/// Maximum number of open files, enough for over 100 million rows. Reopening a file takes a millisecond.
const OPEN_FILES_MAX: i32 = 384;
/// The table cache has four shards. With RocksDB's default of 64, some shards fill long before the cache
/// does.
const TABLE_CACHE_SHARD_BITS: i32 = 2;

/// A RocksDB database. It owns its directory, which can be deleted as a unit.
pub struct RocksDb {
    db: DB,
    cache: Cache,
}

impl RocksDb {
    /// Opens or creates the database in `dir`. `cache_bytes` covers data blocks, filters and indexes.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        let cache = Cache::new_lru_cache(cache_bytes);
        let db = DB::open(&options(&cache), dir).map_err(kv_error)?;
        Ok(Self { db, cache })
    }

    /// Opens the existing database in `dir` read-only. RocksDB writes only its info log.
    pub fn open_read_only(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        let cache = Cache::new_lru_cache(cache_bytes);
        let db = DB::open_for_read_only(&options(&cache), dir, false).map_err(kv_error)?;
        Ok(Self { db, cache })
    }
}

fn options(cache: &Cache) -> Options {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(4 << 10);
    blocks.set_bloom_filter(10.0, false);
    // Partition indexes and filters so that they are cached like data. With many rows, unpartitioned ones
    // would exceed the cache.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_metadata_block_size(4 << 10);
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_top_level_index_and_filter(true);
    blocks.set_format_version(5);
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&blocks);
    // Recover to a consistent point in time, without any later writes.
    options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_write_buffer_number(2);
    // Keep files small: a file's filters and indexes stay in memory while it is written.
    options.set_target_file_size_base(8 << 20);
    options.set_max_bytes_for_level_base(32 << 20);
    options.set_level_compaction_dynamic_level_bytes(true);
    options.set_compression_type(DBCompressionType::None);
    options.set_max_background_jobs(2);
    options.set_compaction_readahead_size(256 << 10);
    options.set_writable_file_max_buffer_size(256 << 10);
    options.set_max_open_files(OPEN_FILES_MAX);
    options.set_table_cache_num_shard_bits(TABLE_CACHE_SHARD_BITS);
    // The default of 4 MiB would use up the space that a start on a full disk has freed.
    options.set_manifest_preallocation_size(64 << 10);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(1 << 20);
    options.set_stats_dump_period_sec(0);
    options
}

fn kv_error(error: rocksdb::Error) -> KvError {
    match error.kind() {
        ErrorKind::Corruption => KvError::Damaged(error.into()),
        _ => KvError::Io(error.into()),
    }
}

fn write_options(synced: bool) -> WriteOptions {
    let mut options = WriteOptions::default();
    options.set_sync(synced);
    options
}

impl Engine for RocksDb {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        let found = self.db.get_pinned(key).map_err(kv_error)?;
        Ok(found.map(|value| value.to_vec()))
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let mut options = ReadOptions::default();
        options.fill_cache(false);
        options.set_iterate_upper_bound(to);
        let mut rows = self.db.raw_iterator_opt(options);
        rows.seek(from);
        let mut found = Vec::new();
        while found.len() < limit
            && let Some((key, value)) = rows.item()
        {
            found.push((key.to_vec(), value.to_vec()));
            rows.next();
        }
        rows.status().map_err(kv_error)?;
        Ok(found)
    }

    fn write(&self, batch: Batch, synced: bool) -> Result<(), KvError> {
        let mut changes = WriteBatch::default();
        for (key, value) in batch.0 {
            match value {
                Some(value) => changes.put(key, value),
                None => changes.delete(key),
            }
        }
        self.db.write_opt(changes, &write_options(synced)).map_err(kv_error)
    }

    fn delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError> {
        if from >= to {
            return Ok(());
        }
        let mut changes = WriteBatch::default();
        changes.delete_range(from, to);
        self.db.write_opt(changes, &write_options(false)).map_err(kv_error)
    }

    fn memory_bytes(&self) -> u64 {
        let bytes = |name: &str| self.db.property_int_value(name).ok().flatten().unwrap_or_default();
        let tables = bytes("rocksdb.cur-size-all-mem-tables") + bytes("rocksdb.estimate-table-readers-mem");
        self.cache.get_usage() as u64 + tables
    }
}
