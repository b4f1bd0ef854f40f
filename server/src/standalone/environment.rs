//! What `hay server` passes to each of its roles.

use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::random::SharedRandom;
use hay_rpc::credential::ClusterKey;

pub struct Environment {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    pub random: SharedRandom,
    /// Identifies the cluster and signs leases and credentials.
    pub key: Arc<ClusterKey>,
    /// Renders the metrics of all roles.
    pub metrics: hay_gateway::RenderMetrics,
}
