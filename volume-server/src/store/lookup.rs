//! A volume's operations on its needle index: lookups, scans and checkpoints of an on-disk index.

use std::io;
use std::sync::Arc;

use hay_common::ids::{Cookie, NeedleKey};
use hay_needle::{Candidates, Change, Checkpoint, Index, RowKeys};
use parking_lot::MutexGuard;

use super::housekeeping;
use super::index::NeedleIndex;
use super::index_db::IndexDb;
use super::volume::Volume;

/// The data that a checkpoint of an on-disk index writes.
struct PendingCheckpoint {
    index_db: Arc<IndexDb>,
    keys: RowKeys,
    changes: Vec<Change>,
    head: Vec<u8>,
}

impl Volume {
    /// Returns the records that may be this needle, in file order. Blocks if the index is on disk.
    pub(super) fn slots(&self, key: NeedleKey, cookie: Cookie) -> io::Result<Candidates> {
        let name = self.seeds.name(key, cookie);
        loop {
            let (index_db, key, write_count) = match &self.content.read().index {
                NeedleIndex::Memory(index) => return Ok(index.candidates(name)),
                NeedleIndex::Disk(index) => (index.index_db.clone(), index.keys.of(name), index.write_count),
            };
            let row = index_db.get(&key)?;
            match &self.content.read().index {
                NeedleIndex::Disk(index) if index.write_count == write_count => {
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
    pub(super) fn lock_index_changes(&self) -> Option<MutexGuard<'_, ()>> {
        self.shared.index_db.is_some().then(|| self.checkpointing.lock())
    }

    /// Calls `visit` with the offset of every live needle, in no particular order. Blocks if the index is on
    /// disk.
    pub(super) fn for_each_offset(&self, visit: &mut dyn FnMut(u64)) -> io::Result<()> {
        for shard in 0..Index::SHARDS {
            let _guard = self.lock_index_changes();
            let (index_db, (from, to)) = match &self.content.read().index {
                NeedleIndex::Memory(index) => {
                    index.for_each_offset(shard, visit);
                    continue;
                }
                NeedleIndex::Disk(index) => (index.index_db.clone(), index.keys.shard(shard)),
            };
            index_db.for_each_row(from, &to, &mut |key, row| {
                if let (NeedleIndex::Disk(index), Some(name)) =
                    (&self.content.read().index, RowKeys::name(key))
                {
                    index.changes.for_each_row_offset(name, row, visit);
                }
            })?;
            if let NeedleIndex::Disk(index) = &self.content.read().index {
                index.changes.for_each_pending_offset(shard, visit);
            }
        }
        Ok(())
    }

    /// Prefetches the rows that a checkpoint will change. Appends wait for the checkpoint, but not for this.
    pub(super) fn prefetch_rows(&self) {
        let (index_db, keys) = match &self.content.read().index {
            NeedleIndex::Memory(_) => return,
            NeedleIndex::Disk(index) => {
                let changes = index.changes.list();
                let keys: Vec<_> = changes.iter().map(|change| index.keys.of(change.name)).collect();
                (index.index_db.clone(), keys)
            }
        };
        // Ignore errors: the checkpoint will hit them again.
        let _ = keys.iter().try_for_each(|key| index_db.get(key).map(drop));
    }

    /// Atomically writes the changes since the last checkpoint to the rows. The caller must hold
    /// `checkpointing`.
    pub(super) fn write_rows(&self, head: &Checkpoint) -> io::Result<()> {
        let pending = match &self.content.read().index {
            NeedleIndex::Memory(_) => return Ok(()),
            NeedleIndex::Disk(index) => PendingCheckpoint {
                index_db: index.index_db.clone(),
                keys: index.keys,
                changes: index.changes.list(),
                head: head.encode_row(index.changes.totals()),
            },
        };
        let PendingCheckpoint { index_db, keys, changes, head } = pending;
        housekeeping::sync_covered(self)?;
        index_db.write(&keys, &changes, Some(head))?;
        if let NeedleIndex::Disk(index) = &mut self.content.write().index {
            index.mark_written(true);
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
    pub(super) fn delete_index_rows(&self) {
        let (index_db, keys) = match &self.content.read().index {
            NeedleIndex::Memory(_) => return,
            NeedleIndex::Disk(index) => (index.index_db.clone(), index.keys),
        };
        if let Err(error) = index_db.delete_rows(&keys) {
            tracing::warn!(volume = %self.id, %error, "cannot delete old index rows; the next start will retry");
        }
    }
}
