//! Deletes an empty volume: one that never stored a needle, or that compaction has emptied. No other volume
//! is ever deleted, whatever the masters say.
//!
//! The order is: seal the volume to stop appends, check again that it is empty, remove it from the inventory,
//! delete the data file, and delete the other files. A crash leaves either the whole volume, which reappears
//! and is still empty, or only a state file, which is not a volume.

use hay_common::ids::VolumeId;
use hay_needle::SUPERBLOCK_BYTES;

use super::error::{At, StoreError};
use super::rebuild::retire;
use super::{Store, layout, volume::Volume};

impl Store {
    /// Whether the volume exists here and has no records.
    pub fn is_blank(&self, id: VolumeId) -> bool {
        self.rebuilt(id).is_none() && self.volume(id).is_some_and(|volume| is_blank(&volume))
    }

    /// Seals and deletes a volume if it has no records. Returns whether it was deleted. Blocks.
    ///
    /// # Errors
    /// After an I/O error, the volume may still exist or may reappear at the next startup.
    pub fn remove_blank(&self, id: VolumeId) -> Result<bool, StoreError> {
        let Some(volume) = self.volume(id).filter(|_| self.is_blank(id)) else { return Ok(false) };
        self.seal(id, volume.state.load().epoch)?;
        // Wait for the appender, which may still be truncating the file after the seal.
        drop(volume.sealing.lock());
        let _none_under_way = self.no_compaction_of(id);
        let _one_at_a_time = self.creation.lock();
        if !self.is_blank(id) {
            return Ok(false);
        }
        let (disk, dir) = (self.shared.disk.as_ref(), &self.shared.config.dir);
        let mut inventory = layout::inventory(disk, dir)?;
        inventory.remove(&id);
        layout::write_inventory(disk, dir, &inventory)?;
        retire(&volume);
        self.volumes.write().remove(&id);
        volume.forget_rows();
        let paths = &volume.paths;
        for path in [&paths.data, &paths.checkpoint, &paths.scrub, &paths.state] {
            if disk.file_len(path).at(path)?.is_some() {
                disk.remove_file(path).at(path)?;
                disk.sync_dir(dir).at(dir)?;
            }
        }
        tracing::info!(volume = %id, "a volume in which nothing was ever stored is deleted");
        Ok(true)
    }
}

/// A read-only or incomplete volume may have held needles, so it never counts as empty.
fn is_blank(volume: &Volume) -> bool {
    let state = volume.state.load();
    let is_well = state.read_only.is_none() && !state.incomplete && !state.filling;
    let content = volume.content.read();
    is_well && content.index.totals().is_empty() && content.end == SUPERBLOCK_BYTES as u64
}
