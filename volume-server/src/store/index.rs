//! A volume's needle index, either in memory or, on servers with little memory, in rows on disk.
//!
//! The rows hold the state of one checkpoint. Later changes are in memory and take precedence. A checkpoint
//! writes them to the rows before discarding them, so a needle is always in one of the two. Index updates and
//! checkpoints exclude each other, but readers never wait for a checkpoint. Rows are read outside all locks,
//! and never on an async thread.

use std::io;
use std::sync::Arc;

use hay_needle::{Changes, Checkpoint, Index, IndexWriter, NeedleIdHash, RowKeys, Slot, Superblock, Totals};

use super::index_db::IndexDb;
use crate::limits::{INDEX_CHANGES_MAX, INDEX_CHANGES_SEALED_MAX};

/// The index of one volume.
pub(crate) enum NeedleIndex {
    Memory(Index),
    Disk(DiskIndex),
}

/// An on-disk index with its in-memory changes.
pub(crate) struct DiskIndex {
    pub index_db: Arc<IndexDb>,
    pub keys: RowKeys,
    pub changes: Changes,
    /// Whether the header row exists. Without it, the next startup must rebuild the rows.
    has_header_row: bool,
    /// Counts the writes of changes to the rows. A reader retries if it changes during a lookup.
    pub write_count: u64,
    /// A database error during replay.
    failed: Option<io::Error>,
}

impl Default for NeedleIndex {
    fn default() -> Self {
        Self::Memory(Index::new())
    }
}

impl NeedleIndex {
    pub fn totals(&self) -> &Totals {
        match self {
            Self::Memory(index) => index.totals(),
            Self::Disk(index) => index.changes.totals(),
        }
    }

    /// Memory use, excluding allocator overhead and memory shared by all volumes.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(index) => index.memory_bytes(),
            Self::Disk(index) => index.changes.memory_bytes(),
        }
    }

    /// Inserts a needle that was just stored.
    pub fn insert_stored(&mut self, name: NeedleIdHash, offset: u64, length: u32) {
        match self {
            Self::Memory(index) => index.insert(name, offset, length),
            Self::Disk(index) => index.changes.insert(name, offset, length),
        };
    }

    /// Removes a needle that was found at `slot`.
    pub fn remove_stored(&mut self, name: NeedleIdHash, slot: Slot) -> Option<Slot> {
        match self {
            Self::Memory(index) => index.remove(name, slot.offset),
            Self::Disk(index) => {
                index.changes.remove_known(name, slot.offset);
                Some(slot)
            }
        }
    }

    /// Whether an on-disk index has unwritten state that the next startup would have to rebuild.
    pub fn is_unwritten(&self) -> bool {
        matches!(self, Self::Disk(index) if index.changes.count() > 0 || !index.has_header_row)
    }

    /// Whether enough changes have accumulated to write them to the rows.
    pub fn has_many_changes(&self, is_sealed: bool) -> bool {
        let limit = if is_sealed { INDEX_CHANGES_SEALED_MAX } else { INDEX_CHANGES_MAX };
        matches!(self, Self::Disk(index) if index.changes.count() >= limit)
    }

    /// Returns any database error that occurred during a replay.
    pub fn replayed(&mut self) -> io::Result<()> {
        match self {
            Self::Disk(DiskIndex { failed, .. }) => failed.take().map_or(Ok(()), Err),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Returns the index if it is in memory.
    pub fn into_memory(self) -> Option<Index> {
        match self {
            Self::Memory(index) => Some(index),
            Self::Disk(_) => None,
        }
    }
}

/// For replay, with exclusive access to the index. These methods block.
impl IndexWriter for NeedleIndex {
    fn insert(&mut self, name: NeedleIdHash, offset: u64, length: u32) -> bool {
        match self {
            Self::Memory(index) => index.insert(name, offset, length),
            Self::Disk(index) => {
                let is_new = index.changes.insert(name, offset, length);
                if is_new {
                    index.flush_if_many_changes();
                }
                is_new
            }
        }
    }

    fn remove(&mut self, name: NeedleIdHash, offset: u64) -> Option<Slot> {
        let index = match self {
            Self::Memory(index) => return index.remove(name, offset),
            Self::Disk(index) => index,
        };
        match index.index_db.get(&index.keys.of(name)) {
            Ok(row) => {
                let removed = index.changes.remove(name, offset, &row);
                if removed.is_some() {
                    index.flush_if_many_changes();
                }
                removed
            }
            Err(error) => {
                index.failed = Some(error);
                None
            }
        }
    }
}

impl DiskIndex {
    /// Opens the index as of the volume's last checkpoint. Returns `None` if there is no usable one.
    pub fn open(index_db: &Arc<IndexDb>, superblock: &Superblock) -> io::Result<Option<(Checkpoint, Self)>> {
        let found = index_db.head(superblock.volume, superblock.incarnation)?;
        Ok(found.map(|(head, totals)| (head, Self::new(index_db, superblock, totals, true))))
    }

    /// Converts an in-memory index to rows, replacing any existing ones.
    pub fn from_memory(index_db: &Arc<IndexDb>, superblock: &Superblock, index: &Index) -> io::Result<Self> {
        let mut new = Self::new(index_db, superblock, index.totals().clone(), false);
        index_db.delete_rows(&new.keys)?;
        for shard in 0..Index::SHARDS {
            new.changes.add_shard(index, shard);
            new.flush_if_many_changes();
        }
        new.failed.take().map_or(Ok(new), Err)
    }

    fn new(index_db: &Arc<IndexDb>, superblock: &Superblock, totals: Totals, has_header_row: bool) -> Self {
        let keys = RowKeys::new(superblock.volume, superblock.incarnation);
        Self {
            index_db: index_db.clone(),
            keys,
            changes: Changes::new(totals),
            has_header_row,
            write_count: 0,
            failed: None,
        }
    }

    /// Writes the changes to the rows during a replay, to bound memory use. The rows then have no header row
    /// until the next checkpoint completes.
    fn flush_if_many_changes(&mut self) {
        if self.changes.count() < INDEX_CHANGES_MAX || self.failed.is_some() {
            return;
        }
        match self.index_db.write(&self.keys, &self.changes.list(), None) {
            Ok(()) => self.mark_written(false),
            Err(error) => self.failed = Some(error),
        }
    }

    pub fn mark_written(&mut self, has_header_row: bool) {
        self.changes.clear();
        self.has_header_row = has_header_row;
        self.write_count += 1;
    }
}
