//! The settings of a master.

use crate::flags::{reduced_replica_count, replica_count};
use crate::roles::healing::HealingFlags;

/// Flags of `hay master` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct MasterFlags {
    /// Number of replicas for new volumes. If omitted, the store keeps its current setting: initially 1, or 2 for
    /// `hay server` with --peers or with directories that can hold two. A single server puts each in another directory
    /// of its tier; with this flag it needs that many working directories for writes, and without it only one.
    /// `hay volume set-replicas N --all` overrides this flag until its value changes
    #[arg(long, value_name = "N", value_parser = replica_count(), env = "HAY_REPLICAS")]
    pub replicas: Option<u8>,
    /// Keep writing while hosts are down: new volumes may start with as few as N replicas, on separate hosts, and
    /// repair adds the others later. At least 2, and at most --replicas [default: writes need all replicas]
    #[arg(long, value_name = "N", env = "HAY_REPLICAS_MIN")]
    #[arg(value_parser = reduced_replica_count())]
    pub replicas_min: Option<u8>,
    /// Flags for automatic repair and balancing.
    #[command(flatten)]
    pub healing: HealingFlags,
}
