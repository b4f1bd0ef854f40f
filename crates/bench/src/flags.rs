//! Flags of `hay bench`.

use std::net::SocketAddr;
use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hay_common::units::{parse_duration, parse_size};
use hay_server::standalone::{FileEngineFlag, IndexFlag, LayoutFlag};

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Storing new objects.
    Write,
    /// Reading them, each verified.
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
  hay bench --peer http://127.0.0.1:8888/bench --peer-pid 4711       another store, in turn with this one
  hay bench store --dir /mnt/disk/bench             the needle store alone, without a server: see `hay bench store --help`
  hay bench sharing                                 what permissions add to reads: see `hay bench sharing --help`
  hay bench large --size 4GiB                       large files up and down: see `hay bench large --help`

Work and floor alternate in slices of at most 5 s. The floors are what the same machine can do without a store, in the
same run, with the same load client:
  read   a bare HTTP server that answers the same sizes from memory
  write  the slower of a bare HTTP sink, and as many writers whose bytes are written and synced in groups into a
         prewritten file in --floor-dir
  both   beside these, bare gRPC between two processes: two calls for a read and three for a write of up to 1 MiB
         (grpc_calls_ratio), a stream from 8 MiB on (grpc_stream_ratio)
The ratio is the median over the pairs; a pair during which the host took more than 10 % of the CPU time away (steal) is
repeated. Objects are random (see --compressible), all different, and removed at the end unless --keep."
)]
pub struct BenchArgs {
    /// A part of Haystore alone.
    #[command(subcommand)]
    pub part: Option<BenchPart>,
    /// Bytes of an object
    #[arg(long, default_value = "4KiB", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Objects that shrink to about a third when they are compressed, in place of random ones
    #[arg(long)]
    pub compressible: bool,
    /// Objects to store, and to read; at least one for each worker in each pair
    #[arg(long, default_value = "100000", value_name = "N")]
    pub count: NonZeroU64,
    /// Requests in work at once, each on a connection of its own
    #[arg(long, default_value = "16", value_name = "N")]
    pub concurrency: NonZeroUsize,
    /// What to measure
    #[arg(long, value_enum, value_delimiter = ',', default_value = "write,read", value_name = "MODES")]
    pub mode: Vec<Mode>,
    /// How much is measured.
    #[command(flatten)]
    pub pairing: PairArgs,
    /// A directory on the file system of the server's data. Default: that of the credentials file
    #[arg(long, value_name = "DIR")]
    pub floor_dir: Option<PathBuf>,
    /// Threads of the load client. Default: half of the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
    /// The stored directory for the objects. Default: a new one in the root
    #[arg(long, value_name = "PATH")]
    pub prefix: Option<String>,
    /// The operations port of another process of the cluster: its CPU and its syncs count too
    #[arg(long, value_name = "NAME=ADDR", value_parser = parse_role)]
    pub role: Vec<NamedRole>,
    /// Another store to measure in turn: a URL below which it takes PUT and answers GET. What is stored there stays
    #[arg(long, value_name = "URL")]
    pub peer: Option<String>,
    /// The process of that store, for its CPU
    #[arg(long, value_name = "PID", requires = "peer")]
    pub peer_pid: Option<u32>,
    /// Leave the objects there
    #[arg(long)]
    pub keep: bool,
}

/// Flags of all that is held against a floor.
#[derive(Debug, Clone, Args)]
pub struct PairArgs {
    /// Pairs of work and floor, at least 5
    #[arg(long, default_value = "5", value_name = "N", value_parser = clap::value_parser!(u32).range(5..=1000))]
    pub pairs: u32,
    /// The longest slice, at most 5s
    #[arg(long, default_value = "5s", value_parser = parse_duration, value_name = "TIME")]
    pub slice: Duration,
}

/// What can be measured by itself.
#[derive(Debug, Clone, Subcommand)]
pub enum BenchPart {
    /// Measure the needle store of a volume server: its memory, its files, its speed
    Store(StoreBenchArgs),
    /// Measure the metadata of a filer: its memory, its files, its speed
    Paths(PathsBenchArgs),
    /// Measure how soon a filer knows whether somebody may see a file
    Auth(AuthBenchArgs),
    /// Measure on a server what permissions and the audit log add to reads, and an import
    Sharing(SharingBenchArgs),
    /// Measure on a server how fast large files go up and down, by one connection and by several
    Large(LargeBenchArgs),
}

/// `hay bench large`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay bench large --size 4GiB --pairs 2
  hay bench large --size 512MiB --json              beside a server whose data are in memory, too

Random bytes go up and down again, each time other ones: by one connection as one file, by several as many files, and as one file in
chunks on its way up and in ranges on its way down. What comes is compared. In turn with that the same machine moves as many bytes
without a store:
  sha256  hashes them on one core
  copy    copies them into a new file in --dir and syncs it
  http    sends them to a bare HTTP server, or takes them from one
  loop    sends them to one that hashes, writes and syncs them
An upload is held against the slowest of the first three, and against the loop, which does all of it; a download against http. The ratio
is the median over the pairs; a pair during which the host took more than 10 % of the CPU time away (steal) is repeated.

Client and server share the machine's cores, here as with the floors. So the CPU time of both is told for each GiB: where the cores are
busy it is what decides.")]
pub struct LargeBenchArgs {
    /// Bytes that go each time, in all files together
    #[arg(long, default_value = "1GiB", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Connections at once; several numbers are measured one after the other
    #[arg(long, value_delimiter = ',', default_value = "1,8", value_name = "N")]
    pub streams: Vec<NonZeroUsize>,
    /// Pairs of work and floors
    #[arg(long, default_value = "5", value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub pairs: u32,
    /// A directory on the file system of the server's data, for the floors' files. Default: that of the credentials file
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Threads of the load client. Default: half of the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
}

/// `hay bench auth`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay bench auth --dir /mnt/disk/bench
  hay bench auth --dir /mnt/disk/bench --tuples 10000000 --json

No server runs: the metadata that a filer opens are opened in this process, on files of their own, which are removed at the end unless
--keep. They are loaded with users, files and tuples, as many users in a tenant as it may have. Then it is found out, one time after the
other, whether somebody may see a file: where it was granted to himself, where the outermost of five folders around it was, where a
group that holds a group that holds his group has it, and where a group with ten thousand users has it. All of them may.

In turn with that the rows without which nobody can say so are looked up in a bare RocksDB, one by one, on the same files.")]
pub struct AuthBenchArgs {
    /// A directory that is empty, or not there yet, on the disk that is to be measured
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Tuples that are stored, about
    #[arg(long, default_value = "1000000", value_name = "N")]
    pub tuples: NonZeroU64,
    /// Checks of each kind
    #[arg(long, default_value = "100000", value_name = "N")]
    pub count: NonZeroU64,
    /// Memory for the engine's block cache, in MiB
    #[arg(long, default_value = "64", value_name = "MIB")]
    pub cache_size_mb: NonZeroUsize,
    /// Leave the files there, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

/// `hay bench sharing`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("slice", |slice| slice.default_value("2s")), after_help = "\
Examples:
  hay bench sharing
  hay bench sharing --concurrency 64 --entries 100000 --json

Takes an administrator's token. It makes two tenants, and removes them at the end. Files of 4 KiB are read with the key of the tenant
whose they are, and in turn with that
  granted  by one of its users, whom the folder was granted to
  guest    by the other tenant, granted it as well; the audit log tells of each file once an hour
  told     the same with a new key each time: each reading is told before its first byte
What that adds is the median over the pairs; a pair during which the host took more than 10 % of the CPU time away (steal) is
repeated. Then the other tenant imports a folder.")]
pub struct SharingBenchArgs {
    /// Files that are read
    #[arg(long, default_value = "20000", value_name = "N")]
    pub count: NonZeroU64,
    /// Requests in work at once, each on a connection of its own
    #[arg(long, default_value = "64", value_name = "N")]
    pub concurrency: NonZeroUsize,
    /// Files that are imported
    #[arg(long, default_value = "100000", value_name = "N")]
    pub entries: NonZeroU64,
    /// How much is measured.
    #[command(flatten)]
    pub pairing: PairArgs,
    /// Threads of the load client. Default: half of the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
}

/// `hay bench paths`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("slice", |slice| slice.default_value("1s")), after_help = "\
Examples:
  hay bench paths --dir /mnt/disk/bench
  hay bench paths --dir /mnt/disk/bench --mode leveldb \\
      --count 10000000 --cache-size-mb 4 --json
  hay bench paths --dir /mnt/disk/bench --only commits

No server runs: the engine that a filer opens is opened in this process, on files of its own, which are removed at the end unless
--keep. It is loaded with the rows that puts of files of one chunk leave, a million of them in one directory, and takes the last
200,000 one by one. Then paths are looked up as a GET does it, and the directory is listed; another one, of 100,000 files, is
renamed. The log of a filer and its syncs are left out of all that. Then a filer commits puts of 16 and 64 clients with its log, in
turn with a bare RocksDB that syncs as many bytes for each.")]
pub struct PathsBenchArgs {
    /// A directory that is empty, or not there yet, on the disk that is to be measured
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The engine, as `hay filer --path-index-mode`
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub mode: FileEngineFlag,
    /// Whether each tenant has files of its own, as `hay filer --path-index-layout`
    #[arg(long, value_enum, default_value = "shared")]
    pub layout: LayoutFlag,
    /// Paths that are stored
    #[arg(long, default_value = "1000000", value_name = "N")]
    pub count: NonZeroU64,
    /// Memory for the engine's block cache, in MiB
    #[arg(long, default_value = "64", value_name = "MIB")]
    pub cache_size_mb: NonZeroUsize,
    /// Measure one part of it alone
    #[arg(long, value_enum, value_name = "PART")]
    pub only: Option<PathsPart>,
    /// How much the commits are measured.
    #[command(flatten)]
    pub pairing: PairArgs,
    /// Leave the files there, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

/// A part of `hay bench paths`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PathsPart {
    /// The engine with its paths, without a log.
    Engine,
    /// Commits of a filer with its log.
    Commits,
}

/// `hay bench store`.
#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("slice", |slice| slice.default_value("1s")),
    after_help = "\
Examples:
  hay bench store --dir /mnt/disk/bench
  hay bench store --dir /mnt/disk/bench --needles 100000000 --json > store.json

`hay bench store --help` says what is measured, and what it is held against.",
    after_long_help = "\
Examples:
  hay bench store --dir /mnt/disk/bench
  hay bench store --dir /mnt/disk/bench --needles 100000000 --json > store.json
  hay bench store --dir /mnt/disk/bench --needles 100000 --size 4KiB --slice 5s

No server runs: the store that a volume server opens is opened in this process, on files of its own. Those are removed at the
end unless --keep. How much room that takes is said first, and where there is less nothing is begun.

What is measured, in this order:
  memory   by how much the process grows for each needle while volumes take needles, and once they are sealed. The
           allocator is told to give back what is free before it is looked at
  disk     bytes for each needle beyond its data: of the records alone, and with the index
  lookups  how often the disk is read for each get, and how many lookups of needles that are not there read anything
  open     how long a start takes, with nothing in the page cache
  gets     of needles that are in the page cache, and of needles that are not, by 1, 16 and 64 at once; the floor is a bare
           pread at the same offsets
  appends  by one caller that brings many needles at a time, and by 16 and 64 with one each; synced, and not. The floors
           write the same bytes into a file that is there already: one writer by itself, several through a bare group commit

Work and floor alternate, and their ratio is the median over the pairs, as with `hay bench`. Pairs during which the host took
more than 10 % of the CPU time away (steal) are repeated."
)]
pub struct StoreBenchArgs {
    /// A directory that is empty, or not there yet, on the disk that is to be measured
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Needles that the store is filled with
    #[arg(long, default_value = "10000000", value_name = "N")]
    pub needles: NonZeroU64,
    /// Bytes of the longest needles; the others have up to 7 less, because records are padded to a multiple of 8
    #[arg(long, default_value = "100", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Where the index is kept, as `hay volume-server --needle-index`
    #[arg(long, value_enum, default_value = "memory")]
    pub index: IndexFlag,
    /// Memory for blocks of an index that is on disk, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4, value_parser = clap::value_parser!(u32).range(1..))]
    pub index_cache_mb: u32,
    /// How much is measured.
    #[command(flatten)]
    pub pairing: PairArgs,
    /// Leave the filled volumes there, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

/// A process of a cluster and where it tells its figures.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedRole {
    /// What it is called in the report.
    pub name: String,
    /// Its `--operations`.
    pub operations: SocketAddr,
}

fn parse_role(text: &str) -> Result<NamedRole, String> {
    let bad = || format!("{text:?} is not NAME=ADDRESS, as in filer=127.0.0.1:7181");
    let (name, operations) = text.split_once('=').ok_or_else(bad)?;
    Ok(NamedRole { name: name.to_owned(), operations: operations.parse().map_err(|_| bad())? })
}

/// Which floor a process plays.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum FloorKind {
    /// A bare HTTP server: GET from memory, PUT into nothing.
    Http,
    /// A bare gRPC server: calls and streams, from memory and into nothing.
    Grpc,
    /// Writers, pwrite and fdatasync in groups.
    Sync,
    /// A bare HTTP server for large files: some are dropped, some are hashed and written.
    Large,
}

/// `hay bench-floor`, started by `hay bench`. Tells its address on stdout, ends when stdin does.
#[derive(Debug, Clone, Args)]
pub struct FloorArgs {
    /// Which floor.
    #[arg(value_enum)]
    pub kind: FloorKind,
    /// Bytes of an object.
    #[arg(long)]
    pub size: u64,
    /// The seed of the contents.
    #[arg(long, default_value_t = 0)]
    pub seed: u64,
    /// Whether they can be compressed.
    #[arg(long)]
    pub compressible: bool,
    /// Server threads.
    #[arg(long, default_value = "1")]
    pub threads: NonZeroUsize,
    /// Writers (sync).
    #[arg(long, default_value = "1")]
    pub writers: NonZeroUsize,
    /// Where files go (sync, large).
    #[arg(long)]
    pub dir: Option<PathBuf>,
}
