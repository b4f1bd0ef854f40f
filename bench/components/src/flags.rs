//! The command line.

use std::num::{NonZeroU64, NonZeroUsize};
use std::path::PathBuf;

use clap::{Args, Parser, Subcommand, ValueEnum};
use hay_bench::flags::RoundArgs;
use hay_common::units::{parse_mebibytes, parse_positive_mebibytes, parse_size};
use hay_server::flags::{FileEngineFlag, IndexFlag, LayoutFlag};

use crate::tiers::TiersArgs;

/// Benchmarks one component of Haystore
#[derive(Debug, Parser)]
#[command(name = "hay-component-bench")]
pub struct CommandLine {
    /// Print only JSON on stdout
    #[arg(long, global = true)]
    pub json: bool,
    #[command(subcommand)]
    pub benchmark: Benchmark,
}

#[derive(Debug, Subcommand)]
pub enum Benchmark {
    /// Measure the memory use, disk use and speed of a volume server's needle store
    Store(StoreBenchArgs),
    /// Measure the memory use, disk use and speed of a filer's metadata engine
    Paths(PathsBenchArgs),
    /// Measure the latency of permission checks
    Auth(AuthBenchArgs),
    /// Measure the overhead of permissions and auditing on reads, and the speed of an import
    Sharing(SharingBenchArgs),
    /// Measure the share of reads that the hot tier serves, and the cost of tiered storage
    Tiers(TiersArgs),
}

/// `hay-component-bench auth`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay-component-bench auth --dir /mnt/disk/bench
  hay-component-bench auth --dir /mnt/disk/bench --tuples 10000000 --json

No server is needed. The filer's metadata engine runs in this process on temporary files, which are
deleted at the end unless you pass --keep. It is loaded with users, files and permission tuples, with the
maximum number of users per tenant. The benchmark then runs read permission checks one at a time, all of
which succeed, for grants:
  - directly to the user
  - on a directory five levels above the file
  - through three nested groups
  - to a group of 10,000 users

The baseline looks up the minimum set of rows for each check, one by one, in a bare RocksDB on the same
files.")]
pub struct AuthBenchArgs {
    /// New or empty directory on the disk to measure
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Approximate number of tuples to store
    #[arg(long, default_value = "1000000", value_name = "N")]
    pub tuples: NonZeroU64,
    /// Number of checks of each kind
    #[arg(long, default_value = "100000", value_name = "N")]
    pub count: NonZeroU64,
    /// Size of the metadata caches, in MiB
    #[arg(long, default_value = "64", value_name = "MIB", value_parser = parse_mebibytes::<NonZeroUsize>)]
    pub cache_size_mb: NonZeroUsize,
    /// Keep the files afterwards, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

/// `hay-component-bench sharing`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("slice", |slice| slice.default_value("2s")), after_help = "\
Examples:
  hay-component-bench sharing
  hay-component-bench sharing --concurrency 64 --entries 100000 --json

Requires an administrator's token. The benchmark creates two tenants and deletes them at the end. The
baseline reads 4 KiB files with the owning tenant's key. It alternates with reads by:
  granted  a user of that tenant with a grant on the directory
  foreign  the other tenant, with a grant; each file is audited once an hour
  audited  the same with a new key each time, so every read is audited first

The reported overhead is the median over all pairs. A pair with more than 10% CPU steal is repeated.
Finally, the other tenant imports a directory.")]
pub struct SharingBenchArgs {
    /// File with the server URL and an administrator's token [default: ./data/credentials.toml]
    #[arg(long, value_name = "FILE", env = "HAY_CREDENTIALS")]
    pub credentials: Option<PathBuf>,
    /// Number of files to read
    #[arg(long, default_value = "20000", value_name = "N")]
    pub count: NonZeroU64,
    /// Number of concurrent requests, each on its own connection
    #[arg(long, default_value = "64", value_name = "N")]
    pub concurrency: NonZeroUsize,
    /// Number of files to import
    #[arg(long, default_value = "100000", value_name = "N")]
    pub entries: NonZeroU64,
    /// Number and duration of the time slices.
    #[command(flatten)]
    pub schedule_args: RoundArgs,
    /// Number of load client threads; defaults to half the CPUs
    #[arg(long, value_name = "N")]
    pub client_threads: Option<NonZeroUsize>,
}

/// `hay-component-bench paths`.
#[derive(Debug, Clone, Args)]
#[command(mut_arg("slice", |slice| slice.default_value("1s")), after_help = "\
Examples:
  hay-component-bench paths --dir /mnt/disk/bench
  hay-component-bench paths --dir /mnt/disk/bench --mode leveldb \\
      --count 10000000 --cache-size-mb 4 --json
  hay-component-bench paths --dir /mnt/disk/bench --only commits

No server is needed. The filer's metadata engine runs in this process on temporary files, which are
deleted at the end unless you pass --keep.

The engine part loads the rows of single-chunk files, a million of them in one directory, and writes the
last 200,000 one at a time. It then resolves paths as a GET does, lists that directory, and renames
another of up to 100,000 files. This part excludes the Raft log and its syncs.

The commits part runs a filer with its log, committing uploads from 16 and 64 clients. Its baseline is a
bare RocksDB that syncs as many bytes per commit.")]
pub struct PathsBenchArgs {
    /// New or empty directory on the disk to measure
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Storage engine, as in `hay filer --path-index-mode`
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub mode: FileEngineFlag,
    /// Whether each tenant has separate database files, as in `hay filer --path-index-layout`
    #[arg(long, value_enum, default_value = "shared")]
    pub layout: LayoutFlag,
    /// Number of paths to store
    #[arg(long, default_value = "1000000", value_name = "N")]
    pub count: NonZeroU64,
    /// Size of the metadata caches, in MiB
    #[arg(long, default_value = "64", value_name = "MIB", value_parser = parse_mebibytes::<NonZeroUsize>)]
    pub cache_size_mb: NonZeroUsize,
    /// Run only this part of the benchmark
    #[arg(long, value_enum, value_name = "PART")]
    pub only: Option<PathsPart>,
    /// Number and duration of the time slices of the commit benchmark.
    #[command(flatten)]
    pub schedule_args: RoundArgs,
    /// Keep the files afterwards, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

/// A part of `hay-component-bench paths`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum PathsPart {
    /// The storage engine alone, without the Raft log.
    Engine,
    /// Filer commits, including the Raft log.
    Commits,
}

/// `hay-component-bench store`.
#[derive(Debug, Clone, Args)]
#[command(
    mut_arg("slice", |slice| slice.default_value("1s")),
    after_help = "\
Examples:
  hay-component-bench store --dir /mnt/disk/bench
  hay-component-bench store --dir /mnt/disk/bench --needles 100000000 --json > store.json

See `hay-component-bench store --help` for the measurements and their baselines.",
    after_long_help = "\
Examples:
  hay-component-bench store --dir /mnt/disk/bench
  hay-component-bench store --dir /mnt/disk/bench --needles 100000000 --json > store.json
  hay-component-bench store --dir /mnt/disk/bench --needles 100000 --size 4KiB --slice 5s

No server is needed. The volume server's needle store runs in this process on temporary files, which are
deleted at the end unless you pass --keep. The benchmark first prints the disk space it needs, and does
not start if less is free.

Measurements, in order:
  memory   process growth per needle, for writable and for sealed volumes,
           after the allocator has released free memory
  disk     overhead per needle, with and without the index
  lookups  disk reads per get, and how many lookups of absent needles read
           the disk
  open     startup time with a cold page cache
  gets     reads with a warm and a cold page cache, by 1, 16 and 64 callers;
           the baseline is a bare pread at the same offsets
  appends  batches from one caller, and single needles from 16 and 64 callers,
           with and without sync; the baseline writes the same bytes to an
           existing file, with a bare group commit for concurrent callers

As in `hay bench`, the store alternates with its baseline, and the reported ratio is the
median over all pairs. A pair with more than 10% CPU steal is repeated."
)]
pub struct StoreBenchArgs {
    /// New or empty directory on the disk to measure
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Number of needles to store
    #[arg(long, default_value = "10000000", value_name = "N")]
    pub needles: NonZeroU64,
    /// Size of the largest needles; others are up to 7 bytes smaller, because records are padded to 8 bytes
    #[arg(long, default_value = "100", value_parser = parse_size, value_name = "SIZE")]
    pub size: u64,
    /// Where to keep the needle index, as in `hay volume-server --needle-index`
    #[arg(long, value_enum, default_value = "memory")]
    pub index: IndexFlag,
    /// Block cache size of an on-disk index, in MiB
    #[arg(long, value_name = "MIB", default_value_t = 4, value_parser = parse_positive_mebibytes)]
    pub index_cache_mb: u32,
    /// Number and duration of the time slices.
    #[command(flatten)]
    pub schedule_args: RoundArgs,
    /// Keep the volumes afterwards, in DIR/volumes
    #[arg(long)]
    pub keep: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_accepts_only_embedded_engines() {
        let parse = |mode| CommandLine::try_parse_from(["bench", "paths", "--dir", "a", "--mode", mode]);
        parse("leveldb").unwrap();
        let error = parse("postgres").unwrap_err().to_string();
        assert!(error.contains("[possible values: memory, leveldb, rocksdb]"), "{error}");
    }
}
