//! Opens or creates the store in a filer's directory, and recovers from a corrupt database.

use std::path::Path;
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{FORMAT_VERSION, FormatRow, Row};
use parking_lot::{Mutex, RwLock};

use super::engine::{self, BlockCache, Changes, Database, EngineError, PathIndexMode};
use super::error::OpenStoreError;
use super::format::check_format;
use super::layout::{Layout, LayoutError};
use super::machine::Machine;
use super::read_cache::ReadCache;
use super::reader::Reader;
use super::shared::Shared;
use crate::row_watch::RowWatches;

/// Returns the engine of the metadata in `dir`, or `None` if there is no metadata.
pub fn mode_of(dir: &Path, disk: &dyn Disk) -> Result<Option<PathIndexMode>, LayoutError> {
    Ok(Layout::new(dir).current(disk)?.map(|(_, mode)| mode))
}

/// Opens or creates the metadata in `dir`. Returns the state machine for the Raft log, and a reader.
///
/// # Errors
/// See [`OpenStoreError`]. The metadata is then unchanged.
pub fn open(
    dir: &Path,
    mode: PathIndexMode,
    cache_bytes: usize,
    disk: SharedDisk,
) -> Result<(Machine, Reader), OpenStoreError> {
    let marker_disk = disk.clone();
    let check_is_active = || -> Result<(), OpenStoreError> {
        match Layout::new(dir).is_in_postgres(marker_disk.as_ref())? {
            true => Err(OpenStoreError::InPostgres(dir.to_owned())),
            false => Ok(()),
        }
    };
    check_is_active()?;
    let opened = open_local(dir, mode, cache_bytes, disk)?;
    // Check again: a move to PostgreSQL may have finished after the first check.
    check_is_active()?;
    Ok(opened)
}

/// Marks a filer's directory as using PostgreSQL.
///
/// # Errors
/// Fails if the directory holds active metadata, which would be abandoned.
pub(crate) fn mark_in_postgres(dir: &Path, disk: &dyn Disk) -> Result<(), OpenStoreError> {
    let layout = Layout::new(dir);
    disk.create_dir_all(dir).map_err(|source| LayoutError::Io {
        operation: "create",
        path: dir.to_owned(),
        source,
    })?;
    if layout.is_in_postgres(disk)? {
        return Ok(());
    }
    if layout.current(disk)?.is_some() {
        return Err(OpenStoreError::NotInPostgres(dir.to_owned()));
    }
    Ok(layout.set_in_postgres(disk, true)?)
}

/// Checks, without opening or changing anything, that `dir` holds no metadata of another engine.
pub fn check_mode(dir: &Path, mode: PathIndexMode, disk: &dyn Disk) -> Result<(), OpenStoreError> {
    match Layout::new(dir).current(disk)? {
        Some((_, found)) if found != mode => {
            Err(OpenStoreError::Mode { dir: dir.to_owned(), found, expected: mode })
        }
        _ => Ok(()),
    }
}

/// Like [`open`], but ignores the `in-postgres` marker.
pub(crate) fn open_local(
    dir: &Path,
    mode: PathIndexMode,
    cache_bytes: usize,
    disk: SharedDisk,
) -> Result<(Machine, Reader), OpenStoreError> {
    let io = |operation| move |source| LayoutError::Io { operation, path: dir.to_owned(), source };
    disk.create_dir_all(dir).map_err(io("create"))?;
    // The directory's entry must survive a power failure too.
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent).map_err(io("sync the parent of"))?;
    }
    let layout = Layout::new(dir);
    // Lock before reading anything: an unfinished conversion looks like a leftover, and its completion
    // changes the current database. The lock is released on return, because the Raft group takes it next and
    // holds it while the filer runs.
    let _lock = match layout.has_log(disk.as_ref())? {
        true => Some(layout.lock(disk.as_ref())?.ok_or_else(|| OpenStoreError::InUse(dir.to_owned()))?),
        false => None,
    };
    check_mode(dir, mode, disk.as_ref())?;
    let current = layout.current(disk.as_ref())?.map(|(number, _)| number);
    if current.is_none() {
        check_is_new(&layout, disk.as_ref())?;
    }
    layout.remove_leftovers(disk.as_ref(), current.unwrap_or(0))?;
    let blocks = BlockCache::new(cache_bytes);
    let (db, number) = match current {
        None => (create_database(&layout, disk.as_ref(), 1, mode, &blocks)?, 1),
        Some(number) => open_or_rebuild(&layout, disk.as_ref(), number, mode, &blocks)?,
    };
    check_format(&db, &layout.state(number))?;
    let shared = Arc::new(Shared {
        db: RwLock::new(Arc::new(db)),
        cache: ReadCache::default(),
        watches: RowWatches::default(),
        number: Mutex::new(number),
        layout,
        mode,
        blocks,
        disk,
    });
    Ok((Machine::new(shared.clone()), Reader::new(shared)))
}

/// Opens the current database and returns it with its number. If it is corrupt and there is a log to rebuild
/// it from, quarantines it and creates an empty one.
fn open_or_rebuild(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &BlockCache,
) -> Result<(Database, u64), OpenStoreError> {
    let path = layout.state(number);
    let opened = Database::open(mode, &path, blocks);
    let corruption = match &opened {
        // An engine creates a missing database. One that has been in use has at least its format row.
        Ok(db) => {
            matches!(db.latest().get(&keys::format()), Ok(None)).then(|| "the database is empty".to_owned())
        }
        Err(error) => engine::is_corruption(error).then(|| error.to_string()),
    };
    if let Some(error) = corruption
        && layout.has_log(disk)?
    {
        tracing::error!(path = %path.display(), error, "metadata is corrupt; rebuilding it from the snapshot and the log");
        drop(opened);
        let db = create_database(layout, disk, number + 1, mode, blocks)?;
        layout.quarantine(disk, number)?;
        return Ok((db, number + 1));
    }
    opened.map(|db| (db, number)).map_err(|source| OpenStoreError::Engine { dir: path, source })
}

/// Creates an empty database and makes it the current one.
fn create_database(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &BlockCache,
) -> Result<Database, OpenStoreError> {
    let path = layout.state(number);
    let row = FormatRow { version: FORMAT_VERSION };
    let created = Database::open(mode, &path, blocks).and_then(|db| {
        db.write(&Changes::from([(keys::format(), Some(row.encode()))]))?;
        db.flush()?;
        Ok(db)
    });
    let db = created.map_err(|source| OpenStoreError::Engine { dir: path, source })?;
    layout.publish(disk, number, mode)?;
    Ok(db)
}

/// Fails if a directory without `current` has lost that file instead of being new. In a new directory a crash
/// may have left a database, but no applied commands and no log.
fn check_is_new(layout: &Layout, disk: &dyn Disk) -> Result<(), OpenStoreError> {
    if layout.has_log(disk)? {
        return Err(layout.missing_current_error("a Raft log").into());
    }
    for number in layout.states(disk)? {
        let path = layout.state(number);
        let applied = PathIndexMode::detect(&path)
            .and_then(|mode| Database::open_read_only(mode, &path))
            .and_then(|db| db.latest().get(&keys::applied()).map_err(EngineError::from));
        match applied {
            Ok(None) => {}
            Ok(Some(_)) => {
                return Err(layout
                    .missing_current_error(&format!("state-{number} with applied commands"))
                    .into());
            }
            // Its creation was interrupted, or it is corrupt. The two cannot be distinguished, so keep it.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "cannot open database; quarantining it");
                layout.quarantine(disk, number)?;
            }
        }
    }
    Ok(())
}
