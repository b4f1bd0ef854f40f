//! LevelDB, without its log.
//!
//! Its log can't be relied on after a power failure: a part that did not reach the disk is passed over as if it had been empty, a
//! log whose rows are not in a table yet is not synced when the next one is, and in both cases later writes are there without
//! earlier ones (google/leveldb issues 193, 203, 251). Its tables have no such gaps: each holds all that was written up to a moment,
//! and is named in the manifest only once it is synced. So the tables alone count. What is to last is put into one, and logs that
//! are found at the start are removed.

mod ffi;

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};

pub use self::ffi::{Cursor, Db, Snapshot};
use crate::{Batch, Engine, KvError, Row};

/// How much of the machine a database may take.
#[derive(Debug, Clone, Copy)]
pub struct LevelOptions {
    /// Bytes of the cache of blocks.
    pub cache_bytes: usize,
    /// Bytes of a memtable. There are two at most: one is written to while the other goes to disk.
    pub memtable_bytes: usize,
    /// Bytes of a table.
    pub table_bytes: usize,
    /// Tables that are kept open. Each has its filter and its index in memory, 2 bytes or so for a row.
    pub open_files_max: i32,
}

impl LevelOptions {
    /// For a server with little memory: at 256 tables of 2 MiB some 25 MiB, beside the cache and the memtables.
    fn small(cache_bytes: usize) -> Self {
        Self { cache_bytes, memtable_bytes: 2 << 20, table_bytes: 2 << 20, open_files_max: 256 }
    }
}

/// What LevelDB says.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct LevelDbError {
    text: String,
}

impl LevelDbError {
    fn of(text: String) -> Self {
        Self { text }
    }

    /// Whether its files are not what was written: damaged, or not there.
    pub fn is_damage(&self) -> bool {
        !self.text.starts_with("IO error")
    }
}

impl From<LevelDbError> for KvError {
    fn from(error: LevelDbError) -> Self {
        if error.is_damage() { Self::Damaged(error.into()) } else { Self::Io(error.into()) }
    }
}

/// LevelDB in a directory of its own, which may be removed as a whole.
pub struct LevelDb {
    db: Db,
    /// Where it is only looked at: links to the tables of another.
    aside: Option<tempfile::TempDir>,
}

const DELETED_AT_ONCE: usize = 4_096;

impl LevelDb {
    /// Opens the one in `dir`, or makes it. `cache_bytes`: for blocks alone.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        Self::open_with(dir, &LevelOptions::small(cache_bytes))
    }

    /// The same, for a server that has something to spare.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn open_with(dir: &Path, options: &LevelOptions) -> Result<Self, KvError> {
        remove_logs(dir).map_err(io_error)?;
        Ok(Self { db: Db::open(dir, options)?, aside: None })
    }

    /// Opens the one in `dir`, which must be there, to look at it: nothing is written there.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn open_to_read(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        let aside = beside(dir).map_err(io_error)?;
        let mut opened = Self::open(aside.path(), cache_bytes)?;
        opened.aside = Some(aside);
        Ok(opened)
    }

    /// Makes all that was written durable, and puts a copy of it into `to`, which must not be there. Tables never change: where that
    /// can be they are the same files. What was copied is not synced yet.
    ///
    /// # Errors
    /// Damage, I/O.
    pub fn checkpoint(&self, dir: &Path, to: &Path) -> Result<(), KvError> {
        self.db.flush()?;
        for last in [false, false, false, true] {
            copy_open(dir, to).map_err(io_error)?;
            // Says whether all tables are there.
            match Db::open(to, &LevelOptions::small(1 << 20)) {
                // One came and went in a merge while the others were copied.
                Err(error) if error.is_damage() && !last => std::fs::remove_dir_all(to).map_err(io_error)?,
                Err(error) => return Err(error.into()),
                Ok(_) => return Ok(()),
            }
        }
        Ok(())
    }
}

fn io_error(error: io::Error) -> KvError {
    KvError::Io(error.into())
}

impl Deref for LevelDb {
    type Target = Db;

    fn deref(&self) -> &Db {
        &self.db
    }
}

/// Copies the tables of an open database, and what says which of them count.
fn copy_open(dir: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    let tables = || {
        for path in files(dir)?.into_iter().filter(|path| has_ending(path, "ldb")) {
            let Some(target) = path.file_name().map(|name| to.join(name)).filter(|target| !target.exists())
            else {
                continue;
            };
            match std::fs::hard_link(&path, &target).or_else(|_| std::fs::copy(&path, &target).map(drop)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                done => done?,
            }
        }
        Ok::<_, io::Error>(())
    };
    // A table that the manifest names is there before that, or after it.
    tables()?;
    let current = std::fs::read_to_string(dir.join("CURRENT"))?;
    std::fs::copy(dir.join(current.trim_end()), to.join(current.trim_end()))?;
    std::fs::write(to.join("CURRENT"), current)?;
    tables()
}

fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    std::fs::read_dir(dir)?.map(|file| Ok(file?.path())).collect()
}

fn has_ending(path: &Path, ending: &str) -> bool {
    path.extension().is_some_and(|found| found == ending)
}

fn remove_logs(dir: &Path) -> io::Result<()> {
    match files(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        found => found?.iter().filter(|path| has_ending(path, "log")).try_for_each(std::fs::remove_file),
    }
}

/// LevelDB can't but write where it opens something. So it gets a directory of its own, with links to the tables.
fn beside(dir: &Path) -> io::Result<tempfile::TempDir> {
    let aside = tempfile::tempdir()?;
    let dir = dir.canonicalize()?;
    for path in files(&dir)? {
        let Some(name) = path.file_name() else { continue };
        let target = aside.path().join(name);
        if has_ending(&path, "ldb") {
            std::os::unix::fs::symlink(&path, target)?;
        } else if name == "CURRENT" || name.as_encoded_bytes().starts_with(b"MANIFEST") {
            std::fs::copy(&path, target)?;
        }
    }
    match aside.path().join("CURRENT").exists() {
        true => Ok(aside),
        false => Err(io::Error::new(io::ErrorKind::NotFound, "there is no LevelDB")),
    }
}

impl Drop for LevelDb {
    fn drop(&mut self) {
        if self.aside.is_none() {
            // A clean end keeps everything. Without that it is as after a crash.
            let _ = self.db.flush();
        }
    }
}

impl Engine for LevelDb {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.db.value(key, None)?)
    }

    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError> {
        let mut rows = self.db.cursor(None, false);
        rows.seek(from);
        let mut found = Vec::new();
        while found.len() < limit
            && let Some((key, value)) = rows.row()
            && key < to
        {
            found.push((key.to_vec(), value.to_vec()));
            rows.next();
        }
        // Also where it ended for another reason: rows may be missing before the last one.
        rows.status()?;
        Ok(found)
    }

    fn write(&self, batch: Batch, synced: bool) -> Result<(), KvError> {
        self.db.change(batch.0.iter().map(|(key, value)| (&key[..], value.as_deref())))?;
        if synced {
            self.db.flush()?;
        }
        Ok(())
    }

    fn delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError> {
        let mut rows = self.db.cursor(None, false);
        rows.seek(from);
        loop {
            let mut keys = Vec::new();
            while keys.len() < DELETED_AT_ONCE
                && let Some((key, _)) = rows.row()
                && key < to
            {
                keys.push(key.to_vec());
                rows.next();
            }
            rows.status()?;
            if keys.is_empty() {
                return Ok(());
            }
            self.db.change(keys.iter().map(|key| (&key[..], None)))?;
        }
    }

    fn memory_bytes(&self) -> u64 {
        self.db.number(c"leveldb.approximate-memory-usage")
    }
}
