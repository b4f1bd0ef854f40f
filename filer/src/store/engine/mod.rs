//! The engines that can hold the metadata, behind one seam.
//!
//! What each of them gives: rows of one moment for a query; changes that are written all at once; a flush that makes durable all that
//! was written before it; a copy for a snapshot. After a crash an engine has what it had at some moment since its last flush, and
//! never a later change without an earlier one: the replicated log brings the rest.
//!
//! Which engine it is, is asked once for each row and never behind a pointer: that costs nothing beside the row.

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

/// The engine of the path index (`storage.path_index.mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum PathIndexMode {
    /// All rows in memory, written out whole for each snapshot. For up to some million paths.
    Memory,
    /// LevelDB: the smallest in memory, for servers with little of it.
    LevelDb,
    /// RocksDB.
    #[default]
    RocksDb,
    /// RocksDB with files of its own for each tenant (`storage.path_index.layout = per_tenant`).
    RocksDbPerTenant,
}

impl PathIndexMode {
    /// All of them.
    pub const ALL: [Self; 4] = [Self::Memory, Self::LevelDb, Self::RocksDb, Self::RocksDbPerTenant];

    /// As in configuration and status.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::LevelDb => "leveldb",
            Self::RocksDb => "rocksdb",
            Self::RocksDbPerTenant => "rocksdb-per-tenant",
        }
    }

    /// As it is asked for on the command line.
    pub fn flags(self) -> &'static str {
        match self {
            Self::Memory => "--path-index-mode memory",
            Self::LevelDb => "--path-index-mode leveldb",
            Self::RocksDb => "--path-index-mode rocksdb",
            Self::RocksDbPerTenant => "--path-index-mode rocksdb --path-index-layout per-tenant",
        }
    }

    /// Reads what [`PathIndexMode::as_str`] gives.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mode| mode.as_str() == text)
    }

    /// The engine whose files are in `dir`, for where nothing else says it.
    pub(super) fn found_in(dir: &Path) -> Result<Self, EngineError> {
        let has = |name: &str| dir.join(name).try_exists();
        if has("rows")? {
            Ok(Self::Memory)
        } else if has("IDENTITY")? {
            // Of either layout: who only looks for common rows finds them.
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

/// What an engine says, in its own words.
pub type EngineError = Box<dyn std::error::Error + Send + Sync>;

/// Whether the files are not what was written.
pub(super) fn is_damage(error: &EngineError) -> bool {
    let rocks = error.downcast_ref::<rocksdb::Error>().map(rocksdb::Error::kind);
    rocks == Some(rocksdb::ErrorKind::Corruption)
        || matches!(error.downcast_ref(), Some(KvError::Damaged(_)))
        || error.is::<Damaged>()
}

/// Rows to set, and keys (with `None`) to remove.
pub(super) type Changes = BTreeMap<Key, Option<Vec<u8>>>;

/// How much memory engines may take for blocks. RocksDB's cache serves a database and the one that takes its place.
pub(super) struct Blocks {
    bytes: usize,
    rocks: Cache,
}

impl Blocks {
    pub fn new(bytes: usize) -> Self {
        // Without locks. It can't be empty; 0: it finds out by itself how large what it holds is.
        Self { bytes, rocks: Cache::new_hyper_clock_cache(bytes.max(1 << 20), 0) }
    }
}

/// Where a query may look.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tier {
    /// Only where it needs no waiting.
    Memory,
    /// Wherever rows are.
    Disk,
}

/// An open database. One thread writes, any may read.
pub(super) enum Database {
    Memory(Memory),
    LevelDb(Level),
    RocksDb(Rocks),
    PerTenant(Tenants),
}

impl Database {
    /// Opens the one in `dir`, or makes it.
    pub fn open(mode: PathIndexMode, dir: &Path, blocks: &Blocks) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open(dir, blocks.bytes)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open(dir, &blocks.rocks)?),
            PathIndexMode::RocksDbPerTenant => Self::PerTenant(Tenants::open(dir, &blocks.rocks)?),
        })
    }

    /// Opens the one in `dir` to look at it. Nothing but texts for people is written there.
    pub fn open_to_read(mode: PathIndexMode, dir: &Path) -> Result<Self, EngineError> {
        Ok(match mode {
            PathIndexMode::Memory => Self::Memory(Memory::open_to_read(dir)?),
            PathIndexMode::LevelDb => Self::LevelDb(Level::open_to_read(dir)?),
            PathIndexMode::RocksDb => Self::RocksDb(Rocks::open_to_read(dir)?),
            PathIndexMode::RocksDbPerTenant => Self::PerTenant(Tenants::open_to_read(dir)?),
        })
    }

    /// The rows of this moment, for a query. In memory they stand still until it is through: a write waits for that.
    pub fn moment(&self, tier: Tier) -> Moment<'_> {
        match self {
            Self::Memory(rows) => Moment::Memory(rows.moment()),
            Self::LevelDb(db) => Moment::LevelDb(db.moment(tier)),
            Self::RocksDb(db) => Moment::RocksDb(db.moment(tier)),
            Self::PerTenant(db) => Moment::PerTenant(db.moment(tier)),
        }
    }

    /// The rows as they are, for the one who writes.
    pub fn latest(&self) -> Moment<'_> {
        self.passing(Tier::Disk)
    }

    /// Each row as it is when it is asked for: for a query that needs no one moment of all, and then does not pay for it.
    pub fn passing(&self, tier: Tier) -> Moment<'_> {
        match self {
            Self::Memory(rows) => Moment::Memory(rows.moment()),
            Self::LevelDb(db) => Moment::LevelDb(db.latest(tier)),
            Self::RocksDb(db) => Moment::RocksDb(db.latest(tier)),
            Self::PerTenant(db) => Moment::PerTenant(db.latest(tier)),
        }
    }

    /// Writes all changes at once. A crash may take that back, with all that came after it.
    pub fn write(&self, changes: &Changes) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.write(changes),
            Self::LevelDb(db) => db.write(changes)?,
            Self::RocksDb(db) => db.write(changes)?,
            Self::PerTenant(db) => db.write(changes)?,
        }
        Ok(())
    }

    /// Takes in many rows, each part in the order of its keys. None that is there already may stand between them.
    pub fn load(&self, parts: Vec<InOrder>) -> Result<(), EngineError> {
        load(self, parts)
    }

    /// Makes all that was written durable.
    pub fn flush(&self) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.flush(),
            Self::LevelDb(db) => Ok(db.flush()?),
            Self::RocksDb(db) => Ok(db.flush()?),
            Self::PerTenant(db) => Ok(db.flush()?),
        }
    }

    /// Puts a copy of all that was flushed into `to`, which must not be there. Nobody may write meanwhile. It is not synced yet.
    pub fn copy_to(&self, to: &Path) -> Result<(), EngineError> {
        match self {
            Self::Memory(rows) => rows.copy_to(to),
            Self::LevelDb(db) => Ok(db.copy_to(to)?),
            Self::RocksDb(db) => Ok(db.copy_to(to)?),
            Self::PerTenant(db) => Ok(db.copy_to(to)?),
        }
    }
}

/// The rows at one moment.
pub(super) enum Moment<'d> {
    Memory(MemoryMoment<'d>),
    LevelDb(LevelMoment<'d>),
    RocksDb(RocksMoment<'d>),
    PerTenant(TenantsMoment<'d>),
}

impl Moment<'_> {
    /// The values of keys that are in their order, where it is cheaper to ask for them together.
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

/// Every key is in this range.
pub(crate) fn everything() -> Range<Key> {
    vec![0]..vec![0xff]
}

/// Brings all rows of `from` that come after `after` into `to`, and tells `progress` how many they were.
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
