//! Opens or creates the store in a filer's directory.

use std::path::Path;
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys;
use parking_lot::{Mutex, RwLock};

use super::engine::{BlockCache, Database, EngineError, PathIndexMode, Tail, Unopened, check_files};
use super::entry_cache::EntryCache;
use super::error::OpenStoreError;
use super::format::{check_format, create_database};
use super::layout::{Layout, LayoutError};
use super::machine::Machine;
use super::read_cache::ReadCache;
use super::reader::Reader;
use super::shared::Shared;
use super::verify::open_and_verify;
use crate::row_watch::RowWatches;

/// Returns the engine of the metadata in `dir`, or `None` if there is no metadata.
pub fn mode_of(dir: &Path, disk: &dyn Disk) -> Result<Option<PathIndexMode>, LayoutError> {
    Ok(Layout::new(dir).current(disk)?.map(|(_, mode)| mode))
}

/// Opens or creates the metadata in `dir`. Returns the state machine for the Raft log, and a reader.
///
/// If there is a Raft log, a corrupt database is not an error. The machine reports the corruption, and the
/// group decides whether it can be replaced.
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
    match Layout::new(dir).current(disk) {
        Ok(Some((_, found))) if found != mode => {
            Err(OpenStoreError::Mode { dir: dir.to_owned(), found, expected: mode })
        }
        // A corrupt directory is rebuilt in the configured engine.
        Ok(_) | Err(LayoutError::Corrupt { .. }) => Ok(()),
        Err(error) => Err(error.into()),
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
    let entry_cache_bytes = EntryCache::share_of(cache_bytes, mode);
    let blocks = BlockCache::with_reserve(cache_bytes, entry_cache_bytes);
    let (number, (db, damage)) = match layout.current(disk.as_ref()) {
        Ok(Some((number, _))) => (number, open_current(&layout, disk.as_ref(), number, mode, &blocks)?),
        Ok(None) => {
            check_is_new(&layout, disk.as_ref())?;
            layout.remove_leftovers(disk.as_ref(), 0)?;
            (1, (create_database(&layout, disk.as_ref(), 1, mode, &blocks)?, None))
        }
        Err(LayoutError::Corrupt { path, .. }) if layout.has_log(disk.as_ref())? => {
            let cause = format!("{} is corrupt: it names no database", path.display());
            (0, (Database::Unopened(Unopened(cause.clone())), Some(cause)))
        }
        Err(error) => return Err(error.into()),
    };
    match check_format(&db, &layout.state(number)) {
        Err(OpenStoreError::Damaged { .. }) if damage.is_some() => {}
        checked => checked?,
    }
    let shared = Arc::new(Shared {
        db: RwLock::new(Arc::new(db)),
        cache: ReadCache::default(),
        entries: EntryCache::new(entry_cache_bytes),
        watches: RowWatches::default(),
        number: Mutex::new(number),
        damage: Mutex::new(damage),
        layout,
        mode,
        blocks,
        disk,
    });
    Ok((Machine::new(shared.clone()), Reader::new(shared)))
}

/// Opens the database that `current` names. Also returns the cause if it is corrupt.
fn open_current(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &BlockCache,
) -> Result<(Database, Option<String>), OpenStoreError> {
    let path = layout.state(number);
    // If the database is missing, the others may be all that remains of the metadata.
    if layout.states(disk)?.contains(&number) {
        if !layout.is_current_exact(disk, number, mode)? {
            layout.publish(disk, number, mode)?;
            tracing::warn!(path = %layout.current_file().display(), "corrupt file rewritten");
        }
        layout.remove_leftovers(disk, number)?;
    }
    let opened = match layout.has_log(disk)? {
        true => open_and_verify(mode, &path, blocks),
        // Without a log, nothing could replace a corrupt database.
        false => check_files(mode, &path, Tail::MayBeTorn)
            .and_then(|()| Ok((Database::open(mode, &path, blocks)?, None))),
    };
    opened.map_err(|source| OpenStoreError::Engine { dir: path, source })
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
