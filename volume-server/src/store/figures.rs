//! Statistics about a store's volumes and the memory used by their indexes.

use metrics::{Label, gauge};

use super::Store;

/// Totals over the volumes in one state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Held {
    pub volumes: u64,
    pub needles: u64,
    /// Bytes of superblocks and records.
    pub size_bytes: u64,
    /// Index memory, excluding allocator overhead.
    pub index_bytes: u64,
}

/// The statistics of a store.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Figures {
    pub writable: Held,
    pub sealed: Held,
    /// Additional memory shared by all on-disk indexes.
    pub index_shared_bytes: u64,
}

impl Store {
    /// Computes the statistics. This visits every list of every index, so call it only occasionally.
    pub fn figures(&self) -> Figures {
        let volumes: Vec<_> = self.volumes.read().values().cloned().collect();
        let index_shared_bytes = self.shared.rows.as_ref().map_or(0, |rows| rows.memory_bytes());
        let mut figures = Figures { index_shared_bytes, ..Figures::default() };
        for volume in volumes {
            let held = match volume.state.load().sealed {
                Some(_) => &mut figures.sealed,
                None => &mut figures.writable,
            };
            let content = volume.content.read();
            held.volumes += 1;
            held.needles += content.index.totals().len() as u64;
            held.size_bytes += content.end;
            held.index_bytes += content.index.memory_bytes() as u64;
        }
        figures
    }

    /// Publishes the statistics as gauges.
    pub(crate) fn tell_figures(&self) {
        let Figures { writable, sealed, index_shared_bytes } = self.figures();
        let own = &self.shared.config.gauge_labels;
        gauge!("hay_index_shared_bytes", own.clone()).set(index_shared_bytes as f64);
        for (state, held) in [("writable", writable), ("sealed", sealed)] {
            let labels = [own.as_slice(), &[Label::new("state", state)]].concat();
            gauge!("hay_volumes", labels.clone()).set(held.volumes as f64);
            gauge!("hay_volume_needles", labels.clone()).set(held.needles as f64);
            gauge!("hay_volume_size_bytes", labels.clone()).set(held.size_bytes as f64);
            gauge!("hay_volume_index_bytes", labels.clone()).set(held.index_bytes as f64);
        }
    }
}
