//! `hay server`, which runs all roles in one process.

mod roles;
mod stored;
mod volumes;
mod weak_volume;

use std::io::Write;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::{RealDisk, SharedDisk};
use hay_common::limits::{SNAPSHOT_EVERY_ENTRIES, STAGE_BYTES_MAX};
use hay_common::model::Durability;
use hay_common::random::SystemRandom;
use hay_common::tiers::Tier;
use hay_common::units::{parse_duration, parse_size};
use hay_filer::PathIndexMode;
use hay_proto::rpc::credential::ClusterKey;
use hay_volume_server::store::IndexMode;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;

use crate::directory::{Credentials, DataDirectory};
use crate::roles::{MasterKeyFlags, OidcFlags, PostgresFlags};
use crate::tiers::{TierFlags, TieringFlags, WeightFlags};
use crate::{process, signals};

pub use roles::{Environment, Roles};
pub use stored::Stored;

/// Name of the tenant created on the first start.
pub(crate) const FIRST_TENANT: &str = "default";

/// Flags of `hay server`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  hay server --dir ./data
  hay server --dir /srv/haystore --http 127.0.0.1:9000
  hay server --config tiers.yaml
  hay server --hot-dir /ssd/hay --hot-max-size 100GB --warm-dir /hdd/hay

The first start creates the tenant `default` and writes the server URL and an administrator's token to
DIR/credentials.toml. Other commands find this file automatically if DIR is ./data; otherwise, set
--credentials or HAY_CREDENTIALS.")]
pub struct Args {
    /// YAML (.yaml, .yml) or TOML file with these settings. Flags override it
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Data directory; created if it does not exist
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub dir: PathBuf,
    /// Address to listen on for the HTTP API; port 0 picks a free port. TLS is not supported yet, so keep it
    /// on loopback
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080")]
    pub http: SocketAddr,
    /// When to acknowledge writes: `sync` waits for the disk, `async` may lose the last few seconds on power
    /// loss
    #[arg(long, value_enum, default_value = "sync")]
    pub durability: DurabilityFlag,
    /// Reject writes with 507 below this much free space; reads and deletes still work. Defaults to 1GiB or
    /// 1/1400 of the disk, whichever is larger
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub free_space_reserve: Option<u64>,
    /// How often to scrub (read and verify) every volume; 0 scrubs only on request
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse_duration)]
    pub scrub_every: Duration,
    /// Disk bandwidth limit for background jobs, in bytes per second; 0 uses whatever clients leave free
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_size)]
    pub background_rate: u64,
    /// How long to keep unreferenced contents before garbage collection
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    pub gc_grace: Duration,
    /// How often to merge identical contents stored by different tenants
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    pub merge_every: Duration,
    /// Number of log entries between metadata snapshots. Startup replays the entries after the last snapshot
    #[arg(long, value_name = "N", default_value_t = SNAPSHOT_EVERY_ENTRIES, value_parser = clap::value_parser!(u64).range(100..))]
    pub snapshot_every: u64,
    /// Deduplicate across tenants during upload instead of merging later. WARNING: upload latency then
    /// reveals whether another tenant has a file. Use only if tenants trust each other
    #[arg(long)]
    pub dedup_across_tenants: bool,
    /// How long to keep the change feed (`hay watch`)
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    pub changes_kept: Duration,
    /// How long to keep the audit log (`hay audit`)
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_duration)]
    pub audit_kept: Duration,
    /// How long to keep daily usage records (`hay usage report`)
    #[arg(long, value_name = "TIME", default_value = "400d", value_parser = parse_duration)]
    pub usage_kept: Duration,
    /// Stage contents up to this size in the metadata until they are packed into volumes, so a small write
    /// takes one call and one sync; 0 disables
    #[arg(long, value_name = "SIZE", default_value = "8KiB", value_parser = parse_stage_max)]
    pub stage_max: u32,
    /// Where to keep the needle index, which locates stored chunks; an on-disk index saves memory
    #[arg(long, value_enum, default_value = "memory")]
    pub needle_index: IndexFlag,
    /// Block cache size of an on-disk needle index, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    pub index_cache_mb: u32,
    /// Whether to compress new contents. Compressed data stays readable with either setting
    #[arg(long, value_enum, default_value = "auto")]
    pub compress: CompressFlag,
    /// Storage engine for the metadata; change it with `hay filer convert`
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub path_index_mode: EngineFlag,
    /// Whether tenants share metadata files or each have their own
    #[arg(long, value_enum, default_value = "shared")]
    pub path_index_layout: LayoutFlag,
    /// Size of the metadata block cache, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    pub cache_size_mb: usize,
    /// PostgreSQL connection settings.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// OpenID Connect settings.
    #[command(flatten)]
    pub oidc: OidcFlags,
    /// Source of the master key for encryption at rest.
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
    /// Master keys that are permanently lost, as `hay encryption status` names them. They no longer count as
    /// a failure
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', env = "HAY_LOST_MASTER_KEYS")]
    pub lost_master_keys: Vec<String>,
    /// Number of worker threads; 0 uses one per core
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub workers: usize,
    /// Create a new administrator token if DIR/credentials.toml is missing. Existing tokens stay valid
    #[arg(long)]
    pub new_token: bool,
    /// Start with empty metadata even if the volumes hold data. This abandons all stored files
    #[arg(long)]
    pub begin_empty: bool,
    /// Format of the log on stderr. HAY_LOG sets the filter, e.g. HAY_LOG=hay_filer=debug,info
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormatFlag,
    /// Command that started the server, for error messages that explain how to change a flag
    #[arg(long, hide = true, value_name = "COMMAND")]
    pub started_by: Option<String>,
    /// Where the tiers are.
    #[command(flatten)]
    pub tiers: Box<TierFlags>,
    /// When content moves between tiers.
    #[command(flatten)]
    pub tiering: Box<TieringFlags>,
    /// How much each tenant's reads count.
    #[command(flatten)]
    pub weights: WeightFlags,
}

/// `--stage-max`.
pub(crate) fn parse_stage_max(text: &str) -> Result<u32, String> {
    let most = STAGE_BYTES_MAX;
    match parse_size(text).map_err(|error| error.to_string())?.try_into() {
        Ok(bytes) if bytes <= most => Ok(bytes),
        _ => Err(format!("at most {} KiB can be kept with the metadata", most >> 10)),
    }
}

/// `--durability`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum DurabilityFlag {
    /// Call `fdatasync` before acknowledging a write.
    Sync,
    /// Acknowledge a write before it is synced.
    Async,
}

impl From<DurabilityFlag> for Durability {
    fn from(flag: DurabilityFlag) -> Self {
        match flag {
            DurabilityFlag::Sync => Self::Sync,
            DurabilityFlag::Async => Self::Async,
        }
    }
}

/// `--needle-index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum IndexFlag {
    /// In memory, at up to 10 bytes per chunk.
    Memory,
    /// On disk in LevelDB, at one extra read per lookup
    Leveldb,
    /// On disk in RocksDB; like leveldb, but faster with many chunks
    Rocksdb,
}

impl From<IndexFlag> for IndexMode {
    fn from(flag: IndexFlag) -> Self {
        match flag {
            IndexFlag::Memory => Self::Memory,
            IndexFlag::Leveldb => Self::LevelDb,
            IndexFlag::Rocksdb => Self::RocksDb,
        }
    }
}

/// `--path-index-mode`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum EngineFlag {
    /// In memory, written out in full for each snapshot; for up to a few million paths
    Memory,
    /// LevelDB: uses the least memory
    Leveldb,
    /// RocksDB: fastest with many paths
    Rocksdb,
    /// PostgreSQL: one database shared by several filers
    Postgres,
}

/// `--path-index-layout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LayoutFlag {
    /// All tenants share the same files
    Shared,
    /// Separate files per tenant, so deleting a tenant frees its space immediately; rocksdb only
    #[value(alias = "per_tenant")]
    PerTenant,
}

impl EngineFlag {
    /// Returns the embedded engine, or `None` for PostgreSQL.
    pub fn in_files(self) -> Option<FileEngineFlag> {
        match self {
            Self::Memory => Some(FileEngineFlag::Memory),
            Self::Leveldb => Some(FileEngineFlag::Leveldb),
            Self::Rocksdb => Some(FileEngineFlag::Rocksdb),
            Self::Postgres => None,
        }
    }
}

/// `--path-index-mode` for commands that support only embedded engines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileEngineFlag {
    /// In memory, written out in full for each snapshot; for up to a few million paths
    Memory,
    /// LevelDB: uses the least memory
    Leveldb,
    /// RocksDB: fastest with many paths
    Rocksdb,
}

impl FileEngineFlag {
    /// Combines the engine with a layout.
    ///
    /// # Errors
    /// Only RocksDB supports the per-tenant layout.
    pub fn laid_out(self, layout: LayoutFlag) -> anyhow::Result<PathIndexMode> {
        Ok(match (self, layout) {
            (Self::Memory, LayoutFlag::Shared) => PathIndexMode::Memory,
            (Self::Leveldb, LayoutFlag::Shared) => PathIndexMode::LevelDb,
            (Self::Rocksdb, LayoutFlag::Shared) => PathIndexMode::RocksDb,
            (Self::Rocksdb, LayoutFlag::PerTenant) => PathIndexMode::RocksDbPerTenant,
            (_, LayoutFlag::PerTenant) => anyhow::bail!("only rocksdb keeps tenants in files of their own"),
        })
    }
}

/// `--compress`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum CompressFlag {
    /// Compress if that saves at least 10%.
    Auto,
    /// Never compress.
    Off,
}

/// `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormatFlag {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

/// Runs all roles until the process receives a stop signal.
pub fn run(args: Args) -> anyhow::Result<()> {
    // Validate these flags before touching the data directory.
    args.oidc.config()?;
    args.master_key.keys()?;
    args.tiers.resolve(&args.dir, Tier::Hot)?;
    args.tiering.policy()?;
    args.weights.by_tenant()?;
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let workers = if args.workers == 0 { cores } else { args.workers };
    process::run(args.log_format, workers, serve(args))
}

async fn serve(args: Args) -> anyhow::Result<()> {
    let clock = SystemClock::shared();
    let stop = signals::Stop::listen(clock.clone()).context("signals can't be received")?;
    stop.early()?.or(serve_until(args, clock, stop)).await
}

async fn serve_until(args: Args, clock: SharedClock, mut stop: signals::Stop) -> anyhow::Result<()> {
    // Bind first, so that a server that cannot listen leaves its data untouched.
    let listener = TcpListener::bind(args.http).await.map_err(|error| busy(&args, &error))?;
    let address = listener.local_addr().context("the HTTP listener has no address")?;
    let server = format!("http://{address}");

    let disk: SharedDisk = RealDisk::shared();
    let random = SystemRandom::shared().context("the kernel gives no randomness")?;
    let mut directory = DataDirectory::open(disk.as_ref(), &args.dir)?;
    let key_path = directory.join("cluster.key");
    let key = match ClusterKey::load(disk.as_ref(), &key_path)? {
        Some(key) => key,
        None if directory.is_new() => ClusterKey::load_or_create(disk.as_ref(), &key_path, random.as_ref())?,
        None => anyhow::bail!("{} is missing: put it back from a backup", key_path.display()),
    };
    let (credentials, is_new) =
        Credentials::of_directory(disk.as_ref(), &directory, &server, args.new_token, random.as_ref())?;

    let metrics = PrometheusBuilder::new().install_recorder().context("metrics can't be recorded")?;
    let env = Environment { disk: disk.clone(), clock, random, key: Arc::new(key), metrics };
    let token = hay_filer::TokenHash(credentials.token_hash());
    let roles = Roles::start(&args, &directory, env, listener, (token, is_new)).await?;
    directory.complete(disk.as_ref())?;

    let mut out = std::io::stdout();
    // Keep running even if the parent process has closed stdout.
    let _ = writeln!(out, "listening on http://{address}").and_then(|()| out.flush());
    let signal = tokio::select! {
        signal = stop.wait() => signal,
        what = roles.gone() => anyhow::bail!("{what}: see the log; the next start recovers"),
    };
    tracing::info!(signal, "stopping: finishing what is in flight");
    tokio::select! {
        () = roles.shutdown() => Ok(()),
        signal = stop.wait() => anyhow::bail!("{signal} came again: stopped at once; the next start recovers"),
    }
}

fn busy(args: &Args, error: &std::io::Error) -> anyhow::Error {
    let way_out = match args.started_by.as_deref() {
        Some(command) => {
            format!("choose another with `{command} HTTP=127.0.0.1:9000` (the server's flag is --http)")
        }
        None => "choose another with --http, as in --http 127.0.0.1:9000".to_owned(),
    };
    match error.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!("{} is in use: {way_out}", args.http),
        _ => anyhow::anyhow!("can't listen on {}: {error}; {way_out}", args.http),
    }
}
