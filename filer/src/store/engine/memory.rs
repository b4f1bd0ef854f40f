//! The in-memory engine. A flush writes all rows to a file, and later changes are recovered from the Raft
//! log. The file is never modified, only replaced.
//!
//! A query holds a lock that blocks writes for microseconds; a copy-on-write map would avoid that, but need more
//! memory. Writing a snapshot blocks commands for about a second per million paths.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::ops::Range;
use std::path::{Path, PathBuf};

use hay_namespace::rows::{MemoryRows, Order, Rows, RowsError, Visit};
use hay_namespace::schema::keys::Key;
use parking_lot::{RwLock, RwLockReadGuard};

use super::damage::io_error;
use super::rows_file::{RowsWriter, read_rows};
use super::types::{Changes, EngineError};

/// Name of the rows file in the database's directory.
pub const NAME: &str = "rows";

pub struct Memory {
    rows: RwLock<MemoryRows>,
    dir: PathBuf,
}

impl Memory {
    pub fn open(dir: &Path) -> Result<Self, EngineError> {
        fs::create_dir_all(dir)?;
        let rows = if dir.join(NAME).try_exists()? { load(&dir.join(NAME))? } else { MemoryRows::new() };
        Ok(Self { rows: RwLock::new(rows), dir: dir.to_owned() })
    }

    pub fn open_read_only(dir: &Path) -> Result<Self, EngineError> {
        Ok(Self { rows: RwLock::new(load(&dir.join(NAME))?), dir: dir.to_owned() })
    }

    pub fn snapshot_view(&self) -> MemoryView<'_> {
        MemoryView(self.rows.read())
    }

    pub fn write(&self, changes: &Changes) {
        let mut rows = self.rows.write();
        for (key, value) in changes {
            match value {
                Some(value) => rows.insert(key.clone(), value.clone()),
                None => rows.remove(key),
            };
        }
    }

    pub fn flush(&self) -> Result<(), EngineError> {
        let (new, path) = (self.dir.join("rows.new"), self.dir.join(NAME));
        save(&self.rows.read(), &new).map_err(|error| io_error("write", &new, error))?;
        fs::rename(&new, &path).map_err(|error| io_error("replace", &path, error))?;
        File::open(&self.dir)
            .and_then(|dir| dir.sync_all())
            .map_err(|error| io_error("sync", &self.dir, error))
    }

    pub fn copy_to(&self, to: &Path) -> Result<(), EngineError> {
        let (from, to_file) = (self.dir.join(NAME), to.join(NAME));
        fs::create_dir(to).map_err(|error| io_error("create", to, error))?;
        fs::hard_link(&from, &to_file)
            .or_else(|_| fs::copy(&from, &to_file).map(drop))
            .map_err(|error| io_error("copy", &from, error))
    }
}

fn save(rows: &MemoryRows, path: &Path) -> io::Result<()> {
    let mut writer = RowsWriter::new(BufWriter::new(File::create(path)?))?;
    rows.iter().try_for_each(|(key, value)| writer.push(key, value))?;
    writer.finish()?.into_inner()?.sync_all()
}

fn load(path: &Path) -> Result<MemoryRows, EngineError> {
    let mut rows = Vec::new();
    read_rows(path, &mut |key, value| {
        rows.push((key.to_vec(), value.to_vec()));
        Ok(())
    })?;
    // The rows are already sorted, which lets the map be built in bulk.
    Ok(rows.into_iter().collect())
}

/// A consistent view that holds the read lock, so writes wait until it is dropped.
pub struct MemoryView<'d>(RwLockReadGuard<'d, MemoryRows>);

impl MemoryView<'_> {
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, RowsError> {
        Rows::get(&*self.0, key)
    }

    pub fn walk(&self, range: &Range<Key>, order: Order, visit: &mut Visit<'_>) -> Result<(), RowsError> {
        self.0.walk(range, order, visit)
    }
}
