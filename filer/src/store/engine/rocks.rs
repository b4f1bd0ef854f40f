//! The RocksDB engine. Its write-ahead log is disabled, because the Raft log serves that purpose.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::{fs, io};

use hay_common::process;
use hay_namespace::rows::{Order, RowsError, Visit, Walk};
use hay_namespace::schema::keys::Key;
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    BlockBasedIndexType, BlockBasedOptions, BlockBasedTablePinningTier, BottommostLevelCompaction, Cache,
    ColumnFamilyDescriptor, CompactOptions, DB, DBCompressionType, DBPinnableSlice,
    DBRawIteratorWithThreadMode, DEFAULT_COLUMN_FAMILY_NAME, DataBlockIndexType, ErrorKind, FlushOptions,
    IngestExternalFileOptions, Options, ReadOptions, ReadTier, SnapshotWithThreadMode, SstFileWriter,
    WriteBatch, WriteOptions,
};

use super::deleted_ranges::{DeletedRanges, ScanWatch};
use super::types::{Changes, EngineError, ReadMode};
use crate::limits::{
    MEMTABLE_BYTES, MEMTABLES_MAX, SMALL_MEMTABLE_BYTES_MAX, SMALL_MEMTABLE_BYTES_MIN, SMALL_MEMTABLES_MAX,
};

/// Maximum number of open files, enough for a billion paths. Reopening a file takes a millisecond. The table
/// cache has 64 shards that fill unevenly, so this must be well above the number of files.
const OPEN_FILES_MAX: u16 = 4_096;
/// Maximum number of open files during a verification, each with all of its filter and index in memory.
const VERIFICATION_OPEN_FILES_MAX: i32 = 20;
/// Size of the block cache of a read-only database.
const READ_ONLY_CACHE_BYTES: usize = 8 << 20;
/// Target size of one table file.
pub(super) const TABLE_BYTES: u64 = 64 << 20;
/// Size of a data block, and of a partition of a file's filter or index.
const BLOCK_BYTES: usize = 8 << 10;
/// Gives about 0.1% false positives. A lookup probes up to eight files, and each false positive reads a
/// block that may not be cached.
const FILTER_BITS_PER_KEY: f64 = 16.0;

/// Allocation unit of memtables. The allocator would return larger blocks to the system when they are freed,
/// so every page of the next block would fault.
const ARENA_BLOCK_BYTES: usize = 256 << 10;

/// Number of small memtables that are flushed together. Inserting into a small memtable is faster, because
/// the keys compared on the way stay in the CPU cache.
const SMALL_MEMTABLES_PER_FLUSH: i32 = 5;
/// Ratio of the block cache's size to a small memtable's. Each compaction of level 0 rewrites the whole next
/// level, so larger flushes mean fewer rewrites.
const CACHE_BYTES_PER_MEMTABLE_BYTE: usize = 32;
/// Fraction of a small memtable used for its Bloom filter: 16 bits per row, and more when it holds staged
/// contents.
const SMALL_MEMTABLE_BLOOM_RATIO: f64 = 0.02;
/// Number of level 0 files that triggers a compaction. Together they are about the size of the next level,
/// which would otherwise be rewritten for few new rows.
const LEVEL_ZERO_FILES: i32 = 6;

/// Keeps one memtable insert hint per first key byte, which is the row family. A batch's rows are in key
/// order, so each insert starts from the previous one of its family. The Rust binding exposes this option
/// only as a string.
const INSERT_HINT_BY_FAMILY: &str = "memtable_insert_with_hint_prefix_extractor=capped:1";

/// A RocksDB database with one column family, so that a flush always persists a prefix of the writes.
pub struct Rocks {
    db: DB,
    options: Options,
    deleted: DeletedRanges,
}

pub(super) fn rows_error(error: rocksdb::Error) -> RowsError {
    match error.kind() {
        ErrorKind::Incomplete => RowsError::NotCached,
        _ => RowsError::Engine(Box::new(error)),
    }
}

fn table_options(cache: &Cache) -> BlockBasedOptions {
    let mut blocks = BlockBasedOptions::default();
    blocks.set_block_cache(cache);
    blocks.set_block_size(BLOCK_BYTES);
    blocks.set_bloom_filter(FILTER_BITS_PER_KEY, false);
    blocks.set_whole_key_filtering(true);
    // Partition indexes and filters so that they are cached like data. Unpartitioned, they take a MiB or more
    // per file, and with many files every lookup would reread some.
    blocks.set_index_type(BlockBasedIndexType::TwoLevelIndexSearch);
    blocks.set_partition_filters(true);
    blocks.set_metadata_block_size(BLOCK_BYTES);
    blocks.set_pin_top_level_index_and_filter(true);
    // Charge filters and indexes to the cache, so that its size bounds all block memory.
    blocks.set_cache_index_and_filter_blocks(true);
    blocks.set_pin_l0_filter_and_index_blocks_in_cache(true);
    blocks.set_format_version(5);
    blocks.set_data_block_index_type(DataBlockIndexType::BinaryAndHash);
    blocks.set_data_block_hash_ratio(0.75);
    blocks
}

pub(in crate::store) fn options(cache: &Cache) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.set_block_based_table_factory(&table_options(cache));
    options.set_write_buffer_size(MEMTABLE_BYTES);
    options.set_max_write_buffer_number(MEMTABLES_MAX);
    options.set_arena_block_size(ARENA_BLOCK_BYTES);
    // Most lookups during a put are for absent keys.
    options.set_memtable_whole_key_filtering(true);
    options.set_memtable_prefix_bloom_ratio(0.1);
    options.set_target_file_size_base(TABLE_BYTES);
    options.set_level_zero_file_num_compaction_trigger(LEVEL_ZERO_FILES);
    options.set_max_bytes_for_level_base(128 << 20);
    options.set_level_compaction_dynamic_level_bytes(true);
    // The setting per level takes precedence. This default would otherwise depend on the library's codecs.
    options.set_compression_type(DBCompressionType::Lz4);
    options.set_compression_per_level(&[
        DBCompressionType::None,
        DBCompressionType::None,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
        DBCompressionType::Lz4,
    ]);
    options.set_max_background_jobs(2);
    options.set_max_open_files(process::database_open_files_limit(OPEN_FILES_MAX).into());
    options.set_bytes_per_sync(1 << 20);
    // The default of 4 MiB would use up the space that a start on a full disk has freed.
    options.set_manifest_preallocation_size(64 << 10);
    options.set_keep_log_file_num(2);
    options.set_max_log_file_size(4 << 20);
    options.set_stats_dump_period_sec(0);
    options
}

pub(super) fn read_only_options() -> Options {
    let mut options = options(&Cache::new_lru_cache(READ_ONLY_CACHE_BYTES));
    options.create_if_missing(false);
    options
}

/// Returns read-only options with which a scan also verifies filters. A scan does not use them, but a table
/// that pins its filter reads all of it when it is opened.
pub(super) fn verification_options() -> Options {
    let mut blocks = table_options(&Cache::new_lru_cache(READ_ONLY_CACHE_BYTES));
    blocks.set_partition_pinning_tier(BlockBasedTablePinningTier::All);
    let mut options = read_only_options();
    options.set_block_based_table_factory(&blocks);
    options.set_max_open_files(VERIFICATION_OPEN_FILES_MAX);
    options.set_table_cache_num_shard_bits(0);
    options
}

impl Rocks {
    pub fn open(
        dir: &Path,
        cache: &Cache,
        cache_bytes: usize,
        compacts: bool,
    ) -> Result<Self, rocksdb::Error> {
        let memtable_bytes = cache_bytes / CACHE_BYTES_PER_MEMTABLE_BYTE;
        let mut options = options(cache);
        options.set_disable_auto_compactions(!compacts);
        options
            .set_write_buffer_size(memtable_bytes.clamp(SMALL_MEMTABLE_BYTES_MIN, SMALL_MEMTABLE_BYTES_MAX));
        options.set_max_write_buffer_number(SMALL_MEMTABLES_MAX);
        options.set_min_write_buffer_number_to_merge(SMALL_MEMTABLES_PER_FLUSH);
        options.set_memtable_prefix_bloom_ratio(SMALL_MEMTABLE_BLOOM_RATIO);
        let options = options.get_options_from_string(INSERT_HINT_BY_FAMILY)?;
        // Open the default column family by name, because batched lookups need its handle.
        let default_family = ColumnFamilyDescriptor::new(DEFAULT_COLUMN_FAMILY_NAME, options.clone());
        Ok(Self {
            db: DB::open_cf_descriptors(&options, dir, [default_family])?,
            options,
            deleted: DeletedRanges::default(),
        })
    }

    pub fn open_read_only(dir: &Path, options: Options) -> Result<Self, rocksdb::Error> {
        Ok(Self {
            db: DB::open_for_read_only(&options, dir, false)?,
            options,
            deleted: DeletedRanges::default(),
        })
    }

    pub fn snapshot_view(&self, read_mode: ReadMode) -> RocksView<'_> {
        let snapshot = self.db.snapshot();
        RocksView {
            db: &self.db,
            deleted: &self.deleted,
            point_read_options: read_options(Some(&snapshot), read_mode),
            snapshot: Some(snapshot),
            read_mode,
        }
    }

    pub fn latest(&self, read_mode: ReadMode) -> RocksView<'_> {
        RocksView {
            db: &self.db,
            deleted: &self.deleted,
            point_read_options: read_options(None, read_mode),
            snapshot: None,
            read_mode,
        }
    }

    pub fn write(&self, changes: &Changes) -> Result<(), rocksdb::Error> {
        // Preallocate the batch to avoid copying as it grows. 16 bytes is the overhead per row.
        let bytes = changes.iter().map(|(key, value)| 16 + key.len() + value.as_ref().map_or(0, Vec::len));
        let mut batch = WriteBatch::with_capacity_bytes(bytes.sum());
        for (key, value) in changes {
            match value {
                Some(value) => batch.put(key, value),
                None => batch.delete(key),
            }
        }
        self.db.write_opt(batch, &without_wal())
    }

    pub fn flush(&self) -> Result<(), rocksdb::Error> {
        let mut options = FlushOptions::default();
        options.set_wait(true);
        self.db.flush_opt(&options)
    }

    pub fn compact(&self) -> Result<(), EngineError> {
        compact(&self.db, [DEFAULT_COLUMN_FAMILY_NAME.to_owned()])
    }

    /// See [`super::Database::compact_deleted`].
    pub fn compact_deleted(&self) -> bool {
        let Some(range) = self.deleted.take_costliest() else { return false };
        self.db.compact_range_opt(Some(range.start), Some(range.end), &range_compaction());
        true
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), rocksdb::Error> {
        Checkpoint::new(&self.db)?.create_checkpoint(to)
    }

    /// Returns a writer of table files for bulk loading. `writer_id` must differ between concurrent writers.
    pub fn tables(&self, writer_id: usize) -> Result<TableWriter<'_>, EngineError> {
        let path = self.db.path().join(format!("table-{writer_id}"));
        remove(&path)?;
        Ok(TableWriter { rocks: self, path, current: None })
    }
}

/// The options of a compaction that drops the deleted rows of a range. It includes the last level, into which a file
/// of deletions may have been moved whole.
pub(super) fn range_compaction() -> CompactOptions {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
    options.set_exclusive_manual_compaction(false);
    options
}

/// Flushes and rewrites the column families with these names. The call reports no errors, so success is judged
/// by whether the old tables are gone.
pub(super) fn compact(db: &DB, families: impl IntoIterator<Item = String>) -> Result<(), EngineError> {
    let mut options = CompactOptions::default();
    options.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
    let old = db.live_files()?;
    for family in families.into_iter().filter_map(|name| db.cf_handle(&name)) {
        db.compact_range_cf_opt(&family, None::<&[u8]>, None::<&[u8]>, &options);
    }
    let current: BTreeSet<String> = db.live_files()?.into_iter().map(|file| file.name).collect();
    match old.iter().find(|file| current.contains(&file.name)) {
        Some(kept) => {
            let dir = db.path().display();
            Err(format!("{dir}{} was not rewritten; check the free space and {dir}/LOG", kept.name).into())
        }
        None => Ok(()),
    }
}

/// Unlinks a temporary table file. After ingestion the database has a hard link to the same file, so writing
/// to this path again would corrupt it.
fn remove(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Builds table files outside the database and then ingests them.
pub struct TableWriter<'d> {
    rocks: &'d Rocks,
    path: PathBuf,
    current: Option<SstFileWriter<'d>>,
}

impl TableWriter<'_> {
    /// Appends a row, whose key must be greater than the previous one. Returns the table's current size.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<u64, rocksdb::Error> {
        let table = match &mut self.current {
            Some(table) => table,
            None => {
                let table = SstFileWriter::create(&self.rocks.options);
                table.open(&self.path)?;
                self.current.insert(table)
            }
        };
        table.put(key, value)?;
        Ok(table.file_size())
    }

    /// Durably ingests the current table. The next row starts a new one.
    pub fn ingest(&mut self) -> Result<(), EngineError> {
        let Some(mut table) = self.current.take() else { return Ok(()) };
        table.finish()?;
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        self.rocks.db.ingest_external_file_opts(&options, vec![&self.path])?;
        // RocksDB also removes the file, but ignores a failure to do so.
        Ok(remove(&self.path)?)
    }
}

/// A view of the rows, on a snapshot if one is given.
pub struct RocksView<'d> {
    db: &'d DB,
    deleted: &'d DeletedRanges,
    /// Refers to the snapshot, so it must be dropped first.
    point_read_options: ReadOptions,
    snapshot: Option<SnapshotWithThreadMode<'d, DB>>,
    read_mode: ReadMode,
}

pub(super) fn read_options(
    snapshot: Option<&SnapshotWithThreadMode<'_, DB>>,
    read_mode: ReadMode,
) -> ReadOptions {
    let mut options = ReadOptions::default();
    if let Some(snapshot) = snapshot {
        options.set_snapshot(snapshot);
    }
    if read_mode == ReadMode::Memory {
        options.set_read_tier(ReadTier::BlockCache);
    }
    options
}

/// Copies a pinned value, which avoids an intermediate allocation in the engine.
pub(super) fn copy_value(value: Option<DBPinnableSlice<'_>>) -> Option<Vec<u8>> {
    value.map(|value| value.to_vec())
}

impl RocksView<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.db.get_pinned_opt(key, &self.point_read_options).map(copy_value).map_err(rows_error)
    }

    /// The approximate number of rows in the database, or 0 if it is unknown.
    pub fn estimated_rows(&self) -> usize {
        let rows = self.db.property_int_value(rocksdb::properties::ESTIMATE_NUM_KEYS).ok().flatten();
        rows.and_then(|rows| usize::try_from(rows).ok()).unwrap_or_default()
    }

    pub fn read_mode(&self) -> ReadMode {
        self.read_mode
    }

    /// Like [`RocksView::get`], in another mode than the view's.
    pub fn get_in(&self, read_mode: ReadMode, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        let options = read_options(self.snapshot.as_ref(), read_mode);
        self.db.get_pinned_opt(key, &options).map(copy_value).map_err(rows_error)
    }

    /// Looks up sorted keys in one call, which visits each file only once.
    pub fn get_all(&self, keys: &[Key]) -> Result<Vec<Option<Vec<u8>>>, RowsError> {
        let Some(default_family) = self.db.cf_handle(DEFAULT_COLUMN_FAMILY_NAME) else {
            return keys.iter().map(|key| self.get(key)).collect();
        };
        let values = self.db.batched_multi_get_cf_opt(&default_family, keys, true, &self.point_read_options);
        values.into_iter().map(|value| value.map(copy_value).map_err(rows_error)).collect()
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let options = with_bounds(read_options(self.snapshot.as_ref(), self.read_mode), range);
        visit_rows(self.db.raw_iterator_opt(options), self.deleted, range, order, visit)
    }

    /// Like [`RocksView::walk`] in key order, but adds nothing to the block cache.
    pub fn walk_uncached(&self, range: &Range<Key>, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        let mut options = with_bounds(read_options(self.snapshot.as_ref(), self.read_mode), range);
        options.fill_cache(false);
        visit_rows(self.db.raw_iterator_opt(options), self.deleted, range, Order::Forward, visit)
    }
}

pub(super) fn without_wal() -> WriteOptions {
    let mut options = WriteOptions::default();
    options.disable_wal(true);
    options
}

/// Bounds an iterator to `range`.
pub(super) fn with_bounds(mut options: ReadOptions, range: &Range<Key>) -> ReadOptions {
    options.set_iterate_lower_bound(range.start.clone());
    options.set_iterate_upper_bound(range.end.clone());
    options
}

/// Visits the rows of an iterator that was bounded by [`with_bounds`].
pub(super) fn visit_rows(
    mut rows: DBRawIteratorWithThreadMode<'_, DB>,
    deleted: &DeletedRanges,
    range: &Range<Key>,
    order: Order,
    visit: &mut Visit<'_>,
) -> Result<(), RowsError> {
    let is_forward = order == Order::Forward;
    let (first, last) = if is_forward { (&range.start, &range.end) } else { (&range.end, &range.start) };
    let mut watch = ScanWatch::new(deleted, first, last);
    watch.count(|| if is_forward { rows.seek(first) } else { rows.seek_to_last() });
    while let Some((key, value)) = rows.item() {
        match visit(key, value)? {
            Walk::Continue => {
                watch.reach(key);
                watch.count(|| if is_forward { rows.next() } else { rows.prev() });
            }
            Walk::Seek(to) => {
                watch.jump(key, to.clone());
                watch.count(|| if is_forward { rows.seek(&to) } else { rows.seek_for_prev(&to) });
            }
            Walk::Stop => {
                watch.end(Some(key));
                return Ok(());
            }
        }
    }
    rows.status().map_err(rows_error)?;
    watch.end(None);
    Ok(())
}
