//! Bulk loading of sorted rows into a key range that has no rows yet.
//!
//! RocksDB ingests complete table files, so each row is written once, at the level where compaction would
//! have put it. Going through the memtable would rewrite it several times. The other engines get ordinary
//! write batches.

use hay_namespace::rows::{Order, Rows, RowsError, Walk};
use hay_namespace::schema::keys::Key;

use super::Database;
use super::rocks::{TABLE_BYTES, TableWriter};
use super::types::{Changes, EngineError, all_keys};

/// Bytes of rows per write batch, for engines that cannot ingest table files.
const BATCH_BYTES: u64 = 1 << 20;

/// Rows in key order.
pub type SortedRows = Box<dyn Iterator<Item = (Vec<u8>, Vec<u8>)> + Send>;

/// A bulk load in progress. Rows that have not been written when it is dropped are discarded.
struct BulkLoader<'d> {
    db: &'d Database,
    method: Method<'d>,
    bytes: u64,
    rows: u64,
}

enum Method<'d> {
    TableWriter(TableWriter<'d>),
    Batches(Changes),
}

impl<'d> BulkLoader<'d> {
    /// Starts a load. `writer_id` must differ between concurrent loads.
    pub fn new(db: &'d Database, writer_id: usize) -> Result<Self, EngineError> {
        let method = match db {
            Database::RocksDb(db) => Method::TableWriter(db.tables(writer_id)?),
            _ => Method::Batches(Changes::new()),
        };
        Ok(Self { db, method, bytes: 0, rows: 0 })
    }

    /// Adds the next row. Returns the number of rows written by this call, which is 0 while they are being
    /// buffered.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<u64, EngineError> {
        self.rows += 1;
        let bytes_max = match &mut self.method {
            Method::TableWriter(tables) => {
                self.bytes = tables.push(key, value)?;
                TABLE_BYTES
            }
            Method::Batches(changes) => {
                self.bytes += (key.len() + value.len()) as u64;
                changes.insert(key.to_vec(), Some(value.to_vec()));
                BATCH_BYTES
            }
        };
        if self.bytes < bytes_max { Ok(0) } else { self.write() }
    }

    /// Writes the buffered rows and returns their number.
    pub fn write(&mut self) -> Result<u64, EngineError> {
        match &mut self.method {
            Method::TableWriter(tables) => tables.ingest()?,
            Method::Batches(changes) => self.db.write(&std::mem::take(changes))?,
        }
        self.bytes = 0;
        Ok(std::mem::take(&mut self.rows))
    }
}

/// Loads all parts, in parallel on RocksDB. Each part must be in key order and must not overlap existing
/// rows.
pub(in crate::store) fn bulk_load(db: &Database, parts: Vec<SortedRows>) -> Result<(), EngineError> {
    let load_part = |(writer_id, part): (usize, SortedRows)| {
        let mut loader = BulkLoader::new(db, writer_id)?;
        for (key, value) in part {
            loader.push(&key, &value)?;
        }
        loader.write().map(drop)
    };
    let mut parts = parts.into_iter().enumerate();
    if !matches!(db, Database::RocksDb(_)) {
        // In parallel, the parts' rows would interleave and need compaction.
        return parts.try_for_each(load_part);
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || load_part(part))).collect();
        let results = threads.into_iter().map(|thread| match thread.join() {
            Ok(loaded) => loaded,
            Err(_) => Err("a bulk-load thread panicked".into()),
        });
        // Join every thread, even after an error.
        results.fold(Ok(()), Result::and)
    })
}

/// Copies the rows of `from` after the key `after` into `to`, and calls `progress` with the row count of each
/// batch.
pub(in crate::store) fn copy_rows(
    from: &Database,
    to: &Database,
    after: Option<Key>,
    progress: &mut dyn FnMut(u64),
) -> Result<(), RowsError> {
    let mut range = all_keys();
    if let Some(mut after) = after {
        after.push(0);
        range.start = after;
    }
    let mut loader = BulkLoader::new(to, 0).map_err(RowsError::Engine)?;
    from.latest().walk(&range, Order::Forward, &mut |key, value| {
        match loader.push(key, value).map_err(RowsError::Engine)? {
            0 => {}
            written => progress(written),
        }
        Ok(Walk::Continue)
    })?;
    progress(loader.write().map_err(RowsError::Engine)?);
    Ok(())
}
