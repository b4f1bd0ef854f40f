//! The report of `hay bench sharing`, as JSON or text. `serde(rename)` keeps the JSON field names of earlier
//! releases.

use hay_command::Output;
use serde::Serialize;

use crate::alternate::{Round, RoundResults};
use crate::stats::{divide, median};

/// A grantee's reads compared with the owner's. Rates are medians over alternating rounds.
#[derive(Debug, Clone, Serialize)]
pub struct Comparison {
    /// The grantee's reads per second.
    pub per_s: Option<f64>,
    /// The owner's reads per second.
    #[serde(rename = "own_per_s")]
    pub owner_per_s: Option<f64>,
    /// The grantee's loss of throughput, in percent.
    #[serde(rename = "adds_percent")]
    pub overhead_percent: Option<f64>,
    /// Median latency, in µs.
    pub p50_us: f64,
    /// 99th percentile latency, in µs.
    pub p99_us: f64,
}

impl Comparison {
    /// Summarises rounds whose only baseline is the owner's reads.
    pub fn new(round_results: &RoundResults<()>) -> Self {
        let owner_rate = |round: &Round| round.baseline_rates.first().copied().unwrap_or_default();
        let us = |quantile| round_results.latency.value_at_quantile(quantile) as f64 / 1e3;
        let overhead =
            |round: &Round| divide(round.workload_rate, owner_rate(round)).map(|ratio| 100.0 * (1.0 - ratio));
        Self {
            per_s: median(round_results.rounds.iter().map(|round| round.workload_rate)),
            owner_per_s: median(round_results.rounds.iter().map(owner_rate)),
            overhead_percent: median(round_results.rounds.iter().filter_map(overhead)),
            p50_us: us(0.5),
            p99_us: us(0.99),
        }
    }
}

/// The result of importing a directory.
#[derive(Debug, Clone, Serialize)]
pub struct ImportReport {
    /// Number of imported files.
    pub files: u64,
    pub seconds: f64,
}

/// The complete report.
#[derive(Debug, Clone, Serialize)]
pub struct SharingReport {
    /// Number of concurrent requests.
    pub concurrency: usize,
    /// Reads by a user with a grant on the directory.
    pub granted: Comparison,
    /// Reads by another tenant of files whose reads were already audited.
    #[serde(rename = "guest")]
    pub foreign: Comparison,
    /// Reads by another tenant that each write an audit record.
    #[serde(rename = "told")]
    pub audited: Comparison,
    pub import: ImportReport,
}

impl SharingReport {
    /// Prints the report as text.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!("reads of 4 KiB, concurrency {}", self.concurrency))?;
        let format_number =
            |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
        for (name, result) in [
            ("by a user with a grant", &self.granted),
            ("by another tenant", &self.foreign),
            ("by another tenant, all audited", &self.audited),
        ] {
            out.line(format_args!(
                "  {name:<30} {:>7} /s, by the owner {:>7} /s: {:>3} % fewer; p50 {:.1} ms, p99 {:.1} ms",
                format_number(result.per_s),
                format_number(result.owner_per_s),
                format_number(result.overhead_percent),
                result.p50_us / 1e3,
                result.p99_us / 1e3
            ))?;
        }
        let ImportReport { files, seconds } = self.import;
        out.line(format_args!("  {files} files imported in {seconds:.1} s"))
    }
}
