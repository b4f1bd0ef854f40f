//! The report of `hay-component-bench sharing`, as JSON or text. `serde(rename)` keeps the JSON field names of earlier
//! releases.

use std::fmt::{self, Display, Formatter};

use hay_bench::alternate::{Round, RoundResults};
use hay_bench::render::number;
use hay_bench::stats::{Tail, divide, median, quantile_us};
use serde::Serialize;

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
    #[serde(skip)]
    pub tail: Tail,
}

impl Comparison {
    /// Summarises rounds whose only baseline is the owner's reads.
    pub fn new(round_results: &RoundResults<()>) -> Self {
        let owner_rate = |round: &Round| round.baseline_rates.first().copied().unwrap_or_default();
        let overhead =
            |round: &Round| divide(round.workload_rate, owner_rate(round)).map(|ratio| 100.0 * (1.0 - ratio));
        Self {
            per_s: median(round_results.rounds.iter().map(|round| round.workload_rate)),
            owner_per_s: median(round_results.rounds.iter().map(owner_rate)),
            overhead_percent: median(round_results.rounds.iter().filter_map(overhead)),
            p50_us: quantile_us(&round_results.latency, 0.5),
            p99_us: quantile_us(&round_results.latency, 0.99),
            tail: Tail::of(&round_results.latency),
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

impl Display for SharingReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "reads of 4 KiB, concurrency {}", self.concurrency)?;
        for (name, result) in [
            ("by a user with a grant", &self.granted),
            ("by another tenant", &self.foreign),
            ("by another tenant, all audited", &self.audited),
        ] {
            writeln!(
                f,
                "  {name:<30} {:>7} /s, by the owner {:>7} /s: {:>3} % fewer; p50 {:.1} ms, {} ms",
                number(result.per_s, 0),
                number(result.owner_per_s, 0),
                number(result.overhead_percent, 0),
                result.p50_us / 1e3,
                result.tail.labelled(1e3, 1)
            )?;
        }
        let ImportReport { files, seconds } = self.import;
        writeln!(f, "  {files} files imported in {seconds:.1} s")
    }
}
