//! The state that the writer and the readers of a store share.

use std::sync::Arc;

use hay_common::disk::SharedDisk;
use parking_lot::{Mutex, RwLock};

use super::engine::{BlockCache, Database, PathIndexMode};
use super::entry_cache::{EntryCache, WriteCount};
use super::layout::Layout;
use super::read_cache::{CacheToken, ReadCache};
use crate::row_watch::RowWatches;

/// State shared by the writer and the readers.
pub(super) struct Shared {
    pub db: RwLock<Arc<Database>>,
    pub cache: ReadCache,
    pub entries: EntryCache,
    pub watches: RowWatches,
    /// The N of the current database's directory, `state-N`.
    pub number: Mutex<u64>,
    /// The first corruption that was found in the current database.
    pub damage: Mutex<Option<String>>,
    pub layout: Layout,
    pub mode: PathIndexMode,
    pub blocks: BlockCache,
    pub disk: SharedDisk,
}

impl Shared {
    pub fn db(&self) -> Arc<Database> {
        self.db.read().clone()
    }

    /// Returns the database and a cache token for a reader.
    pub fn view(&self) -> View<'_> {
        // Take the token first: cached rows are valid only for snapshots that are not older than the token.
        let cache_token = self.cache.cache_token();
        let write_count = self.entries.write_count();
        View { cache: &self.cache, cache_token, entries: &self.entries, write_count, db: self.db() }
    }
}

/// A database to take a snapshot of, and the cache generation that the snapshot may use.
pub(super) struct View<'s> {
    pub cache: &'s ReadCache,
    pub cache_token: CacheToken,
    pub entries: &'s EntryCache,
    pub write_count: WriteCount,
    pub db: Arc<Database>,
}
