//! The tier directories of a process and their volume servers (see docs/formats/volumes.md).
//!
//! [`TierFlags::resolve`] validates the settings without touching a directory. [`Layout`] compares them with
//! the directories listed in `tiers.toml` and prepares the directories. [`VolumeServers`] then runs one
//! server in each, for as long as its disk works.

mod config;
mod flags;
mod health;
mod host;
mod layout;
mod plan;
mod probe;
mod record;
mod servers;
mod slot;
mod stores;
mod supervisor;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::random::SharedRandom;
use hay_rpc::credential::ClusterKey;
use hay_volume_server::store::StoreConfig;

pub use config::Tiers;
pub use flags::{BucketAccessFlag, TierFlags, TieringFlags, WeightFlags};
pub(crate) use flags::{TIERING, TIERS, check_bucket_setting};
pub use host::FailureDomain;
pub(crate) use host::{machine_name, parse_host};
pub(crate) use layout::Layout;
pub use layout::recorded_directories;
pub use plan::{PlannedDirectory, Purpose};
pub(crate) use servers::VolumeServers;
pub(crate) use slot::{ServerConnections, ServerSlot};

/// The subdirectory of a tier directory that holds its volumes.
const VOLUME: &str = "volume";
/// The subdirectory of the hot directory that holds promoted copies.
const PROMOTED: &str = "promoted";
/// The subdirectory of the data directory that holds the stubs of cold volumes: the local records that
/// locate their needles in the bucket.
const COLD: &str = "cold";
/// The subdirectory of the data directory that holds the stubs of erasure-coded volumes.
const CODED: &str = "coded";

/// The settings and dependencies that all volume servers of a process have in common.
#[derive(Clone)]
pub(crate) struct SharedConfig {
    /// The directory and the sizes that depend on it are replaced for each server.
    pub store: StoreConfig,
    /// `--free-space-reserve`.
    pub free_space_reserve: Option<u64>,
    /// The machine's name. Empty in `hay server`.
    pub machine: String,
    pub failure_domain: FailureDomain,
    /// Whether the process still has work if all of its tier directories fail, as a machine of a cluster does.
    pub outlives_disks: bool,
    pub rack: String,
    pub zone: String,
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub random: SharedRandom,
    pub key: Arc<ClusterKey>,
}

/// Runs slow disk work on another thread, so that a signal can interrupt the startup.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> anyhow::Result<T> + Send + 'static,
) -> anyhow::Result<T> {
    hay_blocking::on_thread(work).await?
}
