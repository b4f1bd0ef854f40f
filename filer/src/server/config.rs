//! What a filer must be told, and what it works with.

use std::path::PathBuf;
use std::time::Duration;

use hay_common::limits::{FREE_SPACE_RESERVE_BYTES, LOG_SEGMENT_BYTES, SNAPSHOT_EVERY_ENTRIES};

use crate::limits::{AUDIT_KEPT, CHANGES_KEPT, USAGE_KEPT};

pub use crate::store::PathIndexMode;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_consensus::transport::SharedTransport;
use hay_namespace::schema::values::STATE_VERSION;

/// What a filer must be told. [`FilerConfig::new`] fills in the usual.
#[derive(Debug, Clone)]
pub struct FilerConfig {
    /// The filer's own directory. Made where missing.
    pub dir: PathBuf,
    /// Which cluster it belongs to.
    pub cluster: ClusterId,
    /// Which member of its group it is, where it is the only one; see [`crate::Filer::join`] for others.
    pub member: MemberId,
    /// Where other members will reach it.
    pub address: String,
    /// What acknowledged means.
    pub durability: Durability,
    /// The engine of the path index.
    pub path_index_mode: PathIndexMode,
    /// MiB of the engine's block cache.
    pub cache_size_mb: usize,
    /// Below so many free bytes, commands that make the store grow are refused.
    pub free_space_reserve_bytes: u64,
    /// Bytes of one segment of the replicated log.
    pub log_segment_bytes: u64,
    /// Entries of the log between two snapshots.
    pub snapshot_every_entries: u64,
    /// How long changes are kept for those who follow a tenant's tree, in log time.
    pub changes_kept: Duration,
    /// How long records of the audit log are kept, in log time.
    pub audit_kept: Duration,
    /// How long it is kept what tenants used on each day, in log time.
    pub usage_kept: Duration,
    /// Whether who stores something may count on the copies of other tenants: he can tell by it that somebody has the same.
    pub dedup_across_tenants: bool,
    /// The newest version of what commands do that this filer knows: its program's, unless it is to pass for another.
    pub state_version: u8,
}

/// MiB of the block cache, unless told otherwise.
pub const CACHE_SIZE_MB_DEFAULT: usize = 64;

impl FilerConfig {
    /// The only filer of `cluster`, in `dir`, durably.
    pub fn new(dir: impl Into<PathBuf>, cluster: ClusterId) -> Self {
        Self {
            dir: dir.into(),
            cluster,
            member: MemberId(1),
            address: String::new(),
            durability: Durability::Sync,
            path_index_mode: PathIndexMode::default(),
            cache_size_mb: CACHE_SIZE_MB_DEFAULT,
            free_space_reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            log_segment_bytes: LOG_SEGMENT_BYTES,
            snapshot_every_entries: SNAPSHOT_EVERY_ENTRIES,
            changes_kept: CHANGES_KEPT,
            audit_kept: AUDIT_KEPT,
            usage_kept: USAGE_KEPT,
            dedup_across_tenants: false,
            state_version: STATE_VERSION,
        }
    }
}

/// How a filer reaches the others.
pub struct FilerNetwork {
    /// The static list: the addresses of all filers that the group is formed with, this one's too. Empty: this one forms it
    /// alone, and others may join it.
    pub peers: Vec<String>,
    /// Carries messages to the others.
    pub transport: SharedTransport,
}

/// What a filer works with.
#[derive(Clone)]
pub struct FilerDeps {
    /// The disk.
    pub disk: SharedDisk,
    /// The time.
    pub clock: SharedClock,
    /// Ids.
    pub random: SharedRandom,
}
