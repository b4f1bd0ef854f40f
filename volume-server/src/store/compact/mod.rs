//! A sealed volume written anew without what was deleted, while it is read and deleted from.
//!
//! The new file is made beside the old one like any copy that is written anew, and the next start makes the same of it
//! (`rebuild.rs`): until its state says that it is whole it is removed, from then on it takes the old one's place. In steps:
//!
//! 1. The old file is read in its order, and what counts of it is written into the new one with the sums that it came with. What
//!    is damaged other replicas have to give.
//! 2. The new file is read back to its end. What stands there makes its index.
//! 3. What was deleted meanwhile is deleted there too. Then nobody may delete or change the state any more: the rest of the
//!    deletions; a comparison of both indexes; the new state; and the new file takes the old one's place (`switch.rs`).
//!
//! Nothing is left behind but what a tombstone names, whatever the index says; where tombstones have rotted since the index took them in, no
//! more than these may have been. Whatever goes wrong before the new state is there leaves the old file what it was.

mod source;
mod switch;

use std::sync::Arc;

use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::VOLUME_ROOM_BYTES;
use hay_needle::{Replay, SUPERBLOCK_BYTES};
use parking_lot::MutexGuard;

use super::draft::Draft;
use super::error::{At, CompactError, StoreError};
use super::layout::VolumePaths;
use super::names::Name;
use super::queue::NewNeedle;
use super::rebuild::discard;
use super::recover::{self, Opened};
use super::rules::{Rule, is_broken};
use super::{Store, volume::Volume};
use crate::limits::{COMPACT_STEP_BYTES, FILL_ROOM_LEFT_BYTES};
use source::{Source, read_window};

/// A compaction under way. A server has one at a time.
pub(crate) struct Compaction {
    old: Arc<Volume>,
    /// Written by the steps alone: it has no appender, and nobody knows of it.
    new: Arc<Volume>,
    source: Source,
    /// The old file was read to its end.
    is_copied: bool,
    /// What was written last is being read back.
    check: Option<Replay>,
    /// Bytes that must stay free on the disk.
    floor: u64,
    /// How long the old one's journal of deletions was at the beginning.
    journal_before: u64,
    /// Its tombstones below this length were taken into account.
    journal_to: u64,
    /// How far the new file was read back.
    checked_to: u64,
}

/// What one step has done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Compacted {
    /// Bytes that it read and wrote.
    pub moved_bytes: u64,
    /// So many bytes of all that has to be read are …
    pub done_bytes: u64,
    /// … of so many.
    pub of_bytes: u64,
    /// What comes now.
    pub next: Next,
}

/// What comes after a step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// Another one.
    Step,
    /// Needles that can't be read here are to be brought from other replicas.
    Mend(Lacking),
    /// Nothing: the new file has taken the place of the old one, and is by so many bytes smaller.
    Over(u64),
}

/// What a compaction can't read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lacking {
    /// Needles whose data are damaged.
    pub damaged: Vec<Name>,
    /// There are places, too, of which nobody here can tell what stood there: see [`Store::lost_in_compaction`].
    pub and_unnamed: bool,
}

impl Store {
    /// Begins to compact a sealed volume, however little that may bring. Blocks.
    ///
    /// # Errors
    /// `NotSealed`, `InTheWay`; no such volume, no room, I/O.
    pub fn begin_compaction(&self, id: VolumeId) -> Result<(), CompactError> {
        let mut under_way = self.compaction.lock();
        if let Some(left) = under_way.take() {
            // A fault of the program has ended it.
            discard(self.shared.disk.as_ref(), &left.new.paths)?;
        }
        if let Some(volume) = self.volume(id) {
            // Its appender may still be about to cut what lies behind its end.
            drop(volume.sealing.lock());
        }
        let _one_at_a_time = self.creation.lock();
        let old = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let state = old.state.load_full();
        if state.sealed.is_none() || state.filling {
            return Err(CompactError::NotSealed(id));
        }
        if self.rebuilt(id).is_some() || self.unsettled.read().contains_key(&id) {
            return Err(CompactError::InTheWay(id));
        }
        let floor = self.floor(id, old.content.read().live_bytes())?;
        let paths = VolumePaths::anew(&self.shared.config.dir, id);
        discard(self.shared.disk.as_ref(), &paths)?;
        self.write_first(&paths, id, state.epoch, old.class, &state.members, true)?;
        let new = match recover::open_at(&self.shared, id, paths.clone())? {
            Opened::Volume(new) => new,
            Opened::Broken(broken) => {
                return Err(StoreError::Unusable { path: paths.data, reason: broken.reason }.into());
            }
        };
        let journal_before = old.journal.lock().written().map_or(0, |written| written.end);
        *under_way = Some(Compaction {
            source: Source::of(&old),
            old,
            new,
            is_copied: false,
            check: None,
            floor,
            journal_before,
            journal_to: 0,
            checked_to: SUPERBLOCK_BYTES as u64,
        });
        Ok(())
    }

    /// How many bytes must stay free while `live` more are written. Where the masters make no more volumes for want of room half of the
    /// reserve will do, or of what is free where that is less: more comes back than is taken, and writers may have no volume left that would use
    /// up the rest.
    fn floor(&self, id: VolumeId, live: u64) -> Result<u64, StoreError> {
        let (space, reserve) = (&self.shared.space, self.shared.config.reserve_bytes);
        let floor = match space.has_room_for(VOLUME_ROOM_BYTES) {
            true => reserve.saturating_add(FILL_ROOM_LEFT_BYTES),
            false => reserve.min(space.get().free) / 2,
        };
        match space.leaves(floor, live) {
            true => Ok(floor),
            false => Err(StoreError::NoRoom { volume: id, lacking: live, spare: space.spare() }),
        }
    }

    /// Does the next step of the compaction that is under way. After an error, or at its end, there is none any more. Blocks, for a
    /// short while.
    ///
    /// # Errors
    /// Why it can't go on. The old file is what it was, but after `Stranded`.
    pub fn compact(&self) -> Result<Compacted, CompactError> {
        let mut under_way = self.compaction.lock();
        let Some(compaction) = under_way.as_mut() else { return Err(CompactError::GivenUp) };
        let stepped = self.step(compaction);
        match &stepped {
            Ok(Compacted { next: Next::Over(_), .. }) | Err(CompactError::Stranded { .. }) => {
                *under_way = None
            }
            Ok(_) => {}
            Err(_) => give_up(&mut under_way),
        }
        stepped
    }

    fn step(&self, compaction: &mut Compaction) -> Result<Compacted, CompactError> {
        let (moved_bytes, next) = match compaction.check.take() {
            Some(replay) => (compaction.read_back(replay)?, Next::Step),
            None if !compaction.is_copied => (compaction.copy()?, Next::Step),
            None => (0, self.switch(compaction)?),
        };
        let (done_bytes, of_bytes) = compaction.done();
        Ok(Compacted { moved_bytes, done_bytes, of_bytes, next })
    }

    /// Takes in needles of other replicas that the compaction could not read. Blocks.
    ///
    /// # Errors
    /// As [`Store::compact`].
    pub fn mend_compaction(&self, needles: Vec<NewNeedle>) -> Result<(), CompactError> {
        let mut under_way = self.compaction.lock();
        let Some(compaction) = under_way.as_mut() else { return Err(CompactError::GivenUp) };
        let mended = compaction.mend(needles);
        if mended.is_err() {
            give_up(&mut under_way);
        }
        mended
    }

    /// Of the names that another replica has, those whose records may have stood where the compaction can't read anything. Blocks.
    pub fn lost_in_compaction(&self, mut names: Vec<Name>) -> Vec<Name> {
        let under_way = self.compaction.lock();
        let Some(Compaction { old, source, .. }) = under_way.as_ref() else { return Vec::new() };
        names.retain(|(key, cookie, _)| source.may_have_lost(old, *key, *cookie));
        names
    }

    /// Ends the compaction that is under way, if there is one, without effect. Blocks.
    pub fn abort_compaction(&self) {
        give_up(&mut self.compaction.lock());
    }

    /// For whoever changes more of a volume than its state: none is compacted while this is held. What the masters want of a volume
    /// goes before its compaction.
    pub(super) fn no_compaction_of(&self, id: VolumeId) -> MutexGuard<'_, Option<Compaction>> {
        let mut under_way = self.compaction.lock();
        if under_way.as_ref().is_some_and(|compaction| compaction.old.id == id) {
            give_up(&mut under_way);
        }
        under_way
    }
}

/// What can't be removed now the next start removes, or who writes the volume anew next.
fn give_up(under_way: &mut Option<Compaction>) {
    let Some(Compaction { new, .. }) = under_way.take() else { return };
    new.forget_rows();
    if let Err(error) = discard(new.shared.disk.as_ref(), &new.paths) {
        let reason = error.in_words();
        tracing::warn!(volume = %new.id, reason, "what a compaction has left could not be removed");
    }
}

impl Compaction {
    /// Bytes that were read, of those that have to be.
    fn done(&self) -> (u64, u64) {
        let (old, new) = (self.old.content.read(), self.new.content.read());
        (self.source.at() + self.checked_to, old.end + old.live_bytes().max(new.end))
    }

    fn copy(&mut self) -> Result<u64, CompactError> {
        let mut draft = Draft::new(self.new.seeds, self.new.content.read().end);
        let mut read = 0;
        while read < COMPACT_STEP_BYTES && !self.is_copied {
            match self.source.read_on(&self.old, &mut draft)? {
                Some(bytes) => read += bytes,
                None => self.is_copied = true,
            }
        }
        let youngest_ms = self.source.take_youngest_ms();
        let written = self.write(&mut draft, youngest_ms)?;
        if self.is_copied {
            self.begin_check();
        }
        Ok(read + written)
    }

    /// Appends to the new file, durably; gives the bytes.
    fn write(&self, draft: &mut Draft, time_ms: u64) -> Result<u64, CompactError> {
        if draft.is_empty() {
            return Ok(0);
        }
        let (new, bytes) = (&self.new, draft.end() - draft.start());
        let space = &new.shared.space;
        if !space.leaves(self.floor, bytes) {
            return Err(StoreError::NoRoom { volume: new.id, lacking: bytes, spare: space.spare() }.into());
        }
        draft.close(draft.start(), time_ms);
        new.data.write_all_at(&draft.slices(), draft.start()).at(&new.paths.data)?;
        if !is_broken(Rule::CompactionSynced) {
            new.data.sync_data().at(&new.paths.data)?;
        }
        space.take(bytes);
        new.shared.meters.compaction_bytes.increment(bytes);
        new.content.write().end = draft.end();
        Ok(bytes)
    }

    /// What was written since the last time is read back next.
    fn begin_check(&mut self) {
        let end = self.new.content.read().end;
        self.check = Some(Replay::new(self.new.seeds, self.checked_to, end, end));
    }

    /// Makes the index of what stands in the new file; gives the bytes that were read.
    fn read_back(&mut self, mut replay: Replay) -> Result<u64, CompactError> {
        let new = &self.new;
        let mut read = 0;
        while read < COMPACT_STEP_BYTES
            && let Some(range) = replay.wants()
        {
            let window = read_window(new.data.as_ref(), &range).at(&new.paths.data)?;
            replay.feed(&window, &mut new.content.write().index);
            read += window.len() as u64;
            self.checked_to = range.end;
        }
        new.content.write().index.replayed().at(&new.paths.data)?;
        if replay.wants().is_some() {
            self.check = Some(replay);
            return Ok(read);
        }
        let end = new.content.read().end;
        if replay.whole_to() != Some(end) {
            return Err(CompactError::ReadBack(new.id));
        }
        self.checked_to = end;
        Ok(read)
    }

    fn mend(&mut self, needles: Vec<NewNeedle>) -> Result<(), CompactError> {
        let mut draft = Draft::new(self.new.seeds, self.new.content.read().end);
        for needle in needles {
            // Two replicas may have given it, or it was only taken for one that is lacking.
            if !self.has(needle.key, needle.cookie)? {
                draft.put(needle);
            }
        }
        let now_ms = self.new.shared.clock.wall_ms();
        self.write(&mut draft, now_ms)?;
        for entry in &draft.entries {
            self.new.content.write().index.enter(entry.name, entry.offset, entry.length);
        }
        self.begin_check();
        Ok(())
    }

    fn has(&self, key: NeedleKey, cookie: Cookie) -> Result<bool, CompactError> {
        let places = self.new.places(key, cookie).at(&self.new.paths.data)?;
        Ok(!places.is_empty())
    }
}
