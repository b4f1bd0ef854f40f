//! The last phase of a compaction: applies concurrent deletions, compares the indexes and switches to the new
//! file.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::disk::atomic_publish;
use hay_needle::{HEADER_BYTES, Header, Index, Replay, State, Superblock};

use super::{Compaction, MissingNeedles, Next};
use crate::store::batch_builder::BatchBuilder;
use crate::store::error::{At, CompactError, StoreError};
use crate::store::journal::{Journal, JournalExtent, NeedleSlots};
use crate::store::layout::VolumePaths;
use crate::store::rebuild::{discard, rename_into_place, retire};
use crate::store::rules::{Rule, is_disabled};
use crate::store::volume::{Content, Volume};
use crate::store::{Store, housekeeping, recover};

impl Store {
    /// Replaces the old file with the new one, unless needles are still missing.
    pub(super) fn switch(&self, compaction: &mut Compaction) -> Result<Next, CompactError> {
        // Do the bulk of the work first, without blocking deletes.
        let old = compaction.old.clone();
        let written = old.journal.lock().written();
        compaction.reapply_deletions(written)?;
        {
            // Hold the lock across both calls, or a deletion between them would look like a difference.
            let journal = old.journal.lock();
            compaction.reapply_deletions(journal.written())?;
            if let Some(missing) = compaction.compare()? {
                return Ok(Next::Repair(missing));
            }
        }
        housekeeping::checkpoint_now(&compaction.new);
        if compaction.new.state.load().read_only.is_some() {
            // The checkpoint does its own sync, which can fail.
            return Err(CompactError::VerificationFailed(compaction.new.id));
        }

        let creation = self.creation.lock();
        // Deletes are blocked from here on.
        let journal = old.journal.lock();
        compaction.reapply_deletions(journal.written())?;
        if let Some(missing) = compaction.compare()? {
            return Ok(Next::Repair(missing));
        }
        // Quarantine any bytes after the last valid record of a corrupt file. They may have been
        // acknowledged, and exist nowhere else.
        recover::quarantine_tail(&old, old.content.read().end)?;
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
        let volume = self.switched_volume(&old, new, state);
        self.volumes.write().insert(old.id, volume.clone());
        self.replaced.lock().push(old.clone());
        drop(journal);
        drop(creation);
        housekeeping::pack(&volume);
        (self.shared.config.trim)();
        let freed = old.content.read().end.saturating_sub(end);
        self.shared.metrics.compaction_freed_bytes.increment(freed);
        Ok(Next::Done(freed))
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
                Err(_) => self.fail_switch(old, &error),
            });
        }
        // Every step is idempotent, so retry once.
        let renamed = rename_into_place(disk, dir, state).or_else(|_| rename_into_place(disk, dir, state));
        renamed.map_err(|error| self.fail_switch(old, &error))
    }

    /// Makes the volume read-only until the next startup. It is unknown which file that startup will select,
    /// but both are complete.
    fn fail_switch(&self, old: &Volume, error: &StoreError) -> CompactError {
        let error = error.full_message();
        let reason = format!("cannot switch to the compacted file ({error}); restart the server to recover");
        let state = State { read_only: Some(reason.clone()), ..State::clone(&old.state.load()) };
        old.state.store(Arc::new(state));
        self.unresolved_rewrites.write().insert(old.id, reason.clone());
        CompactError::SwitchFailed { volume: old.id, reason }
    }

    /// Builds the volume object for the new file under its final name. It reuses the index that was built and
    /// verified during read-back.
    fn switched_volume(&self, old: &Volume, new: &Volume, state: State) -> Arc<Volume> {
        let superblock = Superblock {
            cluster: self.shared.config.cluster,
            volume: new.id,
            incarnation: new.incarnation,
            epoch: state.epoch,
            class: new.class,
            created_ms: new.created_ms,
        };
        let content = {
            let mut content = new.content.write();
            let index = std::mem::take(&mut content.index);
            Content { index, end: content.end, garbage: content.garbage }
        };
        let paths = VolumePaths::new(&self.shared.config.dir, new.id);
        let (data, background_file) = (new.data.clone(), new.background_file.clone());
        let files = recover::OpenFiles { data, background_file, journal: Journal::default() };
        let volume = recover::assemble(&self.shared, paths, &superblock, state, files, content);
        volume.checkpoint_at.store(new.checkpoint_at.load(Ordering::Relaxed), Ordering::Relaxed);
        // The read count runs from server startup, across files.
        volume.reads.store(old.reads.load(Ordering::Relaxed), Ordering::Relaxed);
        volume.queue.close();
        volume
    }
}

impl Compaction {
    /// Applies to the new file the deletions made in the old one since its needles were copied.
    fn reapply_deletions(&mut self, written: Option<JournalExtent>) -> Result<(), CompactError> {
        let Some(JournalExtent { file, end, was_intact }) =
            written.filter(|_| !is_disabled(Rule::DeletionsReapplied))
        else {
            return Ok(());
        };
        // `unreadable_records` counts unreadable records that may be tombstones. `batch_at` is the offset of
        // the next batch header, which is not a tombstone.
        let (mut unreadable_records, mut batch_at) =
            ((end - self.journal_applied_to) / HEADER_BYTES as u64, self.journal_applied_to);
        let mut replay = Replay::new(self.old.seeds.for_journal(), self.journal_applied_to, end, end);
        while let Some(range) = replay.next_range() {
            let window = self.source.window(&self.old, file.as_ref(), &range)?;
            let mut records = Vec::new();
            replay.feed_with_visitor(&window, &mut Index::new(), &mut |record| records.push(record));
            unreadable_records = unreadable_records.saturating_sub(records.len() as u64);
            let (mut found_slots, mut used_offsets) = (NeedleSlots::new(), HashSet::new());
            for record in records {
                if let Header::Batch(batch) = record.header {
                    unreadable_records =
                        unreadable_records.saturating_sub(u64::from(record.offset != batch_at));
                    batch_at = record.offset + HEADER_BYTES as u64 + u64::from(batch.bytes);
                }
                let Header::Tombstone { key, cookie, offset } = record.header else { continue };
                // A tombstone from before the compaction refers to an earlier needle, whose name may have
                // been reused since.
                let slots = match record.offset < self.initial_journal_len {
                    true => Vec::new(),
                    false => self.new.find_slots(key, cookie).at(&self.new.paths.data)?,
                };
                // Two needles with the same name each have their own tombstone.
                match slots.iter().find(|slot| used_offsets.insert(slot.offset)) {
                    Some(slot) => {
                        found_slots.push((key, cookie, *slot));
                        self.source.deleted_in_new_file(offset);
                    }
                    None => self.source.deleted(offset),
                }
            }
            self.delete(&found_slots)?;
        }
        if replay.intact_end() != Some(end) {
            // The index can stand in for corrupt tombstones only if it has seen every tombstone and every
            // needle.
            if !was_intact || self.old.state.load().incomplete {
                return Err(CompactError::Tombstones(self.old.id));
            }
            self.source.add_corrupt_tombstones(unreadable_records.saturating_sub(u64::from(batch_at < end)));
        }
        self.journal_applied_to = end;
        Ok(())
    }

    fn delete(&self, found_slots: &NeedleSlots) -> Result<(), CompactError> {
        let mut builder = BatchBuilder::new(self.new.seeds, self.new.content.read().end);
        found_slots.iter().for_each(|(key, cookie, slot)| builder.delete(*key, *cookie, slot.offset));
        self.write(&mut builder, self.new.shared.clock.wall_ms())?;
        self.new.remove_entries(found_slots);
        Ok(())
    }

    /// Compares the two indexes. Returns the missing needles that other replicas may have, or `None` if the
    /// new file is complete.
    fn compare(&mut self) -> Result<Option<MissingNeedles>, CompactError> {
        let missing = self.source.missing(&self.old);
        let is_same = {
            let (old, new) = (self.old.content.read(), self.new.content.read());
            let (old, new) = (old.index.totals(), new.index.totals());
            old.len() == new.len() && old.digests() == new.digests()
        };
        match missing {
            _ if is_disabled(Rule::IndexesCompared) => Ok(None),
            Some(missing) if !is_same => Ok(Some(missing)),
            _ if is_same && self.source.omitted_only_deleted() => Ok(None),
            _ => Err(CompactError::IndexMismatch(self.old.id)),
        }
    }
}
