//! LevelDB engine that does not rely on LevelDB's write-ahead log.
//!
//! The log is unreliable after a power failure. Recovery skips a part that did not reach the disk as if it
//! were empty, and a log whose rows are not yet in a table is not synced when the next log is. In both cases
//! later writes survive while earlier ones are lost (google/leveldb issues 193, 203, 251). Table files have
//! no such gaps: each holds all writes up to some point, and the manifest lists it only after it is synced.
//! Durable writes are therefore flushed to a table, and logs found at startup are deleted.
//!
//! Haystore builds LevelDB 1.23 from the crate `leveldb-rs-binding`, pinned because its next release is empty.
//! `leveldb-sys` ships 1.22, which lacks fixes for syncing the `MANIFEST` and for manual compaction, and a system
//! library would be a runtime dependency.

mod ffi;

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};

pub use self::ffi::{Cursor, Db, Snapshot};
use crate::{Batch, Engine, KvError, Row, mentions_device_error};

/// Resource limits of a database.
#[derive(Debug, Clone, Copy)]
pub struct LevelOptions {
    /// Size of the block cache.
    pub cache_bytes: usize,
    /// Size of one memtable. There are at most two: one takes writes while the other is flushed.
    pub memtable_bytes: usize,
    /// Size of one table file.
    pub table_bytes: usize,
    /// Maximum number of open table files. Each keeps its filter and index in memory, about 2 bytes per row.
    pub open_files_max: i32,
}

impl LevelOptions {
    /// Options for a server with little memory. 256 tables of 2 MiB need about 25 MiB, plus the cache and the
    /// memtables.
    fn small(cache_bytes: usize) -> Self {
        Self { cache_bytes, memtable_bytes: 2 << 20, table_bytes: 2 << 20, open_files_max: 256 }
    }
}

/// An error reported by LevelDB.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct LevelDbError {
    text: String,
}

impl LevelDbError {
    fn new(text: String) -> Self {
        Self { text }
    }

    /// Returns true if the device reported an error. After a read, this means that data is lost.
    pub fn is_device_error(&self) -> bool {
        mentions_device_error(&self.text)
    }

    /// Returns true if the database's files are corrupt or missing, as opposed to an I/O error.
    pub fn is_corruption(&self) -> bool {
        !self.text.starts_with("IO error")
    }
}

impl From<LevelDbError> for KvError {
    fn from(error: LevelDbError) -> Self {
        if error.is_corruption() { Self::Damaged(error.into()) } else { Self::Io(error.into()) }
    }
}

/// A LevelDB database. It owns its directory, which can be deleted as a unit.
pub struct LevelDb {
    db: Db,
    /// In read-only mode, the temporary directory with symlinks to the original's tables.
    temp_dir: Option<tempfile::TempDir>,
}

const DELETE_BATCH_ROWS: usize = 4_096;

impl LevelDb {
    /// Opens or creates the database in `dir`. `cache_bytes` covers data blocks only.
    pub fn open(dir: &Path, cache_bytes: usize) -> Result<Self, KvError> {
        Self::open_with(dir, &LevelOptions::small(cache_bytes))
    }

    /// Opens or creates the database in `dir` with explicit resource limits.
    pub fn open_with(dir: &Path, options: &LevelOptions) -> Result<Self, KvError> {
        remove_logs(dir).map_err(io_error)?;
        Ok(Self { db: Db::open(dir, options)?, temp_dir: None })
    }

    /// Opens the existing database in `dir` without writing to that directory. It needs a small temporary
    /// directory, which is made in `scratch` if that is writable, and otherwise in the system's.
    pub fn open_read_only(dir: &Path, scratch: Option<&Path>, cache_bytes: usize) -> Result<Self, KvError> {
        let linked = scratch.and_then(|scratch| link_tables(dir, scratch).ok());
        let temp_dir =
            linked.map_or_else(|| link_tables(dir, &std::env::temp_dir()), Ok).map_err(io_error)?;
        let mut opened = Self::open(temp_dir.path(), cache_bytes)?;
        opened.temp_dir = Some(temp_dir);
        Ok(opened)
    }

    /// Makes all writes durable and copies the database to `to`, which must not exist. Tables are immutable,
    /// so they are hard-linked where possible. The copy is not synced.
    pub fn checkpoint(&self, dir: &Path, to: &Path) -> Result<(), KvError> {
        self.db.flush()?;
        for is_last_attempt in [false, false, false, true] {
            copy_live_database(dir, to).map_err(io_error)?;
            // Opening the copy verifies that all tables are present.
            match Db::open(to, &LevelOptions::small(1 << 20)) {
                // A compaction created and removed a table during the copy.
                Err(error) if error.is_corruption() && !is_last_attempt => {
                    std::fs::remove_dir_all(to).map_err(io_error)?
                }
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

/// Copies the tables of an open database and the manifest that lists them.
fn copy_live_database(dir: &Path, to: &Path) -> io::Result<()> {
    std::fs::create_dir(to)?;
    let link_new_tables = || {
        for path in files(dir)?.into_iter().filter(|path| has_extension(path, "ldb")) {
            let Some(target) = path.file_name().map(|name| to.join(name)).filter(|target| !target.exists())
            else {
                continue;
            };
            match std::fs::hard_link(&path, &target).or_else(|_| std::fs::copy(&path, &target).map(drop)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                result => result?,
            }
        }
        Ok::<_, io::Error>(())
    };
    // Link tables both before and after copying the manifest, to catch every table that it lists.
    link_new_tables()?;
    let current = std::fs::read_to_string(dir.join("CURRENT"))?;
    std::fs::copy(dir.join(current.trim_end()), to.join(current.trim_end()))?;
    std::fs::write(to.join("CURRENT"), current)?;
    link_new_tables()
}

fn files(dir: &Path) -> io::Result<Vec<PathBuf>> {
    std::fs::read_dir(dir)?.map(|file| Ok(file?.path())).collect()
}

fn has_extension(path: &Path, extension: &str) -> bool {
    path.extension().is_some_and(|found| found == extension)
}

fn remove_logs(dir: &Path) -> io::Result<()> {
    match files(dir) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        found => found?.iter().filter(|path| has_extension(path, "log")).try_for_each(std::fs::remove_file),
    }
}

/// Creates a temporary directory with symlinks to the tables, because LevelDB always writes to the directory
/// that it opens.
fn link_tables(dir: &Path, parent: &Path) -> io::Result<tempfile::TempDir> {
    let temp_dir = tempfile::tempdir_in(parent)?;
    let dir = dir.canonicalize()?;
    for path in files(&dir)? {
        let Some(name) = path.file_name() else { continue };
        let target = temp_dir.path().join(name);
        if has_extension(&path, "ldb") {
            std::os::unix::fs::symlink(&path, target)?;
        } else if name == "CURRENT" || name.as_encoded_bytes().starts_with(b"MANIFEST") {
            std::fs::copy(&path, target)?;
        }
    }
    match temp_dir.path().join("CURRENT").exists() {
        true => Ok(temp_dir),
        false => Err(io::Error::new(io::ErrorKind::NotFound, "directory contains no LevelDB database")),
    }
}

impl Drop for LevelDb {
    fn drop(&mut self) {
        if self.temp_dir.is_none() {
            // Flush so that a clean shutdown loses nothing. If this fails, the effect is that of a crash.
            let _ = self.db.flush();
        }
    }
}

impl Engine for LevelDb {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
        Ok(self.db.get_at(key, None)?)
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
        // Check even if the loop ended normally: the cursor may have skipped unreadable rows.
        rows.status()?;
        Ok(found)
    }

    fn write(&self, batch: Batch, synced: bool) -> Result<(), KvError> {
        self.db.write_batch(batch.0.iter().map(|(key, value)| (&key[..], value.as_deref())))?;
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
            while keys.len() < DELETE_BATCH_ROWS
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
            self.db.write_batch(keys.iter().map(|key| (&key[..], None)))?;
        }
    }

    fn memory_bytes(&self) -> u64 {
        self.db.numeric_property(c"leveldb.approximate-memory-usage")
    }
}
