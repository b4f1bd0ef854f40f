//! Ordered key-value stores behind one trait, for server indexes that may not fit in memory.
//!
//! Users of this crate must be able to rebuild what they store. An engine reports corrupt files as an error,
//! and the caller then recreates it.

pub mod leveldb;
mod memory;
mod rocks;

use std::error::Error;
use std::io;

pub use self::leveldb::LevelDb;
pub use memory::Memory;
pub use rocks::RocksDb;

/// A key and its value.
pub type Row = (Vec<u8>, Vec<u8>);

/// An ordered key-value store. Keys sort bytewise. Every call may block.
pub trait Engine: Send + Sync {
    /// Returns the value of `key`. `None` always means that the key is absent; corruption is an error.
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, KvError>;

    /// Returns the first `limit` rows in `from..to`. A scan does not evict other data from the cache.
    fn scan(&self, from: &[u8], to: &[u8], limit: usize) -> Result<Vec<Row>, KvError>;

    /// Applies `batch` atomically, even across a crash. With `synced`, this batch and all earlier ones are on
    /// disk on return. Otherwise a crash may lose it together with all later ones.
    ///
    /// # Errors
    /// After corruption or an I/O error, the batch may or may not have been applied.
    fn write(&self, batch: Batch, synced: bool) -> Result<(), KvError>;

    /// Deletes all rows in `from..to`. The deletion is not synced, so a crash may undo it.
    fn delete_range(&self, from: &[u8], to: &[u8]) -> Result<(), KvError>;

    /// Returns the engine's estimate of its current memory usage.
    fn memory_bytes(&self) -> u64;
}

/// Changes that are applied atomically. If a key appears several times, the last change wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Batch(Vec<(Vec<u8>, Option<Vec<u8>>)>);

impl Batch {
    /// Sets the value of a key.
    pub fn put(&mut self, key: impl Into<Vec<u8>>, value: impl Into<Vec<u8>>) {
        self.0.push((key.into(), Some(value.into())));
    }

    /// Deletes a key. The key need not exist.
    pub fn delete(&mut self, key: impl Into<Vec<u8>>) {
        self.0.push((key.into(), None));
    }
}

/// Failure of an engine.
#[derive(Debug, thiserror::Error)]
pub enum KvError {
    /// The files are corrupt, and the store must be rebuilt.
    #[error("database files are corrupt: {0}")]
    Damaged(Box<dyn Error + Send + Sync>),
    /// An I/O error, such as a full disk.
    #[error("{0}")]
    Io(Box<dyn Error + Send + Sync>),
}

/// The error number `EIO`.
const DEVICE_ERROR: i32 = 5;

/// Whether the device reported an error, as it does for a bad sector.
pub fn is_device_error(error: &io::Error) -> bool {
    error.raw_os_error() == Some(DEVICE_ERROR)
}

/// Like [`is_device_error`], for an engine's error message. The engines do not expose the error number.
pub fn mentions_device_error(text: &str) -> bool {
    let description = io::Error::from_raw_os_error(DEVICE_ERROR).to_string();
    description.split(" (").next().is_some_and(|description| text.contains(description))
}

#[cfg(test)]
mod tests;
