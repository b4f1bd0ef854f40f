//! Offline move of the metadata from a filer's directory into PostgreSQL, or back.
//!
//! The directory is opened as the filer would open it, so the log is replayed into the engine. On export the
//! rows pass through a new log, from which filers that join later receive them. The copy is read back and
//! compared before it is activated, and the two sides are never both active. See [`plan`].
//!
//! Moves to and from the distributed mode are in [`batched`].

mod batched;
mod mirror;
mod plan;
mod sides;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use hay_common::disk::{Disk, SharedDisk};
use hay_common::error::Failure;
use hay_common::limits::MIB;
use hay_consensus::{Group, GroupConfig};
use hay_namespace::command::{Op, Proposal, encode};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Order, Rows, RowsError, Walk};
use hay_namespace::schema::keys::{self, Key};
use tokio::runtime::Handle;

pub use self::batched::{Move, Moved};
use self::plan::{Blocker, DirState, NextStep};
use crate::postgres::{Address, Bulk, OpenError};
use crate::server::config::FilerConfig;
use crate::store::{
    Effort, EngineError, Layout, LayoutError, OpenStoreError, Reader, RowsSummary, Step, SummaryBuilder,
    all_keys, open_local, to_failure,
};

/// Bytes of rows per write batch. A batch must fit in one log command.
const BATCH_BYTES: usize = MIB / 2;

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
        "cannot run the filer's Raft log as a group of one (remove any other filers from the group first): {0}"
    )]
    Log(String),
    /// The directory holds no active metadata.
    #[error("{} contains no filer metadata", .0.display())]
    NoMetadata(PathBuf),
    /// The directory already holds active metadata.
    #[error("{} already contains metadata; specify a new directory", .0.display())]
    AlreadyExists(PathBuf),
    /// The database holds no metadata.
    #[error("the database contains no filer metadata; specify another database")]
    Empty,
    /// Copying the rows failed.
    #[error("cannot copy the metadata: {0}")]
    Copy(Failure),
    /// The copy differs from the source.
    #[error("the copy differs from the source metadata and was not activated; repeat the command")]
    Different,
    /// A batched move failed.
    #[error("the move has stopped; repeat the command to resume it")]
    Interrupted(#[from] EngineError),
    /// The source of a batched move is not the active side.
    #[error(
        "the source does not hold the active metadata; name the store's current mode with --from, or finish the \
         interrupted move without --preload"
    )]
    InactiveSource,
}

impl From<LayoutError> for ConversionError {
    fn from(error: LayoutError) -> Self {
        Self::Store(error.into())
    }
}

impl Blocker {
    fn into_error(self, dir: &std::path::Path) -> ConversionError {
        match self {
            Self::NoFiles => ConversionError::NoMetadata(dir.to_owned()),
            Self::FilesInUse => ConversionError::AlreadyExists(dir.to_owned()),
            Self::EmptyDatabase => ConversionError::Empty,
            Self::DatabaseInUse => OpenError::NotEmpty.into(),
            Self::MovedElsewhere => OpenError::Inactive.into(),
        }
    }
}

/// A progress callback.
pub type Progress = Arc<dyn Fn(Step) + Send + Sync>;

/// A filer's local store and log, opened exclusively.
struct LocalStore {
    group: Group,
    reader: Reader,
}

impl LocalStore {
    async fn open(config: &FilerConfig, disk: SharedDisk, is_new: bool) -> Result<Self, ConversionError> {
        let (dir, mode, cache) = (config.dir.clone(), config.path_index_mode, config.cache_size_mb * MIB);
        let store_disk = disk.clone();
        let opened = tokio::task::spawn_blocking(move || open_local(&dir, mode, cache, store_disk));
        let log = |error: &dyn std::fmt::Display| ConversionError::Log(error.to_string());
        let (machine, reader) = opened.await.map_err(|error| log(&error))??;
        let group_config = GroupConfig::standalone("filer", config.dir.join("raft"), config.cluster);
        let group_config = GroupConfig { member: group_config.member.filter(|_| is_new), ..group_config };
        let group = Group::start(group_config, Box::new(machine), disk).await.map_err(|error| log(&error))?;
        Ok(Self { group, reader })
    }

    async fn close(self) -> Result<(), ConversionError> {
        self.group.shutdown().await.map_err(|error| ConversionError::Log(error.to_string()))
    }
}

type RowBatch = BTreeMap<Key, Option<Vec<u8>>>;

/// Passes all rows to `sink` in batches and returns their digest. Engine-private rows are skipped.
fn scan_all(
    rows: &dyn Rows,
    progress: &dyn Fn(u64),
    sink: &mut dyn FnMut(RowBatch) -> Result<(), RowsError>,
) -> Result<RowsSummary, RowsError> {
    let (mut summary, mut batch, mut bytes) = (SummaryBuilder::default(), RowBatch::new(), 0);
    let private = [keys::format(), keys::applied()];
    rows.walk(&all_keys(), Order::Forward, &mut |key, value| {
        if private.iter().any(|private| private == key) {
            return Ok(Walk::Continue);
        }
        summary.add(key, value);
        bytes += key.len() + value.len();
        batch.insert(key.to_vec(), Some(value.to_vec()));
        if bytes >= BATCH_BYTES {
            progress(batch.len() as u64);
            sink(std::mem::take(&mut batch))?;
            bytes = 0;
        }
        Ok(Walk::Continue)
    })?;
    progress(batch.len() as u64);
    sink(batch)?;
    Ok(summary.finish())
}

/// Reads the directory's record of where the active metadata is.
fn read_dir_state(layout: &Layout, disk: &dyn Disk) -> Result<DirState, LayoutError> {
    Ok(DirState {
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
) -> Result<Option<RowsSummary>, ConversionError> {
    let layout = Layout::new(&config.dir);
    let dir_state = read_dir_state(&layout, disk.as_ref())?;
    let bulk = Arc::new(Bulk::begin(database, config.cluster).await?);
    let next =
        plan::into_database(dir_state, bulk.state()).map_err(|blocker| blocker.into_error(&config.dir))?;
    if next == NextStep::Done {
        return Ok(None);
    }
    let local_store = LocalStore::open(config, disk.clone(), false).await?;
    let imported = async {
        if next == NextStep::Replace {
            bulk.clear().await?;
        }
        let copied = compare(&local_store, &bulk, next != NextStep::Finish, progress).await?;
        if next != NextStep::Finish {
            // Both sides record the move id before the switch, so that each can be matched with the other.
            layout.set_moved(disk.as_ref(), bulk.deactivate().await?)?;
        }
        bulk.commit().await?;
        layout.set_in_postgres(disk.as_ref(), true)?;
        bulk.activate().await?;
        Ok(copied)
    };
    let imported: Result<_, ConversionError> = imported.await;
    // Close only now. A filer that started between the steps could change rows that were already copied.
    let closed = local_store.close().await;
    let copied = imported?;
    closed?;
    Ok(Some(copied))
}

/// Compares the local rows with those in the database. With `copy_first`, first writes them to the database.
async fn compare(
    local_store: &LocalStore,
    bulk: &Arc<Bulk>,
    copy_first: bool,
    progress: Progress,
) -> Result<RowsSummary, ConversionError> {
    let bulk = bulk.clone();
    let compare = move |rows: &dyn Rows| -> Result<_, Refusal> {
        let mut write = |batch: RowBatch| if copy_first { bulk.write(batch) } else { Ok(()) };
        let local = scan_all(rows, &|rows| progress(Step::Copied(rows)), &mut write)?;
        let remote = scan_all(&bulk.rows(), &|rows| progress(Step::Compared(rows)), &mut |_| Ok(()))?;
        Ok((local, remote))
    };
    let (local, remote) =
        local_store.reader.query(Effort::Large, compare).await.map_err(ConversionError::Copy)?;
    if local == remote { Ok(local) } else { Err(ConversionError::Different) }
}

/// Exports the database's metadata to new files in `config.dir`. Files left from before an earlier import are
/// archived in a subdirectory. An interrupted call can be repeated, and then finishes or starts over. Returns
/// `None` if the move was already complete.
///
/// # Errors
/// See [`ConversionError`]. After an error, either the database is still active, or neither side is until
/// this is called again.
pub async fn from_postgres(
    config: &FilerConfig,
    disk: SharedDisk,
    database: &Address,
    progress: Progress,
) -> Result<Option<RowsSummary>, ConversionError> {
    let io = |source| LayoutError::Io { operation: "create", path: config.dir.clone(), source };
    disk.create_dir_all(&config.dir).map_err(io)?;
    let layout = Layout::new(&config.dir);
    let dir_state = read_dir_state(&layout, disk.as_ref())?;
    let bulk = Arc::new(Bulk::begin(database, config.cluster).await?);
    let next =
        plan::out_of_database(dir_state, bulk.state()).map_err(|blocker| blocker.into_error(&config.dir))?;
    if next == NextStep::Done {
        return Ok(None);
    }
    if next != NextStep::Finish {
        // Keep the directory inactive until the copy is complete.
        layout.set_in_postgres(disk.as_ref(), true)?;
        layout.archive_local_state(disk.as_ref())?;
    }
    let local_store = LocalStore::open(config, disk.clone(), next != NextStep::Finish).await?;
    let exported = match next {
        NextStep::Finish => compare(&local_store, &bulk, false, progress).await,
        _ => copy_from_database(&local_store, &bulk, progress).await,
    };
    let closed = local_store.close().await;
    let copied = exported?;
    closed?;
    if next != NextStep::Finish {
        layout.set_moved(disk.as_ref(), bulk.deactivate().await?)?;
    }
    // Deactivate the database first. Two active copies would diverge.
    bulk.commit().await?;
    layout.set_in_postgres(disk.as_ref(), false)?;
    Ok(Some(copied))
}

/// Loads all rows of the database through the new log, then reads them back to verify them.
async fn copy_from_database(
    local_store: &LocalStore,
    bulk: &Arc<Bulk>,
    progress: Progress,
) -> Result<RowsSummary, ConversionError> {
    let (source, group, runtime, report) =
        (bulk.clone(), local_store.group.clone(), Handle::current(), progress.clone());
    let copying = tokio::task::spawn_blocking(move || {
        scan_all(&source.rows(), &|rows| report(Step::Copied(rows)), &mut |batch| {
            let rows = batch.into_iter().filter_map(|(key, value)| Some((key, value?))).collect();
            let load = encode(&Proposal { wall_ms: 0, op: Op::Load { rows } });
            let loaded = runtime.block_on(group.propose(load));
            loaded.map(drop).map_err(|error| RowsError::Engine(error.into()))
        })
    });
    let copied = copying.await.map_err(|error| ConversionError::Log(error.to_string()))?;
    let copied = copied.map_err(|error| ConversionError::Copy(to_failure(error.into())))?;
    let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
        Ok(scan_all(rows, &|rows| progress(Step::Compared(rows)), &mut |_| Ok(()))?)
    };
    let found = local_store.reader.query(Effort::Large, query).await.map_err(ConversionError::Copy)?;
    if found == copied { Ok(copied) } else { Err(ConversionError::Different) }
}
