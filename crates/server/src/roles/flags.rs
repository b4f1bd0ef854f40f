//! Flags that roles have in common. Each can stand in the environment and in the file of --config as well.

use std::net::SocketAddr;
use std::path::PathBuf;

use anyhow::Context;
use hay_common::units::parse_size;
use hay_gateway::{Algorithm, OidcConfig};

use crate::standalone::{DurabilityFlag, LogFormatFlag};

/// Flags of every role.
#[derive(Debug, Clone, clap::Args)]
pub struct ProcessFlags {
    /// A TOML file of these flags, as in `masters = ["10.0.0.1:7001"]`; flags and environment go before it
    #[arg(long, value_name = "FILE", env = "HAY_CONFIG")]
    pub config: Option<PathBuf>,
    /// The cluster's key, which `hay cluster new-key` makes: the same file for every process of the cluster
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: PathBuf,
    /// Answer /healthz, /readyz and /metrics here. Needs no token: keep it from the world
    #[arg(long, value_name = "ADDR", env = "HAY_OPERATIONS")]
    pub operations: Option<SocketAddr>,
    /// Listen beyond loopback although there is no TLS yet: who is on the way reads and forges everything
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
    /// Threads that serve requests; 0 takes half the cores
    #[arg(long, value_name = "N", default_value_t = 0, env = "HAY_WORKERS")]
    pub workers: usize,
    /// How log lines look on stderr. HAY_LOG filters them, as in HAY_LOG=hay_filer=debug,info
    #[arg(long, value_enum, default_value = "text", env = "HAY_LOG_FORMAT")]
    pub log_format: LogFormatFlag,
}

/// Flags of those who take tokens of others than the cluster.
#[derive(Debug, Clone, clap::Args)]
pub struct OidcFlags {
    /// Take tokens of this issuer (OpenID Connect), too: who shows one is the user who has that identity (`hay user identity`). Named to the
    /// letter as it names itself; by https, or on this machine
    #[arg(long, value_name = "URL,…", value_delimiter = ',', env = "HAY_OIDC_ISSUER")]
    pub oidc_issuer: Vec<String>,
    /// For whom its tokens have to be: one for each issuer, in the same order, or one for all
    #[arg(long, value_name = "AUDIENCE,…", value_delimiter = ',', env = "HAY_OIDC_AUDIENCE")]
    pub oidc_audience: Vec<String>,
    /// How its tokens may be signed: also PS256, ES384 and EdDSA
    #[arg(
        long,
        value_name = "ALG,…",
        value_delimiter = ',',
        default_value = "RS256,ES256",
        env = "HAY_OIDC_ALGORITHMS"
    )]
    pub oidc_algorithms: Vec<Algorithm>,
}

impl OidcFlags {
    /// What a gateway is told.
    ///
    /// # Errors
    /// Says what can't be used.
    pub fn config(&self) -> anyhow::Result<OidcConfig> {
        let config = OidcConfig::new(&self.oidc_issuer, &self.oidc_audience, self.oidc_algorithms.clone());
        config.context("--oidc-issuer and --oidc-audience can't be used")
    }
}

/// Flags of the roles that other parts call.
#[derive(Debug, Clone, clap::Args)]
pub struct ServiceFlags {
    /// Where everything of this process is kept. Created where missing
    #[arg(long, value_name = "DIR", env = "HAY_DIR")]
    pub dir: PathBuf,
    /// The address by which others reach it, where that is not the one it listens on
    #[arg(long, value_name = "HOST:PORT", env = "HAY_ADVERTISE")]
    pub advertise: Option<String>,
    /// What acknowledged means: `sync` is on disk, `async` may lose the last seconds at a power loss
    #[arg(long, value_enum, default_value = "sync", env = "HAY_DURABILITY")]
    pub durability: DurabilityFlag,
}

/// Flags of the roles that keep what grows with what is stored. A master's state is small; it waits where a disk is full.
#[derive(Debug, Clone, clap::Args)]
pub struct StorageFlags {
    /// Below this much free space it takes no further writes; by default 1GiB, or a 1400th of the disk where that is more
    #[arg(long, value_name = "SIZE", value_parser = parse_size, env = "HAY_FREE_SPACE_RESERVE")]
    pub free_space_reserve: Option<u64>,
}
