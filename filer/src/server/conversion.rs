//! Offline move of the metadata from a filer's directory into PostgreSQL, or back.
//!
//! The directory is opened as the filer would open it, so the log is replayed into the engine. On export the
//! rows pass through a new log, from which filers that join later receive them. The copy is read back and
//! compared before it is activated, and the two sides are never both active. See [`plan`].

mod plan;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use hay_common::error::Failure;
use hay_common::limits::MIB;
use hay_consensus::{Group, GroupConfig};
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Op, Proposal, encode};
use hay_namespace::rows::{Order, Rows, RowsError, Walk};
use hay_namespace::schema::keys::{self, Key};
use tokio::runtime::Handle;

use self::plan::{Says, Step as Next};
use super::FilerConfig;
use crate::postgres::{Address, Bulk, OpenError};
use crate::store::{
    Content, Effort, Layout, LayoutError, OpenStoreError, Reader, Step, Sum, everything, open_here,
    to_failure,
};

/// Bytes of rows per write batch. A batch must fit in one log command.
const AT_ONCE_BYTES: usize = MIB / 2;

/// Why a move failed.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// A database error.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The local store could not be opened.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// A Raft log error.
    #[error(
        "the filer's log can't be used alone (where several filers are in its group, remove the others first): {0}"
    )]
    Log(String),
    /// The directory holds no active metadata.
    #[error("{} holds no metadata of a filer", .0.display())]
    Nothing(PathBuf),
    /// The directory already holds active metadata.
    #[error("{} holds metadata already: name a new directory", .0.display())]
    There(PathBuf),
    /// The database holds no metadata.
    #[error("the database holds no metadata of a filer: name another one")]
    Empty,
    /// Copying the rows failed.
    #[error("the rows can't be copied: {0}")]
    Copy(Failure),
    /// The copy differs from the source.
    #[error("the copy holds other rows than the metadata: it was given up")]
    Different,
}

impl From<LayoutError> for ConversionError {
    fn from(error: LayoutError) -> Self {
        Self::Store(error.into())
    }
}

/// A progress callback.
pub type Progress = Arc<dyn Fn(Step) + Send + Sync>;

/// A filer's local store and log, opened exclusively.
struct Files {
    group: Group,
    reader: Reader,
}

impl Files {
    async fn open(config: &FilerConfig, disk: SharedDisk, is_new: bool) -> Result<Self, ConversionError> {
        let (dir, mode, cache) = (config.dir.clone(), config.path_index_mode, config.cache_size_mb * MIB);
        let opening = disk.clone();
        let opened = tokio::task::spawn_blocking(move || open_here(&dir, mode, cache, opening));
        let log = |error: &dyn std::fmt::Display| ConversionError::Log(error.to_string());
        let (machine, reader) = opened.await.map_err(|error| log(&error))??;
        let alone = GroupConfig::sole("filer", config.dir.join("raft"), config.cluster);
        let alone = GroupConfig { member: alone.member.filter(|_| is_new), ..alone };
        let group = Group::start(alone, Box::new(machine), disk).await.map_err(|error| log(&error))?;
        Ok(Self { group, reader })
    }

    async fn close(self) -> Result<(), ConversionError> {
        self.group.shutdown().await.map_err(|error| ConversionError::Log(error.to_string()))
    }
}

type Rowed = BTreeMap<Key, Option<Vec<u8>>>;

/// Passes all rows to `take` in batches and returns their digest. Engine-private rows are skipped.
fn all(
    rows: &dyn Rows,
    progress: &dyn Fn(u64),
    take: &mut dyn FnMut(Rowed) -> Result<(), RowsError>,
) -> Result<Content, RowsError> {
    let (mut sum, mut some, mut bytes) = (Sum::default(), Rowed::new(), 0);
    let own = [keys::format(), keys::applied()];
    rows.walk(&everything(), Order::Forward, &mut |key, value| {
        if own.iter().any(|own| own == key) {
            return Ok(Walk::On);
        }
        sum.add(key, value);
        bytes += key.len() + value.len();
        some.insert(key.to_vec(), Some(value.to_vec()));
        if bytes >= AT_ONCE_BYTES {
            progress(some.len() as u64);
            take(std::mem::take(&mut some))?;
            bytes = 0;
        }
        Ok(Walk::On)
    })?;
    progress(some.len() as u64);
    take(some)?;
    Ok(sum.end())
}

/// Reads the directory's record of where the active metadata is.
fn says(layout: &Layout, disk: &dyn Disk) -> Result<Says, LayoutError> {
    Ok(Says {
        has_files: layout.current(disk)?.is_some(),
        in_postgres: layout.is_in_postgres(disk)?,
        moved: layout.moved(disk)?,
    })
}

/// Imports the metadata in `config.dir` into the database. The files are kept but marked inactive. An
/// interrupted call can be repeated to finish the move. Returns `None` if the move was already complete.
///
/// # Errors
/// See [`ConversionError`]. After an error, either the files are still active, or neither side is until this
/// is called again.
pub async fn into_postgres(
    config: &FilerConfig,
    disk: SharedDisk,
    database: &Address,
    progress: Progress,
) -> Result<Option<Content>, ConversionError> {
    let layout = Layout::at(&config.dir);
    let said = says(&layout, disk.as_ref())?;
    let bulk = Arc::new(Bulk::begin(database, config.cluster).await?);
    let next = plan::into_database(said, bulk.holds()).map_err(|why| why.into_error(&config.dir))?;
    if next == Next::Done {
        return Ok(None);
    }
    let files = Files::open(config, disk.clone(), false).await?;
    let brought = async {
        if next == Next::Replace {
            bulk.clear().await?;
        }
        let copied = compare(&files, &bulk, next != Next::Finish, progress).await?;
        if next != Next::Finish {
            // Both sides record the move id before the switch, so that each can be matched with the other.
            layout.set_moved(disk.as_ref(), bulk.leave().await?)?;
        }
        bulk.commit().await?;
        layout.set_in_postgres(disk.as_ref(), true)?;
        bulk.come_back().await?;
        Ok(copied)
    };
    let brought: Result<_, ConversionError> = brought.await;
    // Close only now. A filer that started between the steps could change rows that were already copied.
    let closed = files.close().await;
    let copied = brought?;
    closed?;
    Ok(Some(copied))
}

/// Compares the local rows with those in the database. With `copies`, first writes them to the database.
async fn compare(
    files: &Files,
    bulk: &Arc<Bulk>,
    copies: bool,
    progress: Progress,
) -> Result<Content, ConversionError> {
    let bulk = bulk.clone();
    let compare = move |rows: &dyn Rows| -> Result<_, Refusal> {
        let mut write = |some: Rowed| if copies { bulk.write(some) } else { Ok(()) };
        let here = all(rows, &|rows| progress(Step::Copied(rows)), &mut write)?;
        let there = all(&bulk.rows(), &|rows| progress(Step::Compared(rows)), &mut |_| Ok(()))?;
        Ok((here, there))
    };
    let (here, there) = files.reader.query(Effort::Large, compare).await.map_err(ConversionError::Copy)?;
    if here == there { Ok(here) } else { Err(ConversionError::Different) }
}

/// Exports the database's metadata to new files in `config.dir`. Files left from before an earlier import are
/// moved aside. An interrupted call can be repeated, and then finishes or starts over. Returns `None` if the
/// move was already complete.
///
/// # Errors
/// See [`ConversionError`]. After an error, either the database is still active, or neither side is until
/// this is called again.
pub async fn from_postgres(
    config: &FilerConfig,
    disk: SharedDisk,
    database: &Address,
    progress: Progress,
) -> Result<Option<Content>, ConversionError> {
    let io = |source| LayoutError::Io { what: "create", path: config.dir.clone(), source };
    disk.create_dir_all(&config.dir).map_err(io)?;
    let layout = Layout::at(&config.dir);
    let said = says(&layout, disk.as_ref())?;
    let bulk = Arc::new(Bulk::begin(database, config.cluster).await?);
    let next = plan::out_of_database(said, bulk.holds()).map_err(|why| why.into_error(&config.dir))?;
    if next == Next::Done {
        return Ok(None);
    }
    if next != Next::Finish {
        // Keep the directory inactive until the copy is complete.
        layout.set_in_postgres(disk.as_ref(), true)?;
        layout.set_aside(disk.as_ref())?;
    }
    let files = Files::open(config, disk.clone(), next != Next::Finish).await?;
    let filled = match next {
        Next::Finish => compare(&files, &bulk, false, progress).await,
        _ => fill(&files, &bulk, progress).await,
    };
    let closed = files.close().await;
    let copied = filled?;
    closed?;
    if next != Next::Finish {
        layout.set_moved(disk.as_ref(), bulk.leave().await?)?;
    }
    // Deactivate the database first. Two active copies would diverge.
    bulk.commit().await?;
    layout.set_in_postgres(disk.as_ref(), false)?;
    Ok(Some(copied))
}

/// Loads all rows of the database through the new log, then reads them back to verify them.
async fn fill(files: &Files, bulk: &Arc<Bulk>, progress: Progress) -> Result<Content, ConversionError> {
    let (reading, group, runtime, told) =
        (bulk.clone(), files.group.clone(), Handle::current(), progress.clone());
    let copying = tokio::task::spawn_blocking(move || {
        all(&reading.rows(), &|rows| told(Step::Copied(rows)), &mut |some| {
            let rows = some.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            let load = encode(&Proposal { wall_ms: 0, op: Op::Load { rows } });
            let loaded = runtime.block_on(group.propose(load));
            loaded.map(drop).map_err(|error| RowsError::Engine(error.into()))
        })
    });
    let copied = copying.await.map_err(|error| ConversionError::Log(error.to_string()))?;
    let copied = copied.map_err(|error| ConversionError::Copy(to_failure(error.into())))?;
    let look = move |rows: &dyn Rows| -> Result<_, Refusal> {
        Ok(all(rows, &|rows| progress(Step::Compared(rows)), &mut |_| Ok(()))?)
    };
    let found = files.reader.query(Effort::Large, look).await.map_err(ConversionError::Copy)?;
    if found == copied { Ok(copied) } else { Err(ConversionError::Different) }
}
