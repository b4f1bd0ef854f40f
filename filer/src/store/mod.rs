//! The metadata in an engine without a log of its own: the replicated log is one, and is purged only below a snapshot.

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

/// Why the metadata can't be opened.
#[derive(Debug, thiserror::Error)]
pub enum OpenStoreError {
    /// The directory.
    #[error(transparent)]
    Layout(#[from] LayoutError),
    /// The engine.
    #[error("the metadata in {dir} can't be opened", dir = dir.display())]
    Engine {
        /// The database.
        dir: PathBuf,
        /// In the engine's words.
        #[source]
        source: EngineError,
    },
    /// A filer works there, or a conversion.
    #[error("the metadata in {} is in use by a filer or by `hay filer convert`: stop the one, or wait for the other", .0.display())]
    InUse(PathBuf),
    /// It is here, and a database was named.
    #[error(
        "{} holds metadata that is in no database yet: bring it there with `hay filer convert --to postgres`, or name a new directory",
        .0.display()
    )]
    NotInPostgres(PathBuf),
    /// It is in another engine.
    #[error(
        "the metadata in {dir} is in {found}, not in {wanted}. Start with {}, or bring it over with `hay filer convert`",
        found.flags(), dir = dir.display()
    )]
    Mode {
        /// The filer's directory.
        dir: PathBuf,
        /// The engine that it is in.
        found: PathIndexMode,
        /// The one that was asked for.
        wanted: PathIndexMode,
    },
    /// It went to a database.
    #[error(
        "the metadata of {dir} is in PostgreSQL. Start with --path-index-mode postgres, or bring it back with \
         `hay filer convert --from postgres`. If the database says that it is here, a move was cut off: run that command once more, \
         as before", dir = .0.display()
    )]
    InPostgres(PathBuf),
    /// Another version wrote it.
    #[error(
        "the metadata in {dir} has format {found}; this program uses format {known}: use the \
         program that wrote it. Nothing was changed", dir = dir.display()
    )]
    Format {
        /// The database.
        dir: PathBuf,
        /// The format that was found; 0 where none is named.
        found: u32,
        /// The one that this program uses.
        known: u32,
    },
    /// The format row can't be read.
    #[error("the metadata in {dir} is damaged", dir = dir.display())]
    Damaged {
        /// The database.
        dir: PathBuf,
        /// What is wrong.
        #[source]
        source: RowsError,
    },
}

/// What the writer and the readers share.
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

    /// The database for readers.
    fn view(&self) -> View<'_> {
        // In this order: rows at hand may be used only by snapshots that are not older than the pass.
        let pass = self.known.pass();
        View { known: &self.known, pass, db: self.db() }
    }
}

/// What a snapshot is taken of, and the rows at hand that it may use.
struct View<'s> {
    known: &'s KnownRows,
    pass: Pass,
    db: Arc<Database>,
}

/// The engine that the metadata in `dir` is in; `None` where there is none.
///
/// # Errors
/// When that can't be read.
pub fn mode_of(dir: &Path, disk: &dyn Disk) -> Result<Option<PathIndexMode>, LayoutError> {
    Ok(Layout::at(dir).current(disk)?.map(|(_, mode)| mode))
}

/// Opens the metadata in `dir`, or makes it: the one writer, for the replicated log, and a reader.
///
/// # Errors
/// See [`OpenStoreError`]. Nothing is changed then.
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
    // A move that was at its end may have kept the files until after the first question.
    check_is_here()?;
    Ok(opened)
}

/// Notes in a filer's directory that its metadata is in a database.
///
/// # Errors
/// Where there is metadata that would not be used any more.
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

/// As [`open`], whatever is said of where the metadata is.
pub(crate) fn open_here(
    dir: &Path,
    mode: PathIndexMode,
    cache_bytes: usize,
    disk: SharedDisk,
) -> Result<(Machine, Reader), OpenStoreError> {
    let io = |what| move |source| LayoutError::Io { what, path: dir.to_owned(), source };
    disk.create_dir_all(dir).map_err(io("create"))?;
    // Its name has to outlive a power loss too.
    if let Some(parent) = dir.parent().filter(|parent| !parent.as_os_str().is_empty()) {
        disk.sync_dir(parent).map_err(io("sync the parent of"))?;
    }
    let layout = Layout::at(dir);
    // Before anything is looked at: what a conversion has not finished looks like a leftover, and its end changes what is the database
    // in use. The group takes this lock next, and has it while the filer runs, so it is given back at the end of this.
    let _lock = match layout.has_log(disk.as_ref())? {
        true => Some(layout.lock(disk.as_ref())?.ok_or_else(|| OpenStoreError::InUse(dir.to_owned()))?),
        false => None,
    };
    let known = match layout.current(disk.as_ref())? {
        Some((_, found)) if found != mode => {
            return Err(OpenStoreError::Mode { dir: dir.to_owned(), found, wanted: mode });
        }
        known => known.map(|(number, _)| number),
    };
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

/// Opens the database in use. Where that is damaged an empty one takes its place, if there is a log to fill it again. Gives its number too.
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
        // An engine makes what it does not find. One that was in use has at least its format.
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

/// Makes an empty database, and has it be the one in use.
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

/// Without `current` a directory is new, or has lost it. In a new one a crash may have left a database, but none in which
/// a command was applied, and no log.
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
            // Cut off while it was made, or damaged: which of them can't be told, so it is kept.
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
