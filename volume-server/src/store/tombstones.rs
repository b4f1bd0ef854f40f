//! Deletes needles. A writable volume stores tombstones among its records, and a sealed one in its
//! [journal](super::journal). Compaction reclaims the space.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::mpsc;

use hay_common::disk::is_full;
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_needle::{Index, Replay, record_len};

use super::Store;
use super::error::{AppendError, DeleteError};
use super::housekeeping;
use super::journal::{JournalExtent, NeedleSlots, replay_all};
use super::queue::Control;
use super::rules::{Rule, is_disabled};
use super::volume::Volume;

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
        let written = if is_disabled(Rule::TombstoneWritten) {
            Ok(())
        } else {
            journal.append(&self.shared, &self.paths, self.seeds, &found_slots)
        };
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
