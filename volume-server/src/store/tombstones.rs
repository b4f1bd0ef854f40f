//! Deleting needles. A volume that takes appends gets tombstones among its records; the data file of a sealed one never
//! changes, so its tombstones go to a journal beside it. Space comes back by compaction.

use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::disk::{DiskFile, OpenMode, is_full, read_exact_at};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_needle::{Entries, Index, Outcome, Replay, Seeds, Slot, record_len};

use super::Store;
use super::draft::Draft;
use super::error::{AppendError, At, DeleteError, StoreError};
use super::layout::VolumePaths;
use super::queue::Control;
use super::recover::harden;
use super::rules::{Rule, is_broken};
use super::upkeep;
use super::volume::{Shared, Volume};

/// Needles by name, and where their records are.
pub(super) type Places = Vec<(NeedleKey, Cookie, Slot)>;

/// The tombstones of a sealed volume. The file is made with the first of them.
#[derive(Default)]
pub(crate) struct Journal {
    file: Option<Arc<dyn DiskFile>>,
    end: u64,
    /// Places below what was synced that can't be read.
    pub damaged: u64,
}

/// A journal as far as it counts.
pub(crate) struct Written {
    pub file: Arc<dyn DiskFile>,
    pub end: u64,
    /// All of it could be read when the volume was opened: the index has what it says.
    pub was_whole: bool,
}

impl Journal {
    /// All tombstones that were acknowledged; `None` where there is none.
    pub fn written(&self) -> Option<Written> {
        self.file.clone().map(|file| Written { file, end: self.end, was_whole: self.damaged == 0 })
    }

    /// Enters the tombstones that are there into the index; gives the bytes that became garbage by them. A tombstone that can't be
    /// read is one lost: its needle is there again, and whoever opens the volume has to say so.
    pub fn open(
        shared: &Shared,
        paths: &VolumePaths,
        seeds: Seeds,
        index: &mut dyn Entries,
    ) -> Result<(Self, u64), StoreError> {
        let path = &paths.tombstones;
        let file = match shared.disk.open(path, OpenMode::ReadWrite) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok((Self::default(), 0)),
            opened => opened.at(path)?,
        };
        let outcome = replay(file.as_ref(), seeds, index).at(path)?;
        if outcome.corrupt_count > 0 {
            shared.meters.corrupt.increment(outcome.corrupt_count);
            tracing::error!(file = %path.display(), places = outcome.corrupt_count, "tombstones are damaged");
        }
        if let Some(offset) = outcome.torn {
            // Not set aside: no content stands there. A last write that has rotted looks the same, and then its needles are there again.
            shared.meters.torn_tails.increment(1);
            tracing::warn!(file = %path.display(), offset, "the last tombstones are not whole, and are cut off");
            file.set_len(outcome.end).at(path)?;
        }
        // What can't be read, or is a later program's, can't be written once more either. The volume is read-only then.
        if outcome.corrupt_count == 0 {
            harden(file.as_ref(), seeds.of_journal(), outcome.synced.min(outcome.end), outcome.end)
                .at(path)?;
        }
        Ok((Self { file: Some(file), end: outcome.end, damaged: outcome.corrupt_count }, outcome.garbage))
    }

    /// Makes tombstones durable.
    fn append(&mut self, volume: &Volume, places: &Places) -> io::Result<()> {
        let path = &volume.paths.tombstones;
        let disk = volume.shared.disk.as_ref();
        let mut draft = Draft::new(volume.seeds.of_journal(), self.end);
        places.iter().for_each(|(key, cookie, slot)| draft.delete(*key, *cookie, slot.offset));
        draft.close(self.end, volume.shared.clock.wall_ms());
        let file = match &self.file {
            Some(file) => file.clone(),
            None => {
                let file = disk.open(path, OpenMode::CreateNew)?;
                self.file = Some(file.clone());
                // Its name first: what is in a file that a crash takes away was never written. Syncs are final here, whatever the
                // reason of a failure: it must not pass for a write that met a full disk.
                disk.sync_dir(&volume.paths.dir).map_err(io::Error::other)?;
                file
            }
        };
        if let Err(error) = file.write_all_at(&draft.slices(), draft.start()) {
            // Of tombstones that were refused none may be left.
            file.set_len(self.end).and_then(|()| file.sync_data()).map_err(io::Error::other)?;
            return Err(error);
        }
        if !is_broken(Rule::JournalSynced) {
            file.sync_data().map_err(io::Error::other)?;
        }
        self.end = draft.end();
        Ok(())
    }
}

/// Takes the needles out of the index that the journal of these `seeds` names.
pub(super) fn replay(file: &dyn DiskFile, seeds: Seeds, index: &mut dyn Entries) -> io::Result<Outcome> {
    replay_all(file, Replay::new(seeds.of_journal(), 0, file.len()?, 0), index)
}

fn replay_all(file: &dyn DiskFile, mut replay: Replay, index: &mut dyn Entries) -> io::Result<Outcome> {
    let mut window = Vec::new();
    while let Some(range) = replay.wants() {
        window.resize((range.end - range.start) as usize, 0);
        read_exact_at(file, &mut window, range.start)?;
        replay.feed(&window, index);
    }
    Ok(replay.finish())
}

impl Store {
    /// Deletes needles durably; tells how many were there. Blocks.
    ///
    /// # Errors
    /// `Broken`; `Refused`, `Io`: some may be deleted then; `Lost`: those that were found are deleted.
    pub fn delete(&self, id: VolumeId, names: Vec<(NeedleKey, Cookie)>) -> Result<usize, DeleteError> {
        let Some(volume) = self.volume(id) else {
            return Err(match self.broken.read().get(&id) {
                Some(broken) => DeleteError::Broken { volume: id, reason: broken.reason.clone() },
                None => AppendError::NoVolume(id).into(),
            });
        };
        if volume.state.load().filling {
            // Its sources would bring them back.
            return Err(AppendError::Filling(id).into());
        }
        let (done, deleted) = mpsc::sync_channel(1);
        let mut names = names;
        if volume.state.load().sealed.is_none() {
            // The appender looks at each record, and all appends wait for it: on a slow disk for seconds, if the reads of so
            // many old needles were its own. What fails here fails there too.
            let _ = volume.to_delete(&names);
            match volume.queue.control(Control::Delete { names, done }) {
                Ok(()) => {
                    volume.take_turn();
                    return deleted.recv().unwrap_or(Err(AppendError::Closing.into()));
                }
                // Sealed just now.
                Err(Control::Delete { names: back, .. }) => names = back,
                Err(_) => return Err(AppendError::Closing.into()),
            }
        }
        let deleted = volume.delete_sealed(&names);
        if volume.content.read().index.is_long(true) {
            upkeep::checkpoint_now(&volume);
        }
        match deleted {
            // Just now: the new file's journal takes them.
            Err(_) if self.is_replaced(&volume) => self.delete(id, names),
            deleted => deleted,
        }
    }
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a record that may be one of them is damaged")
}

impl Volume {
    /// Those of the names that are here, with their places.
    pub(super) fn to_delete(&self, names: &[(NeedleKey, Cookie)]) -> Result<Places, DeleteError> {
        let mut places = Places::new();
        for (key, cookie) in names {
            let failed = |source| DeleteError::Io { volume: self.id, source };
            for slot in self.slots(*key, *cookie).map_err(failed)? {
                // A record that does not say whose it is may be this one: to call the needle deleted would be a guess.
                let name = self.name_at(slot).and_then(|name| name.ok_or_else(damaged));
                if name.map_err(failed)? == (*key, *cookie) {
                    places.push((*key, *cookie, slot));
                }
            }
        }
        places.sort_unstable_by_key(|(_, _, slot)| slot.offset);
        places.dedup();
        Ok(places)
    }

    /// Whether the journal has rotted since the volume was opened, by so many `looks` at the medium. Blocks.
    ///
    /// # Errors
    /// Where it can't be opened: that says nothing of it.
    pub(super) fn has_journal_rotted(&self, looks: usize) -> io::Result<bool> {
        let Some(Written { end, was_whole: true, .. }) = self.journal.lock().written() else {
            return Ok(false);
        };
        let file = match self.shared.disk.open_uncached(&self.paths.tombstones) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(true),
            opened => opened?,
        };
        let is_whole = |_| {
            let replay = Replay::new(self.seeds.of_journal(), 0, end, end);
            let outcome = replay_all(file.as_ref(), replay, &mut Index::new());
            outcome.is_ok_and(|outcome| outcome.corrupt_count == 0 && outcome.end == end)
        };
        Ok(!(0..looks).any(is_whole))
    }

    /// Once their tombstones are on disk.
    pub(super) fn forget(&self, places: &Places) {
        let _changing = self.changing();
        let mut content = self.content.write();
        for (key, cookie, slot) in places {
            if let Some(slot) = content.index.forget(self.seeds.name(*key, *cookie), *slot) {
                content.garbage += record_len(slot.length_max);
            }
        }
    }

    /// What a delete has come to, the needles at `places` being gone. One that was not found may be among records that can't be
    /// read, and be there again once they can.
    pub(super) fn deleted(
        &self,
        names: &[(NeedleKey, Cookie)],
        places: &Places,
    ) -> Result<usize, DeleteError> {
        let is_found = |(key, cookie): &(NeedleKey, Cookie)| {
            places.iter().any(|(found, with, _)| (found, with) == (key, cookie))
        };
        match self.state.load().incomplete && !names.iter().all(is_found) {
            true => Err(DeleteError::Lost { volume: self.id, deleted: places.len() }),
            false => Ok(places.len()),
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
            let source = io::Error::other("the volume has been written anew meanwhile");
            return Err(DeleteError::Io { volume: self.id, source });
        }
        let places = self.to_delete(names)?;
        if places.is_empty() {
            return self.deleted(names, &places);
        }
        let written = if is_broken(Rule::TombstoneWritten) { Ok(()) } else { journal.append(self, &places) };
        match written {
            Ok(()) => {
                self.forget(&places);
                self.forget_damage(&places);
                self.deleted(names, &places)
            }
            Err(error) if is_full(&error) => Err(AppendError::StorageFull.into()),
            Err(source) => {
                self.fail(&format!("its tombstones could not be written: {source}"));
                Err(DeleteError::Io { volume: self.id, source })
            }
        }
    }
}
