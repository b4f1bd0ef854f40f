//! What is reported of the metadata, for programs and for people.

use hay_command::Output;
use hay_common::units::show_bytes;
use hdrhistogram::Histogram;
use serde::Serialize;

/// How long something took.
#[derive(Debug, Clone, Serialize)]
pub struct Latency {
    /// Of half of them at most, in µs.
    pub p50_us: f64,
    /// Of 99 in 100.
    pub p99_us: f64,
    /// Of all.
    pub max_us: f64,
    /// All together, in seconds.
    pub total_s: f64,
    /// Calls that read a file, for each; from the page cache too.
    pub reads: Option<f64>,
}

impl Latency {
    /// Of times in ns.
    pub fn of(times: &Histogram<u64>, reads: Option<u64>) -> Self {
        let us = |ns: u64| ns as f64 / 1e3;
        let count = times.len().max(1) as f64;
        Self {
            p50_us: us(times.value_at_quantile(0.5)),
            p99_us: us(times.value_at_quantile(0.99)),
            max_us: us(times.max()),
            total_s: times.mean() * count / 1e9,
            reads: reads.map(|reads| reads as f64 / count),
        }
    }
}

/// Lookups of a path with the place of its content.
#[derive(Debug, Clone, Serialize)]
pub struct Lookups {
    /// Of few paths, again and again.
    pub hot: Latency,
    /// Of any, with their rows in the page cache.
    pub warm: Latency,
    /// Of any, after a start and with nothing in the page cache.
    pub cold: Latency,
}

/// What a GET of a small file reads, for each of many, after a start.
#[derive(Debug, Clone, Serialize)]
pub struct Get {
    /// Calls that read a file of the metadata: for path and copy.
    pub metadata_reads: Option<f64>,
    /// Reads of the volume.
    pub needle_reads: f64,
    /// Bytes that came from the disk for both, with what the kernel has read ahead.
    pub disk_bytes: Option<f64>,
    /// How long both took, in µs.
    pub mean_us: f64,
}

/// Whole GETs: path, copy and needle.
#[derive(Debug, Clone, Serialize)]
pub struct Gets {
    /// With nothing in the page cache.
    pub cold: Get,
    /// With all that they read in it.
    pub warm: Get,
}

/// Listing of one large directory.
#[derive(Debug, Clone, Serialize)]
pub struct Listing {
    /// What is in it.
    pub entries: u64,
    /// Its first page.
    pub first_page: Latency,
    /// Each of its pages.
    pub all_pages: Latency,
}

/// A directory that got another name.
#[derive(Debug, Clone, Serialize)]
pub struct Renamed {
    /// Files in it.
    pub entries: u64,
    /// After so many seconds everybody sees the new name.
    pub visible_s: f64,
    /// After so many all its rows have followed.
    pub whole_s: f64,
}

/// Commits of a filer with its log, all of them synced. Rates are medians over alternating pairs.
#[derive(Debug, Clone, Serialize)]
pub struct Commits {
    /// Clients at once.
    pub concurrency: usize,
    /// Puts a second.
    pub per_s: Option<f64>,
    /// Commits a second of a bare RocksDB with as many threads, which syncs as many bytes.
    pub rocksdb_per_s: Option<f64>,
    /// Of both.
    pub ratio: Option<f64>,
    /// Commands that shared a sync of the log.
    pub commands_per_sync: f64,
    /// Bytes of the log for each.
    pub log_bytes: u64,
    /// CPU time of a put in µs: that of the filer with its log and its engine, and of the clients.
    pub cpu_us: Option<f64>,
}

/// The engine with its paths.
#[derive(Debug, Clone, Serialize)]
pub struct EngineReport {
    /// Files that were stored.
    pub paths: u64,
    /// How many in a second by the last puts, without the log.
    pub inserts_per_s: f64,
    /// How long a snapshot takes, during which nothing is applied.
    pub snapshot_s: f64,
    /// How long a start takes.
    pub open_s: f64,
    /// By how much the process has grown.
    pub memory_bytes: u64,
    /// Bytes on disk for each.
    pub disk_bytes_per_path: f64,
    /// Lookups: path and copy of a GET.
    pub lookups: Lookups,
    /// The same with the needle.
    pub get: Gets,
    /// Listings.
    pub listing: Listing,
    /// A rename.
    pub renamed: Renamed,
}

/// All of it, or the part that was asked for.
#[derive(Debug, Clone, Serialize)]
pub struct PathsReport {
    /// The engine.
    pub mode: &'static str,
    /// MiB of its cache.
    pub cache_size_mb: std::num::NonZeroUsize,
    /// What was measured without a log.
    #[serde(flatten)]
    pub engine: Option<EngineReport>,
    /// Commits, the only figures here with a log.
    pub commits: Vec<Commits>,
}

impl EngineReport {
    fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!("  stored          {:>10.0} /s", self.inserts_per_s))?;
        out.line(format_args!("  snapshot, start {:>10.2} s, {:.2} s", self.snapshot_s, self.open_s))?;
        out.line(format_args!("  memory          {:>10}", show_bytes(self.memory_bytes)))?;
        out.line(format_args!("  disk            {:>10.0} B a path", self.disk_bytes_per_path))?;
        out.line("                         p50         p99         max   reads")?;
        let line = |name: &str, of: &Latency| {
            let reads = of.reads.map_or_else(|| "-".to_owned(), |reads| format!("{reads:.2}"));
            let times = [of.p50_us, of.p99_us, of.max_us].map(|us| format!("{:>9.0} µs", us)).concat();
            out.line(format_args!("  {name:<16}{times} {reads:>7}"))
        };
        line("lookup, hot", &self.lookups.hot)?;
        line("lookup, warm", &self.lookups.warm)?;
        line("lookup, cold", &self.lookups.cold)?;
        line("first page", &self.listing.first_page)?;
        line("any page", &self.listing.all_pages)?;
        for (name, get) in [("cold", &self.get.cold), ("warm", &self.get.warm)] {
            out.line(format_args!(
                "  a whole GET, {name}: {:.0} µs, {} reads of the metadata and {:.2} of the volume, {} from the disk",
                get.mean_us,
                get.metadata_reads.map_or_else(|| "-".to_owned(), |reads| format!("{reads:.2}")),
                get.needle_reads,
                get.disk_bytes.map_or_else(|| "-".to_owned(), |bytes| show_bytes(bytes as u64)),
            ))?;
        }
        let (entries, seconds) = (self.listing.entries, self.listing.all_pages.total_s);
        out.line(format_args!("  all {entries} entries of a directory listed in {seconds:.2} s"))?;
        let Renamed { entries, visible_s, whole_s } = &self.renamed;
        out.line(format_args!(
            "  a directory of {entries} entries renamed in {visible_s:.3} s, its rows carried over in {whole_s:.2} s"
        ))
    }
}

impl PathsReport {
    /// For people.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        let Self { mode, cache_size_mb, .. } = self;
        match &self.engine {
            Some(engine) => {
                out.line(format_args!("{} paths in {mode}, {cache_size_mb} MiB of cache", engine.paths))?;
                engine.print(out)?;
            }
            None => out.line(format_args!("{mode}, {cache_size_mb} MiB of cache"))?,
        }
        for commits in &self.commits {
            let shown = |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
            out.line(format_args!(
                "  {} clients: {} commits/s, bare RocksDB {} /s, ratio {} %; {:.1} commands a sync, {} µs of CPU each",
                commits.concurrency,
                shown(commits.per_s),
                shown(commits.rocksdb_per_s),
                shown(commits.ratio.map(|ratio| ratio * 100.0)),
                commits.commands_per_sync,
                shown(commits.cpu_us)
            ))?;
        }
        Ok(())
    }
}
