//! The settings of a gateway.

use std::net::SocketAddr;

use hay_common::address::parse_listen_address;
use hay_common::clock::SharedClock;
use hay_gateway::GatewayConfig;

use crate::flags::{CompressFlag, list_item};
use crate::open_files;
use crate::roles::backups::BackupFlags;
use crate::roles::cors::CorsFlags;
use crate::roles::https::HttpsFlags;
use crate::roles::master_key::MasterKeyFlags;
use crate::roles::oidc::OidcFlags;
use crate::roles::proxies::ProxyFlags;
use crate::roles::records::RecordFlags;
use crate::roles::s3::S3Flags;
use crate::tiers::WeightFlags;

/// Flags of `hay gateway` and `hay server`.
#[derive(Debug, Clone, clap::Args)]
pub struct GatewayFlags {
    /// Address to listen on for the HTTP API; port 0 picks a free port. Beyond loopback, it needs
    /// --tls-cert or --allow-plain-http
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, default_value = "127.0.0.1:8080", env = "HAY_HTTP")]
    pub http: SocketAddr,
    /// The certificate for HTTPS.
    #[command(flatten)]
    pub https: HttpsFlags,
    /// Refuse the credentials of administrators and provisioners on every port. They then need another gateway
    #[arg(long, env = "HAY_REFUSE_PRIVILEGED")]
    pub refuse_privileged: bool,
    /// Cross-origin access.
    #[command(flatten)]
    pub cors: CorsFlags,
    /// Reverse proxies.
    #[command(flatten)]
    pub proxies: ProxyFlags,
    /// The records of requests.
    #[command(flatten)]
    pub records: RecordFlags,
    /// The S3 API.
    #[command(flatten)]
    pub s3: S3Flags,
    /// Whether to compress new contents. Compressed data stays readable with either setting
    #[arg(long, value_enum, default_value = "auto", env = "HAY_COMPRESS")]
    pub compress: CompressFlag,
    /// Size of the cache of contents that are read repeatedly, in MiB; 0 disables it [default: 64, or less under a
    /// memory limit]
    #[arg(long, value_name = "MIB", value_parser = clap::value_parser!(u32).range(..=1 << 20), env = "HAY_READ_CACHE_MB")]
    pub read_cache_mb: Option<u32>,
    /// The schedule of metadata backups.
    #[command(flatten)]
    pub backups: BackupFlags,
    /// OpenID Connect settings.
    #[command(flatten)]
    pub oidc: OidcFlags,
    /// Source of the master key for encryption at rest.
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
    /// Master keys that are permanently lost, as `hay encryption status` names them. They no longer count as
    /// a failure
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', env = "HAY_LOST_MASTER_KEYS")]
    #[arg(value_parser = list_item::<String>)]
    pub lost_master_keys: Vec<String>,
    /// Per-tenant weights of reads in tiering decisions.
    #[command(flatten)]
    pub weights: WeightFlags,
}

impl GatewayFlags {
    /// The default configuration of a gateway, with these settings. It has no read cache, which only a cluster needs.
    pub(crate) fn config(&self, clock: &SharedClock) -> anyhow::Result<GatewayConfig> {
        Ok(GatewayConfig {
            oidc: self.oidc.config()?,
            master_keys: self.master_key.keys()?,
            lost_master_keys: self.lost_master_keys.clone(),
            certificate: self.https.certificate(clock)?,
            allow_plain_http: self.https.allow_plain_http,
            refuse_privileged: self.refuse_privileged,
            cors_origins: self.cors.cors_origins.clone(),
            trusted_proxies: self.proxies.trusted_proxies.clone(),
            records: self.records.config(),
            connections_max: open_files::connections(),
            compress: self.compress == CompressFlag::Auto,
            tenant_weights: self.weights.by_tenant()?,
            default_weight: self.weights.default_weight,
            backups: self.backups.schedule()?,
            s3: self.s3.config(),
            ..GatewayConfig::within(crate::process::memory_limit())
        })
    }
}
