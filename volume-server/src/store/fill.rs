//! The store's part of a fill, which copies a replica from other servers or completes the local replica.
//!
//! The order is: persist the filling mark, append the missing needles, seal, and only then clear the mark. A
//! restart in between finds the mark, so the volume is not taken for a complete replica. Each step is
//! idempotent.

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_needle::State;

use super::appender;
use super::error::{AppendError, At, StoreError};
use super::housekeeping;
use super::layout::{STATE_BYTES_MAX, VolumePaths, read_file};
use super::queue::{AppendResults, Control, NewNeedle};
use super::recover::{self, Opened};
use super::rules::{Rule, is_disabled};
use super::{Store, volume::Volume};

/// The result of starting a fill.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FillStart {
    /// The volume accepts the missing needles in place.
    Filling,
    /// The volume is being rebuilt, so the readable needles of the old file must be copied too.
    Rebuilding,
    /// The volume was already filled in this epoch.
    Done,
}

impl Store {
    /// Creates the volume, or reopens a sealed one, for a fill. An unwritable or corrupt volume is rebuilt
    /// instead. `size_bytes` is the expected final size, if known. Idempotent. Blocks.
    ///
    /// # Errors
    /// Returns `NotFillable` if the volume has seen a later epoch, and `ClassMismatch`, `InsufficientSpace`
    /// or an I/O error.
    pub fn begin_fill(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        size_bytes: u64,
    ) -> Result<FillStart, StoreError> {
        self.check_writable()?;
        let _no_compaction = self.block_compaction(id);
        let rebuild =
            || self.begin_rebuild(id, epoch, class, members, size_bytes).map(|()| FillStart::Rebuilding);
        if self.broken.read().contains_key(&id) {
            return rebuild();
        }
        let Some(volume) = self.volume(id) else {
            self.check_space_for_fill(id, size_bytes, 0)?;
            return self.create_volume(id, epoch, class, members, true).map(|()| FillStart::Filling);
        };
        if volume.class != class {
            return Err(StoreError::ClassMismatch(id));
        }
        let state = volume.state.load_full();
        // In-place filling would skip corrupt needles, because they count as present. A rebuild also
        // continues if the old file turns out to be intact again, or the new file would replace it without
        // the needles that were unreadable earlier.
        let is_healthy =
            state.read_only.is_none() && !volume.is_damaged() && self.active_rebuild(id).is_none();
        if is_healthy && state.sealed.is_some() && !state.filling && state.epoch >= epoch {
            // The master repeated the command while the completion report was in flight.
            return Ok(FillStart::Done);
        }
        if state.epoch > epoch {
            let reason = format!(
                "the volume is at epoch {}, but the copy was requested in epoch {epoch}",
                state.epoch
            );
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        // A later switch to an unresolved rewrite would discard needles filled in place.
        if !is_healthy || self.unresolved_rewrites.read().contains_key(&id) {
            return rebuild();
        }
        self.check_space_for_fill(id, size_bytes, volume.content.read().end)?;
        let paths = VolumePaths::new(&self.shared.config.dir, id);
        // Stop appends from writers, after answering the queued ones. Seal in the current epoch: a volume
        // sealed in the fill's epoch and not yet marked as filling would look finished.
        self.seal(id, state.epoch)?;
        // Wait for the appender, which may still be truncating the file after the seal.
        drop(volume.sealing.lock());
        let marked = volume.change_state(|state| {
            state.epoch = state.epoch.max(epoch);
            state.members = members.to_vec();
            state.filling = !is_disabled(Rule::FillingMarked);
            state.sealed = None;
        });
        marked.at(&paths.state)?;
        // Wait for a running delete before reopening the journal. Later deletes see the mark.
        drop(volume.journal.lock());
        self.reopen(id, &paths).map(|()| FillStart::Filling)
    }

    /// Checks that there is space for the rest of a volume of `size_bytes`. A copy can wait but writers
    /// cannot, so some space above the reserve is left for them.
    pub(super) fn check_space_for_fill(
        &self,
        id: VolumeId,
        size_bytes: u64,
        stored_bytes: u64,
    ) -> Result<(), StoreError> {
        let (space, needed) = (&self.shared.space, size_bytes.saturating_sub(stored_bytes));
        let headroom = if stored_bytes == 0 {
            self.shared.config.headroom_bytes
        } else {
            self.shared.config.headroom_bytes / 2
        };
        match needed == 0 || space.has_space_for(needed.saturating_add(headroom)) {
            true => Ok(()),
            false => Err(StoreError::InsufficientSpace {
                volume: id,
                needed,
                free_above_reserve: space.free_above_reserve(),
            }),
        }
    }

    /// Replaces the volume object whose appender has exited. Reads through the old object stay valid, because
    /// the file only grows.
    fn reopen(&self, id: VolumeId, paths: &VolumePaths) -> Result<(), StoreError> {
        let _guard = self.creation.lock();
        let before = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        let retire = |is_retired| {
            let _state_guard = before.state_change.lock();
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
    pub(super) fn fill_target(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.active_rebuild(id).or_else(|| self.volume(id))
    }

    /// Returns the epoch of the volume's fill, if it is being filled.
    pub fn fill_epoch(&self, id: VolumeId) -> Option<Epoch> {
        let state = self.fill_target(id)?.state.load_full();
        state.filling.then_some(state.epoch)
    }

    /// Appends needles to a volume that is being filled, provided that this leaves space for writers.
    pub async fn fill(&self, id: VolumeId, needles: Vec<NewNeedle>) -> AppendResults {
        let count = needles.len();
        let bytes: u64 = needles.iter().map(|needle| needle.length() as u64).sum();
        let has_free_space =
            self.shared.space.has_space_for(bytes.saturating_add(self.shared.config.headroom_bytes / 2));
        let submitted = match self.fill_target(id) {
            _ if !has_free_space => Err(AppendError::StorageFull),
            Some(volume) if !volume.state.load().filling => Err(AppendError::Sealed(id)),
            Some(volume) => volume.submit(needles),
            None => Err(AppendError::NoVolume(id)),
        };
        match submitted {
            Ok(results) => results.await.unwrap_or_else(|_| vec![Err(AppendError::Closing); count]),
            Err(error) => vec![Err(error); count],
        }
    }

    /// Seals a filled volume and makes it a normal replica. `incomplete` means that it may lack needles that
    /// its sources lost or could not supply. Blocks.
    ///
    /// # Errors
    /// Returns `NotFillable` if the fill was cancelled. After an I/O error the volume is still filling.
    pub fn finish_fill(&self, id: VolumeId, epoch: Epoch, incomplete: bool) -> Result<(), StoreError> {
        if let Some(new) = self.active_rebuild(id) {
            return self.finish_rebuild(&new, epoch, incomplete);
        }
        let volume = self.volume(id).ok_or(StoreError::NoVolume(id))?;
        if !volume.state.load().filling {
            // This is the old file, which was never compared with the sources.
            return Err(StoreError::NotFillable { volume: id, reason: "the copy was cancelled".to_owned() });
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
    /// After `NotCancelled` or an I/O error, the volume is still filling.
    pub fn abort_fill(&self, id: VolumeId) -> Result<(), StoreError> {
        self.abort_rebuild(id)?;
        let Some(volume) = self.volume(id) else { return self.check_not_filling(id) };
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
    fn check_not_filling(&self, id: VolumeId) -> Result<(), StoreError> {
        let Some(broken) = self.broken.read().get(&id).cloned() else { return Ok(()) };
        let path = VolumePaths::new(&self.shared.config.dir, id).state;
        let bytes = read_file(self.shared.disk.as_ref(), &path, STATE_BYTES_MAX).at(&path)?;
        match bytes.map(|bytes| State::decode(&bytes)) {
            None | Some(Ok(State { filling: false, .. })) => Ok(()),
            Some(_) => Err(StoreError::NotCancelled { volume: id, reason: broken.reason }),
        }
    }
}

/// Packs the index, after waiting for the appender to write the checkpoint.
fn pack_filled(volume: &Volume) {
    drop(volume.sealing.lock());
    housekeeping::pack(volume);
    (volume.shared.config.trim)();
}

pub(super) fn seal_filled(volume: &Arc<Volume>, epoch: Epoch) -> Result<(), StoreError> {
    let (done, sealed) = mpsc::sync_channel(1);
    if volume.queue.control(Control::Seal { epoch, done }).is_ok() {
        volume.run_inline_appender();
        return sealed.recv().unwrap_or(Err(StoreError::Closed(volume.id)));
    }
    match volume.state.load().sealed {
        Some(_) => Ok(()),
        None => Err(StoreError::Closed(volume.id)),
    }
}
