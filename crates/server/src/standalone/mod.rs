//! `hay server`: every role in one process.

mod roles;
mod stored;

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
use hay_common::units::{parse_duration, parse_size};
use hay_filer::PathIndexMode;
use hay_proto::rpc::credential::ClusterKey;
use hay_volume_server::store::IndexMode;
use metrics_exporter_prometheus::PrometheusBuilder;
use tokio::net::TcpListener;

use crate::directory::{Credentials, DataDirectory};
use crate::roles::{MasterKeyFlags, OidcFlags, PostgresFlags};
use crate::{process, signals};

pub use roles::{Environment, Roles};
pub use stored::Stored;

/// The tenant that the first start makes.
pub(crate) const FIRST_TENANT: &str = "default";

/// Flags of `hay server`.
#[derive(Debug, Clone, clap::Args)]
#[command(after_help = "\
Examples:
  hay server --dir ./data
  hay server --dir /srv/haystore --http 127.0.0.1:9000

The first start makes the tenant `default` and writes DIR/credentials.toml, which holds the address and an administrator's token. The other
commands find it by themselves where DIR is ./data; else name it with --credentials or HAY_CREDENTIALS.")]
pub struct Args {
    /// Where everything is kept. Created where missing
    #[arg(long, value_name = "DIR", default_value = "./data")]
    pub dir: PathBuf,
    /// The address of the HTTP API; port 0 takes a free one. There is no TLS yet: keep it on loopback
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8080")]
    pub http: SocketAddr,
    /// What acknowledged means: `sync` is on disk, `async` may lose the last seconds at a power loss
    #[arg(long, value_enum, default_value = "sync")]
    pub durability: DurabilityFlag,
    /// Below this much free space writes are refused (507), reads and deletes go on. By default 1GiB, or a 1400th of the disk where that is more
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    pub free_space_reserve: Option<u64>,
    /// Read every byte of every volume once in this time, to see whether it is still whole; 0: only when somebody asks
    #[arg(long, value_name = "TIME", default_value = "14d", value_parser = parse_duration)]
    pub scrub_every: Duration,
    /// Read and write no more than this in a second for work in the background; 0: as much as others leave of the disk
    #[arg(long, value_name = "SIZE", default_value = "32MiB", value_parser = parse_size)]
    pub background_rate: u64,
    /// Keep contents that no file has any more for so long before their room is given back
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    pub gc_grace: Duration,
    /// Look this often for contents that several tenants have stored, and keep one copy of each
    #[arg(long, value_name = "TIME", default_value = "1h", value_parser = parse_duration)]
    pub merge_every: Duration,
    /// Entries of the log between two snapshots of the metadata: a start applies what has come since the last one again
    #[arg(long, value_name = "N", default_value_t = SNAPSHOT_EVERY_ENTRIES, value_parser = clap::value_parser!(u64).range(100..))]
    pub snapshot_every: u64,
    /// Let tenants count on each other's contents at once, in place of storing their own until those are merged. WARNING: by how long a PUT
    /// takes a tenant can tell then whether another has the same file. Only where tenants trust each other
    #[arg(long)]
    pub dedup_across_tenants: bool,
    /// Keep the list of what changed for so long, for those who follow it (`hay watch`)
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration)]
    pub changes_kept: Duration,
    /// Keep the audit log for so long (`hay audit`)
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_duration)]
    pub audit_kept: Duration,
    /// Keep for so long what tenants used on each day (`hay usage report`)
    #[arg(long, value_name = "TIME", default_value = "400d", value_parser = parse_duration)]
    pub usage_kept: Duration,
    /// Keep contents up to this size with the metadata until they are packed into volumes: one call and one sync for a small file. 0: none
    #[arg(long, value_name = "SIZE", default_value = "8KiB", value_parser = parse_stage_max)]
    pub stage_max: u32,
    /// Where the index of the stored chunks is kept: in memory, or on disk where there is little
    #[arg(long, value_enum, default_value = "memory")]
    pub needle_index: IndexFlag,
    /// Memory for blocks of a needle index that is on disk, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    pub index_cache_mb: u32,
    /// Whether contents are compressed: `auto` where it saves a tenth or more, `off` never. What is stored is read either way
    #[arg(long, value_enum, default_value = "auto")]
    pub compress: CompressFlag,
    /// What keeps the path index; `hay filer convert` brings it from one to another
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub path_index_mode: EngineFlag,
    /// Whether each tenant has files of its own in the path index
    #[arg(long, value_enum, default_value = "shared")]
    pub path_index_layout: LayoutFlag,
    /// Memory for the path index's block cache, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 64)]
    pub cache_size_mb: usize,
    /// Where the metadata's database is.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// Whose tokens are taken beside its own.
    #[command(flatten)]
    pub oidc: OidcFlags,
    /// What contents are encrypted with.
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
    /// Threads that serve requests; 0 takes one for every core
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub workers: usize,
    /// Write a new administrator's token where DIR/credentials.toml was lost. Older tokens stay good
    #[arg(long)]
    pub new_token: bool,
    /// How log lines look on stderr. HAY_LOG filters them, as in HAY_LOG=hay_filer=debug,info
    #[arg(long, value_enum, default_value = "text")]
    pub log_format: LogFormatFlag,
    /// What started it, for messages that say how to change a flag
    #[arg(long, hide = true, value_name = "COMMAND")]
    pub started_by: Option<String>,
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
    /// `fdatasync` before every acknowledgement.
    Sync,
    /// Written, not synced.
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
    /// In memory, up to 10 bytes for each chunk.
    Memory,
    /// On disk, in LevelDB: a chunk is found by one more read
    Leveldb,
    /// On disk, in RocksDB: likewise, and quicker where there are many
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
    /// All in memory, written out for each snapshot: for up to some million paths
    Memory,
    /// LevelDB: the least memory
    Leveldb,
    /// RocksDB: the quickest with many paths
    Rocksdb,
    /// PostgreSQL: a database that several filers share
    Postgres,
}

/// `--path-index-layout`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LayoutFlag {
    /// All tenants in the same files
    Shared,
    /// Files of its own for each tenant, which go at once when it is deleted. Only with rocksdb
    #[value(alias = "per_tenant")]
    PerTenant,
}

impl EngineFlag {
    /// The engine, where it keeps its files on this machine.
    pub fn in_files(self) -> Option<FileEngineFlag> {
        match self {
            Self::Memory => Some(FileEngineFlag::Memory),
            Self::Leveldb => Some(FileEngineFlag::Leveldb),
            Self::Rocksdb => Some(FileEngineFlag::Rocksdb),
            Self::Postgres => None,
        }
    }
}

/// `--path-index-mode` where only files will do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum FileEngineFlag {
    /// All in memory, written out for each snapshot: for up to some million paths
    Memory,
    /// LevelDB: the least memory
    Leveldb,
    /// RocksDB: the quickest with many paths
    Rocksdb,
}

impl FileEngineFlag {
    /// The engine with its layout.
    ///
    /// # Errors
    /// Where they don't go together.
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
    /// Where it saves a tenth or more.
    Auto,
    /// Never.
    Off,
}

/// `--log-format`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormatFlag {
    /// For people.
    Text,
    /// One JSON object a line.
    Json,
}

/// Runs every role until it is told to stop.
///
/// # Errors
/// Names what could not be started.
pub fn run(args: Args) -> anyhow::Result<()> {
    // Before anything is touched.
    args.oidc.config()?;
    args.master_key.keys()?;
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
    // The port first: a server that can't be reached should not touch its data.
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
    // Whoever started it may have closed stdout; the server goes on.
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
