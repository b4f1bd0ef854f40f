//! The embedded metadata engines, behind one interface.
//!
//! Each engine provides snapshot reads, atomic write batches, a flush that makes all earlier writes durable,
//! and a copy for Raft snapshots. After a crash, an engine holds a prefix of the writes that reaches at least
//! to the last flush. The Raft log supplies the rest.
//!
//! Engines are dispatched through an enum, whose cost is negligible next to reading a row.

mod level;
mod loading;
mod memory;
mod rocks;
mod rows_file;
mod tenants;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Range;
use std::path::Path;

use hay_kv::KvError;
use rocksdb::Cache;

use self::level::{Level, LevelMoment};
pub use self::loading::InOrder;
use self::loading::{Loading, load};
pub(super) use self::memory::NAME as ROWS_FILE;
use self::memory::{Memory, MemoryMoment};
use self::rocks::{Rocks, RocksMoment};
use self::rows_file::Damaged;
pub(super) use self::rows_file::{RowsWriter, read_rows};
use hay_namespace::rows::{Order, Rows, RowsError, Visit, Walk};
use hay_namespace::schema::keys::Key;

use self::tenants::{Tenants, TenantsMoment};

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
    pub(super) fn found_in(dir: &Path) -> Result<Self, EngineError> {
        let has = |name: &str| dir.join(name).try_exists();
        if has("rows")? {
            Ok(Self::Memory)
        } else if has("IDENTITY")? {
            // This may be either layout. The rows that belong to no tenant are readable in both.
            Ok(Self::RocksDb)
        } else if has("CURRENT")? {
            Ok(Self::LevelDb)
        } else {
            Err(format!("{} holds no database", dir.display()).into())
        }
    }
}

impl fmt::Display for PathIndexMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An engine-specific error.
pub type EngineError = Box<dyn std::error::Error + Send + Sync>;

/// Returns true if the error indicates corrupt files.
pub(super) fn is_damage(error: &EngineError) -> bool {
    let rocks = error.downcast_ref::<rocksdb::Error>().map(rocksdb::Error::kind);
    rocks == Some(rocksdb::ErrorKind::Corruption)
        || matches!(error.downcast_ref(), Some(KvError::Damaged(_)))
        || error.is::<Damaged>()
}

/// Rows to write. `None` deletes the key.
pub(super) type Changes = BTreeMap<Key, Option<Vec<u8>>>;

/// The memory budget for block caches. RocksDB's cache is shared between a database and its replacement.
pub(super) struct Blocks {
    bytes: usize,
    rocks: Cache,
}

impl Blocks {
    pub fn new(bytes: usize) -> Self {
        // A lock-free cache, whose size must not be zero. The 0 lets it estimate the entry size itself.
        Self { bytes, rocks: Cache::new_hyper_clock_cache(bytes.max(1 << 20), 0) }
    }
}

/// Where a query may read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tier {
    /// Only from memory, without blocking.
    Memory,
    /// From memory or disk.
    Disk,
}

/// An open database with one writer thread and any number of readers.
pub(super) enum Database {
    Memory(Memory),
    LevelDb(Level),
    RocksDb(Rocks),
    PerTenant(Tenants),
}

impl Database {
    /// Opens or creates the database in `dir`.
    pub fn open(mode: PathIndexMode, dir: &Path, blocks: &Blocks) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open(dir, blocks.bytes)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open(dir, &blocks.rocks)?),
            PathIndexMode::RocksDbPerTenant => Self::PerTenant(Tenants::open(dir, &blocks.rocks)?),
        })
    }

    /// Opens the database in `dir` read-only. At most an info log is written there.
    pub fn open_to_read(mode: PathIndexMode, dir: &Path) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open_to_read(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open_to_read(dir)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open_to_read(dir)?),
            PathIndexMode::RocksDbPerTenant => Self::PerTenant(Tenants::open_to_read(dir)?),
        })
    }

    /// Returns a snapshot for a query. With the memory engine, it blocks writes until it is dropped.
    pub fn moment(&self, tier: Tier) -> Moment<'_> {
        match self {
            Self::Memory(rows) => Moment::Memory(rows.moment()),
            Self::LevelDb(db) => Moment::LevelDb(db.moment(tier)),
            Self::RocksDb(db) => Moment::RocksDb(db.moment(tier)),
            Self::PerTenant(db) => Moment::PerTenant(db.moment(tier)),
        }
    }

    /// Returns a view of the latest rows, for the writer.
    pub fn latest(&self) -> Moment<'_> {
        self.passing(Tier::Disk)
    }

    /// Returns a view in which each read sees the latest value. It saves the cost of a snapshot for queries
    /// that need no consistency across rows.
    pub fn passing(&self, tier: Tier) -> Moment<'_> {
        match self {
            Self::Memory(rows) => Moment::Memory(rows.moment()),
            Self::LevelDb(db) => Moment::LevelDb(db.latest(tier)),
            Self::RocksDb(db) => Moment::RocksDb(db.latest(tier)),
            Self::PerTenant(db) => Moment::PerTenant(db.latest(tier)),
        }
    }

    /// Writes the changes atomically. A crash may lose this write together with all later ones.
    pub fn write(&self, changes: &Changes) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.write(changes),
            Self::LevelDb(db) => db.write(changes)?,
            Self::RocksDb(db) => db.write(changes)?,
            Self::PerTenant(db) => db.write(changes)?,
        }
        Ok(())
    }

    /// Bulk-loads rows. Each part must be in key order and must not overlap existing rows.
    pub fn load(&self, parts: Vec<InOrder>) -> Result<(), EngineError> {
        load(self, parts)
    }

    /// Makes all writes durable.
    pub fn flush(&self) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.flush(),
            Self::LevelDb(db) => Ok(db.flush()?),
            Self::RocksDb(db) => Ok(db.flush()?),
            Self::PerTenant(db) => Ok(db.flush()?),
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
        }
    }
}

/// A read view of any engine.
pub(super) enum Moment<'d> {
    Memory(MemoryMoment<'d>),
    LevelDb(LevelMoment<'d>),
    RocksDb(RocksMoment<'d>),
    PerTenant(TenantsMoment<'d>),
}

impl Moment<'_> {
    /// Looks up sorted keys in one call. Returns `None` if the engine has no cheaper way than single reads.
    pub fn get_all(&self, keys: &[Key]) -> Result<Option<Vec<Option<Vec<u8>>>>, RowsError> {
        match self {
            Self::RocksDb(rows) => rows.get_all(keys).map(Some),
            Self::Memory(_) | Self::LevelDb(_) | Self::PerTenant(_) => Ok(None),
        }
    }
}

impl Rows for Moment<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        match self {
            Self::Memory(rows) => rows.get(key),
            Self::LevelDb(rows) => rows.get(key),
            Self::RocksDb(rows) => rows.get(key),
            Self::PerTenant(rows) => rows.get(key),
        }
    }

    fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        match self {
            Self::Memory(rows) => rows.walk(range, order, visit),
            Self::LevelDb(rows) => rows.walk(range, order, visit),
            Self::RocksDb(rows) => rows.walk(range, order, visit),
            Self::PerTenant(rows) => rows.walk(range, order, visit),
        }
    }
}

/// Returns a range that contains every key.
pub(crate) fn everything() -> Range<Key> {
    vec![0]..vec![0xff]
}

/// Copies the rows of `from` after the key `after` into `to`, and calls `progress` with the row count of each
/// batch.
pub(super) fn copy_rows(
    from: &Database,
    to: &Database,
    after: Option<Key>,
    progress: &mut dyn FnMut(u64),
) -> Result<(), RowsError> {
    let mut range = everything();
    if let Some(mut after) = after {
        after.push(0);
        range.start = after;
    }
    let mut loading = Loading::into(to, 0).map_err(RowsError::Engine)?;
    from.latest().walk(&range, Order::Forward, &mut |key, value| {
        match loading.push(key, value).map_err(RowsError::Engine)? {
            0 => {}
            written => progress(written),
        }
        Ok(Walk::On)
    })?;
    progress(loading.write().map_err(RowsError::Engine)?);
    Ok(())
}
