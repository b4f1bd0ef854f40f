//! Where a volume's needles are: all in memory, or, on servers with little of it, in rows on disk.
//!
//! The rows hold the state of one checkpoint. What has changed since stands in memory and is asked first: a checkpoint brings it into
//! the rows before it leaves the memory, so a needle is always in one of the two. Whoever changes such an index holds up checkpoints,
//! and waits for one; readers never do. The rows are asked outside of all locks, and never on an async thread.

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

/// One whose needles stand in rows.
pub(crate) struct RowIndex {
    rows: Arc<Rows>,
    keys: RowKeys,
    changes: Changes,
    /// The first row vouches for the others. If there is none, the next start has to make them again.
    is_vouched_for: bool,
    /// How often changes went into the rows: who has read in between looks again.
    written: u64,
    /// What a replay could not read or write.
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

    /// Bytes of memory by layout, without what all volumes share.
    pub fn memory_bytes(&self) -> usize {
        match self {
            Self::Memory(index) => index.memory_bytes(),
            Self::Rows(index) => index.changes.memory_bytes(),
        }
    }

    /// Takes in a needle that was just stored.
    pub fn enter(&mut self, name: NameHash, offset: u64, length: u32) {
        match self {
            Self::Memory(index) => index.insert(name, offset, length),
            Self::Rows(index) => index.changes.insert(name, offset, length),
        };
    }

    /// Takes out a needle that was found at `slot`.
    pub fn forget(&mut self, name: NameHash, slot: Slot) -> Option<Slot> {
        match self {
            Self::Memory(index) => index.remove(name, slot.offset),
            Self::Rows(index) => {
                index.changes.forget(name, slot.offset);
                Some(slot)
            }
        }
    }

    /// Whether there is something that the next start would have to find out again.
    pub fn is_unwritten(&self) -> bool {
        matches!(self, Self::Rows(index) if index.changes.count() > 0 || !index.is_vouched_for)
    }

    /// Whether so much has changed that it belongs into the rows.
    pub fn is_long(&self, is_sealed: bool) -> bool {
        let most = if is_sealed { INDEX_CHANGES_SEALED_MAX } else { INDEX_CHANGES_MAX };
        matches!(self, Self::Rows(index) if index.changes.count() >= most)
    }

    /// After a replay: whether all that it needed of the rows could be read and written.
    pub fn replayed(&mut self) -> io::Result<()> {
        match self {
            Self::Rows(RowIndex { failed, .. }) => failed.take().map_or(Ok(()), Err),
            Self::Memory(_) => Ok(()),
        }
    }

    /// One that is in memory, as a whole.
    pub fn into_memory(self) -> Option<Index> {
        match self {
            Self::Memory(index) => Some(index),
            Self::Rows(_) => None,
        }
    }
}

/// For replays, while nobody else has the index: these block.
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
    /// The index of a volume as its last checkpoint left it in the rows; `None` where there is none that can be used.
    pub fn open(rows: &Arc<Rows>, block: &Superblock) -> io::Result<Option<(Checkpoint, Self)>> {
        let found = rows.head(block.volume, block.incarnation)?;
        Ok(found.map(|(head, totals)| (head, Self::new(rows, block, totals, true))))
    }

    /// Puts all needles of an index in memory into rows, whatever is there.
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

    /// Makes room for more of a replay. Until a checkpoint has come to its end nothing vouches for the rows then.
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

/// What a checkpoint of rows brings to disk.
struct Unwritten {
    rows: Arc<Rows>,
    keys: RowKeys,
    changes: Vec<Change>,
    head: Vec<u8>,
}

impl Volume {
    /// Records that may be the needle's, in the order of the file. Blocks where the index is on disk.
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
                // What was a change before may be in the row since.
                _ => {}
            }
        }
    }

    /// Whether the record at `offset`, which is that needle's, counts. Blocks where the index is on disk.
    pub(super) fn holds(&self, key: NeedleKey, cookie: Cookie, offset: u64) -> io::Result<bool> {
        Ok(self.slots(key, cookie)?.any(|slot| slot.offset == offset))
    }

    /// Held by whoever changes an index of rows: a checkpoint must find it as it has left it.
    pub(super) fn changing(&self) -> Option<MutexGuard<'_, ()>> {
        self.shared.rows.is_some().then(|| self.checkpointing.lock())
    }

    /// Tells where the records of all needles begin, in no order. Blocks where the index is on disk.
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

    /// Reads what a checkpoint is about to change: appends wait for the checkpoint, and not for this.
    pub(super) fn warm_rows(&self) {
        let (rows, keys) = match &self.content.read().index {
            NeedleIndex::Memory(_) => return,
            NeedleIndex::Rows(index) => {
                let changes = index.changes.list();
                let keys: Vec<_> = changes.iter().map(|change| index.keys.of(change.name)).collect();
                (index.rows.clone(), keys)
            }
        };
        // What can't be read the checkpoint meets again.
        let _ = keys.iter().try_for_each(|key| rows.get(key).map(drop));
    }

    /// Brings into the rows what has changed since the last checkpoint, all of it or nothing. For whoever holds `checkpointing`.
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
        // One that was kept in memory before.
        let (disk, file) = (self.shared.disk.as_ref(), &self.paths.checkpoint);
        if disk.file_len(file)?.is_some() {
            disk.remove_file(file)?;
        }
        Ok(())
    }

    /// Removes its rows: the file that they lead into is gone, or another has taken its place, and nobody reads through this any more.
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
