//! Deletes volumes: empty ones, and replicas that a move has replaced. No other volume is ever deleted,
//! whatever the masters say.
//!
//! The order is: stop appends, check the condition again, remove the volume from the inventory, delete the
//! data file, and delete the other files. A crash leaves either the whole volume, which reappears, or files
//! without data, which are not a volume.

use std::io::{self, IoSlice};
use std::path::PathBuf;

use hay_common::disk::read_exact_at;
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_needle::{HEADER_BYTES, Header, SUPERBLOCK_BYTES};

use super::error::{At, DeleteError, StoreError};
use super::layout::VolumePaths;
use super::rebuild::retire;
use super::rules::{Rule, is_disabled};
use super::{Store, layout, volume::Volume};

impl Store {
    /// Whether the volume exists here and has no records.
    pub fn is_empty_volume(&self, id: VolumeId) -> bool {
        self.active_rebuild(id).is_none() && self.volume(id).is_some_and(|volume| is_empty_volume(&volume))
    }

    /// Seals and deletes a volume if it has no records. Returns whether it was deleted. Blocks.
    ///
    /// # Errors
    /// After an I/O error, the volume may still exist or may reappear at the next startup.
    pub fn remove_empty_volume(&self, id: VolumeId) -> Result<bool, StoreError> {
        let Some(volume) = self.volume(id).filter(|_| self.is_empty_volume(id)) else { return Ok(false) };
        self.seal(id, volume.state.load().epoch)?;
        // Wait for the appender, which may still be truncating the file after the seal.
        drop(volume.sealing.lock());
        drop(volume);
        let _no_compaction = self.block_compaction(id);
        let _guard = self.creation.lock();
        if !self.is_empty_volume(id) {
            return Ok(false);
        }
        self.remove(id, Vec::new())?;
        tracing::info!(volume = %id, "empty volume deleted");
        Ok(true)
    }

    /// Deletes the local replica of a volume that moved off this server in `epoch`. A replica that has
    /// reached that epoch is kept, because the server has since rejoined the volume. Returns whether the
    /// replica is gone. Idempotent. Blocks.
    ///
    /// # Errors
    /// After an I/O error, the volume may still exist or may reappear at the next startup.
    pub fn release(&self, id: VolumeId, epoch: Epoch) -> Result<bool, StoreError> {
        if let Some(volume) = self.volume(id) {
            // Wait for the appender, which may still be truncating the file after a seal.
            drop(volume.sealing.lock());
        }
        let _no_compaction = self.block_compaction(id);
        let _guard = self.creation.lock();
        if self.has_reached_epoch(id, epoch) {
            return Ok(false);
        }
        if self.is_read_only() {
            // The files return at the next start, and the masters then release them again.
            self.rebuilds.write().remove(&id).iter().for_each(|rebuild| retire(rebuild));
            self.close_volume(id);
            return Ok(true);
        }
        self.discard_unresolved_rewrite(id)?;
        if let Some(active_rebuild) = self.active_rebuild(id) {
            self.discard_rebuild(&active_rebuild)?;
        }
        self.remove(id, Vec::new()).map(|()| true)
    }

    /// Whether the local replica has persisted `epoch` or a later one.
    pub fn has_reached_epoch(&self, id: VolumeId, epoch: Epoch) -> bool {
        let mut files = self.volume(id).into_iter().chain(self.active_rebuild(id));
        files.any(|volume| volume.state.load().epoch >= epoch) && !is_disabled(Rule::StaleReleaseIgnored)
    }

    /// Deletes a segment of the hot tier's read cache, including its quarantined tails. Blocks.
    pub(crate) fn discard(&self, id: VolumeId) -> Result<(), StoreError> {
        if let Some(volume) = self.volume(id) {
            drop(volume.sealing.lock());
        }
        let _guard = self.creation.lock();
        let (dir, prefix) = (&self.shared.config.dir, format!("{:08}.torn-", id.0));
        let names = self.shared.disk.read_dir(dir).at(dir)?.into_iter();
        let torn = names.filter(|name| name.to_string_lossy().starts_with(&prefix));
        self.remove(id, torn.map(|name| dir.join(name)).collect())
    }

    /// Overwrites needles in a segment of the hot tier's read cache with zeros, durably, and deletes them. A
    /// start after a crash may take the segment for corrupt, and then discards it. Blocks.
    pub(crate) fn erase(&self, id: VolumeId, names: &[(NeedleKey, Cookie)]) -> Result<(), DeleteError> {
        let Some(volume) = self.volume(id) else { return Ok(()) };
        let found_slots = volume.slots_to_delete(names)?;
        if found_slots.is_empty() {
            return Ok(());
        }
        let overwrite = || {
            for (_, _, slot) in &found_slots {
                let mut head = [0; HEADER_BYTES];
                read_exact_at(volume.data.as_ref(), &mut head, slot.offset)?;
                let (header, _) =
                    Header::decode(&head, volume.seeds, slot.offset).map_err(io::Error::other)?;
                let zeros = vec![0; header.record_len() as usize - HEADER_BYTES];
                volume.data.write_all_at(&[IoSlice::new(&zeros)], slot.offset + HEADER_BYTES as u64)?;
            }
            volume.data.sync_data()
        };
        overwrite().map_err(|source| DeleteError::Io { volume: id, source })?;
        // Without its tombstone, for example on a full disk, the needle reads as corrupt, which is a cache miss.
        let _ = self.delete(id, names.to_vec());
        Ok(())
    }

    /// Removes the volume from the inventory and deletes its files. The caller holds the `creation` lock.
    fn remove(&self, id: VolumeId, others: Vec<PathBuf>) -> Result<(), StoreError> {
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.config.dir);
        let mut inventory = layout::inventory(disk, dir)?;
        inventory.remove(&id);
        layout::write_inventory(disk, dir, &inventory)?;
        self.close_volume(id);
        self.remove_files(&VolumePaths::new(dir, id), others)?;
        self.refresh_space();
        Ok(())
    }

    /// Stops serving and reporting a volume.
    fn close_volume(&self, id: VolumeId) {
        if let Some(volume) = self.volume(id) {
            retire(&volume);
            // Wait for a running delete, which could create the journal.
            drop(volume.journal.lock());
            self.volumes.write().remove(&id);
            // Reads in progress keep the file open.
            self.replaced.lock().push(volume);
        }
        self.broken.write().remove(&id);
    }

    /// Deletes a volume's files, the data first, and then `others`.
    pub(super) fn remove_files(&self, paths: &VolumePaths, others: Vec<PathBuf>) -> Result<(), StoreError> {
        let (disk, dir) = (self.shared.disk.as_ref(), &paths.dir);
        let files = [&paths.data, &paths.checkpoint, &paths.scrub, &paths.tombstones, &paths.state];
        let files = files.into_iter().flat_map(|path| [path.clone(), path.with_added_extension("new")]);
        for path in files.chain(others) {
            if disk.file_len(&path).at(&path)?.is_some() {
                disk.remove_file(&path).at(&path)?;
                disk.sync_dir(dir).at(dir)?;
            }
        }
        Ok(())
    }
}

/// A read-only or incomplete volume may have held needles, so it never counts as empty.
fn is_empty_volume(volume: &Volume) -> bool {
    let state = volume.state.load();
    let is_healthy = state.read_only.is_none() && !state.incomplete && !state.filling;
    let content = volume.content.read();
    is_healthy && content.index.totals().is_empty() && content.end == SUPERBLOCK_BYTES as u64
}
