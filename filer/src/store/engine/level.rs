//! The LevelDB engine. LevelDB has no cache-only reads, so every query runs on a blocking thread.

use std::ops::Range;
use std::path::{Path, PathBuf};

use hay_kv::KvError;
use hay_kv::leveldb::{LevelDb, LevelOptions, Snapshot};
use hay_namespace::rows::{Order, RowsError, Visit, Walk};
use hay_namespace::schema::keys::Key;

use super::{Changes, Tier};

/// Size of one table file.
const TABLE_BYTES: usize = 2 << 20;
/// Maximum number of open table files. Each needs about 75 KiB for its filter and index, which are reread
/// when the file is reopened.
const OPEN_FILES_MAX: i32 = 128;

pub struct Level {
    db: LevelDb,
    dir: PathBuf,
}

fn failed(error: impl Into<KvError>) -> RowsError {
    RowsError::Engine(Box::new(error.into()))
}

impl Level {
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        let options = LevelOptions {
            cache_bytes,
            memtable_bytes: 4 << 20,
            table_bytes: TABLE_BYTES,
            open_files_max: OPEN_FILES_MAX,
        };
        Ok(Self { db: LevelDb::open_with(dir, &options)?, dir: dir.to_owned() })
    }

    pub fn open_to_read(dir: &Path) -> Result<Self, KvError> {
        Ok(Self { db: LevelDb::open_to_read(dir, 8 << 20)?, dir: dir.to_owned() })
    }

    pub fn moment(&self, tier: Tier) -> LevelMoment<'_> {
        let snapshot = (tier == Tier::Disk).then(|| self.db.snapshot());
        LevelMoment { db: &self.db, snapshot, tier }
    }

    pub fn latest(&self, tier: Tier) -> LevelMoment<'_> {
        LevelMoment { db: &self.db, snapshot: None, tier }
    }

    pub fn write(&self, changes: &Changes) -> Result<(), KvError> {
        Ok(self.db.change(changes.iter().map(|(key, value)| (&key[..], value.as_deref())))?)
    }

    pub fn flush(&self) -> Result<(), KvError> {
        Ok(self.db.flush()?)
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), KvError> {
        self.db.checkpoint(&self.dir, to)
    }
}

/// A view of the rows, on a snapshot if one is given.
pub struct LevelMoment<'d> {
    db: &'d LevelDb,
    snapshot: Option<Snapshot<'d>>,
    tier: Tier,
}

impl LevelMoment<'_> {
    fn may_wait(&self) -> Result<(), RowsError> {
        if self.tier == Tier::Disk { Ok(()) } else { Err(RowsError::NotCached) }
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.may_wait()?;
        self.db.value(key, self.snapshot.as_ref()).map_err(failed)
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.may_wait()?;
        let mut rows = self.db.cursor(self.snapshot.as_ref(), true);
        match order {
            Order::Forward => rows.seek(&range.start),
            Order::Reverse => rows.seek_before(&range.end),
        }
        while let Some((key, value)) = rows.row().filter(|(key, _)| is_in(range, key)) {
            match (visit(key, value)?, order) {
                (Walk::On, Order::Forward) => rows.next(),
                (Walk::On, Order::Reverse) => rows.previous(),
                (Walk::Seek(to), Order::Forward) => rows.seek(&to),
                (Walk::Seek(mut to), Order::Reverse) => {
                    // The last row at or before `to` is the last one before its successor.
                    to.push(0);
                    rows.seek_before(&to);
                }
                (Walk::Stop, _) => break,
            }
        }
        // Always check, because LevelDB silently skips unreadable rows.
        rows.status().map_err(failed)
    }
}

fn is_in(range: &Range<Key>, key: &[u8]) -> bool {
    *range.start <= *key && *key < *range.end
}
