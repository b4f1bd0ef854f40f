//! Deletes needles. A writable volume stores tombstones among its records. A sealed data file never changes,
//! so its tombstones go to a separate journal. Compaction reclaims the space.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::disk::{DiskFile, OpenMode, is_full, read_exact_at};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_needle::{Index, IndexWriter, Outcome, Replay, Seeds, Slot, record_len};

use super::Store;
use super::batch_builder::BatchBuilder;
use super::error::{AppendError, At, DeleteError, StoreError};
use super::housekeeping;
use super::layout::VolumePaths;
use super::queue::Control;
use super::recover::rewrite_and_sync;
use super::rules::{Rule, is_disabled};
use super::volume::{Shared, Volume};

/// Needle names with their slots.
pub(super) type NeedleSlots = Vec<(NeedleKey, Cookie, Slot)>;

/// The deletion journal of a sealed volume. Its file is created with the first tombstone.
#[derive(Default)]
pub(crate) struct Journal {
    file: Option<Arc<dyn DiskFile>>,
    end: u64,
    /// The number of corrupt ranges found when the journal was opened.
    pub damaged: u64,
}

/// The acknowledged part of a journal.
pub(crate) struct JournalExtent {
    pub file: Arc<dyn DiskFile>,
    pub end: u64,
    /// The whole journal was readable when the volume was opened, so the index includes all its deletions.
    pub was_intact: bool,
}

impl Journal {
    /// Returns the acknowledged part of the journal, or `None` if there is no file.
    pub fn written(&self) -> Option<JournalExtent> {
        self.file.clone().map(|file| JournalExtent { file, end: self.end, was_intact: self.damaged == 0 })
    }

    /// Opens the journal and applies its tombstones to `index`. Also returns the bytes that they deleted. An
    /// unreadable tombstone makes its needle reappear, which the caller must report.
    pub fn open(
        shared: &Shared,
        paths: &VolumePaths,
        seeds: Seeds,
        index: &mut dyn IndexWriter,
    ) -> Result<(Self, u64), StoreError> {
        let path = &paths.tombstones;
        let file = match shared.disk.open(path, shared.open_mode()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Self::default(), 0)),
            opened => opened.at(path)?,
        };
        let outcome = replay(file.as_ref(), seeds, index).at(path)?;
        if outcome.corrupt_count > 0 {
            shared.metrics.corrupt.increment(outcome.corrupt_count);
            tracing::error!(file = %path.display(), ranges = outcome.corrupt_count, "deletion journal corrupt");
        }
        let is_writable = !shared.space.is_read_only();
        if let Some(offset) = outcome.torn.filter(|_| is_writable) {
            // The tail holds no content, so it is not quarantined. A corrupt last batch looks the same, and
            // its needles then reappear.
            shared.metrics.torn_tails.increment(1);
            tracing::warn!(file = %path.display(), offset, "torn tail of deletion journal truncated");
            file.set_len(outcome.end).at(path)?;
        }
        // Corrupt records and those of a newer program cannot be rewritten. The volume becomes read-only
        // instead.
        if is_writable && outcome.corrupt_count == 0 {
            rewrite_and_sync(
                file.as_ref(),
                seeds.for_journal(),
                outcome.synced.min(outcome.end),
                outcome.end,
            )
            .at(path)?;
        }
        Ok((Self { file: Some(file), end: outcome.end, damaged: outcome.corrupt_count }, outcome.garbage))
    }

    /// Appends tombstones and syncs them.
    fn append(&mut self, volume: &Volume, found_slots: &NeedleSlots) -> io::Result<()> {
        let path = &volume.paths.tombstones;
        let disk = volume.shared.disk.as_ref();
        let mut builder = BatchBuilder::new(volume.seeds.for_journal(), self.end);
        found_slots.iter().for_each(|(key, cookie, slot)| builder.delete(*key, *cookie, slot.offset));
        builder.close(self.end, volume.shared.clock.wall_ms());
        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let file = disk.open(path, OpenMode::CreateNew)?;
                self.file = Some(file.clone());
                // Sync the directory first, or a crash could lose the whole file. A failed sync is always
                // final, so wrap the error to keep it from being taken for a full disk.
                disk.sync_dir(&volume.paths.dir).map_err(io::Error::other)?;
                file
            }
        };
        if let Err(error) = file.write_all_at(&builder.slices(), builder.start()) {
            // Remove any part of the failed tombstones.
            file.set_len(self.end).and_then(|()| file.sync_data()).map_err(io::Error::other)?;
            return Err(error);
        }
        if !is_disabled(Rule::JournalSynced) {
            file.sync_data().map_err(io::Error::other)?;
        }
        self.end = builder.end();
        Ok(())
    }
}

/// Replays a journal, removing its needles from `index`. `seeds` are those of the data file.
pub(super) fn replay(file: &dyn DiskFile, seeds: Seeds, index: &mut dyn IndexWriter) -> io::Result<Outcome> {
    replay_all(file, Replay::new(seeds.for_journal(), 0, file.len()?, 0), index)
}

fn replay_all(file: &dyn DiskFile, mut replay: Replay, index: &mut dyn IndexWriter) -> io::Result<Outcome> {
    let mut window = Vec::new();
    while let Some(range) = replay.next_range() {
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(file, &mut window, range.start)?;
        replay.feed(&window, index);
    }
    Ok(replay.finish())
}

impl Store {
    /// Deletes needles durably and returns how many were found. Blocks.
    ///
    /// # Errors
    /// After `Refused` or `Io`, some needles may have been deleted. After `Lost`, all that were found are
    /// deleted.
    pub fn delete(&self, id: VolumeId, names: Vec<(NeedleKey, Cookie)>) -> Result<usize, DeleteError> {
        let Some(volume) = self.volume(id) else {
            return Err(match self.broken.read().get(&id) {
                Some(broken) => DeleteError::Broken { volume: id, reason: broken.reason.clone() },
                None => AppendError::NoVolume(id).into(),
            });
        };
        if volume.state.load().filling {
            // The fill would copy them back from its sources.
            return Err(AppendError::Filling(id).into());
        }
        if let Some(reason) = self.unresolved_rewrites.read().get(&id).cloned() {
            // The next startup may switch to the rewritten file, which would still have the needles.
            return Err(AppendError::ReadOnly { volume: id, reason }.into());
        }
        let (done, deleted) = mpsc::sync_channel(1);
        let mut names = names;
        if volume.state.load().sealed.is_none() {
            // Warm the cache. The appender reads each record while all appends wait, which could take seconds
            // on a slow disk. An error here will recur there.
            let _ = volume.slots_to_delete(&names);
            match volume.queue.control(Control::Delete { names, done }) {
                Ok(()) => {
                    volume.run_inline_appender();
                    return deleted.recv().unwrap_or(Err(AppendError::Closing.into()));
                }
                // The volume was just sealed.
                Err(Control::Delete { names: returned, .. }) => names = returned,
                Err(_) => return Err(AppendError::Closing.into()),
            }
        }
        let deleted = volume.delete_sealed(&names);
        if volume.content.read().index.has_many_changes(true) {
            housekeeping::checkpoint_now(&volume);
        }
        match deleted {
            // The file was just replaced, so use the new file's journal.
            Err(_) if self.is_replaced(&volume) => self.delete(id, names),
            deleted => deleted,
        }
    }
}

fn corrupt_header_error() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a record that may belong to one of the needles is corrupt")
}

impl Volume {
    /// Returns the slots of the named needles that exist here.
    pub(super) fn slots_to_delete(&self, names: &[(NeedleKey, Cookie)]) -> Result<NeedleSlots, DeleteError> {
        let mut found_slots = NeedleSlots::new();
        for (key, cookie) in names {
            let failed = |source| DeleteError::Io { volume: self.id, source };
            for slot in self.slots(*key, *cookie).map_err(failed)? {
                // A record with a corrupt header may be this needle, so the delete cannot report success.
                let name = self.name_at(slot).and_then(|name| name.ok_or_else(corrupt_header_error));
                if name.map_err(failed)? == (*key, *cookie) {
                    found_slots.push((*key, *cookie, slot));
                }
            }
        }
        found_slots.sort_unstable_by_key(|(_, _, slot)| slot.offset);
        found_slots.dedup();
        Ok(found_slots)
    }

    /// Whether the journal has become corrupt since the volume was opened, confirmed by `attempts` uncached
    /// reads. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be opened, which does not imply corruption.
    pub(super) fn is_journal_corrupt(&self, attempts: usize) -> io::Result<bool> {
        let Some(JournalExtent { end, was_intact: true, .. }) = self.journal.lock().written() else {
            return Ok(false);
        };
        let file = match self.shared.disk.open_uncached(&self.paths.tombstones) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            opened => opened?,
        };
        let is_intact = |_| {
            let replay = Replay::new(self.seeds.for_journal(), 0, end, end);
            let outcome = replay_all(file.as_ref(), replay, &mut Index::new());
            outcome.is_ok_and(|outcome| outcome.corrupt_count == 0 && outcome.end == end)
        };
        Ok(!(0..attempts).any(is_intact))
    }

    /// Removes needles from the index. Call this after their tombstones are written.
    pub(super) fn remove_entries(&self, found_slots: &NeedleSlots) {
        let _guard = self.lock_index_changes();
        let mut content = self.content.write();
        for (key, cookie, slot) in found_slots {
            if let Some(slot) = content.index.remove_stored(self.seeds.name(*key, *cookie), *slot) {
                content.garbage += record_len(slot.length_max);
            }
        }
    }

    /// Returns the result of a delete that removed the needles at `found_slots`. In an incomplete volume, a
    /// needle that was not found may be among the unreadable records and reappear later.
    pub(super) fn delete_result(
        &self,
        names: &[(NeedleKey, Cookie)],
        found_slots: &NeedleSlots,
    ) -> Result<usize, DeleteError> {
        let is_found = |(key, cookie): &(NeedleKey, Cookie)| {
            found_slots.iter().any(|(found, found_cookie, _)| (found, found_cookie) == (key, cookie))
        };
        match self.state.load().incomplete && !names.iter().all(is_found) {
            true => Err(DeleteError::Lost { volume: self.id, deleted: found_slots.len() }),
            false => Ok(found_slots.len()),
        }
    }

    fn delete_sealed(&self, names: &[(NeedleKey, Cookie)]) -> Result<usize, DeleteError> {
        let mut journal = self.journal.lock();
        if self.state.load().filling {
            return Err(AppendError::Filling(self.id).into());
        }
        if let Some(reason) = self.state.load().read_only.clone().or_else(|| self.index_failure()) {
            return Err(AppendError::ReadOnly { volume: self.id, reason }.into());
        }
        if self.retired.load(Ordering::Acquire) {
            let source = io::Error::other("the volume's file has been replaced");
            return Err(DeleteError::Io { volume: self.id, source });
        }
        let found_slots = self.slots_to_delete(names)?;
        if found_slots.is_empty() {
            return self.delete_result(names, &found_slots);
        }
        let written =
            if is_disabled(Rule::TombstoneWritten) { Ok(()) } else { journal.append(self, &found_slots) };
        match written {
            Ok(()) => {
                self.remove_entries(&found_slots);
                self.clear_damage(&found_slots);
                self.delete_result(names, &found_slots)
            }
            Err(error) if is_full(&error) => Err(AppendError::StorageFull.into()),
            Err(source) => {
                self.fail(&format!("its tombstones could not be written: {source}"));
                Err(DeleteError::Io { volume: self.id, source })
            }
        }
    }
}
