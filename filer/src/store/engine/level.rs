//! The LevelDB engine. LevelDB has no cache-only reads, so every query runs on a blocking thread.

use std::ops::Range;
use std::path::{Path, PathBuf};

use hay_kv::KvError;
use hay_kv::leveldb::{LevelDb, LevelDbError, LevelOptions, Snapshot};
use hay_namespace::rows::{Order, RowsError, Visit, Walk};
use hay_namespace::schema::keys::Key;

use super::types::{Changes, ReadMode};

/// Size of one table file.
const TABLE_BYTES: usize = 2 << 20;
/// Maximum number of open table files. Each needs about 75 KiB for its filter and index, which are reread
/// when the file is reopened.
const OPEN_FILES_MAX: i32 = 128;

pub struct Level {
    db: LevelDb,
    dir: PathBuf,
}

fn rows_error(error: LevelDbError) -> RowsError {
    let error = if error.is_device_error() { KvError::Damaged(error.into()) } else { error.into() };
    RowsError::Engine(Box::new(error))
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

    pub fn open_read_only(dir: &Path) -> Result<Self, KvError> {
        // A container may have no writable temporary directory. Every start clears leftovers from this one.
        let scratch = dir.ancestors().map(|dir| dir.join("raft/snapshots")).find(|dir| dir.is_dir());
        Ok(Self { db: LevelDb::open_read_only(dir, scratch.as_deref(), 8 << 20)?, dir: dir.to_owned() })
    }

    pub fn snapshot_view(&self, read_mode: ReadMode) -> LevelView<'_> {
        let snapshot = (read_mode == ReadMode::Disk).then(|| self.db.snapshot());
        LevelView { db: &self.db, snapshot, read_mode }
    }

    pub fn latest(&self, read_mode: ReadMode) -> LevelView<'_> {
        LevelView { db: &self.db, snapshot: None, read_mode }
    }

    pub fn write(&self, changes: &Changes) -> Result<(), KvError> {
        Ok(self.db.write_batch(changes.iter().map(|(key, value)| (&key[..], value.as_deref())))?)
    }

    pub fn flush(&self) -> Result<(), KvError> {
        Ok(self.db.flush()?)
    }

    pub fn compact(&self) -> Result<(), KvError> {
        Ok(self.db.compact()?)
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), KvError> {
        self.db.checkpoint(&self.dir, to)
    }
}

/// A view of the rows, on a snapshot if one is given.
pub struct LevelView<'d> {
    db: &'d LevelDb,
    snapshot: Option<Snapshot<'d>>,
    read_mode: ReadMode,
}

impl LevelView<'_> {
    fn check_disk_allowed(&self) -> Result<(), RowsError> {
        if self.read_mode == ReadMode::Disk { Ok(()) } else { Err(RowsError::NotCached) }
    }

    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        self.check_disk_allowed()?;
        self.db.get_at(key, self.snapshot.as_ref()).map_err(rows_error)
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.check_disk_allowed()?;
        let mut rows = self.db.cursor(self.snapshot.as_ref(), true);
        match order {
            Order::Forward => rows.seek(&range.start),
            Order::Reverse => rows.seek_before(&range.end),
        }
        while let Some((key, value)) = rows.row().filter(|(key, _)| is_in(range, key)) {
            // LevelDB skips an unreadable block, so the row may be out of place or an outdated version.
            rows.status().map_err(rows_error)?;
            match (visit(key, value)?, order) {
                (Walk::Continue, Order::Forward) => rows.next(),
                (Walk::Continue, Order::Reverse) => rows.previous(),
                (Walk::Seek(to), Order::Forward) => rows.seek(&to),
                (Walk::Seek(mut to), Order::Reverse) => {
                    // The last row at or before `to` is the last one before its successor.
                    to.push(0);
                    rows.seek_before(&to);
                }
                (Walk::Stop, _) => break,
            }
        }
        rows.status().map_err(rows_error)
    }
}

fn is_in(range: &Range<Key>, key: &[u8]) -> bool {
    *range.start <= *key && *key < *range.end
}
