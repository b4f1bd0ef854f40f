//! Rebuilds: replacing an unwritable or corrupt volume file with a new one written beside it.
//!
//! The old file stays unchanged and serves reads and copying until the new one holds all its readable
//! needles. The order is: write the new state file with the filling mark, create the new data file, copy the
//! needles, seal, and clear the mark. That is the commit point: a restart deletes the new files before it and
//! finishes the switch after it. Then the data file is renamed, the directory is synced, and the checkpoint
//! and state follow. Each step is idempotent.
//!
//! If the new file may be missing needles, the old one is kept under another name for manual recovery.
//!
//! The disk holds both files until the end. A rebuild therefore starts only if there is space for all of it.
//! One that runs out of space is abandoned, because its files would only block other writes.
//!
//! An `.anew.state` is unusable if its incarnation differs from `.anew.vol`'s, or equals `.state`'s, as after a
//! misdirected write.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};

use hay_common::disk::{Disk, OpenMode, read_exact_at};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_needle::{SUPERBLOCK_BYTES, State, Superblock};

use super::appender;
use super::error::{At, StoreError};
use super::fill::seal_filled;
use super::layout::{self, STATE_BYTES_MAX, VolumePaths, read_file};
use super::queue::Control;
use super::recover::{self, Opened};
use super::rules::{Rule, is_disabled};
use super::{Store, volume::Volume};

impl Store {
    /// Returns the new volume of a rebuild in progress.
    pub(super) fn active_rebuild(&self, id: VolumeId) -> Option<Arc<Volume>> {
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
        let _guard = self.creation.lock();
        if self.volume(id).is_some_and(|old| is_intact(&old)) {
            self.discard_unresolved_rewrite(id)?;
        }
        if let Some(reason) = self.unresolved_rewrites.read().get(&id) {
            // Those files may be all that is left of an earlier rebuild.
            let reason = format!("unusable files remain from an earlier rewrite: {reason}");
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        let paths = VolumePaths::rewrite(&self.shared.config.dir, id);
        if let Some(rebuild) = self.active_rebuild(id) {
            // Resume a finished rebuild that only needs the switch, or a healthy unfinished one. A cancelled
            // one may have left files to delete.
            let state = rebuild.state.load_full();
            let is_healthy = rebuild.class == class && state.read_only.is_none();
            if !rebuild.retired.load(Ordering::Acquire) && (!state.filling || is_healthy) {
                if state.filling {
                    self.check_space_for_fill(id, size_bytes, rebuild.content.read().end)?;
                }
                let updated = rebuild.change_state(|state| {
                    state.epoch = state.epoch.max(epoch);
                    state.members = members.to_vec();
                });
                return updated.at(&paths.state);
            }
            self.discard_rebuild(&rebuild)?;
        }
        self.check_space_for_fill(id, size_bytes, 0)?;
        discard(self.shared.disk.as_ref(), &paths)?;
        self.write_initial_files(&paths, id, epoch, class, members, true)?;
        match recover::open_at(&self.shared, id, paths.clone())? {
            Opened::Volume(volume) => {
                appender::start(volume.clone()).at(&paths.data)?;
                self.rebuilds.write().insert(id, volume);
                Ok(())
            }
            Opened::Broken(broken) => Err(StoreError::Unusable { path: paths.data, reason: broken.reason }),
        }
    }

    /// Deletes the files of the volume's unresolved rewrite, if any. The caller holds the `creation` lock.
    pub(super) fn discard_unresolved_rewrite(&self, id: VolumeId) -> Result<(), StoreError> {
        if self.unresolved_rewrites.read().contains_key(&id) {
            discard(self.shared.disk.as_ref(), &VolumePaths::rewrite(&self.shared.config.dir, id))?;
            self.unresolved_rewrites.write().remove(&id);
        }
        Ok(())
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
        let _guard = self.creation.lock();
        if self.active_rebuild(id).is_none_or(|known| !Arc::ptr_eq(&known, new)) {
            return Err(StoreError::NotFillable { volume: id, reason: "the copy was cancelled".to_owned() });
        }
        let old = self.volume(id);
        if let Some(old) = &old {
            retire(old);
        }
        rename_into_place(self.shared.disk.as_ref(), &self.shared.config.dir, &state)?;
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
        let _guard = self.creation.lock();
        match self.active_rebuild(id).filter(|rebuild| rebuild.state.load().filling) {
            Some(rebuild) => self.discard_rebuild(&rebuild),
            None => Ok(()),
        }
    }

    pub(super) fn discard_rebuild(&self, rebuild: &Volume) -> Result<(), StoreError> {
        retire(rebuild);
        discard(self.shared.disk.as_ref(), &rebuild.paths)?;
        self.rebuilds.write().remove(&rebuild.id);
        rebuild.delete_index_rows();
        Ok(())
    }
}

/// Whether a file is in place and has every needle, so that an unresolved rewrite of it adds nothing.
fn is_intact(volume: &Volume) -> bool {
    let state = volume.state.load();
    state.read_only.is_none() && !state.incomplete && !volume.is_damaged()
}

/// Stops all work on a volume's files, so that another volume object can take them over.
pub(super) fn retire(volume: &Volume) {
    let (done, closed) = mpsc::sync_channel(1);
    if volume.queue.control(Control::Close { done }).is_ok() {
        volume.run_inline_appender();
        // The appender has exited, whether or not it replied.
        let _ = closed.recv();
    }
    volume.preallocator.stop();
    drop(volume.checkpointing.lock());
    let _state_guard = volume.state_change.lock();
    volume.retired.store(true, Ordering::Release);
}

/// Finishes or discards the rewrites that an earlier process left. If that fails, or the right action is
/// unknown, the volume's files stay as they are and the reason is returned. Other volumes are unaffected.
pub(super) fn resolve_rewrites(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<BTreeMap<VolumeId, String>, StoreError> {
    let unresolved = layout::rewrites(disk, dir)?.into_iter().filter_map(|id| {
        let reason = resolve_rewrite(disk, dir, id).err()?.full_message();
        tracing::error!(volume = %id, reason, "rewritten volume is unusable; its files are kept");
        Some((id, reason))
    });
    Ok(unresolved.collect())
}

fn resolve_rewrite(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<(), StoreError> {
    // Read twice, because the disk may return wrong bytes only once.
    match finished_rewrite_state(disk, dir, id).or_else(|_| finished_rewrite_state(disk, dir, id))? {
        Some(state) => rename_into_place(disk, dir, &state),
        None if is_only_remaining_copy(disk, dir, id)? => Err(StoreError::Unusable {
            path: VolumePaths::rewrite(dir, id).data,
            reason: "this rewrite was interrupted and the original file is missing, so it may be the only remaining data of the volume; restore the original, or move this file elsewhere"
                .to_owned(),
        }),
        None => discard(disk, &VolumePaths::rewrite(dir, id)),
    }
}

/// Whether the rewrite's data file (`.anew.vol`) holds records and the old data file is gone.
pub(super) fn is_only_remaining_copy(disk: &dyn Disk, dir: &Path, id: VolumeId) -> Result<bool, StoreError> {
    let len = |path: &Path| disk.file_len(path).at(path);
    let has_records =
        len(&VolumePaths::rewrite(dir, id).data)?.is_some_and(|len| len > SUPERBLOCK_BYTES as u64);
    Ok(has_records && len(&VolumePaths::new(dir, id).data)?.is_none())
}

/// Returns the state of a rewrite that is finished and only needs the switch.
pub(super) fn finished_rewrite_state(
    disk: &dyn Disk,
    dir: &Path,
    id: VolumeId,
) -> Result<Option<State>, StoreError> {
    let path = VolumePaths::rewrite(dir, id).state;
    let Some(bytes) = read_file(disk, &path, STATE_BYTES_MAX).at(&path)? else { return Ok(None) };
    let unusable = |reason: String| StoreError::Unusable { path: path.clone(), reason };
    let state = State::decode(&bytes).map_err(|error| unusable(error.to_string()))?;
    match state.volume == id {
        true if is_foreign_state(disk, dir, &state) => {
            Err(unusable("the file belongs to another incarnation of the volume".to_owned()))
        }
        true => Ok((!state.filling || is_disabled(Rule::CompleteCopySurvives)).then_some(state)),
        false => Err(unusable(format!("the file belongs to volume {}", state.volume))),
    }
}

/// Whether the other files show that `state` is not the rewrite's own. A misdirected read or write can
/// supply the old file's state, which would pass for a finished rewrite. The new data file may not exist yet,
/// or any longer.
fn is_foreign_state(disk: &dyn Disk, dir: &Path, state: &State) -> bool {
    let new_superblock = || {
        let file = disk.open(&VolumePaths::rewrite(dir, state.volume).data, OpenMode::Read).ok()?;
        let mut bytes = vec![0; SUPERBLOCK_BYTES];
        read_exact_at(file.as_ref(), &mut bytes, 0).ok()?;
        Superblock::decode(&bytes).ok()
    };
    let old_state = || {
        let path = VolumePaths::new(dir, state.volume).state;
        State::decode(&read_file(disk, &path, STATE_BYTES_MAX).ok()??).ok()
    };
    new_superblock().is_some_and(|superblock| !recover::belongs_to(state, &superblock))
        || old_state().is_some_and(|old| old.incarnation == state.incarnation)
}

/// Renames the new files into place. Skips those that an earlier attempt already moved.
pub(super) fn rename_into_place(disk: &dyn Disk, dir: &Path, state: &State) -> Result<(), StoreError> {
    let (new, current) = (VolumePaths::rewrite(dir, state.volume), VolumePaths::new(dir, state.volume));
    let rename_if_exists = |from: &Path, to: &Path| match disk.file_len(from).at(from)? {
        Some(_) => disk.rename(from, to).at(from).map(|()| true),
        None => Ok(false),
    };
    // The old file may hold needles that the new one lacks, unless a compaction compared the two.
    let keeps_old_file = state.incomplete && !state.compacted;
    if keeps_old_file && disk.file_len(&new.data).at(&new.data)?.is_some() {
        let kept_path = current.replaced(state.incarnation);
        if rename_if_exists(&current.data, &kept_path)? {
            tracing::warn!(
                volume = %state.volume, file = %kept_path.display(),
                "rebuilt volume may be missing needles; old file kept"
            );
        }
        // Sync this rename first. After a power failure the next one could survive alone and overwrite the
        // old file.
        disk.sync_dir(dir).at(dir)?;
    }
    let is_moved = rename_if_exists(&new.data, &current.data)?;
    disk.sync_dir(dir).at(dir)?;
    // These refer to offsets in the old file. An empty new file has no checkpoint to replace the old one.
    let mut stale = vec![&current.tombstones];
    if is_moved && disk.file_len(&new.checkpoint).at(&new.checkpoint)?.is_none() {
        stale.push(&current.checkpoint);
    }
    for path in stale {
        if disk.file_len(path).at(path)?.is_some() {
            disk.remove_file(path).at(path)?;
        }
    }
    rename_if_exists(&new.checkpoint, &current.checkpoint)?;
    rename_if_exists(&new.state, &current.state)?;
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
