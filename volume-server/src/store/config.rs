//! The configuration of a store.

use std::path::PathBuf;
use std::time::Duration;

use hay_common::ids::ClusterId;
use hay_common::limits::{
    COMPACT_GARBAGE_PERCENT, FREE_SPACE_RESERVE_BYTES, PREALLOCATE_BYTES, VOLUME_BYTES_MAX,
    VOLUME_HEADROOM_BYTES,
};
use hay_common::model::Durability;
use hay_common::resources::MemoryLimit;

use crate::limits::{CHECKPOINT_EVERY_BYTES, INDEX_CACHE_BYTES, MAINTENANCE_BYTES_PER_S, SCRUB_EVERY};

/// Where a server keeps its needle index.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IndexMode {
    /// In memory, at 7 to 10 bytes per needle.
    #[default]
    Memory,
    /// On disk, in LevelDB. Like `RocksDb`, with a smaller footprint.
    LevelDb,
    /// On disk, in RocksDB, for servers with little memory. A lookup costs one more read.
    RocksDb,
}

/// The location and settings of a store.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// The data directory, used only by this server.
    pub dir: PathBuf,
    pub cluster: ClusterId,
    /// Whether an append is synced before it is acknowledged.
    pub durability: Durability,
    /// How far volumes of the small size class are zeroed ahead of their end.
    pub zero_ahead_bytes: u64,
    /// Minimum growth of a volume between two checkpoints.
    pub checkpoint_every_bytes: u64,
    pub volume_bytes_max: u64,
    /// Ignored on a simulated disk, where the index is always in memory.
    pub needle_index: IndexMode,
    /// The block cache size of an on-disk index.
    pub index_cache_bytes: usize,
    /// Scales the memory budgets for appends and reads.
    pub memory: MemoryLimit,
    /// Appends are rejected when free space falls below this.
    pub reserve_bytes: u64,
    /// Free space above the reserve that a new volume needs. Copying a replica to this server starts only if
    /// it leaves this much for writers, and stops when half of it is left.
    pub headroom_bytes: u64,
    /// Called after an index shrinks, so that the allocator can return memory to the operating system.
    pub trim: fn(),
    /// A sealed volume is compacted when this percentage of its file is garbage.
    pub compact_garbage_percent: u64,
    /// The interval between scrubs of a volume. Zero scrubs only on request.
    pub scrub_every: Duration,
    /// The disk rate limit of compaction and scrubbing. With 0 there is no limit, but they still pause
    /// between steps.
    pub maintenance_bytes_per_s: u64,
    /// Labels that distinguish the gauges of several stores in one process.
    pub gauge_labels: Vec<metrics::Label>,
}

impl StoreConfig {
    /// Creates a configuration with default settings.
    pub fn new(dir: impl Into<PathBuf>, cluster: ClusterId) -> Self {
        Self {
            dir: dir.into(),
            cluster,
            durability: Durability::Sync,
            zero_ahead_bytes: PREALLOCATE_BYTES,
            checkpoint_every_bytes: CHECKPOINT_EVERY_BYTES,
            volume_bytes_max: VOLUME_BYTES_MAX,
            needle_index: IndexMode::default(),
            index_cache_bytes: INDEX_CACHE_BYTES,
            memory: MemoryLimit::default(),
            reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            headroom_bytes: VOLUME_HEADROOM_BYTES,
            gauge_labels: Vec::new(),
            trim: || (),
            compact_garbage_percent: COMPACT_GARBAGE_PERCENT,
            scrub_every: SCRUB_EVERY,
            maintenance_bytes_per_s: MAINTENANCE_BYTES_PER_S,
        }
    }
}
