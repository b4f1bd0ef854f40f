//! Flags of `hay bench`.

use std::net::SocketAddr;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hay_common::units::{parse_duration, parse_size};

/// The operation to measure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Write new objects.
    Write,
    /// Read and verify the objects.
    Read,
}

/// `hay bench`.
#[derive(Debug, Clone, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
Examples:
  hay bench --size 4KiB --count 100000 --concurrency 16
  hay bench --role filer=127.0.0.1:7181 --role master-1=127.0.0.1:7151 \\
      --role volume-server-1=127.0.0.1:7161
  hay bench --size 64MiB --count 60 --concurrency 4 --json
  hay bench --peer http://127.0.0.1:8888/bench --peer-pid 4711       compare with another store
  hay bench large --size 4GiB                       large-file throughput

The benchmark alternates between Haystore and a baseline in time slices of at most 5 s. A baseline
does the same work without a store, on the same machine and with the same load client:
  read   a bare HTTP server that serves objects of the same size from memory
  write  the slower of a bare HTTP sink and a group commit by as many writers
         to a prewritten file in --baseline-dir
  both   also bare gRPC between two processes: two calls per read and three per
         write up to 1 MiB (grpc_calls_ratio), a stream from 8 MiB
         (grpc_stream_ratio)

A pair is one time slice of Haystore and one of each baseline. The reported ratio is the median over all
pairs. A pair with more than 10% CPU steal is
repeated. Objects are distinct and random (see --compressible), and are deleted at the end unless you
pass --keep."
)]
pub struct BenchArgs {
    /// Runs another benchmark instead.
    #[command(subcommand)]
    pub part: Option<BenchPart>,
    /// Object size
    #[arg(long, default_value = "4KiB", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Use objects that compress to about a third of their size, instead of random data
    #[arg(long)]
    pub compressible: bool,
    /// Number of objects to write and read; at least one per worker per pair
    #[arg(long, default_value = "100000", value_name = "N")]
    pub count: NonZeroU64,
    /// Number of concurrent requests, each on its own connection
    #[arg(long, default_value = "16", value_name = "N")]
    pub concurrency: NonZeroUsize,
    /// Operations to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "write,read", value_name = "MODES")]
    pub mode: Vec<Mode>,
    /// Number and duration of the time slices.
    #[command(flatten)]
    pub schedule_args: RoundArgs,
    /// Directory on the same file system as the server's data; defaults to the credentials file's directory
    #[arg(long, value_name = "DIR")]
    pub baseline_dir: Option<PathBuf>,
    /// Number of load client threads; defaults to half the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
    /// Remote directory for the objects; defaults to a new one under /
    #[arg(long, value_name = "PATH")]
    pub prefix: Option<String>,
    /// Name and metrics address of another cluster process whose CPU time and syncs should be included
    #[arg(long, value_name = "NAME=ADDR", value_parser = parse_role)]
    pub role: Vec<NamedRole>,
    /// Base URL of another store to compare with, using PUT and GET. Objects written there are not deleted
    #[arg(long, value_name = "URL")]
    pub peer: Option<String>,
    /// Process id of that store, to measure its CPU time
    #[arg(long, value_name = "PID", requires = "peer")]
    pub peer_pid: Option<u32>,
    /// Keep the objects afterwards
    #[arg(long)]
    pub keep: bool,
}

/// Flags shared by the benchmarks that compare against a baseline.
#[derive(Debug, Clone, Args)]
pub struct RoundArgs {
    /// Number of benchmark and baseline pairs, at least 5
    #[arg(id = "pairs", long = "pairs", default_value = "5", value_name = "N", value_parser = clap::value_parser!(u32).range(5..=1000))]
    pub rounds: u32,
    /// Maximum duration of one time slice, up to 5s
    #[arg(id = "slice", long = "slice", default_value = "5s", value_parser = parse_duration, value_name = "TIME")]
    pub time_slice: Duration,
}

/// The subcommands of `hay bench`.
#[derive(Debug, Clone, Subcommand)]
pub enum BenchPart {
    /// Measure upload and download throughput of large files, over one and several connections
    Large(LargeBenchArgs),
}

/// `hay bench large`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay bench large --size 4GiB --pairs 2
  hay bench large --size 512MiB --json              small enough for a server with data in memory

Uploads fresh random data, downloads it and verifies it: as one file over one connection, as one file per
connection, and as one file in parallel chunks and ranges. These runs alternate with baselines
that process as many bytes without a store:
  sha256  hash them on one core
  copy    copy them to a new file in --dir and sync it
  http    send them to, or receive them from, a bare HTTP server
  loop    send them to a server that hashes, writes and syncs them

Uploads are compared with the slowest of the first three, and with loop. Downloads are compared with
http. The reported ratio is the median over all pairs. A pair with more than 10% CPU steal is repeated.

Client and server share the machine's cores, as they do in the baselines. Their CPU time per GiB is
therefore reported too, since it limits throughput when the cores are saturated.")]
pub struct LargeBenchArgs {
    /// Total bytes per transfer, across all files
    #[arg(long, default_value = "1GiB", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Number of concurrent connections; each listed value is measured separately
    #[arg(long, value_delimiter = ',', default_value = "1,8", value_name = "N")]
    pub streams: Vec<NonZeroUsize>,
    /// Number of benchmark and baseline pairs
    #[arg(id = "pairs", long = "pairs", default_value = "5", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub rounds: u32,
    /// Directory for the baselines' files, on the same file system as the server's data; defaults to the
    /// credentials file's directory
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Number of load client threads; defaults to half the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
}

/// A cluster process and the address of its metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRole {
    /// The name shown in the report.
    pub name: String,
    /// The address at which the process serves metrics, set by its `--operations` flag.
    pub operations: SocketAddr,
}

fn parse_role(text: &str) -> Result<NamedRole, String> {
    let bad = || format!("{text:?} is not of the form NAME=ADDRESS, such as filer=127.0.0.1:7181");
    let (name, operations) = text.split_once('=').ok_or_else(bad)?;
    Ok(NamedRole { name: name.to_owned(), operations: operations.parse().map_err(|_| bad())? })
}

/// The baseline that a child process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum BaselineKind {
    /// A bare HTTP server that serves GETs from memory and discards PUTs.
    Http,
    /// A bare gRPC server with unary and streaming calls; it serves from memory and discards writes.
    Grpc,
    /// Concurrent writers with a group commit of pwrite and fdatasync.
    Sync,
    /// A bare HTTP server for large files, which it either discards or hashes and writes.
    Large,
}

/// `hay bench-baseline`, a child process of `hay bench`. Prints its address on stdout and exits when stdin
/// closes.
#[derive(Debug, Clone, Args)]
pub struct BaselineArgs {
    /// The baseline to run.
    #[arg(value_enum)]
    pub kind: BaselineKind,
    /// Object size in bytes.
    #[arg(long)]
    pub size: u64,
    /// Seed for generating the contents.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Generate compressible contents.
    #[arg(long)]
    pub compressible: bool,
    /// Number of server threads.
    #[arg(long, default_value = "1")]
    pub threads: NonZeroUsize,
    /// Number of writers (sync).
    #[arg(long, default_value = "1")]
    pub writers: NonZeroUsize,
    /// Directory for temporary files (sync, large).
    #[arg(long)]
    pub dir: Option<PathBuf>,
}
