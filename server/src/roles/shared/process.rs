//! The settings that do not belong to one role.

use std::net::SocketAddr;
use std::path::PathBuf;

use hay_common::address::parse_listen_address;

use crate::flags::{DurabilityFlag, LogFormatFlag, VaryingSetting};
use crate::roles::internal_tls::InternalTlsFlags;
use crate::traces::TraceFlags;

/// Flags of every server process.
#[derive(Debug, Clone, clap::Args)]
pub struct ProcessFlags {
    /// YAML (.yaml, .yml) or TOML file with these settings. Flags and environment variables override it
    #[arg(long, value_name = "FILE", env = "HAY_CONFIG")]
    pub config: Option<PathBuf>,
    /// Serve /healthz, /readyz and /metrics on this address. It has no authentication, so do not expose it
    /// publicly
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_OPERATIONS")]
    pub operations: Option<SocketAddr>,
    /// Allow connections between servers, and to PostgreSQL, without TLS. Anyone on the network can read and
    /// forge such traffic
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
    /// Number of worker threads; 0 uses all cores for `hay server` and `hay gateway`, and half of them for the
    /// other roles
    #[arg(long, value_name = "N", default_value_t = 0, env = "HAY_WORKERS")]
    pub workers: usize,
    /// Format of the log on stderr. HAY_LOG sets the filter, e.g. HAY_LOG=hay_filer=debug,info
    #[arg(long, value_enum, default_value = "text", env = "HAY_LOG_FORMAT")]
    pub log_format: LogFormatFlag,
    /// Where traces are sent.
    #[command(flatten)]
    pub traces: TraceFlags,
    /// TLS between the cluster's processes.
    #[command(flatten)]
    pub tls: InternalTlsFlags,
}

/// Flags of the processes that have a data directory.
#[derive(Debug, Clone, clap::Args)]
pub struct DataFlags {
    /// Data directory; created if it does not exist
    #[arg(long, value_name = "DIR", env = "HAY_DIR")]
    pub dir: PathBuf,
    /// When to acknowledge writes: `sync` waits for the disk, `async` may lose the last few seconds on power
    /// loss
    #[arg(long, value_enum, default_value = "sync", env = "HAY_DURABILITY")]
    pub durability: DurabilityFlag,
}

/// Flags of the processes that store bulk data. A master needs none: its state is small, and it waits if the disk
/// is full.
#[derive(Debug, Clone, clap::Args)]
pub struct StorageFlags {
    /// Reject writes with 507 below this much free space; reads and deletes still work. Defaults to 1GiB or
    /// 1/1400 of the disk, whichever is larger. A new directory of volumes reserves 1/40 of its free
    /// space, up to 50GiB
    #[arg(long, free_space_reserve_setting())]
    pub free_space_reserve: Option<u64>,
}
