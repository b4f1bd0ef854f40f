//! A filer's configuration and injected dependencies.

use std::path::PathBuf;
use std::time::Duration;

use hay_common::limits::{
    FREE_SPACE_RESERVE_BYTES, FULL_SIZE_MEMORY_BYTES, LOG_SEGMENT_BYTES, SNAPSHOT_EVERY_ENTRIES,
};
use hay_common::resources::MemoryLimit;
use hay_offsite::{OffsiteKey, Repository};

use crate::limits::{
    AUDIT_RETENTION, CACHE_SIZE_MB_DEFAULT_MAX, CHANGES_RETENTION, MEMORY_BYTES_PER_CACHE_BYTE,
    USAGE_RETENTION,
};

pub use crate::store::PathIndexMode;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::{ClusterId, MemberId};
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_consensus::transport::SharedTransport;
use hay_consensus::{BootstrapCheck, IntegrityConfig};
use hay_namespace::schema::values::STATE_VERSION;

/// A filer's configuration. [`FilerConfig::new`] supplies the defaults.
#[derive(Debug, Clone)]
pub struct FilerConfig {
    /// The filer's data directory. It is created if missing.
    pub dir: PathBuf,
    pub cluster: ClusterId,
    /// The filer's member id when it runs as a group of one. See [`crate::Filer::join`] for larger groups.
    pub member: MemberId,
    /// The address that other members use to reach this filer.
    pub address: String,
    /// Decides whether a Raft group may start with empty metadata.
    pub bootstrap_check: BootstrapCheck,
    /// Whether a write is synced before it is acknowledged.
    pub durability: Durability,
    /// The metadata storage engine.
    pub path_index_mode: PathIndexMode,
    /// Size of the block cache and the entry cache together, in MiB.
    pub cache_size_mb: usize,
    /// When free space is below this, commands that grow the store are refused.
    pub free_space_reserve_bytes: u64,
    /// Size of one segment of the Raft log.
    pub log_segment_bytes: u64,
    /// Log entries between two snapshots.
    pub snapshot_every_entries: u64,
    pub integrity: IntegrityConfig,
    pub offsite: OffsiteConfig,
    /// Retention of change-feed records, in log time.
    pub changes_retention: Duration,
    /// Retention of audit records, in log time.
    pub audit_retention: Duration,
    /// Retention of daily usage records, in log time.
    pub usage_retention: Duration,
    /// Whether uploads may reuse other tenants' copies. This reveals to the uploader that another tenant has
    /// the same content.
    pub dedup_across_tenants: bool,
    /// The length of a day in S3 lifecycle rules. Only tests change it.
    pub s3_lifecycle_day: Duration,
    /// Whether S3 lifecycle rules delete objects. A filer that serves a backup keeps them.
    pub applies_lifecycle: bool,
    /// The highest state-machine version that this filer supports. It differs from the release's only to
    /// imitate another release.
    pub state_version: u8,
}

/// Default size of both caches in MiB, with 1 GiB of memory or an unknown amount.
pub const CACHE_SIZE_MB_DEFAULT: usize = 64;

/// Returns the default size of both caches in MiB, for a process that may use `memory_bytes`. The first
/// GiB adds nothing, because the buffers of the other roles need it.
pub fn default_cache_size_mb(memory_bytes: Option<u64>) -> usize {
    let spare_bytes = memory_bytes.unwrap_or_default().saturating_sub(FULL_SIZE_MEMORY_BYTES);
    let extra_mb = usize::try_from((spare_bytes / MEMORY_BYTES_PER_CACHE_BYTE) >> 20).unwrap_or(usize::MAX);
    let base_mb = MemoryLimit { bytes: memory_bytes }.scale(CACHE_SIZE_MB_DEFAULT);
    base_mb.saturating_add(extra_mb).min(CACHE_SIZE_MB_DEFAULT_MAX)
}

impl FilerConfig {
    /// Returns the default configuration for a single filer of `cluster` in `dir`, with synced writes.
    pub fn new(dir: impl Into<PathBuf>, cluster: ClusterId) -> Self {
        Self {
            dir: dir.into(),
            cluster,
            member: MemberId(1),
            address: String::new(),
            bootstrap_check: BootstrapCheck::default(),
            durability: Durability::Sync,
            path_index_mode: PathIndexMode::default(),
            cache_size_mb: CACHE_SIZE_MB_DEFAULT,
            free_space_reserve_bytes: FREE_SPACE_RESERVE_BYTES,
            log_segment_bytes: LOG_SEGMENT_BYTES,
            snapshot_every_entries: SNAPSHOT_EVERY_ENTRIES,
            integrity: IntegrityConfig::default(),
            offsite: OffsiteConfig::default(),
            changes_retention: CHANGES_RETENTION,
            audit_retention: AUDIT_RETENTION,
            usage_retention: USAGE_RETENTION,
            dedup_across_tenants: false,
            s3_lifecycle_day: hay_namespace::s3::lifecycle::DAY,
            applies_lifecycle: true,
            state_version: STATE_VERSION,
        }
    }
}

/// How a filer reaches its peers.
pub struct FilerNetwork {
    /// The addresses of all filers that bootstrap the group, including this one. If empty, this filer
    /// bootstraps a group of one that others can join.
    pub peers: Vec<String>,
    /// The transport for Raft messages.
    pub transport: SharedTransport,
}

/// A filer's injected dependencies.
#[derive(Clone)]
pub struct FilerDeps {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    /// The source of random ids.
    pub random: SharedRandom,
}

/// A filer's settings for the off-site copy.
#[derive(Debug, Clone, Default)]
pub struct OffsiteConfig {
    /// A restored store needs it even without a target.
    pub key: Option<OffsiteKey>,
    pub target: Option<OffsiteTarget>,
    /// Applies to the bucket from which the store was restored. The target has its own.
    pub source_access: hay_offsite::Access,
    /// Set by `--begin-empty`. Points of the lost metadata in the bucket are then expected.
    pub begins_empty: bool,
    /// Names the data directory until its machine restarts. No copy of the directory has this name meanwhile.
    pub directory_identity: String,
    /// This filer serves a past state read-only, so a copy that the metadata names is not its own.
    pub is_past_state: bool,
    /// Only a single server has one.
    pub own_key: Option<OwnKey>,
}

/// The cluster key in a single server's directory.
#[derive(Debug, Clone)]
pub struct OwnKey {
    /// Names the seed that encrypts.
    pub fingerprint: String,
    /// This is the directory's first start, and the operator has put the key there.
    pub is_supplied: bool,
}

/// The bucket to ship to.
#[derive(Debug, Clone)]
pub struct OffsiteTarget {
    pub repository: Repository,
    /// The interval between points.
    pub every: Duration,
    /// The longest interval between bases.
    pub base_every: Duration,
    /// The bytes that the audit may read of the contents in a day, if not the default.
    pub audit_bytes_per_day: Option<u64>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_cache_follows_the_memory() {
        let sizes = [256, 512, 1_024, 2_048, 16_384, 1 << 30].map(|mb| default_cache_size_mb(Some(mb << 20)));
        assert_eq!(sizes, [32, 32, 64, 192, 1_984, 16_384]);
        assert_eq!(default_cache_size_mb(None), 64);
    }
}
