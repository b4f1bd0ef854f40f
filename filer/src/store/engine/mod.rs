//! The embedded metadata engines, behind one interface.
//!
//! Each engine provides snapshot reads, atomic write batches, a flush that makes all earlier writes durable,
//! and a copy for Raft snapshots. After a crash, an engine holds a prefix of the writes that reaches at least
//! to the last flush. The Raft log supplies the rest.
//!
//! Engines are dispatched through an enum, whose cost is negligible next to reading a row.

pub(super) mod bulk_load;
mod damage;
mod deleted_ranges;
mod level;
mod manifest;
mod memory;
mod per_tenant;
pub(super) mod rocks;
mod rows_file;
mod types;

use std::fmt;
use std::ops::Range;
use std::path::Path;

use rocksdb::Cache;

pub(crate) use self::damage::corruption;
pub(super) use self::damage::{Unopened, corrupt_file, read_error, rows_corruption};
use self::level::{Level, LevelView};
pub(super) use self::manifest::Tail;
pub(super) use self::memory::NAME as ROWS_FILE;
use self::memory::{Memory, MemoryView};
use self::rocks::{Rocks, RocksView, read_only_options, verification_options};
pub(crate) use self::rows_file::{RowSink, RowsReader, RowsWriter, read_rows};
pub use self::types::EngineError;
pub(crate) use self::types::all_keys;
pub(super) use self::types::{Changes, ReadMode};
use hay_namespace::rows::{Order, Rows, RowsError, Visit};
use hay_namespace::schema::keys::Key;

use self::per_tenant::{PerTenantDb, PerTenantView};

/// The metadata engine (`storage.path_index.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PathIndexMode {
    /// All rows in memory, written out in full for each snapshot. Suitable for up to a few million paths.
    Memory,
    /// LevelDB, which needs the least memory.
    LevelDb,
    /// RocksDB.
    #[default]
    RocksDb,
    /// RocksDB with a column family for each tenant (`storage.path_index.layout = per_tenant`).
    RocksDbPerTenant,
}

impl PathIndexMode {
    /// All modes.
    pub const ALL: [Self; 4] = [Self::Memory, Self::LevelDb, Self::RocksDb, Self::RocksDbPerTenant];

    /// Returns the name used in configuration and status output.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::LevelDb => "leveldb",
            Self::RocksDb => "rocksdb",
            Self::RocksDbPerTenant => "rocksdb-per-tenant",
        }
    }

    /// Returns the command-line flags that select this mode.
    pub fn flags(self) -> &'static str {
        match self {
            Self::Memory => "--path-index-mode memory",
            Self::LevelDb => "--path-index-mode leveldb",
            Self::RocksDb => "--path-index-mode rocksdb",
            Self::RocksDbPerTenant => "--path-index-mode rocksdb --path-index-layout per-tenant",
        }
    }

    /// Parses a name returned by [`PathIndexMode::as_str`].
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == text)
    }

    /// Detects the engine from the files in `dir`, for cases where it is not recorded.
    pub(super) fn detect(dir: &Path) -> Result<Self, EngineError> {
        let has = |name: &str| dir.join(name).try_exists();
        if has("rows")? {
            Ok(Self::Memory)
        } else if has("IDENTITY")? {
            // This may be either layout. The rows that belong to no tenant are readable in both.
            Ok(Self::RocksDb)
        } else if has("CURRENT")? {
            Ok(Self::LevelDb)
        } else {
            Err(format!("{} contains no database", dir.display()).into())
        }
    }
}

impl fmt::Display for PathIndexMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// Checks what an engine does not: that the database in `dir` exists, and that its list of tables is intact.
pub(super) fn check_files(mode: PathIndexMode, dir: &Path, tail: Tail) -> Result<(), EngineError> {
    if mode != PathIndexMode::Memory {
        return manifest::check(dir, tail);
    }
    let path = dir.join(ROWS_FILE);
    path.metadata().map(drop).map_err(|error| read_error(&path, error))
}

/// The memory budget for block caches. RocksDB's cache is shared between a database and its replacement.
pub(super) struct BlockCache {
    bytes: usize,
    /// `bytes` without the part that another cache uses.
    block_bytes: usize,
    rocks: Cache,
}

impl BlockCache {
    pub fn new(bytes: usize) -> Self {
        Self::with_reserve(bytes, 0)
    }

    /// Leaves `reserved_bytes` of the budget to another cache. Memtables are sized by the whole budget.
    pub fn with_reserve(bytes: usize, reserved_bytes: usize) -> Self {
        let block_bytes = bytes.saturating_sub(reserved_bytes);
        // A lock-free cache, whose size must not be zero. The 0 lets it estimate the entry size itself.
        Self { bytes, block_bytes, rocks: Cache::new_hyper_clock_cache(block_bytes.max(1 << 20), 0) }
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

/// An open database with one writer thread and any number of readers.
pub(super) enum Database {
    Memory(Memory),
    LevelDb(Level),
    RocksDb(Rocks),
    PerTenant(PerTenantDb),
    /// Stands in for a database that is too corrupt to open, until it is replaced.
    Unopened(Unopened),
}

impl Database {
    /// Opens or creates the database in `dir`.
    pub fn open(mode: PathIndexMode, dir: &Path, blocks: &BlockCache) -> Result<Self, EngineError> {
        Self::open_writable(mode, dir, blocks, true)
    }

    /// Opens a corrupt database. A compaction that reached the corruption would make all writes fail. Only
    /// RocksDB can suspend compactions.
    pub fn open_without_compaction(
        mode: PathIndexMode,
        dir: &Path,
        blocks: &BlockCache,
    ) -> Result<Self, EngineError> {
        Self::open_writable(mode, dir, blocks, false)
    }

    fn open_writable(
        mode: PathIndexMode,
        dir: &Path,
        blocks: &BlockCache,
        compacts: bool,
    ) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open(dir, blocks.block_bytes)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open(dir, &blocks.rocks, blocks.bytes, compacts)?),
            PathIndexMode::RocksDbPerTenant => {
                Self::PerTenant(PerTenantDb::open(dir, &blocks.rocks, compacts)?)
            }
        })
    }

    /// Opens the database in `dir` without changing anything there.
    pub fn open_read_only(mode: PathIndexMode, dir: &Path) -> Result<Self, EngineError> {
        Self::open_unchanged(mode, dir, read_only_options)
    }

    /// Like [`Database::open_read_only`], for one scan that reads every block.
    pub fn open_for_verification(mode: PathIndexMode, dir: &Path) -> Result<Self, EngineError> {
        Self::open_unchanged(mode, dir, verification_options)
    }

    fn open_unchanged(
        mode: PathIndexMode,
        dir: &Path,
        rocks_options: fn() -> rocksdb::Options,
    ) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open_read_only(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open_read_only(dir)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open_read_only(dir, rocks_options())?),
            PathIndexMode::RocksDbPerTenant => {
                Self::PerTenant(PerTenantDb::open_read_only(dir, rocks_options())?)
            }
        })
    }

    /// Returns a snapshot for a query. With the memory engine, it blocks writes until it is dropped.
    pub fn snapshot_view(&self, read_mode: ReadMode) -> EngineView<'_> {
        match self {
            Self::Memory(rows) => EngineView::Memory(rows.snapshot_view()),
            Self::LevelDb(db) => EngineView::LevelDb(db.snapshot_view(read_mode)),
            Self::RocksDb(db) => EngineView::RocksDb(db.snapshot_view(read_mode)),
            Self::PerTenant(db) => EngineView::PerTenant(db.snapshot_view(read_mode)),
            Self::Unopened(cause) => EngineView::Unopened(cause),
        }
    }

    /// Returns a view of the latest rows, for the writer.
    pub fn latest(&self) -> EngineView<'_> {
        self.live_view(ReadMode::Disk)
    }

    /// Returns a view in which each read sees the latest value. It saves the cost of a snapshot for queries
    /// that need no consistency across rows.
    pub fn live_view(&self, read_mode: ReadMode) -> EngineView<'_> {
        match self {
            Self::Memory(rows) => EngineView::Memory(rows.snapshot_view()),
            Self::LevelDb(db) => EngineView::LevelDb(db.latest(read_mode)),
            Self::RocksDb(db) => EngineView::RocksDb(db.latest(read_mode)),
            Self::PerTenant(db) => EngineView::PerTenant(db.latest(read_mode)),
            Self::Unopened(cause) => EngineView::Unopened(cause),
        }
    }

    /// Writes the changes atomically. A crash may lose this write together with all later ones.
    pub fn write(&self, changes: &Changes) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.write(changes),
            Self::LevelDb(db) => db.write(changes)?,
            Self::RocksDb(db) => db.write(changes)?,
            Self::PerTenant(db) => db.write(changes)?,
            Self::Unopened(cause) => return Err(cause.clone().into()),
        }
        Ok(())
    }

    /// Makes all writes durable.
    pub fn flush(&self) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.flush(),
            Self::LevelDb(db) => Ok(db.flush()?),
            Self::RocksDb(db) => Ok(db.flush()?),
            Self::PerTenant(db) => Ok(db.flush()?),
            Self::Unopened(cause) => Err(cause.clone().into()),
        }
    }

    /// Rewrites all tables without deleted and overwritten rows. Writes may run concurrently.
    pub fn compact(&self) -> Result<(), EngineError> {
        match self {
            // Every flush writes only the current rows.
            Self::Memory(_) => Ok(()),
            Self::LevelDb(db) => Ok(db.compact()?),
            Self::RocksDb(db) => db.compact(),
            Self::PerTenant(db) => db.compact(),
            Self::Unopened(cause) => Err(cause.clone().into()),
        }
    }

    /// Compacts the range in which scans have passed most deleted rows. Returns false if no range is worth it.
    pub fn compact_deleted(&self) -> bool {
        match self {
            Self::RocksDb(db) => db.compact_deleted(),
            Self::PerTenant(db) => db.compact_deleted(),
            // LevelDB samples its scans, and compacts by itself.
            Self::Memory(_) | Self::LevelDb(_) | Self::Unopened(_) => false,
        }
    }

    /// Copies the flushed state to `to`, which must not exist. No writes may run concurrently. The copy is
    /// not synced.
    pub fn copy_to(&self, to: &Path) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.copy_to(to),
            Self::LevelDb(db) => Ok(db.copy_to(to)?),
            Self::RocksDb(db) => Ok(db.copy_to(to)?),
            Self::PerTenant(db) => Ok(db.copy_to(to)?),
            Self::Unopened(cause) => Err(cause.clone().into()),
        }
    }
}

/// A read view of any engine.
pub(super) enum EngineView<'d> {
    Memory(MemoryView<'d>),
    LevelDb(LevelView<'d>),
    RocksDb(RocksView<'d>),
    PerTenant(PerTenantView<'d>),
    Unopened(&'d Unopened),
}

impl EngineView<'_> {
    /// Looks up sorted keys in one call. Returns `None` if the engine has no cheaper way than single reads.
    pub fn get_all(&self, keys: &[Key]) -> Result<Option<Vec<Option<Vec<u8>>>>, RowsError> {
        match self {
            Self::RocksDb(rows) => rows.get_all(keys).map(Some),
            Self::Memory(_) | Self::LevelDb(_) | Self::PerTenant(_) | Self::Unopened(_) => Ok(None),
        }
    }
}

impl Rows for EngineView<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        #[cfg(test)]
        super::lookups::record(key);
        match self {
            Self::Memory(rows) => rows.get(key),
            Self::LevelDb(rows) => rows.get(key),
            Self::RocksDb(rows) => rows.get(key),
            Self::PerTenant(rows) => rows.get(key),
            Self::Unopened(cause) => Err(RowsError::Engine(Unopened::clone(cause).into())),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        #[cfg(test)]
        super::lookups::record(&range.start);
        match self {
            Self::Memory(rows) => rows.walk(range, order, visit),
            Self::LevelDb(rows) => rows.walk(range, order, visit),
            Self::RocksDb(rows) => rows.walk(range, order, visit),
            Self::PerTenant(rows) => rows.walk(range, order, visit),
            Self::Unopened(cause) => Err(RowsError::Engine(Unopened::clone(cause).into())),
        }
    }
}
