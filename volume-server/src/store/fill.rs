//! A volume that is copied to this server, or completed here.
//!
//! Order: persist that it is filling (a start in between finds a volume that vouches for nothing), append what is lacking
//! like any needle, seal, and only then take the mark away. Each step may be repeated.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::VOLUME_ROOM_BYTES;
use hay_common::model::SizeClass;
use hay_needle::State;

use super::appender;
use super::error::{AppendError, At, StoreError};
use super::layout::{VolumePaths, read_file};
use super::queue::{Answers, Control, NewNeedle};
use super::recover::{self, Opened, STATE_BYTES_MAX};
use super::rules::{Rule, is_broken};
use super::upkeep;
use super::{Store, volume::Volume};
use crate::limits::FILL_ROOM_LEFT_BYTES;

/// What a fill finds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begun {
    /// The volume takes what is lacking.
    Filling,
    /// It is written anew: what can be read of the old file is to be copied too.
    Anew,
    /// It has been filled in this epoch.
    Done,
}

impl Store {
    /// Makes the volume, or opens a sealed one again, to be filled. One that can't be written to any more, or is damaged, is written
    /// anew.
    /// `size_bytes`: how large it will be, as far as that is known. Repeatable. Blocks.
    ///
    /// # Errors
    /// `ClassDiffers`; `NotFillable` where it has gone on to a later epoch; `NoRoom`; I/O.
    pub fn begin_fill(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        size_bytes: u64,
    ) -> Result<Begun, StoreError> {
        let _none = self.no_compaction_of(id);
        let anew = || self.begin_rebuild(id, epoch, class, members, size_bytes).map(|()| Begun::Anew);
        if self.broken.read().contains_key(&id) {
            return anew();
        }
        let Some(volume) = self.volume(id) else {
            self.needs_room(id, size_bytes, 0)?;
            return self.make(id, epoch, class, members, true).map(|()| Begun::Filling);
        };
        if volume.class != class {
            return Err(StoreError::ClassDiffers(id));
        }
        let state = volume.state.load_full();
        // What is damaged there counts as held, and would not be copied. One that was found whole again while it is written anew is copied
        // on all the same: the new file would take its place without what could not be read before.
        let is_fit = state.read_only.is_none() && !volume.is_damaged() && self.rebuilt(id).is_none();
        if is_fit && state.sealed.is_some() && !state.filling && state.epoch >= epoch {
            // Said once more, when the report of its end was under way.
            return Ok(Begun::Done);
        }
        if state.epoch > epoch {
            let reason = format!("it has seen epoch {}, the fill is of {epoch}", state.epoch);
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        if !is_fit {
            return anew();
        }
        self.needs_room(id, size_bytes, volume.content.read().end)?;
        let paths = VolumePaths::new(&self.shared.config.dir, id);
        // Takes no appends of writers any more, if it still did: those that wait are answered before. In its own epoch:
        // sealed in that of the fill, and not marked as filling yet, it would look like one that is filled.
        self.seal(id, state.epoch)?;
        // The appender that has sealed it may still be about to cut what lies behind its end.
        drop(volume.sealing.lock());
        let marked = volume.change_state(|state| {
            state.epoch = state.epoch.max(epoch);
            state.members = members.to_vec();
            state.filling = !is_broken(Rule::FillingMarked);
            state.sealed = None;
        });
        marked.at(&paths.state)?;
        // A delete that is under way ends before the journal is opened anew; later ones see the mark.
        drop(volume.journal.lock());
        self.open_again(id, &paths).map(|()| Begun::Filling)
    }

    /// Whether there is room for what is still to come of a volume of `size_bytes`. A copy may wait and writers may not, so that
    /// some room above the reserve is theirs.
    pub(super) fn needs_room(&self, id: VolumeId, size_bytes: u64, held: u64) -> Result<(), StoreError> {
        let (space, lacking) = (&self.shared.space, size_bytes.saturating_sub(held));
        let left = if held == 0 { VOLUME_ROOM_BYTES } else { FILL_ROOM_LEFT_BYTES };
        match lacking == 0 || space.has_room_for(lacking.saturating_add(left)) {
            true => Ok(()),
            false => Err(StoreError::NoRoom { volume: id, lacking, spare: space.spare() }),
        }
    }

    /// In place of the object whose appender has ended. Who reads through the old one still may: its file only grows.
    fn open_again(&self, id: VolumeId, paths: &VolumePaths) -> Result<(), StoreError> {
        let _one_at_a_time = self.creation.lock();
        let before = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let retire = |is_retired| {
            let _no_change_is_under_way = before.state_change.lock();
            before.retired.store(is_retired, Ordering::Release);
        };
        // From now on the state file is the new object's: what the old one knows of it is soon out of date.
        retire(true);
        drop(before.checkpointing.lock());
        let opened = recover::open(&self.shared, id).and_then(|opened| match opened {
            Opened::Volume(volume) => {
                // Counted since the start of the server, whichever object has counted.
                volume.reads.store(before.reads.load(Ordering::Relaxed), Ordering::Relaxed);
                appender::start(volume.clone()).at(&paths.data)?;
                self.volumes.write().insert(id, volume);
                Ok(())
            }
            Opened::Broken(broken) => Err(StoreError::NotFillable { volume: id, reason: broken.reason }),
        });
        if opened.is_err() {
            retire(false);
        }
        opened
    }

    /// What a fill appends to.
    pub(super) fn growing(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.rebuilt(id).or_else(|| self.volume(id))
    }

    /// In which epoch a volume is being filled here.
    pub fn filling_in(&self, id: VolumeId) -> Option<Epoch> {
        let state = self.growing(id)?.state.load_full();
        state.filling.then_some(state.epoch)
    }

    /// Appends needles to a volume that is being filled, as long as that leaves room for writers.
    pub async fn fill(&self, id: VolumeId, needles: Vec<NewNeedle>) -> Answers {
        let count = needles.len();
        let bytes: u64 = needles.iter().map(|needle| needle.length() as u64).sum();
        let has_room = self.shared.space.has_room_for(bytes.saturating_add(FILL_ROOM_LEFT_BYTES));
        let submitted = match self.growing(id) {
            _ if !has_room => Err(AppendError::StorageFull),
            Some(volume) if !volume.state.load().filling => Err(AppendError::Sealed(id)),
            Some(volume) => volume.submit(needles),
            None => Err(AppendError::NoVolume(id)),
        };
        match submitted {
            Ok(answers) => answers.await.unwrap_or_else(|_| vec![Err(AppendError::Closing); count]),
            Err(error) => vec![Err(error); count],
        }
    }

    /// Seals a filled volume; from now on it is a replica like any. `incomplete`: it may lack needles that its sources could
    /// not give, or have lost. Blocks.
    ///
    /// # Errors
    /// `NoVolume`, `NotFillable` where the fill was given up, I/O: it is still filling then.
    pub fn finish_fill(&self, id: VolumeId, epoch: Epoch, incomplete: bool) -> Result<(), StoreError> {
        if let Some(new) = self.rebuilt(id) {
            return self.finish_rebuild(&new, epoch, incomplete);
        }
        let volume = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        if !volume.state.load().filling {
            // What is there is an old file, of which nobody has compared what it lacks.
            return Err(StoreError::NotFillable {
                volume: id,
                reason: "it was given up meanwhile".to_owned(),
            });
        }
        seal_filled(&volume, epoch)?;
        let done = volume.change_state(|state| {
            state.filling = false;
            state.incomplete = incomplete;
        });
        done.at(&volume.paths.state)?;
        pack_filled(&volume);
        Ok(())
    }

    /// Gives a fill up: the volume is a replica again, with what it had and what it has got. Repeatable. Blocks.
    ///
    /// # Errors
    /// `NotGivenUp`, I/O: it is still filling then.
    pub fn abort_fill(&self, id: VolumeId) -> Result<(), StoreError> {
        self.abort_rebuild(id)?;
        let Some(volume) = self.volume(id) else { return self.has_no_fill_left(id) };
        let state = volume.state.load_full();
        if !state.filling {
            return Ok(());
        }
        seal_filled(&volume, state.epoch)?;
        // Whether it may lack needles it knew before: a copy that is made for a fill says so from the beginning.
        let done = volume.change_state(|state| state.filling = false);
        done.at(&volume.paths.state)?;
        pack_filled(&volume);
        Ok(())
    }

    /// Nothing can be changed about a volume that can't be opened. Its state tells whether the next start would go on with a fill.
    fn has_no_fill_left(&self, id: VolumeId) -> Result<(), StoreError> {
        let Some(broken) = self.broken.read().get(&id).cloned() else { return Ok(()) };
        let path = VolumePaths::new(&self.shared.config.dir, id).state;
        let bytes = read_file(self.shared.disk.as_ref(), &path, STATE_BYTES_MAX).at(&path)?;
        match bytes.map(|bytes| State::decode(&bytes)) {
            None | Some(Ok(State { filling: false, .. })) => Ok(()),
            Some(_) => Err(StoreError::NotGivenUp { volume: id, reason: broken.reason }),
        }
    }
}

/// Once its appender has written the checkpoint.
fn pack_filled(volume: &Volume) {
    drop(volume.sealing.lock());
    upkeep::pack(volume);
    (volume.shared.config.trim)();
}

pub(super) fn seal_filled(volume: &Arc<Volume>, epoch: Epoch) -> Result<(), StoreError> {
    let (done, sealed) = mpsc::sync_channel(1);
    if volume.queue.control(Control::Seal { epoch, done }).is_ok() {
        volume.take_turn();
        return sealed.recv().unwrap_or(Err(StoreError::Closed(volume.id)));
    }
    match volume.state.load().sealed {
        Some(_) => Ok(()),
        None => Err(StoreError::Closed(volume.id)),
    }
}
