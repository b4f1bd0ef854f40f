//! Rebuilds: replacing an unwritable or corrupt volume file with a new one written beside it.
//!
//! The old file stays unchanged and serves reads and copying until the new one holds all its readable
//! needles. The order is: the new state with the *filling* mark, the new data file, the needles, the seal,
//! and the new state without the mark. That is the commit point: a restart deletes the new files before it
//! and finishes the switch after it. Then the data file is renamed, the directory is synced, and the
//! checkpoint and state follow. Each step is idempotent.
//!
//! If the new file may be missing needles, the old one is kept under another name for manual recovery.
//!
//! The disk holds both files until the end. A rebuild therefore starts only if there is space for all of it.
//! One that runs out of space is abandoned, because its files would only block other writes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::disk::Disk;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_needle::{SUPERBLOCK_BYTES, State};

use super::appender;
use super::error::{At, StoreError};
use super::fill::seal_filled;
use super::layout::{self, VolumePaths, read_file};
use super::queue::Control;
use super::recover::{self, Opened};
use super::rules::{Rule, is_broken};
use super::{Store, volume::Volume};

impl Store {
    /// Returns the new volume of a rebuild in progress.
    pub(super) fn rebuilt(&self, id: VolumeId) -> Option<Arc<Volume>> {
        self.rebuilds.read().get(&id).cloned()
    }

    /// Creates the new files, or resumes with those of an earlier attempt.
    pub(super) fn begin_rebuild(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: SizeClass,
        members: &[NodeId],
        size_bytes: u64,
    ) -> Result<(), StoreError> {
        let _one_at_a_time = self.creation.lock();
        if let Some(reason) = self.unsettled.read().get(&id) {
            // Those files may be all that is left of an earlier rebuild.
            let reason = format!(
                "files of a copy that was written anew are in the way, which this server could not use: {reason}"
            );
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        let paths = VolumePaths::anew(&self.shared.config.dir, id);
        if let Some(begun) = self.rebuilt(id) {
            // Resume a finished rebuild that only needs the switch, or a healthy unfinished one. A cancelled
            // one may have left files to delete.
            let state = begun.state.load_full();
            let is_sound = begun.class == class && state.read_only.is_none();
            if !begun.retired.load(Ordering::Acquire) && (!state.filling || is_sound) {
                if state.filling {
                    self.needs_room(id, size_bytes, begun.content.read().end)?;
                }
                let told = begun.change_state(|state| {
                    state.epoch = state.epoch.max(epoch);
                    state.members = members.to_vec();
                });
                return told.at(&paths.state);
            }
            self.forget_rebuild(&begun)?;
        }
        self.needs_room(id, size_bytes, 0)?;
        discard(self.shared.disk.as_ref(), &paths)?;
        self.write_first(&paths, id, epoch, class, members, true)?;
        match recover::open_at(&self.shared, id, paths.clone())? {
            Opened::Volume(volume) => {
                appender::start(volume.clone()).at(&paths.data)?;
                self.rebuilds.write().insert(id, volume);
                Ok(())
            }
            Opened::Broken(broken) => Err(StoreError::Unusable { path: paths.data, reason: broken.reason }),
        }
    }

    /// Seals the new file and replaces the old one with it.
    pub(super) fn finish_rebuild(
        &self,
        new: &Arc<Volume>,
        epoch: Epoch,
        incomplete: bool,
    ) -> Result<(), StoreError> {
        let id = new.id;
        seal_filled(new, epoch)?;
        // Wait for the appender, which may still be truncating the file and writing its checkpoint.
        drop(new.sealing.lock());
        let done = new.change_state(|state| {
            // After a failed sync the new file's contents are unknown, so it must not replace the old one.
            if state.read_only.is_none() {
                state.filling = false;
                state.incomplete = incomplete;
            }
        });
        done.at(&new.paths.state)?;
        let state = new.state.load_full();
        if state.filling {
            let reason = state.read_only.clone().unwrap_or_default();
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        let _one_at_a_time = self.creation.lock();
        if self.rebuilt(id).is_none_or(|known| !Arc::ptr_eq(&known, new)) {
            return Err(StoreError::NotFillable {
                volume: id,
                reason: "it was given up meanwhile".to_owned(),
            });
        }
        let old = self.volume(id);
        if let Some(old) = &old {
            retire(old);
        }
        take_place(self.shared.disk.as_ref(), &self.shared.config.dir, &state)?;
        match recover::open(&self.shared, id)? {
            Opened::Volume(volume) => {
                // The read count runs from server startup, across files.
                let reads = old.as_ref().map_or(0, |old| old.reads.load(Ordering::Relaxed));
                volume.reads.store(reads, Ordering::Relaxed);
                volume.queue.close();
                self.volumes.write().insert(id, volume);
                self.replaced.lock().extend(old);
                self.rebuilds.write().remove(&id);
                self.broken.write().remove(&id);
                Ok(())
            }
            Opened::Broken(broken) => Err(StoreError::NotFillable { volume: id, reason: broken.reason }),
        }
    }

    /// Cancels an unfinished rebuild, leaving the old file unchanged. Idempotent. Blocks.
    ///
    /// # Errors
    /// After an I/O error, the new files may still exist.
    pub fn abort_rebuild(&self, id: VolumeId) -> Result<(), StoreError> {
        let _one_at_a_time = self.creation.lock();
        match self.rebuilt(id).filter(|begun| begun.state.load().filling) {
            Some(begun) => self.forget_rebuild(&begun),
            None => Ok(()),
        }
    }

    pub(super) fn forget_rebuild(&self, begun: &Volume) -> Result<(), StoreError> {
        retire(begun);
        discard(self.shared.disk.as_ref(), &begun.paths)?;
        self.rebuilds.write().remove(&begun.id);
        begun.forget_rows();
        Ok(())
    }
}

/// Stops all work on a volume's files, so that another volume object can take them over.
pub(super) fn retire(volume: &Volume) {
    let (done, closed) = mpsc::sync_channel(1);
    if volume.queue.control(Control::Close { done }).is_ok() {
        volume.take_turn();
        // The appender has exited, whether or not it replied.
        let _ = closed.recv();
    }
    volume.zero.stop();
    drop(volume.checkpointing.lock());
    let _no_change_is_under_way = volume.state_change.lock();
    volume.retired.store(true, Ordering::Release);
}

/// Finishes or discards the rewrites that an earlier process left. If that fails, or the right action is
/// unknown, the volume's files stay as they are and the reason is returned. Other volumes are unaffected.
pub(super) fn settle(disk: &dyn Disk, dir: &Path) -> Result<BTreeMap<VolumeId, String>, StoreError> {
    let settled = layout::anew(disk, dir)?.into_iter().filter_map(|id| {
        let reason = settle_one(disk, dir, id).err()?.in_words();
        tracing::error!(volume = %id, reason, "what was written anew of a volume can't be used, and stays as it is");
        Some((id, reason))
    });
    Ok(settled.collect())
}

fn settle_one(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<(), StoreError> {
    match ready(disk, dir, id)? {
        Some(state) => take_place(disk, dir, &state),
        None if is_orphan(disk, dir, id)? => Err(StoreError::Unusable {
            path: VolumePaths::anew(dir, id).data,
            reason: "it was being copied when its server died, and the file that it was to replace is gone: it may be all that is \
                     left. Restore that file, or move this one away"
                .to_owned(),
        }),
        None => discard(disk, &VolumePaths::anew(dir, id)),
    }
}

/// Whether the `.anew` data file holds records and the old data file is gone.
pub(super) fn is_orphan(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<bool, StoreError> {
    let len = |path: &Path| disk.file_len(path).at(path);
    let held = len(&VolumePaths::anew(dir, id).data)?.is_some_and(|len| len > SUPERBLOCK_BYTES as u64);
    Ok(held && len(&VolumePaths::new(dir, id).data)?.is_none())
}

/// Returns the state of a rewrite that is finished and only needs the switch.
pub(super) fn ready(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<Option<State>, StoreError> {
    let path = VolumePaths::anew(dir, id).state;
    let Some(bytes) = read_file(disk, &path, recover::STATE_BYTES_MAX).at(&path)? else { return Ok(None) };
    let unusable = |reason: String| StoreError::Unusable { path: path.clone(), reason };
    let state = State::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
    match state.volume == id {
        true => Ok((!state.filling || is_broken(Rule::WholeCopySurvives)).then_some(state)),
        false => Err(unusable(format!("it is volume {}'s", state.volume))),
    }
}

/// Renames the new files into place. Skips those that an earlier attempt already moved.
pub(super) fn take_place(disk: &dyn Disk, dir: &Path, state: &State) -> Result<(), StoreError> {
    let (new, own) = (VolumePaths::anew(dir, state.volume), VolumePaths::new(dir, state.volume));
    let move_over = |from: &Path, to: &Path| match disk.file_len(from).at(from)? {
        Some(_) => disk.rename(from, to).at(from).map(|()| true),
        None => Ok(false),
    };
    // The old file may hold needles that the new one lacks, unless a compaction compared the two.
    let keeps = state.incomplete && !state.compacted;
    if keeps && disk.file_len(&new.data).at(&new.data)?.is_some() {
        let kept = own.replaced(state.incarnation);
        if move_over(&own.data, &kept)? {
            tracing::warn!(
                volume = %state.volume, kept_in = %kept.display(),
                "a copy was written anew, and may lack needles; the old file is kept"
            );
        }
        // Sync this rename first. After a power failure the next one could survive alone and overwrite the
        // old file.
        disk.sync_dir(dir).at(dir)?;
    }
    let is_moved = move_over(&new.data, &own.data)?;
    disk.sync_dir(dir).at(dir)?;
    // These refer to offsets in the old file. An empty new file has no checkpoint to replace the old one.
    let mut stale = vec![&own.tombstones];
    if is_moved && disk.file_len(&new.checkpoint).at(&new.checkpoint)?.is_none() {
        stale.push(&own.checkpoint);
    }
    for path in stale {
        if disk.file_len(path).at(path)?.is_some() {
            disk.remove_file(path).at(path)?;
        }
    }
    move_over(&new.checkpoint, &own.checkpoint)?;
    move_over(&new.state, &own.state)?;
    disk.sync_dir(dir).at(dir)?;
    discard(disk, &new)
}

/// Deletes a volume's files, the state first: a state that marks the copy as finished must not outlive its
/// data.
pub(super) fn discard(disk: &dyn Disk, paths: &VolumePaths) -> Result<(), StoreError> {
    for path in paths.all() {
        if disk.file_len(&path).at(&path)?.is_some() {
            disk.remove_file(&path).at(&path)?;
            disk.sync_dir(&paths.dir).at(&paths.dir)?;
        }
    }
    Ok(())
}
