//! A volume's needle index, either in memory or, on servers with little memory, in rows on disk.
//!
//! The rows hold the state of one checkpoint. Later changes are in memory and take precedence. A checkpoint
//! writes them to the rows before discarding them, so a needle is always in one of the two. Index updates and
//! checkpoints exclude each other, but readers never wait for a checkpoint. Rows are read outside all locks,
//! and never on an async thread.

use std::io;
use std::sync::Arc;

use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{
    Candidates, Change, Changes, Checkpoint, Entries, Index, NameHash, RowKeys, Slot, Superblock, Totals,
};
use parking_lot::MutexGuard;

use super::rows::Rows;
use super::upkeep;
use super::volume::Volume;
use crate::limits::{INDEX_CHANGES_MAX, INDEX_CHANGES_SEALED_MAX};

/// The index of one volume.
pub(crate) enum NeedleIndex {
    Memory(Index),
    Rows(RowIndex),
}

/// An on-disk index with its in-memory changes.
pub(crate) struct RowIndex {
    rows: Arc<Rows>,
    keys: RowKeys,
    changes: Changes,
    /// Whether the header row exists. Without it, the next startup must rebuild the rows.
    is_vouched_for: bool,
    /// Counts the writes of changes to the rows. A reader retries if it changes during a lookup.
    written: u64,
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
            Self::Rows(index) => index.changes.totals(),
        }
    }

    /// Memory use, excluding allocator overhead and memory shared by all volumes.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(index) => index.memory_bytes(),
            Self::Rows(index) => index.changes.memory_bytes(),
        }
    }

    /// Inserts a needle that was just stored.
    pub fn enter(&mut self, name: NameHash, offset: u64, length: u32) {
        match self {
            Self::Memory(index) => index.insert(name, offset, length),
            Self::Rows(index) => index.changes.insert(name, offset, length),
        };
    }

    /// Removes a needle that was found at `slot`.
    pub fn forget(&mut self, name: NameHash, slot: Slot) -> Option<Slot> {
        match self {
            Self::Memory(index) => index.remove(name, slot.offset),
            Self::Rows(index) => {
                index.changes.forget(name, slot.offset);
                Some(slot)
            }
        }
    }

    /// Whether an on-disk index has unwritten state that the next startup would have to rebuild.
    pub fn is_unwritten(&self) -> bool {
        matches!(self, Self::Rows(index) if index.changes.count() > 0 || !index.is_vouched_for)
    }

    /// Whether enough changes have accumulated to write them to the rows.
    pub fn is_long(&self, is_sealed: bool) -> bool {
        let most = if is_sealed { INDEX_CHANGES_SEALED_MAX } else { INDEX_CHANGES_MAX };
        matches!(self, Self::Rows(index) if index.changes.count() >= most)
    }

    /// Returns any database error that occurred during a replay.
    pub fn replayed(&mut self) -> io::Result<()> {
        match self {
            Self::Rows(RowIndex { failed, .. }) => failed.take().map_or(Ok(()), Err),
            Self::Memory(_) => Ok(()),
        }
    }

    /// Returns the index if it is in memory.
    pub fn into_memory(self) -> Option<Index> {
        match self {
            Self::Memory(index) => Some(index),
            Self::Rows(_) => None,
        }
    }
}

/// For replay, with exclusive access to the index. These methods block.
impl Entries for NeedleIndex {
    fn insert(&mut self, name: NameHash, offset: u64, length: u32) -> bool {
        match self {
            Self::Memory(index) => index.insert(name, offset, length),
            Self::Rows(index) => {
                let is_new = index.changes.insert(name, offset, length);
                if is_new {
                    index.spill_if_long();
                }
                is_new
            }
        }
    }

    fn remove(&mut self, name: NameHash, offset: u64) -> Option<Slot> {
        let index = match self {
            Self::Memory(index) => return index.remove(name, offset),
            Self::Rows(index) => index,
        };
        match index.rows.get(&index.keys.of(name)) {
            Ok(row) => {
                let removed = index.changes.remove(name, offset, &row);
                if removed.is_some() {
                    index.spill_if_long();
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

impl RowIndex {
    /// Opens the index as of the volume's last checkpoint. Returns `None` if there is no usable one.
    pub fn open(rows: &Arc<Rows>, block: &Superblock) -> io::Result<Option<(Checkpoint, Self)>> {
        let found = rows.head(block.volume, block.incarnation)?;
        Ok(found.map(|(head, totals)| (head, Self::new(rows, block, totals, true))))
    }

    /// Converts an in-memory index to rows, replacing any existing ones.
    pub fn take_over(rows: &Arc<Rows>, block: &Superblock, index: &Index) -> io::Result<Self> {
        let mut new = Self::new(rows, block, index.totals().clone(), false);
        rows.forget(&new.keys)?;
        for shard in 0..Index::SHARDS {
            new.changes.take_over(index, shard);
            new.spill_if_long();
        }
        new.failed.take().map_or(Ok(new), Err)
    }

    fn new(rows: &Arc<Rows>, block: &Superblock, totals: Totals, is_vouched_for: bool) -> Self {
        let keys = RowKeys::new(block.volume, block.incarnation);
        Self {
            rows: rows.clone(),
            keys,
            changes: Changes::new(totals),
            is_vouched_for,
            written: 0,
            failed: None,
        }
    }

    /// Writes the changes to the rows during a replay, to bound memory use. The rows then have no header row
    /// until the next checkpoint completes.
    fn spill_if_long(&mut self) {
        if self.changes.count() < INDEX_CHANGES_MAX || self.failed.is_some() {
            return;
        }
        match self.rows.write(&self.keys, &self.changes.list(), None) {
            Ok(()) => self.has_written(false),
            Err(error) => self.failed = Some(error),
        }
    }

    fn has_written(&mut self, is_vouched_for: bool) {
        self.changes.clear();
        self.is_vouched_for = is_vouched_for;
        self.written += 1;
    }
}

/// The data that a checkpoint of an on-disk index writes.
struct Unwritten {
    rows: Arc<Rows>,
    keys: RowKeys,
    changes: Vec<Change>,
    head: Vec<u8>,
}

impl Volume {
    /// Returns the records that may be this needle, in file order. Blocks if the index is on disk.
    pub(super) fn slots(&self, key: NeedleKey, cookie: Cookie) -> io::Result<Candidates> {
        let name = self.seeds.name(key, cookie);
        loop {
            let (rows, key, written) = match &self.content.read().index {
                NeedleIndex::Memory(index) => return Ok(index.candidates(name)),
                NeedleIndex::Rows(index) => (index.rows.clone(), index.keys.of(name), index.written),
            };
            let row = rows.get(&key)?;
            match &self.content.read().index {
                NeedleIndex::Rows(index) if index.written == written => {
                    return Ok(index.changes.candidates(name, &row));
                }
                // Changes were written to the rows meanwhile, so `row` may be stale. Retry.
                _ => {}
            }
        }
    }

    /// Whether this needle's record at `offset` is live. Blocks if the index is on disk.
    pub(super) fn holds(&self, key: NeedleKey, cookie: Cookie, offset: u64) -> io::Result<bool> {
        Ok(self.slots(key, cookie)?.any(|slot| slot.offset == offset))
    }

    /// The lock to hold while changing an on-disk index, which must not change during a checkpoint.
    pub(super) fn changing(&self) -> Option<MutexGuard<'_, ()>> {
        self.shared.rows.is_some().then(|| self.checkpointing.lock())
    }

    /// Calls `tell` with the offset of every live needle, in no particular order. Blocks if the index is on
    /// disk.
    pub(super) fn each_place(&self, tell: &mut dyn FnMut(u64)) -> io::Result<()> {
        for shard in 0..Index::SHARDS {
            let _unwritten = self.changing();
            let (rows, range) = match &self.content.read().index {
                NeedleIndex::Memory(index) => {
                    index.each_place(shard, tell);
                    continue;
                }
                NeedleIndex::Rows(index) => (index.rows.clone(), index.keys.shard(shard)),
            };
            rows.each(range, &mut |key, row| {
                if let (NeedleIndex::Rows(index), Some(name)) =
                    (&self.content.read().index, RowKeys::name(key))
                {
                    index.changes.each_place_of(name, row, tell);
                }
            })?;
            if let NeedleIndex::Rows(index) = &self.content.read().index {
                index.changes.each_new_place(shard, tell);
            }
        }
        Ok(())
    }

    /// Prefetches the rows that a checkpoint will change. Appends wait for the checkpoint, but not for this.
    pub(super) fn warm_rows(&self) {
        let (rows, keys) = match &self.content.read().index {
            NeedleIndex::Memory(_) => return,
            NeedleIndex::Rows(index) => {
                let changes = index.changes.list();
                let keys: Vec<_> = changes.iter().map(|change| index.keys.of(change.name)).collect();
                (index.rows.clone(), keys)
            }
        };
        // Ignore errors: the checkpoint will hit them again.
        let _ = keys.iter().try_for_each(|key| rows.get(key).map(drop));
    }

    /// Atomically writes the changes since the last checkpoint to the rows. The caller must hold
    /// `checkpointing`.
    pub(super) fn write_rows(&self, head: &Checkpoint) -> io::Result<()> {
        let unwritten = match &self.content.read().index {
            NeedleIndex::Memory(_) => return Ok(()),
            NeedleIndex::Rows(index) => Unwritten {
                rows: index.rows.clone(),
                keys: index.keys,
                changes: index.changes.list(),
                head: head.row(index.changes.totals()),
            },
        };
        let Unwritten { rows, keys, changes, head } = unwritten;
        upkeep::sync_covered(self)?;
        rows.write(&keys, &changes, Some(head))?;
        if let NeedleIndex::Rows(index) = &mut self.content.write().index {
            index.has_written(true);
        }
        // Delete the checkpoint file left from an earlier in-memory index.
        let (disk, file) = (self.shared.disk.as_ref(), &self.paths.checkpoint);
        if disk.file_len(file)?.is_some() {
            disk.remove_file(file)?;
        }
        Ok(())
    }

    /// Deletes the volume's rows. Call this once its file is deleted or replaced and this object has no more
    /// readers.
    pub(super) fn forget_rows(&self) {
        let (rows, keys) = match &self.content.read().index {
            NeedleIndex::Memory(_) => return,
            NeedleIndex::Rows(index) => (index.rows.clone(), index.keys),
        };
        if let Err(error) = rows.forget(&keys) {
            tracing::warn!(volume = %self.id, %error, "rows of its old index stay until the next start");
        }
    }
}
