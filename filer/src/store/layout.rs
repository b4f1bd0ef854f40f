//! The layout of a filer's directory: which database is current, and how it is replaced.
//!
//! ```text
//! DIR/current            name and engine (default: RocksDB) of the current database, replaced atomically
//! DIR/state-1/           the database
//! DIR/unused-state-1-0/  a quarantined database
//! DIR/raft/              the Raft log, owned by the consensus crate
//! DIR/in-postgres        exists while the metadata is in PostgreSQL and the other files are inactive
//! DIR/moved              id of the last move to or from PostgreSQL, which records the same id
//! ```
//!
//! An incoming snapshot is copied to `state-(n+1)`, completed and synced, and only then named in `current`. A
//! crash thus leaves either the old or the new state. Databases that `current` does not name are removed at
//! the next start.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use hay_common::disk::{DirLock, Disk, OpenMode, atomic_publish, read_exact_at};
use hay_kv::is_device_error;
use uuid::Uuid;

use super::engine::PathIndexMode;
use crate::limits::QUARANTINED_STATES_MAX;

const CURRENT: &str = "current";
const STATE: &str = "state-";
/// Prefix of a quarantined database.
const UNUSED: &str = "unused-state-";
const RAFT: &str = "raft";
/// File that identifies the source and target of an engine conversion in progress.
const CONVERTING: &str = "converting";
/// Marker file for metadata that is in PostgreSQL.
const IN_POSTGRES: &str = "in-postgres";
/// File with the id of the last move to or from PostgreSQL.
const MOVED: &str = "moved";

/// Returns the subdirectory of a snapshot that holds its database. The name identifies the engine, which may
/// differ between members.
pub(super) fn snapshot_subdir(mode: PathIndexMode) -> &'static str {
    match mode {
        PathIndexMode::Memory => "memory",
        PathIndexMode::LevelDb => "leveldb",
        PathIndexMode::RocksDb => "db",
        PathIndexMode::RocksDbPerTenant => "db-per-tenant",
    }
}

/// Why the directory cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LayoutError {
    /// An I/O error.
    #[error("cannot {operation} {path}", path = path.display())]
    Io {
        /// The operation.
        operation: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// `current` or `moved` has invalid contents.
    #[error("{path} has invalid contents {found:?}. Nothing was changed; restore the directory from a backup", path = path.display())]
    Corrupt {
        path: PathBuf,
        /// The file's contents.
        found: String,
    },
    /// `current` is missing, although the directory has been in use.
    #[error("{path} is missing, but the directory contains {found}. Nothing was changed; restore the file or the directory from a backup", path = path.display())]
    Lost {
        /// The path of `current`.
        path: PathBuf,
        /// A description of the state that was found.
        found: String,
    },
}

fn io_error<'p>(operation: &'static str, path: &'p Path) -> impl FnOnce(io::Error) -> LayoutError + use<'p> {
    move |source| LayoutError::Io { operation, path: path.to_owned(), source }
}

/// Reads up to 64 bytes of a marker file. Returns `None` if the file does not exist.
fn read_marker(disk: &dyn Disk, path: &Path) -> Result<Option<Vec<u8>>, LayoutError> {
    let Some(len) = disk.file_len(path).map_err(io_error("stat", path))? else { return Ok(None) };
    let mut bytes = vec![0; usize::try_from(len.min(64)).unwrap_or(64)];
    let file = disk.open(path, OpenMode::Read).map_err(io_error("open", path))?;
    match read_exact_at(file.as_ref(), &mut bytes, 0) {
        // A bad sector is treated like invalid contents.
        Err(error) if is_device_error(&error) => Ok(Some(Vec::new())),
        read => read.map(|()| Some(bytes)).map_err(io_error("read", path)),
    }
}

/// Returns the contents of `current` for a database.
fn current_line(number: u64, mode: PathIndexMode) -> String {
    match mode {
        // The format from before other engines existed.
        PathIndexMode::RocksDb => format!("{STATE}{number}\n"),
        other => format!("{STATE}{number} {other}\n"),
    }
}

/// Interprets the contents of `current`, which has no checksum, given the numbers of the existing databases.
/// If it names none of them, but would name exactly one with a single byte changed, that byte is corrupt.
fn parse_current(bytes: &[u8], states: &[u64]) -> Option<(u64, PathIndexMode)> {
    let text = String::from_utf8_lossy(bytes);
    let (name, engine) = text.trim_end().split_once(' ').unwrap_or((text.trim_end(), "rocksdb"));
    let number = name.strip_prefix(STATE).and_then(|n| n.parse::<u64>().ok());
    let named = number.zip(PathIndexMode::parse(engine));
    if named.is_some_and(|(number, _)| states.contains(&number)) {
        return named;
    }
    let is_one_byte_off = |(number, mode): &(u64, PathIndexMode)| {
        let line = current_line(*number, *mode);
        line.len() == bytes.len() && line.bytes().zip(bytes).filter(|(a, b)| a != *b).count() == 1
    };
    // The successor of a lost database may be an unfinished copy.
    let successor = named.and_then(|(number, _)| number.checked_add(1));
    let numbers = states.iter().filter(|number| Some(**number) != successor);
    let mut near = numbers.flat_map(|n| PathIndexMode::ALL.map(|mode| (*n, mode))).filter(is_one_byte_off);
    near.next().filter(|_| near.next().is_none()).or(named)
}

/// The paths and marker files of a filer's directory.
#[derive(Debug, Clone)]
pub(crate) struct Layout {
    dir: PathBuf,
}

impl Layout {
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned() }
    }

    pub fn state(&self, number: u64) -> PathBuf {
        self.dir.join(format!("{STATE}{number}"))
    }

    pub fn current_file(&self) -> PathBuf {
        self.dir.join(CURRENT)
    }

    /// Returns the path of the file that identifies a conversion in progress.
    pub fn conversion_marker(&self) -> PathBuf {
        self.dir.join(CONVERTING)
    }

    /// Returns true if the directory is marked inactive in favour of PostgreSQL.
    pub fn is_in_postgres(&self, disk: &dyn Disk) -> Result<bool, LayoutError> {
        let path = self.dir.join(IN_POSTGRES);
        Ok(disk.file_len(&path).map_err(io_error("stat", &path))?.is_some())
    }

    /// Durably creates or removes the `in-postgres` marker.
    pub fn set_in_postgres(&self, disk: &dyn Disk, is_set: bool) -> Result<(), LayoutError> {
        let path = self.dir.join(IN_POSTGRES);
        if is_set {
            let text =
                "The metadata of this filer is in PostgreSQL. What else is here is as it was before that.\n";
            return atomic_publish(disk, &path, text.as_bytes()).map_err(io_error("write", &path));
        }
        disk.remove_file(&path).map_err(io_error("remove", &path))?;
        disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))
    }

    /// Returns the id of the last move to or from PostgreSQL, if there was one.
    pub fn moved(&self, disk: &dyn Disk) -> Result<Option<Uuid>, LayoutError> {
        let path = self.dir.join(MOVED);
        let Some(bytes) = read_marker(disk, &path)? else { return Ok(None) };
        let text = String::from_utf8_lossy(&bytes).into_owned();
        match text.trim_end().parse() {
            Ok(id) => Ok(Some(id)),
            Err(_) => Err(LayoutError::Corrupt { path, found: text }),
        }
    }

    /// Durably records a move id.
    pub fn set_moved(&self, disk: &dyn Disk, id: Uuid) -> Result<(), LayoutError> {
        let path = self.dir.join(MOVED);
        atomic_publish(disk, &path, format!("{id}\n").as_bytes()).map_err(io_error("write", &path))
    }

    /// Moves all local metadata to a new `before-postgres-N` subdirectory, which is never read.
    pub fn archive_local_state(&self, disk: &dyn Disk) -> Result<(), LayoutError> {
        let mut paths = vec![self.dir.join(CURRENT), self.dir.join(RAFT)];
        paths.extend(self.states(disk)?.into_iter().map(|number| self.state(number)));
        paths.retain(|path| path.exists());
        if paths.is_empty() {
            return Ok(());
        }
        let mut names = (1u32..).map(|n| self.dir.join(format!("before-postgres-{n}")));
        let target =
            names.find(|target| !target.exists()).unwrap_or_else(|| self.dir.join("before-postgres"));
        disk.create_dir_all(&target).map_err(io_error("create", &target))?;
        for path in &paths {
            let name = path.file_name().unwrap_or_default();
            disk.rename(path, &target.join(name)).map_err(io_error("rename", path))?;
        }
        disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))
    }

    /// Takes the lock that a running filer holds. Returns `None` if it is already held.
    pub fn lock(&self, disk: &dyn Disk) -> Result<Option<Box<dyn DirLock>>, LayoutError> {
        let dir = self.dir.join(RAFT);
        let path = dir.join("lock");
        disk.create_dir_all(&dir).map_err(io_error("create", &dir))?;
        match disk.lock(&path) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => Ok(None),
            lock => lock.map(Some).map_err(io_error("lock", &path)),
        }
    }

    /// Returns the number and engine of the current database, or `None` in a new directory.
    pub fn current(&self, disk: &dyn Disk) -> Result<Option<(u64, PathIndexMode)>, LayoutError> {
        let path = self.current_file();
        let Some(bytes) = read_marker(disk, &path)? else { return Ok(None) };
        match parse_current(&bytes, &self.states(disk)?) {
            Some(known) => Ok(Some(known)),
            None => Err(LayoutError::Corrupt { path, found: String::from_utf8_lossy(&bytes).into_owned() }),
        }
    }

    /// Returns false if [`Layout::current`] had to correct a byte to return `number` and `mode`.
    pub fn is_current_exact(
        &self,
        disk: &dyn Disk,
        number: u64,
        mode: PathIndexMode,
    ) -> Result<bool, LayoutError> {
        Ok(read_marker(disk, &self.current_file())? == Some(current_line(number, mode).into_bytes()))
    }

    /// Durably makes `number` the current database. Its files must already be durable.
    pub fn publish(&self, disk: &dyn Disk, number: u64, mode: PathIndexMode) -> Result<(), LayoutError> {
        disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))?;
        let path = self.current_file();
        atomic_publish(disk, &path, current_line(number, mode).as_bytes()).map_err(io_error("replace", &path))
    }

    /// Returns the numbers of all databases in the directory.
    pub fn states(&self, disk: &dyn Disk) -> Result<Vec<u64>, LayoutError> {
        let names = disk.read_dir(&self.dir).map_err(io_error("list", &self.dir))?;
        let number = |name: &PathBuf| name.to_str()?.strip_prefix(STATE)?.parse().ok();
        Ok(names.iter().filter_map(number).collect())
    }

    /// Returns true if the Raft log's directory exists.
    pub fn has_log(&self, disk: &dyn Disk) -> Result<bool, LayoutError> {
        let path = self.dir.join(RAFT);
        Ok(disk.file_len(&path).map_err(io_error("stat", &path))?.is_some())
    }

    /// Returns the error for a directory that holds `found` but lacks `current`.
    pub fn missing_current_error(&self, found: &str) -> LayoutError {
        LayoutError::Lost { path: self.dir.join(CURRENT), found: found.to_owned() }
    }

    /// Quarantines a database by renaming it, so that it is never opened. Beyond [`QUARANTINED_STATES_MAX`],
    /// the oldest other ones are deleted.
    pub fn quarantine(&self, disk: &dyn Disk, number: u64) -> Result<(), LayoutError> {
        let (path, older) = (self.state(number), self.quarantined(disk)?);
        let mut names = (0u32..).map(|n| self.dir.join(format!("{UNUSED}{number}-{n}")));
        let target = names.find(|target| !target.exists()).unwrap_or_else(|| self.dir.join("unused"));
        disk.rename(&path, &target).map_err(io_error("rename", &path))?;
        disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))?;
        for (_, path) in older.iter().rev().skip(QUARANTINED_STATES_MAX - 1) {
            if let Err(error) = fs::remove_dir_all(path) {
                tracing::warn!(path = %path.display(), %error, "cannot remove old quarantined database");
            }
        }
        Ok(())
    }

    /// Returns the numbers and paths of the quarantined databases, oldest first.
    pub fn quarantined(&self, disk: &dyn Disk) -> Result<Vec<(u64, PathBuf)>, LayoutError> {
        let names = disk.read_dir(&self.dir).map_err(io_error("list", &self.dir))?;
        let number = |name: &Path| name.to_str()?.strip_prefix(UNUSED)?.split_once('-')?.0.parse().ok();
        let mut found: Vec<_> =
            names.iter().filter_map(|name| Some((number(name)?, self.dir.join(name)))).collect();
        found.sort();
        Ok(found)
    }

    /// Removes all databases except `keep`. They are left by a crash, a conversion or an installed snapshot.
    pub fn remove_leftovers(&self, disk: &dyn Disk, keep: u64) -> Result<(), LayoutError> {
        for number in self.states(disk)?.into_iter().filter(|number| *number != keep) {
            let path = self.state(number);
            fs::remove_dir_all(&path).map_err(io_error("remove", &path))?;
        }
        match fs::remove_file(self.conversion_marker()) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io_error("remove", &self.conversion_marker())(error))
            }
            _ => Ok(()),
        }
    }
}

/// Copies and syncs a database. Table files are immutable, so they are hard-linked where possible.
pub(super) fn copy_database(from: &Path, to: &Path) -> Result<(), LayoutError> {
    fs::create_dir(to).map_err(io_error("create", to))?;
    for entry in fs::read_dir(from).map_err(io_error("list", from))? {
        let path = entry.map_err(io_error("list", from))?.path();
        let Some(name) = path.file_name() else { continue };
        let target = to.join(name);
        let is_immutable = name == "rows" || path.extension().is_some_and(|e| e == "sst" || e == "ldb");
        let linked = is_immutable && fs::hard_link(&path, &target).is_ok();
        if !linked {
            fs::copy(&path, &target).map_err(io_error("copy", &path))?;
        }
    }
    sync_tree(to)
}

/// Syncs a directory and everything in it.
pub(super) fn sync_tree(dir: &Path) -> Result<(), LayoutError> {
    for entry in fs::read_dir(dir).map_err(io_error("list", dir))? {
        let path = entry.map_err(io_error("list", dir))?.path();
        if path.is_dir() {
            sync_tree(&path)?;
        } else {
            File::open(&path).and_then(|file| file.sync_all()).map_err(io_error("sync", &path))?;
        }
    }
    File::open(dir).and_then(|dir| dir.sync_all()).map_err(io_error("sync", dir))
}
