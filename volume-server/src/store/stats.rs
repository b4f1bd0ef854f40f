//! Statistics about a store's volumes, the memory used by their indexes, and how full and fast its disk is.

use std::sync::atomic::Ordering;

use hay_common::disk::SyncTimes;
use hay_common::space::{describe_full, is_garbage_urgent};
use metrics::{Label, gauge};

use super::{Store, VolumeInfo};

/// Totals over the volumes in one state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct VolumeTotals {
    pub volumes: u64,
    pub needles: u64,
    /// Bytes of superblocks and records.
    pub size_bytes: u64,
    /// Index memory, excluding allocator overhead.
    pub index_bytes: u64,
}

/// The statistics of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct StoreStats {
    pub writable: VolumeTotals,
    pub sealed: VolumeTotals,
    /// Additional memory shared by all on-disk indexes.
    pub index_shared_bytes: u64,
}

impl Store {
    /// The calls of [`Store::append`] since the start. Fills do not count.
    pub(crate) fn appends(&self) -> u64 {
        self.shared.appends.load(Ordering::Relaxed)
    }

    /// Whether less free space is left above the reserve than a new volume normally needs.
    pub fn is_nearly_full(&self) -> bool {
        !self.shared.space.has_space_for(self.shared.config.headroom_bytes)
    }

    /// Whether the garbage in `infos`, which lists all volumes, is needed as free space now.
    pub fn is_garbage_urgent(&self, infos: &[VolumeInfo]) -> bool {
        let garbage_bytes = infos.iter().map(|info| info.garbage_bytes).sum();
        is_garbage_urgent(
            garbage_bytes,
            self.shared.space.free_above_reserve(),
            self.shared.config.headroom_bytes,
        )
    }

    /// Tells a writer why the disk accepts no more data.
    pub fn describe_full(&self) -> String {
        if let Err(error) = self.check_writable() {
            return error.to_string();
        }
        describe_full("a volume server", self.space().free, self.shared.config.reserve_bytes)
    }

    /// Computes the statistics. This visits every list of every index, so call it only occasionally.
    pub fn stats(&self) -> StoreStats {
        let volumes: Vec<_> = self.volumes.read().values().cloned().collect();
        let index_shared_bytes = self.shared.index_db.as_ref().map_or(0, |index_db| index_db.memory_bytes());
        let mut stats = StoreStats { index_shared_bytes, ..StoreStats::default() };
        for volume in volumes {
            let totals = match volume.state.load().sealed {
                Some(_) => &mut stats.sealed,
                None => &mut stats.writable,
            };
            let content = volume.content.read();
            totals.volumes += 1;
            totals.needles += content.index.totals().len() as u64;
            totals.size_bytes += content.end;
            totals.index_bytes += content.index.memory_bytes() as u64;
        }
        stats
    }

    pub(crate) fn sync_times(&self) -> SyncTimes {
        self.shared.syncs.times()
    }

    /// Times a sync, if the disk is idle or seems slow. Blocks.
    pub(crate) fn probe_disk(&self) {
        let shared = &self.shared;
        if shared.disk.simulated_latency().is_none() && !self.is_read_only() && shared.syncs.needs_probe() {
            shared.syncs.probe(shared.disk.as_ref(), &shared.config.dir);
        }
    }

    /// Publishes the disk's sync times and free space as gauges. Never waits for the disk.
    pub(crate) fn publish_disk_gauges(&self) {
        let labels =
            [self.shared.config.gauge_labels.as_slice(), &[Label::new("role", "volume-server")]].concat();
        self.sync_times().publish(&labels);
        gauge!("hay_disk_free_bytes", labels).set(self.shared.space.free_above_reserve() as f64);
    }

    /// Publishes the statistics as gauges.
    pub(crate) fn publish_stats(&self) {
        let StoreStats { writable, sealed, index_shared_bytes } = self.stats();
        let store_labels = &self.shared.config.gauge_labels;
        gauge!("hay_index_shared_bytes", store_labels.clone()).set(index_shared_bytes as f64);
        for (state, totals) in [("writable", writable), ("sealed", sealed)] {
            let labels = [store_labels.as_slice(), &[Label::new("state", state)]].concat();
            gauge!("hay_volumes", labels.clone()).set(totals.volumes as f64);
            gauge!("hay_volume_needles", labels.clone()).set(totals.needles as f64);
            gauge!("hay_volume_size_bytes", labels.clone()).set(totals.size_bytes as f64);
            gauge!("hay_volume_index_bytes", labels.clone()).set(totals.index_bytes as f64);
        }
    }
}
