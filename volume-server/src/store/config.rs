//! What a store is told.

use std::path::PathBuf;
use std::time::Duration;

use hay_common::ids::ClusterId;
use hay_common::limits::{
    COMPACT_GARBAGE_PERCENT, FREE_SPACE_RESERVE_BYTES, VOLUME_BYTES_MAX, ZERO_AHEAD_BYTES,
};
use hay_common::model::Durability;

use crate::limits::{CHECKPOINT_EVERY_BYTES, CHORE_BYTES_PER_S, INDEX_CACHE_BYTES, SCRUB_EVERY};

/// Where a server has its index of needles.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum IndexMode {
    /// In memory, 7 to 10 bytes a needle.
    #[default]
    Memory,
    /// On disk, in LevelDB: likewise, and smaller in every respect.
    LevelDb,
    /// On disk, in RocksDB: for servers with little memory. A needle is found by one more read.
    RocksDb,
}

/// Where the volumes are and how they are kept.
#[derive(Debug, Clone)]
pub struct StoreConfig {
    /// The directory, this server's alone.
    pub dir: PathBuf,
    /// Whose volumes these are.
    pub cluster: ClusterId,
    /// What acknowledged means.
    pub durability: Durability,
    /// Bytes zeroed ahead in volumes of small contents.
    pub zero_ahead_bytes: u64,
    /// Bytes of tail between two checkpoints of a volume.
    pub checkpoint_every_bytes: u64,
    /// No volume grows beyond this.
    pub volume_bytes_max: u64,
    /// Where the index of needles is. On a simulated disk it is in memory in any case.
    pub needle_index: IndexMode,
    /// Bytes of memory for blocks of one that is on disk.
    pub index_cache_bytes: usize,
    /// Appends are refused below this much free space.
    pub reserve_bytes: u64,
    /// Called where an index has become smaller, so that the allocator may give back what it keeps for reuse.
    pub trim: fn(),
    /// A sealed volume is compacted when so much of its file is garbage, in percent.
    pub compact_garbage_percent: u64,
    /// Every byte of a volume is read once in this time, to see whether it is still whole; zero: only when somebody asks.
    pub scrub_every: Duration,
    /// Bytes that background work moves in a second at most; 0: as many as it can beside others.
    pub chore_bytes_per_s: u64,
}

impl StoreConfig {
    /// The defaults.
    pub fn new(dir: impl Into<PathBuf>, cluster: ClusterId) -> Self {
        Self {
            dir: dir.into(),
            cluster,
            durability: Durability::Sync,
            zero_ahead_bytes: ZERO_AHEAD_BYTES,
            checkpoint_every_bytes: CHECKPOINT_EVERY_BYTES,
            volume_bytes_max: VOLUME_BYTES_MAX,
            needle_index: IndexMode::default(),
            index_cache_bytes: INDEX_CACHE_BYTES,
            reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            trim: || (),
            compact_garbage_percent: COMPACT_GARBAGE_PERCENT,
            scrub_every: SCRUB_EVERY,
            chore_bytes_per_s: CHORE_BYTES_PER_S,
        }
    }
}
