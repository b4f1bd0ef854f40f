//! Brings the metadata of a filer that does not run from its files into PostgreSQL, or back.
//!
//! Files are opened as the filer itself would: its log brings what the engine lacks. On the way back the rows go through a new log, so that
//! filers which join later have them from there. Nothing counts before what was copied was read again and found to be the same, and at no
//! moment do both sides count: see [`plan`].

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

/// Bytes of rows that are written at once. A command of the log holds them.
const AT_ONCE_BYTES: usize = MIB / 2;

/// Why the metadata is where it was.
#[derive(Debug, thiserror::Error)]
pub enum ConversionError {
    /// The database.
    #[error(transparent)]
    Postgres(#[from] OpenError),
    /// The files.
    #[error(transparent)]
    Store(#[from] OpenStoreError),
    /// The replicated log.
    #[error(
        "the filer's log can't be used alone (where several filers are in its group, remove the others first): {0}"
    )]
    Log(String),
    /// There is none.
    #[error("{} holds no metadata of a filer", .0.display())]
    Nothing(PathBuf),
    /// There is some already.
    #[error("{} holds metadata already: name a new directory", .0.display())]
    There(PathBuf),
    /// The database has none.
    #[error("the database holds no metadata of a filer: name another one")]
    Empty,
    /// On the way.
    #[error("the rows can't be copied: {0}")]
    Copy(Failure),
    /// The copy is not the same.
    #[error("the copy holds other rows than the metadata: it was given up")]
    Different,
}

impl From<LayoutError> for ConversionError {
    fn from(error: LayoutError) -> Self {
        Self::Store(error.into())
    }
}

/// Is told how far it is.
pub type Progress = Arc<dyn Fn(Step) + Send + Sync>;

/// A filer's files, opened by nobody else.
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

/// Shows all rows to `take`, some at a time, and sums them up. What belongs to the engine itself is left out.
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

/// What the directory says of where the metadata is.
fn says(layout: &Layout, disk: &dyn Disk) -> Result<Says, LayoutError> {
    Ok(Says {
        has_files: layout.current(disk)?.is_some(),
        in_postgres: layout.is_in_postgres(disk)?,
        moved: layout.moved(disk)?,
    })
}

/// Brings the metadata in `config.dir` into the database. The files stay as they are, and are not used any more. Cut off anywhere, it may
/// be called again, and goes on. `None`: it was there already.
///
/// # Errors
/// See [`ConversionError`]. It is where it was then, or nobody uses it until this is called again.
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
            // Both know the move before it counts: whoever finds one side finds out about the other.
            layout.set_moved(disk.as_ref(), bulk.leave().await?)?;
        }
        bulk.commit().await?;
        layout.set_in_postgres(disk.as_ref(), true)?;
        bulk.come_back().await?;
        Ok(copied)
    };
    let brought: Result<_, ConversionError> = brought.await;
    // Not before: a filer that started between two steps would change what was copied.
    let closed = files.close().await;
    let copied = brought?;
    closed?;
    Ok(Some(copied))
}

/// Compares the rows of the files with those of the database, where they are first written if `copies`.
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

/// Brings the metadata of the database into new files in `config.dir`. What the directory held before it went to a database is set aside.
/// Cut off anywhere, it may be called again, and goes on or begins anew. `None`: it was there already.
///
/// # Errors
/// See [`ConversionError`]. The metadata is in the database then as before, or nobody uses it until this is called again.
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
        // Until all of it is here, nobody may take it for the metadata.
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
    // First this: metadata in two places would go two ways.
    bulk.commit().await?;
    layout.set_in_postgres(disk.as_ref(), false)?;
    Ok(Some(copied))
}

/// Has the log of new files bring them all rows of the database, and reads them again.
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
