//! The report of `hay bench sharing`, as JSON or text.

use hay_command::Output;
use serde::Serialize;

use crate::alternate::Kept;
use crate::report::Pair;
use crate::stats::{median, per};

/// A grantee's reads compared with the owner's. Rates are medians over alternating pairs.
#[derive(Debug, Clone, Serialize)]
pub struct Compared {
    /// The grantee's reads per second.
    pub per_s: Option<f64>,
    /// The owner's reads per second.
    pub own_per_s: Option<f64>,
    /// The grantee's loss of throughput, in percent.
    pub adds_percent: Option<f64>,
    /// Median latency, in µs.
    pub p50_us: f64,
    /// 99th percentile latency, in µs.
    pub p99_us: f64,
}

impl Compared {
    /// Summarises pairs whose only baseline is the owner's reads.
    pub fn of(kept: &Kept<()>) -> Self {
        let own = |pair: &Pair| pair.floors.first().copied().unwrap_or_default();
        let us = |quantile| kept.latency.value_at_quantile(quantile) as f64 / 1e3;
        let fewer = |pair: &Pair| per(pair.work, own(pair)).map(|ratio| 100.0 * (1.0 - ratio));
        Self {
            per_s: median(kept.pairs.iter().map(|pair| pair.work)),
            own_per_s: median(kept.pairs.iter().map(own)),
            adds_percent: median(kept.pairs.iter().filter_map(fewer)),
            p50_us: us(0.5),
            p99_us: us(0.99),
        }
    }
}

/// The result of importing a directory.
#[derive(Debug, Clone, Serialize)]
pub struct Imported {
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
    pub granted: Compared,
    /// Reads by another tenant of files whose reads were already audited.
    pub guest: Compared,
    /// Reads by another tenant that each write an audit record.
    pub told: Compared,
    pub import: Imported,
}

impl SharingReport {
    /// Prints the report as text.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!("reads of 4 KiB, {} at once", self.concurrency))?;
        let shown = |rate: Option<f64>| rate.map_or_else(|| "-".to_owned(), |rate| format!("{rate:.0}"));
        for (name, of) in [
            ("by a user who was granted it", &self.granted),
            ("by another tenant", &self.guest),
            ("… with a record each", &self.told),
        ] {
            out.line(format_args!(
                "  {name:<30} {:>7} /s, by the owner {:>7} /s: {:>3} % fewer; p50 {:.1} ms, p99 {:.1} ms",
                shown(of.per_s),
                shown(of.own_per_s),
                shown(of.adds_percent),
                of.p50_us / 1e3,
                of.p99_us / 1e3
            ))?;
        }
        let Imported { files, seconds } = self.import;
        out.line(format_args!("  {files} files imported in {seconds:.1} s"))
    }
}
