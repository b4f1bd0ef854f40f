//! Metadata storage in an embedded engine. The Raft log is the only write-ahead log, and is purged only below
//! a snapshot.

mod at_hand;
mod backup;
mod convert;
mod engine;
mod known;
mod layout;
mod machine;
mod reader;
mod sights;
#[cfg(test)]
pub(crate) mod tests;
mod tuples;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use parking_lot::{Mutex, RwLock};

pub(crate) use self::backup::export_rows;
pub use self::backup::{Exported, Restore, RestoreError, export, restore};
pub(crate) use self::convert::Sum;
pub use self::convert::{Content, ConvertError, Converted, Step, convert};
pub(crate) use self::engine::everything;
use self::engine::{Blocks, Changes, Database};
pub use self::engine::{EngineError, InOrder, PathIndexMode};
use self::known::{KnownRows, Pass};
pub(crate) use self::layout::Layout;
pub use self::layout::LayoutError;
pub use self::machine::Machine;
pub use self::reader::{Effort, Reader, to_failure};
use hay_namespace::rows::{Rows, RowsError};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::{DecodeRowError, FORMAT_VERSION, FormatRow, Row};

use crate::awaited::Awaited;

/// Why the metadata cannot be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The directory layout is unusable.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The engine failed to open the database.
    #[error("the metadata in {dir} can't be opened", dir = dir.display())]
    Engine {
        /// The database's directory.
        dir: PathBuf,
        /// The engine's error.
        #[source]
        source: EngineError,
    },
    /// A filer or a conversion holds the directory lock.
    #[error("the metadata in {} is in use by a filer or by `hay filer convert`: stop the one, or wait for the other", .0.display())]
    InUse(PathBuf),
    /// PostgreSQL is configured, but the directory holds active metadata.
    #[error(
        "{} holds metadata that is in no database yet: bring it there with `hay filer convert --to postgres`, or name a new directory",
        .0.display()
    )]
    NotInPostgres(PathBuf),
    /// The metadata is in a different engine than the configured one.
    #[error(
        "the metadata in {dir} is in {found}, not in {wanted}. Start with {}, or bring it over with `hay filer convert`",
        found.flags(), dir = dir.display()
    )]
    Mode {
        /// The filer's directory.
        dir: PathBuf,
        /// The actual engine.
        found: PathIndexMode,
        /// The configured engine.
        wanted: PathIndexMode,
    },
    /// The metadata was moved to PostgreSQL.
    #[error(
        "the metadata of {dir} is in PostgreSQL. Start with --path-index-mode postgres, or bring it back with \
         `hay filer convert --from postgres`. If the database says that it is here, a move was cut off: run that command once more, \
         as before", dir = .0.display()
    )]
    InPostgres(PathBuf),
    /// The database has a different format version.
    #[error(
        "the metadata in {dir} has format {found}; this program uses format {known}: use the \
         program that wrote it. Nothing was changed", dir = dir.display()
    )]
    Format {
        /// The database's directory.
        dir: PathBuf,
        /// The database's format version, or 0 if it has none.
        found: u32,
        /// The format version of this release.
        known: u32,
    },
    /// The format row is unreadable.
    #[error("the metadata in {dir} is damaged", dir = dir.display())]
    Damaged {
        /// The database's directory.
        dir: PathBuf,
        #[source]
        source: RowsError,
    },
}

/// State shared by the writer and the readers.
struct Shared {
    db: RwLock<Arc<Database>>,
    known: KnownRows,
    awaited: Awaited,
    number: Mutex<u64>,
    layout: Layout,
    mode: PathIndexMode,
    blocks: Blocks,
    disk: SharedDisk,
}

impl Shared {
    fn db(&self) -> Arc<Database> {
        self.db.read().clone()
    }

    /// Returns the database and a cache pass for a reader.
    fn view(&self) -> View<'_> {
        // Take the pass first: cached rows are valid only for snapshots that are not older than the pass.
        let pass = self.known.pass();
        View { known: &self.known, pass, db: self.db() }
    }
}

/// A database to take a snapshot of, and the cache generation that the snapshot may use.
struct View<'s> {
    known: &'s KnownRows,
    pass: Pass,
    db: Arc<Database>,
}

/// Returns the engine of the metadata in `dir`, or `None` if there is no metadata.
pub fn mode_of(dir: &Path, disk: &dyn Disk) -> Result<Option<PathIndexMode>, LayoutError> {
    Ok(Layout::at(dir).current(disk)?.map(|(_, mode)| mode))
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
    let asked = disk.clone();
    let check_is_here = || -> Result<(), OpenStoreError> {
        match Layout::at(dir).is_in_postgres(asked.as_ref())? {
            true => Err(OpenStoreError::InPostgres(dir.to_owned())),
            false => Ok(()),
        }
    };
    check_is_here()?;
    let opened = open_here(dir, mode, cache_bytes, disk)?;
    // Check again: a move to PostgreSQL may have finished after the first check.
    check_is_here()?;
    Ok(opened)
}

/// Marks a filer's directory as using PostgreSQL.
///
/// # Errors
/// Fails if the directory holds active metadata, which would be abandoned.
pub(crate) fn note_postgres(dir: &Path, disk: &dyn Disk) -> Result<(), OpenStoreError> {
    let layout = Layout::at(dir);
    disk.create_dir_all(dir).map_err(|source| LayoutError::Io {
        what: "create",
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
    match Layout::at(dir).current(disk)? {
        Some((_, found)) if found != mode => {
            Err(OpenStoreError::Mode { dir: dir.to_owned(), found, wanted: mode })
        }
        _ => Ok(()),
    }
}

/// Like [`open`], but ignores the `in-postgres` marker.
pub(crate) fn open_here(
    dir: &Path,
    mode: PathIndexMode,
    cache_bytes: usize,
    disk: SharedDisk,
) -> Result<(Machine, Reader), OpenStoreError> {
    let io = |what| move |source| LayoutError::Io { what, path: dir.to_owned(), source };
    disk.create_dir_all(dir).map_err(io("create"))?;
    // The directory's entry must survive a power failure too.
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent).map_err(io("sync the parent of"))?;
    }
    let layout = Layout::at(dir);
    // Lock before reading anything: an unfinished conversion looks like a leftover, and its completion
    // changes the current database. The lock is released on return, because the Raft group takes it next and
    // holds it while the filer runs.
    let _lock = match layout.has_log(disk.as_ref())? {
        true => Some(layout.lock(disk.as_ref())?.ok_or_else(|| OpenStoreError::InUse(dir.to_owned()))?),
        false => None,
    };
    check_mode(dir, mode, disk.as_ref())?;
    let known = layout.current(disk.as_ref())?.map(|(number, _)| number);
    if known.is_none() {
        refuse_what_is_in_use(&layout, disk.as_ref())?;
    }
    layout.remove_leftovers(disk.as_ref(), known.unwrap_or(0))?;
    let blocks = Blocks::new(cache_bytes);
    let (db, number) = match known {
        None => (make(&layout, disk.as_ref(), 1, mode, &blocks)?, 1),
        Some(number) => open_or_make_again(&layout, disk.as_ref(), number, mode, &blocks)?,
    };
    check_format(&db, &layout.state(number))?;
    let shared = Arc::new(Shared {
        db: RwLock::new(Arc::new(db)),
        known: KnownRows::default(),
        awaited: Awaited::default(),
        number: Mutex::new(number),
        layout,
        mode,
        blocks,
        disk,
    });
    Ok((Machine::over(shared.clone()), Reader::over(shared)))
}

/// Opens the current database and returns it with its number. If it is corrupt and there is a log to rebuild
/// it from, quarantines it and creates an empty one.
fn open_or_make_again(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &Blocks,
) -> Result<(Database, u64), OpenStoreError> {
    let path = layout.state(number);
    let opened = Database::open(mode, &path, blocks);
    let damage = match &opened {
        // An engine creates a missing database. One that has been in use has at least its format row.
        Ok(db) => matches!(db.latest().get(&keys::format()), Ok(None)).then(|| "it is empty".to_owned()),
        Err(error) => engine::is_damage(error).then(|| error.to_string()),
    };
    if let Some(error) = damage
        && layout.has_log(disk)?
    {
        tracing::error!(path = %path.display(), error, "the metadata is damaged, and made again from snapshot and log");
        drop(opened);
        let db = make(layout, disk, number + 1, mode, blocks)?;
        layout.move_aside(disk, number)?;
        return Ok((db, number + 1));
    }
    opened.map(|db| (db, number)).map_err(|source| OpenStoreError::Engine { dir: path, source })
}

/// Creates an empty database and makes it the current one.
fn make(
    layout: &Layout,
    disk: &dyn Disk,
    number: u64,
    mode: PathIndexMode,
    blocks: &Blocks,
) -> Result<Database, OpenStoreError> {
    let path = layout.state(number);
    let row = FormatRow { version: FORMAT_VERSION };
    let made = Database::open(mode, &path, blocks).and_then(|db| {
        db.write(&Changes::from([(keys::format(), Some(row.encode()))]))?;
        db.flush()?;
        Ok(db)
    });
    let db = made.map_err(|source| OpenStoreError::Engine { dir: path, source })?;
    layout.publish(disk, number, mode)?;
    Ok(db)
}

/// Fails if a directory without `current` has lost that file instead of being new. In a new directory a crash
/// may have left a database, but no applied commands and no log.
fn refuse_what_is_in_use(layout: &Layout, disk: &dyn Disk) -> Result<(), OpenStoreError> {
    if layout.has_log(disk)? {
        return Err(layout.lost("the replicated log").into());
    }
    for number in layout.states(disk)? {
        let path = layout.state(number);
        let held = PathIndexMode::found_in(&path)
            .and_then(|mode| Database::open_to_read(mode, &path))
            .and_then(|db| db.latest().get(&keys::applied()).map_err(EngineError::from));
        match held {
            Ok(None) => {}
            Ok(Some(_)) => return Err(layout.lost(&format!("state-{number} with what was applied")).into()),
            // Its creation was interrupted, or it is corrupt. The two cannot be distinguished, so keep it.
            Err(error) => {
                tracing::warn!(path = %path.display(), %error, "a database that can't be opened is moved aside");
                layout.move_aside(disk, number)?;
            }
        }
    }
    Ok(())
}

fn check_format(db: &Database, dir: &Path) -> Result<(), OpenStoreError> {
    let wrong = |found| OpenStoreError::Format { dir: dir.to_owned(), found, known: FORMAT_VERSION };
    let damaged = |source| OpenStoreError::Damaged { dir: dir.to_owned(), source };
    match db.latest().get(&keys::format()).map_err(damaged)?.map(|bytes| FormatRow::decode(&bytes)) {
        Some(Ok(row)) if row.version == FORMAT_VERSION => Ok(()),
        Some(Ok(row)) => Err(wrong(row.version)),
        Some(Err(DecodeRowError::NewerVersion { found, .. })) => Err(wrong(u32::from(found))),
        Some(Err(error)) => Err(damaged(error.into())),
        None => Err(wrong(0)),
    }
}
