//! Flags of `hay server`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hay_common::address::parse_listen_address;
use hay_common::limits::SNAPSHOT_EVERY_ENTRIES;
use hay_common::tiers::Tier;
use hay_common::units::{parse_duration, parse_mebibytes, parse_positive_mebibytes, parse_rate, parse_size};

use super::cluster_flags::ClusterFlags;
use super::drop_in_settings::DropInSettings;
use crate::flags::{
    CompressFlag, DurabilityFlag, EngineFlag, IndexFlag, LayoutFlag, LogFormatFlag, list_item,
    parse_stage_max, replica_count,
};
use crate::roles::{
    BackupFlags, CorsFlags, HttpsFlags, IntegrityFlags, MasterKeyFlags, OffsiteFlags, OidcFlags,
    PostgresFlags, ProxyFlags, RecordFlags, S3Flags,
};
use crate::tiers::{TierFlags, TieringFlags, Tiers, WeightFlags};
use crate::traces::TraceFlags;

pub(crate) const DEFAULT_DIR: &str = "./data";

/// Flags of `hay server`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  hay server --dir ./data
  hay server --dir /srv/haystore --http 127.0.0.1:9000
  hay server --config tiers.yaml
  hay server --hot-dir /ssd/hay --hot-max-size 100GB --warm-dir /hdd/hay
  hay server --hot-dir /disk1 --hot-dir /disk2 --hot-dir /disk3

Three machines that tolerate the failure of one, with the same command and key on each:
  hay server --dir /srv/haystore --cluster-key /etc/haystore/cluster.key \\
      --https 0.0.0.0:8443 --peers 10.0.0.1,10.0.0.2,10.0.0.3

The first start creates the tenant `default` and writes the server URL and an administrator's token to
DIR/credentials.toml. Other commands find this file automatically if DIR is ./data or HAY_DIR; otherwise,
set --credentials or HAY_CREDENTIALS.")]
pub struct Args {
    /// YAML (.yaml, .yml) or TOML file with these settings. Flags and environment variables override it
    #[arg(long, value_name = "FILE", env = "HAY_CONFIG")]
    pub config: Option<PathBuf>,
    /// Data directory; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = DEFAULT_DIR, env = "HAY_DIR")]
    pub dir: PathBuf,
    /// The default of --dir in the image, where that flag would override HAY_DIR and the configuration file
    #[arg(long, hide = true, value_name = "DIR")]
    pub default_dir: Option<String>,
    /// Address to listen on for the HTTP API; port 0 picks a free port. Beyond loopback, it needs
    /// --tls-cert or --allow-plain-http
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, default_value = "127.0.0.1:8080", env = "HAY_HTTP")]
    pub http: SocketAddr,
    /// Also serve /healthz, /readyz and /metrics on this address. It has no authentication, so do not expose
    /// it publicly
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_OPERATIONS")]
    pub operations: Option<SocketAddr>,
    /// Offer read-only access to the volumes on this address, as a master would. `hay gateway --restored-dir` and
    /// `hay filer find-backup` take it as --masters, with DIR/cluster.key
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, env = "HAY_LISTEN")]
    pub listen: Option<SocketAddr>,
    /// The certificate for HTTPS.
    #[command(flatten)]
    pub https: HttpsFlags,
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
    /// Number of replicas for new volumes. If omitted, the store keeps its current setting: initially 2 with --peers or
    /// if the directories can hold two, and otherwise 1. A single server puts each in another directory of its tier.
    /// With this flag it needs that many working directories for writes, and without it only one
    #[arg(long, value_name = "N", value_parser = replica_count(), env = "HAY_REPLICAS")]
    pub replicas: Option<u8>,
    /// When to acknowledge writes: `sync` waits for the disk, `async` may lose the last few seconds on power
    /// loss
    #[arg(long, value_enum, default_value = "sync", env = "HAY_DURABILITY")]
    pub durability: DurabilityFlag,
    /// Reject writes with 507 below this much free space; reads and deletes still work. Defaults to 1GiB or
    /// 1/1400 of the disk, whichever is larger
    #[arg(long, value_name = "SIZE", value_parser = parse_size, env = "HAY_FREE_SPACE_RESERVE")]
    pub free_space_reserve: Option<u64>,
    /// How often to scrub (read and verify) every volume; 0 scrubs only on request
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse_duration, env = "HAY_SCRUB_EVERY")]
    pub scrub_every: Duration,
    /// Disk bandwidth limit for background jobs, in bytes per second; 0 uses whatever clients leave free
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_rate, env = "HAY_BACKGROUND_RATE")]
    pub background_rate: u64,
    /// How long to keep unreferenced contents before garbage collection
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration, env = "HAY_GC_GRACE")]
    pub gc_grace: Duration,
    /// How often to merge identical contents stored by different tenants
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration, env = "HAY_MERGE_EVERY")]
    pub merge_every: Duration,
    /// Number of log entries between metadata snapshots. Startup replays the entries after the last snapshot
    #[arg(long, value_name = "N", default_value_t = SNAPSHOT_EVERY_ENTRIES, value_parser = clap::value_parser!(u64).range(100..), env = "HAY_SNAPSHOT_EVERY")]
    pub snapshot_every: u64,
    /// Deduplicate across tenants during upload instead of merging later. WARNING: upload latency then
    /// reveals whether another tenant has a file. Use only if tenants trust each other
    #[arg(long, env = "HAY_DEDUP_ACROSS_TENANTS")]
    pub dedup_across_tenants: bool,
    /// How long to keep the change feed (`hay watch`)
    #[arg(long, alias = "changes-kept", value_name = "TIME", default_value = "7d", value_parser = parse_duration, env = "HAY_CHANGES_RETENTION")]
    pub changes_retention: Duration,
    /// How long to keep the audit log (`hay audit`)
    #[arg(long, alias = "audit-kept", value_name = "TIME", default_value = "365d", value_parser = parse_duration, env = "HAY_AUDIT_RETENTION")]
    pub audit_retention: Duration,
    /// How long to keep daily usage records (`hay usage report`)
    #[arg(long, alias = "usage-kept", value_name = "TIME", default_value = "400d", value_parser = parse_duration, env = "HAY_USAGE_RETENTION")]
    pub usage_retention: Duration,
    /// The length of a day in S3 lifecycle rules, for tests
    #[arg(long, hide = true, value_name = "TIME", default_value = "1d", value_parser = parse_duration)]
    pub s3_lifecycle_day: Duration,
    /// Stage contents up to this size in the metadata until they are packed into volumes, so a small write
    /// takes one call and one sync; 0 disables
    #[arg(long, value_name = "SIZE", default_value = "8KiB", value_parser = parse_stage_max, env = "HAY_STAGE_MAX")]
    pub stage_max: u32,
    /// Where to keep the needle index, which locates stored chunks; an on-disk index saves memory
    #[arg(long, value_enum, default_value = "memory", env = "HAY_NEEDLE_INDEX")]
    pub needle_index: IndexFlag,
    /// Block cache size of an on-disk needle index, in MiB [default: 4, or less under a memory limit below 1GiB]
    #[arg(long, value_name = "MIB", value_parser = parse_positive_mebibytes, env = "HAY_INDEX_CACHE_MB")]
    pub index_cache_mb: Option<u32>,
    /// Whether to compress new contents. Compressed data stays readable with either setting
    #[arg(long, value_enum, default_value = "auto", env = "HAY_COMPRESS")]
    pub compress: CompressFlag,
    /// Storage engine for the metadata; change it with `hay filer convert`
    #[arg(long, value_enum, default_value = "rocksdb", env = "HAY_PATH_INDEX_MODE")]
    pub path_index_mode: EngineFlag,
    /// Whether tenants share metadata files or each have their own
    #[arg(long, value_enum, default_value = "shared", env = "HAY_PATH_INDEX_LAYOUT")]
    pub path_index_layout: LayoutFlag,
    /// Size of the metadata caches, in MiB [default: about 1/8 of the memory or its limit, at most 16GiB]
    #[arg(long, value_name = "MIB", value_parser = parse_mebibytes::<usize>, env = "HAY_CACHE_SIZE_MB")]
    pub cache_size_mb: Option<usize>,
    /// The schedule of metadata backups.
    #[command(flatten)]
    pub backups: BackupFlags,
    /// Protection of the metadata from corruption.
    #[command(flatten)]
    pub integrity: IntegrityFlags,
    /// PostgreSQL connection settings.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// What to do if PostgreSQL has lost acknowledged commits, as in a failover to a lagging standby
    #[arg(long, value_enum, default_value = "refuse", env = "HAY_ON_LOST_COMMITS")]
    pub on_lost_commits: crate::roles::LostCommitsFlag,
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
    /// Number of worker threads; 0 uses one per core
    #[arg(long, value_name = "N", default_value_t = 0, env = "HAY_WORKERS")]
    pub workers: usize,
    /// Create a new administrator token if DIR/credentials.toml is missing. Existing tokens stay valid
    #[arg(long)]
    pub new_token: bool,
    /// Start with empty metadata even if the volumes hold data. This abandons all stored files
    #[arg(long)]
    pub begin_empty: bool,
    /// Format of the log on stderr. HAY_LOG sets the filter, e.g. HAY_LOG=hay_filer=debug,info
    #[arg(long, value_enum, default_value = "text", env = "HAY_LOG_FORMAT")]
    pub log_format: LogFormatFlag,
    /// Where traces are sent.
    #[command(flatten)]
    pub traces: TraceFlags,
    /// Command that started the server, for error messages that explain how to change a flag
    #[arg(long, hide = true, value_name = "COMMAND")]
    pub started_by: Option<String>,
    /// Directories and bucket of the storage tiers.
    #[command(flatten)]
    pub tiers: Box<TierFlags>,
    /// Thresholds for moving contents between tiers.
    #[command(flatten)]
    pub tiering: Box<TieringFlags>,
    /// Per-tenant weights of reads in tiering decisions.
    #[command(flatten)]
    pub weights: WeightFlags,
    /// The off-site copy.
    #[command(flatten)]
    pub offsite: Box<OffsiteFlags>,
    /// The other machines of a cluster.
    #[command(flatten)]
    pub cluster: Box<ClusterFlags>,
    /// Set by `hay offsite open`. The store then refuses writes, expires no files and fetches no contents.
    #[arg(skip)]
    pub is_past_state: bool,
    /// Set in the drop-in mode for MinIO.
    #[arg(skip)]
    pub drop_in: Option<Box<DropInSettings>>,
}

impl Args {
    /// Validates the tier settings for the data directory `dir`. It changes nothing on disk.
    pub(crate) fn resolved_tiers(&self, dir: &Path) -> anyhow::Result<Tiers> {
        let mut tiers = self.tiers.resolve(dir, Tier::Hot, self.tiering.erasure.unwrap_or_default())?;
        tiers.bucket_access = self.offsite.access.buckets.access();
        tiers.check_fit(self.replicas.unwrap_or(1).into())?;
        Ok(tiers)
    }

    pub(super) fn worker_threads(&self) -> usize {
        if self.workers == 0 { crate::process::cores() } else { self.workers }
    }

    /// Explains why `--http` cannot be bound.
    pub(super) fn bind_error(&self, error: &std::io::Error) -> anyhow::Error {
        let advice = match self.started_by.as_deref() {
            Some(command) => {
                format!(
                    "choose another address with `{command} HTTP=127.0.0.1:9000` (the server's flag is --http)"
                )
            }
            None if self.drop_in.is_some() => "choose another address with --console-address".to_owned(),
            None => "choose another address, such as --http 127.0.0.1:9000".to_owned(),
        };
        match error.kind() {
            std::io::ErrorKind::AddrInUse => anyhow::anyhow!("{} is in use; {advice}", self.http),
            _ => anyhow::anyhow!("cannot listen on {}: {error}; {advice}", self.http),
        }
    }
}
