//! Configuration and dependencies of a master.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use hay_common::tiers::TieringPolicy;
use hay_consensus::IntegrityConfig;
use hay_consensus::transport::SharedTransport;
use hay_rpc::credential::ClusterKey;

use crate::plan::Policy;

/// Configuration of one master.
#[derive(Debug, Clone)]
pub struct MasterConfig {
    /// The master's data directory.
    pub dir: PathBuf,
    /// The address at which other masters reach it.
    pub address: String,
    /// Whether the log is synced before a change is acknowledged.
    pub durability: Durability,
    /// Number of replicas for new volumes. `None` keeps the cluster's current setting.
    pub replicas: Option<u8>,
    /// The replica count of a cluster that has never had a volume, unless `replicas` is set.
    pub initial_replicas: Option<u8>,
    /// The fewest replicas with which a volume may start while hosts are missing. `None` requires all.
    pub replicas_min: Option<u8>,
    /// Planning parameters.
    pub policy: Policy,
    /// The tiering settings, if any were given. Overrides those in `policy`.
    pub tiering: Option<TieringPolicy>,
    /// Log entries between two snapshots.
    pub snapshot_every_entries: u64,
    pub integrity: IntegrityConfig,
    /// Minimum and maximum election timeout. If `None`, the range depends on this master's position in the
    /// peer list.
    pub election: Option<(Duration, Duration)>,
}

impl MasterConfig {
    /// Configures a standalone master in `dir`.
    pub fn standalone(dir: impl Into<PathBuf>) -> Self {
        Self {
            dir: dir.into(),
            address: String::new(),
            durability: Durability::Sync,
            replicas: None,
            initial_replicas: None,
            replicas_min: None,
            policy: Policy::default(),
            tiering: None,
            snapshot_every_entries: hay_common::limits::SNAPSHOT_EVERY_ENTRIES,
            integrity: IntegrityConfig::default(),
            election: None,
        }
    }
}

/// External dependencies of a master.
pub struct MasterDeps {
    /// The disk that holds its directory.
    pub disk: SharedDisk,
    pub clock: SharedClock,
    /// Identifies the cluster and signs write leases.
    pub key: Arc<ClusterKey>,
}

/// How a master reaches the other masters.
pub struct MasterNetwork {
    /// Addresses of all initial masters, including this one.
    pub peers: Vec<String>,
    /// Source of random ids and backoff jitter.
    pub random: SharedRandom,
    /// Sends Raft messages to the other masters.
    pub transport: SharedTransport,
}
