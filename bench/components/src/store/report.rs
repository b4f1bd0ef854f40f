//! The report of `hay-component-bench store`, as JSON or text.

use std::fmt::{self, Display, Formatter};

use hay_bench::render::number;
use hay_bench::report::ModeReport;
use hay_common::model::Durability;
use hay_common::units::{format_bytes, pluralize};
use serde::Serialize;

/// Growth of the process's memory per needle, in bytes.
#[derive(Debug, Clone, Serialize)]
pub struct Memory {
    /// With writable volumes.
    pub writable: f64,
    /// With sealed volumes.
    pub sealed: f64,
    /// The peak while storing the second half of the needles. Omitted if there were too few to measure it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peak: Option<f64>,
}

/// Index bytes per needle as the store computes them: `hay_volume_index_bytes` divided by
/// `hay_volume_needles`.
#[derive(Debug, Clone, Serialize)]
pub struct IndexBytes {
    /// With writable volumes.
    pub writable: f64,
    /// With sealed volumes.
    pub sealed: f64,
}

/// Disk overhead per needle, in bytes.
#[derive(Debug, Clone, Serialize)]
pub struct DiskBytes {
    /// In the data files.
    pub record: f64,
    /// In all files, including the index.
    pub with_index: f64,
}

/// Where gets read their data from.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    /// A warm page cache.
    Cache,
    /// The disk, with a cold page cache.
    Disk,
}

impl Source {
    /// The name for text output.
    pub fn name(self) -> &'static str {
        match self {
            Self::Cache => "page cache",
            Self::Disk => "disk",
        }
    }
}

/// The results of one get benchmark.
#[derive(Debug, Clone, Serialize)]
pub struct GetReport {
    pub source: Source,
    /// Number of concurrent callers.
    pub concurrency: usize,
    /// CPU time covers the entire process.
    #[serde(flatten)]
    pub results: ModeReport,
}

/// The results of one append benchmark.
#[derive(Debug, Clone, Serialize)]
pub struct AppendReport {
    pub durability: Durability,
    /// Number of concurrent callers.
    pub concurrency: usize,
    /// Batch size of each append.
    pub needles_per_append: u64,
    /// Rates and latencies count appends, not needles.
    #[serde(flatten)]
    pub results: ModeReport,
}

/// The complete report.
#[derive(Debug, Clone, Serialize)]
pub struct StoreReport {
    /// Number of stored needles.
    pub needles: u64,
    /// Number of volumes.
    pub volumes: u32,
    /// Size of the largest needles.
    pub size_bytes: u64,
    /// Needles per second while filling the volumes.
    pub filled_per_s: f64,
    pub memory_bytes_per_needle: Memory,
    /// The part of that memory that the indexes account for.
    pub index_bytes_per_needle: IndexBytes,
    pub disk_bytes_per_needle: DiskBytes,
    /// Disk reads per get.
    pub reads_per_get: f64,
    /// Fraction of the lookups of absent needles that read the disk.
    pub absent_read_share: f64,
    /// Seconds to open all volumes with a cold page cache.
    pub open_s: f64,
    pub append: Vec<AppendReport>,
    pub get: Vec<GetReport>,
    /// Number of threads that call the store.
    pub client_threads: usize,
    /// Number of CPUs on the machine.
    pub cpus: usize,
}

/// The value's spelling on the command line.
pub fn durability_name(durability: Durability) -> &'static str {
    match durability {
        Durability::Sync => "sync",
        Durability::Async => "async",
    }
}

impl Display for StoreReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let (memory, index, disk) =
            (&self.memory_bytes_per_needle, &self.index_bytes_per_needle, &self.disk_bytes_per_needle);
        writeln!(
            f,
            "{} of up to {} in {}, stored at {:.0}/s",
            pluralize(self.needles, "needle", "needles"),
            format_bytes(self.size_bytes),
            pluralize(self.volumes.into(), "volume", "volumes"),
            self.filled_per_s
        )?;
        let peak = memory.peak.map(|peak| format!(" (peak {peak:.1})")).unwrap_or_default();
        writeln!(
            f,
            "\nmemory    {:.1} B per needle in writable volumes{peak}, {:.1} B in sealed ones",
            memory.writable, memory.sealed
        )?;
        writeln!(f, "          of which the indexes use {:.1} B and {:.1} B", index.writable, index.sealed)?;
        writeln!(
            f,
            "disk      {:.1} B of overhead per needle, {:.1} B with the index",
            disk.record, disk.with_index
        )?;
        writeln!(
            f,
            "lookups   {:.4} disk reads per get; {:.3} % of lookups of absent needles read the disk",
            self.reads_per_get,
            self.absent_read_share * 100.0
        )?;
        writeln!(f, "open      {:.2} s", self.open_s)?;
        let head = ["", "callers", "needles/s", "p50 µs", "p99 µs", "baseline/s", "ratio", "steal", "pairs"];
        writeln!(f, "\n{}", line(head))?;
        for get in &self.get {
            let label = format!("get from the {}", get.source.name());
            writeln!(f, "{}", row(&label, get.concurrency, 1, &get.results))?;
        }
        for append in &self.append {
            let label = format!("append, {}", durability_name(append.durability));
            writeln!(f, "{}", row(&label, append.concurrency, append.needles_per_append, &append.results))?;
        }
        Ok(())
    }
}

/// Formats one line of the table.
fn line(cells: [&str; 9]) -> String {
    let [label, callers, rate, p50, p99, baseline, ratio, steal, rounds] = cells;
    format!(
        "{label:<24} {callers:>8} {rate:>10} {p50:>8} {p99:>8} {baseline:>10} {ratio:>6} {steal:>6} {rounds:>6}"
    )
}

/// Formats one result. `needles` is the number of needles per operation.
fn row(label: &str, concurrency: usize, needles: u64, results: &ModeReport) -> String {
    let per_needle = needles as f64;
    let percent = |value: Option<f64>| format!("{} %", number(value, 0));
    let baseline = results.baselines.first().and_then(|baseline| baseline.ops_per_s);
    line([
        label,
        &if needles == 1 { concurrency.to_string() } else { format!("{concurrency} × {needles}") },
        &number(Some(results.ops_per_s * per_needle), 0),
        &number(Some(results.p50_us), 0),
        &results.tail.cell(1.0, 0),
        &number(baseline.map(|rate| rate * per_needle), 0),
        &percent(results.baseline_ratio.map(|ratio| ratio * 100.0)),
        &percent(results.steal_percent_median),
        &results.rounds.to_string(),
    ])
}

#[cfg(test)]
mod tests {
    use super::*;
    use hay_bench::alternate::{Round, RoundResults};
    use hay_bench::load::latencies;
    use hay_bench::report::{BaselineTotals, Totals, mode_report};

    fn results() -> ModeReport {
        let rounds = vec![Round { workload_rate: 80.0, baseline_rates: vec![100.0], steal_percent: 1.0 }];
        let accepted =
            RoundResults { rounds, repeated: 0, latency: latencies().unwrap(), resource_usage: Vec::new() };
        let totals = Totals { ops: 160, seconds: 2.0, ..Totals::default() };
        mode_report(100, &accepted, &totals, &[BaselineTotals::new("write")])
    }

    #[test]
    fn json_field_names_are_stable() {
        let report = StoreReport {
            needles: 5,
            volumes: 2,
            size_bytes: 100,
            filled_per_s: 1.0,
            memory_bytes_per_needle: Memory { writable: 9.5, sealed: 6.8, peak: None },
            index_bytes_per_needle: IndexBytes { writable: 9.4, sealed: 6.7 },
            disk_bytes_per_needle: DiskBytes { record: 39.5, with_index: 48.5 },
            reads_per_get: 1.0,
            absent_read_share: 0.0007,
            open_s: 0.5,
            append: vec![AppendReport {
                durability: Durability::Sync,
                concurrency: 16,
                needles_per_append: 1,
                results: results(),
            }],
            get: vec![GetReport { source: Source::Disk, concurrency: 1, results: results() }],
            client_threads: 1,
            cpus: 2,
        };
        let json = serde_json::to_value(&report).unwrap();
        assert_eq!(json["memory_bytes_per_needle"]["writable"], 9.5);
        assert_eq!(json["disk_bytes_per_needle"]["with_index"], 48.5);
        for row in [&json["append"][0], &json["get"][0]] {
            assert_eq!(row["floor_ratio"], 0.8);
            assert_eq!(row["ops_per_s"], 80.0);
        }
        assert_eq!(json["append"][0]["durability"], "sync");
        assert_eq!(json["get"][0]["source"], "disk");
    }

    #[test]
    fn row_counts_needles_not_appends() {
        let row = row("append, async", 1, 64, &results());
        assert!(["1 × 64", " 5120 ", " 6400 ", " 80 % "].iter().all(|cell| row.contains(cell)), "{row}");
    }
}
