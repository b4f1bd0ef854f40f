//! The configuration of a volume server.

use crate::store::StoreConfig;

#[derive(Debug, Clone)]
pub struct VolumeServerConfig {
    pub store: StoreConfig,
    /// The address at which other services reach this server.
    pub address: String,
    /// The server's rack, for replica placement. Empty if not set.
    pub rack: String,
    /// The server's zone, for replica placement. Empty if not set.
    pub zone: String,
    /// The storage tier of its disk: `hot`, `warm` or `cold`.
    pub tier: String,
}
