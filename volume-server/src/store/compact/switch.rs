//! The last phase of a compaction: applies concurrent deletions, compares the indexes and switches to the new
//! file.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::disk::atomic_publish;
use hay_needle::{HEADER_BYTES, Header, Index, Replay, State, Superblock};

use super::{Compaction, Lacking, Next};
use crate::store::draft::Draft;
use crate::store::error::{At, CompactError, StoreError};
use crate::store::layout::VolumePaths;
use crate::store::rebuild::{discard, retire, take_place};
use crate::store::rules::{Rule, is_broken};
use crate::store::tombstones::{Journal, Places, Written};
use crate::store::volume::{Content, Volume};
use crate::store::{Store, recover, upkeep};

impl Store {
    /// Replaces the old file with the new one, unless needles are still missing.
    pub(super) fn switch(&self, compaction: &mut Compaction) -> Result<Next, CompactError> {
        // Do the bulk of the work first, without blocking deletes.
        let old = compaction.old.clone();
        let written = old.journal.lock().written();
        compaction.repeat_deletions(written)?;
        {
            // Hold the lock across both calls, or a deletion between them would look like a difference.
            let journal = old.journal.lock();
            compaction.repeat_deletions(journal.written())?;
            if let Some(lacking) = compaction.compare()? {
                return Ok(Next::Mend(lacking));
            }
        }
        upkeep::checkpoint_now(&compaction.new);
        if compaction.new.state.load().read_only.is_some() {
            // The checkpoint does its own sync, which can fail.
            return Err(CompactError::ReadBack(compaction.new.id));
        }

        let creation = self.creation.lock();
        // Deletes are blocked from here on.
        let journal = old.journal.lock();
        compaction.repeat_deletions(journal.written())?;
        if let Some(lacking) = compaction.compare()? {
            return Ok(Next::Mend(lacking));
        }
        // Quarantine any bytes after the last valid record of a corrupt file. They may have been
        // acknowledged, and exist nowhere else.
        recover::set_aside(&old, old.content.read().end)?;
        // Freeze the old state too, because the new file inherits it.
        retire(&old);
        let new = &compaction.new;
        let end = new.content.read().end;
        let state = State {
            incarnation: new.incarnation,
            sealed: Some(end),
            read_only: None,
            compacted: true,
            ..State::clone(&old.state.load())
        };
        self.publish(&old, new, &state)?;
        let volume = self.in_place(&old, new, state);
        self.volumes.write().insert(old.id, volume.clone());
        self.replaced.lock().push(old.clone());
        drop(journal);
        drop(creation);
        upkeep::pack(&volume);
        (self.shared.config.trim)();
        let freed = old.content.read().end.saturating_sub(end);
        self.shared.meters.compaction_freed_bytes.increment(freed);
        Ok(Next::Over(freed))
    }

    /// Publishes the new state, which is the commit point, and renames the files. A restart discards the new
    /// file before that point and finishes the switch after it.
    fn publish(&self, old: &Volume, new: &Volume, state: &State) -> Result<(), CompactError> {
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.config.dir);
        if let Err(error) = atomic_publish(disk, &new.paths.state, &state.encode()).at(&new.paths.state) {
            // The state may have reached the disk anyway. The old volume can resume only if the new files are
            // deleted.
            return Err(match discard(disk, &new.paths) {
                Ok(()) => {
                    old.retired.store(false, Ordering::Release);
                    error.into()
                }
                Err(_) => self.strand(old, &error),
            });
        }
        // Every step is idempotent, so retry once.
        let placed = take_place(disk, dir, state).or_else(|_| take_place(disk, dir, state));
        placed.map_err(|error| self.strand(old, &error))
    }

    /// Makes the volume read-only until the next startup. It is unknown which file that startup will select,
    /// but both are complete.
    fn strand(&self, old: &Volume, error: &StoreError) -> CompactError {
        let error = error.in_words();
        let reason =
            format!("its compacted file could not take its place; the next start settles that: {error}");
        let state = State { read_only: Some(reason.clone()), ..State::clone(&old.state.load()) };
        old.state.store(Arc::new(state));
        self.unsettled.write().insert(old.id, reason.clone());
        CompactError::Stranded { volume: old.id, reason }
    }

    /// Builds the volume object for the new file under its final name. It reuses the index that was built and
    /// verified during read-back.
    fn in_place(&self, old: &Volume, new: &Volume, state: State) -> Arc<Volume> {
        let block = Superblock {
            cluster: self.shared.config.cluster,
            volume: new.id,
            incarnation: new.incarnation,
            epoch: state.epoch,
            class: new.class,
            made_ms: new.made_ms,
        };
        let content = {
            let mut content = new.content.write();
            let index = std::mem::take(&mut content.index);
            Content { index, end: content.end, garbage: content.garbage }
        };
        let paths = VolumePaths::new(&self.shared.config.dir, new.id);
        let files = (new.data.clone(), new.upkeep.clone());
        let volume =
            recover::assemble(&self.shared, paths, &block, state, files, Journal::default(), content);
        volume.checkpoint_at.store(new.checkpoint_at.load(Ordering::Relaxed), Ordering::Relaxed);
        // The read count runs from server startup, across files.
        volume.reads.store(old.reads.load(Ordering::Relaxed), Ordering::Relaxed);
        volume.queue.close();
        volume
    }
}

impl Compaction {
    /// Applies to the new file the deletions made in the old one since its needles were copied.
    fn repeat_deletions(&mut self, written: Option<Written>) -> Result<(), CompactError> {
        let Some(Written { file, end, was_whole }) = written.filter(|_| !is_broken(Rule::DeletionsRepeated))
        else {
            return Ok(());
        };
        // `unread` counts unreadable records that may be tombstones. `batch_at` is the offset of the next
        // batch header, which is not a tombstone.
        let (mut unread, mut batch_at) = ((end - self.journal_to) / HEADER_BYTES as u64, self.journal_to);
        let mut replay = Replay::new(self.old.seeds.of_journal(), self.journal_to, end, end);
        while let Some(range) = replay.wants() {
            let window = self.source.window(&self.old, file.as_ref(), &range)?;
            let mut records = Vec::new();
            replay.feed_and_tell(&window, &mut Index::new(), &mut |record| records.push(record));
            unread = unread.saturating_sub(records.len() as u64);
            let (mut places, mut taken) = (Places::new(), HashSet::new());
            for record in records {
                if let Header::Batch(batch) = record.header {
                    unread = unread.saturating_sub(u64::from(record.offset != batch_at));
                    batch_at = record.offset + HEADER_BYTES as u64 + u64::from(batch.bytes);
                }
                let Header::Tombstone { key, cookie, offset } = record.header else { continue };
                // A tombstone from before the compaction refers to an earlier needle, whose name may have
                // been reused since.
                let slots = match record.offset < self.journal_before {
                    true => Vec::new(),
                    false => self.new.places(key, cookie).at(&self.new.paths.data)?,
                };
                // Two needles with the same name each have their own tombstone.
                match slots.iter().find(|slot| taken.insert(slot.offset)) {
                    Some(slot) => {
                        places.push((key, cookie, *slot));
                        self.source.deleted_there(offset);
                    }
                    None => self.source.deleted(offset),
                }
            }
            self.delete(&places)?;
        }
        if replay.whole_to() != Some(end) {
            // The index can replace unreadable tombstones only if it has seen every tombstone and every
            // needle.
            if !was_whole || self.old.state.load().incomplete {
                return Err(CompactError::Tombstones(self.old.id));
            }
            self.source.has_rotten(unread.saturating_sub(u64::from(batch_at < end)));
        }
        self.journal_to = end;
        Ok(())
    }

    fn delete(&self, places: &Places) -> Result<(), CompactError> {
        let mut draft = Draft::new(self.new.seeds, self.new.content.read().end);
        places.iter().for_each(|(key, cookie, slot)| draft.delete(*key, *cookie, slot.offset));
        self.write(&mut draft, self.new.shared.clock.wall_ms())?;
        self.new.forget(places);
        Ok(())
    }

    /// Compares the two indexes. Returns the missing needles that other replicas may have, or `None` if the
    /// new file is complete.
    fn compare(&mut self) -> Result<Option<Lacking>, CompactError> {
        let lacking = self.source.lacking(&self.old);
        let is_same = {
            let (old, new) = (self.old.content.read(), self.new.content.read());
            let (old, new) = (old.index.totals(), new.index.totals());
            old.len() == new.len() && old.digests() == new.digests()
        };
        match lacking {
            _ if is_broken(Rule::IndexesCompared) => Ok(None),
            Some(lacking) if !is_same => Ok(Some(lacking)),
            _ if is_same && self.source.is_explained() => Ok(None),
            _ => Err(CompactError::Differs(self.old.id)),
        }
    }
}
