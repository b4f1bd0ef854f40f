//! An ordered store of keys and values behind one trait, for what a server knows beside its data and may have no memory for.
//!
//! Who stores something here must be able to make it again: an engine whose files are damaged says so, and is begun anew.

pub mod leveldb;
mod memory;
mod rocks;

use std::error::Error;

pub use self::leveldb::LevelDb;
pub use memory::Memory;
pub use rocks::RocksDb;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// One store. Keys are in the order of their bytes. All calls may block.
pub trait Engine: Send + Sync {
    /// The value of a key; `None` where there is none, and only then.
    ///
    /// # Errors
    /// Damage, I/O.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// The first rows from `from` on and below `to`, at most `limit`. What it reads does not drive out what others have cached.
    ///
    /// # Errors
    /// Damage, I/O.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError>;

    /// Does all of a batch or nothing, whatever crash. With `synced` it is on disk when this returns, and with it every batch before;
    /// without, a crash may take it back, together with all that came after it.
    ///
    /// # Errors
    /// Damage, I/O. Whether it is done is not known then.
    fn write(&self, batch: Batch, synced: bool) -> Result<(), KvError>;

    /// Deletes all rows from `from` on and below `to`. A crash may take that back.
    ///
    /// # Errors
    /// Damage, I/O.
    fn delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError>;

    /// Bytes of memory that it takes now, as far as it knows.
    fn memory_bytes(&self) -> u64;
}

/// Changes that are made together. Of several of one key the last counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Batch {
    /// Sets the value of a key.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.0.push((key.into(), Some(value.into())));
    }

    /// Deletes a key, whether it is there or not.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.0.push((key.into(), None));
    }
}

/// Why an engine does not answer.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// What is on disk is not what was written: it is to be begun anew.
    #[error("its files are damaged: {0}")]
    Damaged(Box<dyn Error + Send + Sync>),
    /// The disk, or the room on it.
    #[error("{0}")]
    Io(Box<dyn Error + Send + Sync>),
}

#[cfg(test)]
mod tests;
