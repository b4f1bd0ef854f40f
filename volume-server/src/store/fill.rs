//! The store's part of a fill, which copies a volume to this server or completes the local replica.
//!
//! The order is: persist the *filling* mark, append the missing needles, seal, and only then clear the mark.
//! A restart in between finds a volume that is not authoritative. Each step is idempotent.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::ids::{Epoch, NodeId, VolumeId};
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

/// The result of starting a fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Begun {
    /// The volume accepts the missing needles in place.
    Filling,
    /// The volume is being rebuilt, so the readable needles of the old file must be copied too.
    Anew,
    /// The volume was already filled in this epoch.
    Done,
}

impl Store {
    /// Creates the volume, or reopens a sealed one, for a fill. An unwritable or corrupt volume is rebuilt
    /// instead. `size_bytes` is the expected final size, if known. Idempotent. Blocks.
    ///
    /// # Errors
    /// Returns `NotFillable` if the volume has seen a later epoch, and `ClassDiffers`, `NoRoom` or an I/O
    /// error.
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
        // In-place filling would skip corrupt needles, because they count as present. A rebuild also
        // continues if the old file turns out to be intact again, or the new file would replace it without
        // the needles that were unreadable earlier.
        let is_fit = state.read_only.is_none() && !volume.is_damaged() && self.rebuilt(id).is_none();
        if is_fit && state.sealed.is_some() && !state.filling && state.epoch >= epoch {
            // The master repeated the command while the completion report was in flight.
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
        // Stop appends from writers, after answering the queued ones. Seal in the current epoch: a volume
        // sealed in the fill's epoch and not yet marked as filling would look finished.
        self.seal(id, state.epoch)?;
        // Wait for the appender, which may still be truncating the file after the seal.
        drop(volume.sealing.lock());
        let marked = volume.change_state(|state| {
            state.epoch = state.epoch.max(epoch);
            state.members = members.to_vec();
            state.filling = !is_broken(Rule::FillingMarked);
            state.sealed = None;
        });
        marked.at(&paths.state)?;
        // Wait for a running delete before reopening the journal. Later deletes see the mark.
        drop(volume.journal.lock());
        self.open_again(id, &paths).map(|()| Begun::Filling)
    }

    /// Checks that there is space for the rest of a volume of `size_bytes`. A copy can wait but writers
    /// cannot, so some space above the reserve is left for them.
    pub(super) fn needs_room(&self, id: VolumeId, size_bytes: u64, held: u64) -> Result<(), StoreError> {
        let (space, lacking) = (&self.shared.space, size_bytes.saturating_sub(held));
        let left = if held == 0 { self.shared.config.room_bytes } else { self.shared.config.room_bytes / 2 };
        match lacking == 0 || space.has_room_for(lacking.saturating_add(left)) {
            true => Ok(()),
            false => Err(StoreError::NoRoom { volume: id, lacking, spare: space.spare() }),
        }
    }

    /// Replaces the volume object whose appender has exited. Reads through the old object stay valid, because
    /// the file only grows.
    fn open_again(&self, id: VolumeId, paths: &VolumePaths) -> Result<(), StoreError> {
        let _one_at_a_time = self.creation.lock();
        let before = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let retire = |is_retired| {
            let _no_change_is_under_way = before.state_change.lock();
            before.retired.store(is_retired, Ordering::Release);
        };
        // The new object owns the state file from now on, and the old object's view becomes stale.
        retire(true);
        drop(before.checkpointing.lock());
        let opened = recover::open(&self.shared, id).and_then(|opened| match opened {
            Opened::Volume(volume) => {
                // The read count runs from server startup, across objects.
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

    /// The volume that a fill appends to: the rebuild if there is one, otherwise the volume itself.
    pub(super) fn growing(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.rebuilt(id).or_else(|| self.volume(id))
    }

    /// Returns the epoch of the volume's fill, if it is being filled.
    pub fn filling_in(&self, id: VolumeId) -> Option<Epoch> {
        let state = self.growing(id)?.state.load_full();
        state.filling.then_some(state.epoch)
    }

    /// Appends needles to a volume that is being filled, provided that this leaves space for writers.
    pub async fn fill(&self, id: VolumeId, needles: Vec<NewNeedle>) -> Answers {
        let count = needles.len();
        let bytes: u64 = needles.iter().map(|needle| needle.length() as u64).sum();
        let has_room =
            self.shared.space.has_room_for(bytes.saturating_add(self.shared.config.room_bytes / 2));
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

    /// Seals a filled volume and makes it a normal replica. `incomplete` means that it may lack needles that
    /// its sources lost or could not supply. Blocks.
    ///
    /// # Errors
    /// Returns `NotFillable` if the fill was cancelled. After an I/O error the volume is still filling.
    pub fn finish_fill(&self, id: VolumeId, epoch: Epoch, incomplete: bool) -> Result<(), StoreError> {
        if let Some(new) = self.rebuilt(id) {
            return self.finish_rebuild(&new, epoch, incomplete);
        }
        let volume = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        if !volume.state.load().filling {
            // This is the old file, which was never compared with the sources.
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

    /// Cancels a fill. The volume becomes a replica again, with its old needles and those copied so far.
    /// Idempotent. Blocks.
    ///
    /// # Errors
    /// After `NotGivenUp` or an I/O error, the volume is still filling.
    pub fn abort_fill(&self, id: VolumeId) -> Result<(), StoreError> {
        self.abort_rebuild(id)?;
        let Some(volume) = self.volume(id) else { return self.has_no_fill_left(id) };
        let state = volume.state.load_full();
        if !state.filling {
            return Ok(());
        }
        seal_filled(&volume, state.epoch)?;
        // `incomplete` is already correct: a volume created for a fill has it set from the start.
        let done = volume.change_state(|state| state.filling = false);
        done.at(&volume.paths.state)?;
        pack_filled(&volume);
        Ok(())
    }

    /// A volume that cannot be opened cannot be changed. Checks in its state file that the next startup would
    /// not resume a fill.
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

/// Packs the index, after waiting for the appender to write the checkpoint.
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
