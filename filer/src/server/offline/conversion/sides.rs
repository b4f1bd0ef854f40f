//! The three kinds of source and target of a batched move. All methods block the thread.

use std::path::Path;

use hay_common::disk::SharedDisk;
use hay_common::limits::MIB;
use hay_namespace::rows::{Order, Rows, RowsError, Walk};
use hay_namespace::schema::keys::{Family, Key};
use tokio::runtime::Handle;
use uuid::Uuid;

use super::{ConversionError, LocalStore, RowBatch, read_dir_state};
use crate::postgres::{Address, Bulk, DatabaseState, OfflineTable};
use crate::server::{FilerConfig, FilerDeps};
use crate::store::{Effort, EngineError, Incoming, Layout, RowSink, all_keys, check_mode};

/// Bytes of rows that a scan reads in one transaction.
const PAGE_BYTES: usize = 4 * MIB;

type Page = Vec<(Key, Vec<u8>)>;

pub(super) enum Side {
    Directory(Box<Directory>),
    Postgres(Box<Bulk>),
    Distributed(OfflineTable),
}

pub(super) struct Directory {
    config: FilerConfig,
    layout: Layout,
    disk: SharedDisk,
    /// Open while the directory is the source, which also keeps filers out.
    store: Option<LocalStore>,
    /// Open while the directory is the target.
    incoming: Option<Incoming>,
}

impl Directory {
    fn incoming(&self) -> Result<&Incoming, EngineError> {
        Ok(self.incoming.as_ref().ok_or("the new database is not open")?)
    }
}

pub(super) fn wait<T>(future: impl Future<Output = T>) -> T {
    Handle::current().block_on(future)
}

fn read_page(rows: &dyn Rows, start: &[u8]) -> Result<Page, RowsError> {
    let (mut page, mut bytes) = (Page::new(), 0);
    rows.walk(&(start.to_vec()..all_keys().end), Order::Forward, &mut |key, value| {
        page.push((key.to_vec(), value.to_vec()));
        bytes += key.len() + value.len();
        Ok(if bytes < PAGE_BYTES { Walk::Continue } else { Walk::Stop })
    })?;
    Ok(page)
}

fn scan_pages(
    sink: &mut RowSink<'_>,
    read: impl Fn(Key) -> Result<Page, EngineError>,
) -> Result<(), EngineError> {
    let mut start = vec![Family::Format as u8];
    loop {
        let page = read(start)?;
        let Some((last, _)) = page.last() else { return Ok(()) };
        start = [last.as_slice(), &[0]].concat();
        page.iter().try_for_each(|row| sink(&row.0, &row.1))?;
    }
}

impl Side {
    /// Opens a database, or else the directory. A database in the PostgreSQL mode must have no running filer.
    pub fn open(
        database: Option<&Address>,
        config: &FilerConfig,
        deps: &FilerDeps,
    ) -> Result<(Self, DatabaseState), ConversionError> {
        let FilerDeps { disk, clock, random } = deps.clone();
        match database {
            Some(address) if address.is_distributed() => {
                let table = wait(OfflineTable::open(address, config.cluster, clock, random))?;
                let state = table.inspect()?;
                Ok((Self::Distributed(table), state))
            }
            Some(address) => {
                let bulk = wait(Bulk::begin(address, config.cluster))?;
                let state = bulk.state();
                Ok((Self::Postgres(Box::new(bulk)), state))
            }
            None => {
                let layout = Layout::new(&config.dir);
                let state = match read_dir_state(&layout, disk.as_ref())? {
                    found if found.in_postgres => DatabaseState::Inactive(found.moved),
                    found if found.has_files => DatabaseState::Active,
                    _ => DatabaseState::Empty,
                };
                let dir = Directory { config: config.clone(), layout, disk, store: None, incoming: None };
                Ok((Self::Directory(Box::new(dir)), state))
            }
        }
    }

    /// Fails if a filer is running. Afterwards, the rows stay unchanged or [`Self::deactivate`] fails.
    pub fn open_source(&mut self) -> Result<(), ConversionError> {
        match self {
            Self::Directory(dir) => {
                dir.store = Some(wait(LocalStore::open(&dir.config, dir.disk.clone(), false))?);
                // A move to PostgreSQL may have finished since the state was read.
                if dir.layout.is_in_postgres(dir.disk.as_ref())? {
                    return Err(ConversionError::InactiveSource);
                }
            }
            Self::Postgres(_) => {}
            Self::Distributed(table) => table.check_unused()?,
        }
        Ok(())
    }

    /// Passes the state machine's rows to `sink`.
    pub fn scan(&self, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
        scan_pages(sink, |start| match self {
            Self::Directory(dir) => {
                let reader = &dir.store.as_ref().ok_or("the filer's database is not open")?.reader;
                Ok(wait(reader.query(Effort::Large, move |rows| Ok(read_page(rows, &start)?)))?)
            }
            Self::Postgres(bulk) => Ok(read_page(&bulk.rows(), &start)?),
            Self::Distributed(table) => Ok(table.query(&|rows| read_page(rows, &start))?),
        })
    }

    /// Makes this side the inactive target of a new move, and passes the stored rows that it keeps to `sink`.
    pub fn claim(&self, id: Uuid, sink: &mut RowSink<'_>) -> Result<(), EngineError> {
        match self {
            Self::Directory(_) => {}
            Self::Postgres(bulk) => wait(bulk.clear())?,
            Self::Distributed(table) => {
                table.check_unused()?;
                table.claim(id)?;
                return scan_pages(sink, |start| Ok(table.read_stored(&|rows| read_page(rows, &start))?));
            }
        }
        Ok(self.deactivate(id)?)
    }

    pub fn open_target(&mut self, work_dir: &Path) -> Result<(), EngineError> {
        if let Self::Directory(dir) = self {
            dir.incoming = Some(Incoming::open(work_dir, dir.config.path_index_mode)?);
        }
        Ok(())
    }

    pub fn write(&self, batch: &RowBatch) -> Result<(), EngineError> {
        match self {
            Self::Directory(dir) => dir.incoming()?.write(batch),
            Self::Postgres(bulk) => Ok(bulk.write(batch.clone())?),
            Self::Distributed(table) => Ok(table.write(batch.clone())?),
        }
    }

    /// Whether the target has exactly these values.
    pub fn has(&self, batch: &RowBatch) -> Result<bool, EngineError> {
        let has = |rows: &dyn Rows| -> Result<bool, RowsError> {
            // The PostgreSQL mode cannot prefetch the counters, which are a sum.
            rows.prefetch(batch.keys().filter(|key| **key != [Family::Counters as u8]).cloned().collect())?;
            batch.iter().try_fold(true, |all, row| Ok(all && rows.get(row.0)? == *row.1))
        };
        Ok(match self {
            Self::Directory(dir) => has(&dir.incoming()?.rows())?,
            Self::Postgres(bulk) => has(&bulk.rows())?,
            Self::Distributed(table) => table.read_stored(&has)?,
        })
    }

    /// An embedded engine writes a file for each flush.
    pub fn batches_per_flush(&self) -> u64 {
        if matches!(self, Self::Directory(_)) { 1_024 } else { 1 }
    }

    /// Makes the writes durable.
    pub fn flush(&self) -> Result<(), EngineError> {
        match self {
            Self::Directory(dir) => dir.incoming()?.flush(),
            Self::Postgres(bulk) => Ok(wait(bulk.commit_and_begin())?),
            Self::Distributed(_) => Ok(()),
        }
    }

    /// Puts the complete copy where filers look for it. It stays inactive.
    pub fn install(&mut self) -> Result<(), EngineError> {
        let Self::Directory(dir) = self else { return Ok(()) };
        dir.incoming.take().map_or(Ok(()), |new| new.install(&dir.config.dir, dir.config.cluster, &dir.disk))
    }

    pub fn deactivate(&self, id: Uuid) -> Result<(), ConversionError> {
        match self {
            Self::Directory(dir) => {
                dir.layout.set_moved(dir.disk.as_ref(), id)?;
                dir.layout.set_in_postgres(dir.disk.as_ref(), true)?;
            }
            Self::Postgres(bulk) => {
                wait(bulk.deactivate_as(id))?;
                wait(bulk.commit_and_begin())?;
            }
            Self::Distributed(table) => table.set_inactive(Some(id))?,
        }
        Ok(())
    }

    pub fn activate(&self) -> Result<(), ConversionError> {
        match self {
            Self::Directory(dir) => {
                let current = dir.layout.current(dir.disk.as_ref())?;
                current.ok_or_else(|| ConversionError::NoMetadata(dir.config.dir.clone()))?;
                check_mode(&dir.config.dir, dir.config.path_index_mode, dir.disk.as_ref())?;
                dir.layout.set_in_postgres(dir.disk.as_ref(), false)?;
            }
            Self::Postgres(bulk) => wait(bulk.commit()).and_then(|()| wait(bulk.activate()))?,
            Self::Distributed(table) => table.set_inactive(None)?,
        }
        Ok(())
    }

    pub fn close(self) -> Result<(), ConversionError> {
        let Self::Directory(dir) = self else { return Ok(()) };
        dir.store.map_or(Ok(()), |store| wait(store.close()))
    }
}
