//! The settings of the volume servers of a process.

use std::time::Duration;

use hay_common::ids::ClusterId;
use hay_common::units::{parse_duration, parse_positive_mebibytes, parse_rate};
use hay_volume_server::store::StoreConfig;

use super::process::DataFlags;
use crate::flags::IndexFlag;
use crate::tiers::parse_host;

/// Flags of `hay volume-server` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct VolumeFlags {
    /// How often to scrub (read and verify) every volume; 0 scrubs only on request
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse_duration, env = "HAY_SCRUB_EVERY")]
    pub scrub_every: Duration,
    /// Disk bandwidth limit for background jobs, in bytes per second; 0 uses whatever clients leave free
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_rate, env = "HAY_BACKGROUND_RATE")]
    pub background_rate: u64,
    /// Where to keep the needle index, which locates stored chunks; an on-disk index saves memory
    #[arg(long, value_enum, default_value = "memory", env = "HAY_NEEDLE_INDEX")]
    pub needle_index: IndexFlag,
    /// Block cache size of an on-disk needle index, in MiB [default: 4, or less under a memory limit below 1GiB]
    #[arg(long, value_name = "MIB", value_parser = parse_positive_mebibytes, env = "HAY_INDEX_CACHE_MB")]
    pub index_cache_mb: Option<u32>,
    /// Name of this machine; replicas and shards are spread across hosts [default: its host name, or with
    /// `hay server` the HOST of its address]
    #[arg(long, value_name = "NAME", value_parser = parse_host, env = "HAY_HOST")]
    pub host: Option<String>,
    /// Rack of this machine; replicas are spread across racks
    #[arg(long, value_name = "NAME", env = "HAY_RACK")]
    pub rack: Option<String>,
    /// Zone of this machine; replicas are spread across zones
    #[arg(long, value_name = "NAME", env = "HAY_ZONE")]
    pub zone: Option<String>,
}

impl VolumeFlags {
    /// The default configuration of a needle store, with these settings.
    pub(crate) fn store_config(&self, data: &DataFlags, cluster: ClusterId) -> StoreConfig {
        StoreConfig {
            durability: data.durability.into(),
            trim: crate::allocator::trim,
            scrub_every: self.scrub_every,
            maintenance_bytes_per_s: self.background_rate,
            needle_index: self.needle_index.into(),
            index_cache_bytes: crate::process::index_cache_bytes(self.index_cache_mb),
            memory: crate::process::memory_limit(),
            ..StoreConfig::new(&data.dir, cluster)
        }
    }
}
