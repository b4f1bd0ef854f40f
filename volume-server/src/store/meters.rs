//! The store's metrics.

use metrics::{Counter, Histogram, counter, histogram};

/// Metric handles, looked up once so that an append does not search the registry.
pub(crate) struct StoreMetrics {
    pub appends: Counter,
    pub append_bytes: Counter,
    pub appends_refused: Counter,
    pub syncs: Counter,
    pub sync_seconds: Histogram,
    pub appends_per_sync: Histogram,
    pub bytes_per_sync: Histogram,
    pub reads: Counter,
    pub read_bytes: Counter,
    pub reads_cached: Counter,
    /// Uncached reads only. Reading the clock twice would add a tenth to the time of a cached read.
    pub read_seconds: Histogram,
    pub corrupt: Counter,
    pub damaged_garbage: Counter,
    pub scrubbed_bytes: Counter,
    pub scrubs: Counter,
    pub torn_tails: Counter,
    pub failed_volumes: Counter,
    pub zeroed_bytes: Counter,
    pub checkpoints: Counter,
    pub compaction_bytes: Counter,
    pub compaction_freed_bytes: Counter,
}

impl StoreMetrics {
    pub fn new() -> Self {
        Self {
            appends: counter!("hay_volume_appends_total"),
            append_bytes: counter!("hay_volume_append_bytes_total"),
            appends_refused: counter!("hay_volume_appends_refused_total"),
            syncs: counter!("hay_volume_syncs_total"),
            sync_seconds: histogram!("hay_volume_sync_seconds"),
            appends_per_sync: histogram!("hay_volume_appends_per_sync"),
            bytes_per_sync: histogram!("hay_volume_bytes_per_sync"),
            reads: counter!("hay_volume_reads_total"),
            read_bytes: counter!("hay_volume_read_bytes_total"),
            reads_cached: counter!("hay_volume_reads_cached_total"),
            read_seconds: histogram!("hay_volume_read_seconds"),
            corrupt: counter!("hay_volume_corrupt_total"),
            damaged_garbage: counter!("hay_volume_damaged_garbage_total"),
            scrubbed_bytes: counter!("hay_volume_scrubbed_bytes_total"),
            scrubs: counter!("hay_volume_scrubs_total"),
            torn_tails: counter!("hay_volume_torn_tails_total"),
            failed_volumes: counter!("hay_volume_failed_total"),
            zeroed_bytes: counter!("hay_volume_zeroed_bytes_total"),
            checkpoints: counter!("hay_volume_checkpoints_total"),
            compaction_bytes: counter!("hay_volume_compaction_bytes_total"),
            compaction_freed_bytes: counter!("hay_volume_compaction_freed_bytes_total"),
        }
    }
}
