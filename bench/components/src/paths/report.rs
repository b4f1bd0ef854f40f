//! The report of `hay-component-bench paths`, as JSON or text.

use std::fmt::{self, Display, Formatter};

use hay_bench::render::{number, optional};
use hay_bench::stats::{Tail, quantile_us};
use hay_common::units::format_bytes;
use hdrhistogram::Histogram;
use serde::Serialize;

/// Latency statistics of one kind of operation.
#[derive(Debug, Clone, Serialize)]
pub struct Latency {
    /// Median, in µs.
    pub p50_us: f64,
    /// 99th percentile, in µs.
    pub p99_us: f64,
    /// Maximum, in µs.
    pub max_us: f64,
    #[serde(skip)]
    pub tail: Tail,
    /// Sum over all operations, in seconds.
    pub total_s: f64,
    /// Read system calls per operation, including page cache hits.
    pub reads: Option<f64>,
}

impl Latency {
    /// Summarises a histogram of nanoseconds.
    pub fn new(times: &Histogram<u64>, reads: Option<u64>) -> Self {
        let count = times.len().max(1) as f64;
        Self {
            p50_us: quantile_us(times, 0.5),
            p99_us: quantile_us(times, 0.99),
            max_us: times.max() as f64 / 1e3,
            tail: Tail::of(times),
            total_s: times.mean() * count / 1e9,
            reads: reads.map(|reads| reads as f64 / count),
        }
    }
}

/// Latency of resolving a path to the location of its content.
#[derive(Debug, Clone, Serialize)]
pub struct Lookups {
    /// A few paths, looked up repeatedly.
    pub hot: Latency,
    /// Random paths whose rows are in the page cache.
    pub warm: Latency,
    /// Random paths after a restart, with a cold page cache.
    pub cold: Latency,
}

/// The average cost of a small GET after a restart.
#[derive(Debug, Clone, Serialize)]
pub struct Get {
    /// Read calls on metadata files, for the path's row and its stored copy's row.
    pub metadata_reads: Option<f64>,
    /// Reads of the volume.
    pub needle_reads: f64,
    /// Bytes read from disk for metadata and needle, including read-ahead.
    pub disk_bytes: Option<f64>,
    /// Mean latency of both together, in µs.
    pub mean_us: f64,
}

/// Complete GETs, which read the path's row, its stored copy's row and the needle.
#[derive(Debug, Clone, Serialize)]
pub struct Gets {
    /// With a cold page cache.
    pub cold: Get,
    /// With a warm page cache.
    pub warm: Get,
}

/// Latency of listing one large directory.
#[derive(Debug, Clone, Serialize)]
pub struct Listing {
    /// Number of entries in the directory.
    pub entries: u64,
    /// Listing the first page.
    pub first_page: Latency,
    /// Listing each page in turn.
    pub all_pages: Latency,
}

/// Duration of a directory rename.
#[derive(Debug, Clone, Serialize)]
pub struct Renamed {
    /// Number of files in the directory.
    pub entries: u64,
    /// Seconds until the new name is visible.
    pub visible_s: f64,
    /// Seconds until all rows have been moved.
    #[serde(rename = "whole_s")]
    pub complete_s: f64,
}

/// Synced filer commits, including the Raft log. Rates are medians over alternating rounds.
#[derive(Debug, Clone, Serialize)]
pub struct Commits {
    /// Number of concurrent clients.
    pub concurrency: usize,
    /// Puts per second.
    pub per_s: Option<f64>,
    /// Commits per second of a bare RocksDB with as many threads and synced bytes.
    pub rocksdb_per_s: Option<f64>,
    /// The filer's rate divided by RocksDB's.
    pub ratio: Option<f64>,
    /// Average number of commands per log sync.
    pub commands_per_sync: f64,
    /// Log bytes per command.
    pub log_bytes: u64,
    /// CPU time per put in µs, covering the filer, its log and engine, and the clients.
    pub cpu_us: Option<f64>,
}

/// Results for the engine alone.
#[derive(Debug, Clone, Serialize)]
pub struct EngineReport {
    /// Number of stored files.
    pub paths: u64,
    /// Rate of the individual puts, without the log.
    pub inserts_per_s: f64,
    /// Duration of a snapshot, during which no commands are applied.
    pub snapshot_s: f64,
    /// Startup time.
    pub open_s: f64,
    /// Growth of the process's memory.
    pub memory_bytes: u64,
    pub disk_bytes_per_path: f64,
    /// The metadata part of a GET.
    pub lookups: Lookups,
    /// A complete GET, including the needle.
    pub get: Gets,
    pub listing: Listing,
    pub renamed: Renamed,
}

/// The report, covering the parts that were run.
#[derive(Debug, Clone, Serialize)]
pub struct PathsReport {
    /// The engine's name.
    pub mode: &'static str,
    /// Size of the engine's cache, in MiB.
    pub cache_size_mb: std::num::NonZeroUsize,
    /// The measurements without a Raft log.
    #[serde(flatten)]
    pub engine: Option<EngineReport>,
    /// The commit measurements, the only ones that include the log.
    pub commits: Vec<Commits>,
}

impl Display for EngineReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "  stored          {:>10.0} /s", self.inserts_per_s)?;
        writeln!(f, "  snapshot, start {:>10.2} s, {:.2} s", self.snapshot_s, self.open_s)?;
        writeln!(f, "  memory          {:>10}", format_bytes(self.memory_bytes))?;
        writeln!(f, "  disk            {:>10.0} B per path", self.disk_bytes_per_path)?;
        writeln!(f, "                         p50         p99         max   reads")?;
        let mut line = |name: &str, latency: &Latency| {
            let reads = number(latency.reads, 2);
            let cells =
                [number(Some(latency.p50_us), 0), latency.tail.cell(1.0, 0), number(Some(latency.max_us), 0)];
            let times = cells.map(|us| format!("{us:>9} µs")).concat();
            writeln!(f, "  {name:<16}{times} {reads:>7}")
        };
        line("lookup, hot", &self.lookups.hot)?;
        line("lookup, warm", &self.lookups.warm)?;
        line("lookup, cold", &self.lookups.cold)?;
        line("first page", &self.listing.first_page)?;
        line("any page", &self.listing.all_pages)?;
        for (name, get) in [("cold", &self.get.cold), ("warm", &self.get.warm)] {
            writeln!(
                f,
                "  complete GET, {name}: {:.0} µs, {} metadata reads, {:.2} volume reads, {} read from disk",
                get.mean_us,
                number(get.metadata_reads, 2),
                get.needle_reads,
                optional(get.disk_bytes, |bytes| format_bytes(bytes as u64)),
            )?;
        }
        let (entries, seconds) = (self.listing.entries, self.listing.all_pages.total_s);
        writeln!(f, "  all {entries} entries of a directory listed in {seconds:.2} s")?;
        let Renamed { entries, visible_s, complete_s } = &self.renamed;
        writeln!(
            f,
            "  a directory of {entries} entries renamed in {visible_s:.3} s, all rows moved in {complete_s:.2} s"
        )
    }
}

impl Display for PathsReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { mode, cache_size_mb, .. } = self;
        match &self.engine {
            Some(engine) => {
                writeln!(f, "{} paths in {mode}, {cache_size_mb} MiB of cache", engine.paths)?;
                engine.fmt(f)?;
            }
            None => writeln!(f, "{mode}, {cache_size_mb} MiB of cache")?,
        }
        for commits in &self.commits {
            writeln!(
                f,
                "  {} clients: {} commits/s, bare RocksDB {} /s, ratio {} %; {:.1} commands per sync, {} µs of CPU each",
                commits.concurrency,
                number(commits.per_s, 0),
                number(commits.rocksdb_per_s, 0),
                number(commits.ratio.map(|ratio| ratio * 100.0), 0),
                commits.commands_per_sync,
                number(commits.cpu_us, 0)
            )?;
        }
        Ok(())
    }
}
