//! Bulk loading of sorted rows into a key range that has no rows yet.
//!
//! RocksDB ingests complete table files, so each row is written once, at the level where compaction would
//! have put it. Going through the memtable would rewrite it several times. The other engines get ordinary
//! write batches.

use super::rocks::{TABLE_BYTES, Tables};
use super::{Changes, Database, EngineError};

/// Bytes of rows per write batch, for engines that cannot ingest table files.
const PIECE_BYTES: u64 = 1 << 20;

/// Rows in key order.
pub type InOrder = Box<dyn Iterator<Item = (Vec<u8>, Vec<u8>)> + Send>;

/// A bulk load in progress. Rows that have not been written when it is dropped are discarded.
pub struct Loading<'d> {
    db: &'d Database,
    way: Way<'d>,
    bytes: u64,
    rows: u64,
}

enum Way<'d> {
    Tables(Tables<'d>),
    Pieces(Changes),
}

impl<'d> Loading<'d> {
    /// Starts a load. `nth` must differ between concurrent loads.
    pub fn into(db: &'d Database, nth: usize) -> Result<Self, EngineError> {
        let way = match db {
            Database::RocksDb(db) => Way::Tables(db.tables(nth)?),
            _ => Way::Pieces(Changes::new()),
        };
        Ok(Self { db, way, bytes: 0, rows: 0 })
    }

    /// Adds the next row. Returns the number of rows written by this call, which is 0 while they are being
    /// buffered.
    pub fn push(&mut self, key: &[u8], value: &[u8]) -> Result<u64, EngineError> {
        self.rows += 1;
        let most = match &mut self.way {
            Way::Tables(tables) => {
                self.bytes = tables.push(key, value)?;
                TABLE_BYTES
            }
            Way::Pieces(changes) => {
                self.bytes += (key.len() + value.len()) as u64;
                changes.insert(key.to_vec(), Some(value.to_vec()));
                PIECE_BYTES
            }
        };
        if self.bytes < most { Ok(0) } else { self.write() }
    }

    /// Writes the buffered rows and returns their number.
    pub fn write(&mut self) -> Result<u64, EngineError> {
        match &mut self.way {
            Way::Tables(tables) => tables.hand_over()?,
            Way::Pieces(changes) => self.db.write(&std::mem::take(changes))?,
        }
        self.bytes = 0;
        Ok(std::mem::take(&mut self.rows))
    }
}

/// Loads all parts, in parallel on RocksDB.
pub fn load(db: &Database, parts: Vec<InOrder>) -> Result<(), EngineError> {
    let one = |(nth, part): (usize, InOrder)| {
        let mut loading = Loading::into(db, nth)?;
        for (key, value) in part {
            loading.push(&key, &value)?;
        }
        loading.write().map(drop)
    };
    let mut parts = parts.into_iter().enumerate();
    if !matches!(db, Database::RocksDb(_)) {
        // In parallel, the parts' rows would interleave and need compaction.
        return parts.try_for_each(one);
    }
    std::thread::scope(|scope| {
        let threads: Vec<_> = parts.map(|part| scope.spawn(move || one(part))).collect();
        let ended = threads.into_iter().map(|thread| match thread.join() {
            Ok(loaded) => loaded,
            Err(_) => Err("a thread that made tables died".into()),
        });
        // Join every thread, even after an error.
        ended.fold(Ok(()), Result::and)
    })
}
