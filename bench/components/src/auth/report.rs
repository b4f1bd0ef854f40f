//! The report of `hay-component-bench auth`, as JSON or text.
//! `serde(rename)` keeps the JSON field names of earlier releases.

use std::fmt::{self, Display, Formatter};
use std::num::NonZeroUsize;

use hay_bench::render::percent;
use hay_bench::stats::divide;
use serde::Serialize;

use crate::paths::report::Latency;

/// Results of sequential permission checks for one kind of grant.
#[derive(Debug, Clone, Serialize)]
pub struct Checks {
    /// The kind of grant.
    #[serde(rename = "way")]
    pub grant_kind: &'static str,
    /// Checks per second, for random users.
    pub per_s: f64,
    /// Latency for a small set of users checked repeatedly.
    #[serde(rename = "regular")]
    pub hot: Latency,
    /// Latency for random users whose rows are in the page cache.
    #[serde(rename = "any")]
    pub uniform: Latency,
    /// Minimum number of rows that a check must read.
    pub lookups: usize,
    /// Latency of looking up those rows in a bare RocksDB.
    #[serde(rename = "floor")]
    pub baseline: Latency,
    /// Baseline time divided by check time.
    pub ratio: Option<f64>,
}

impl Checks {
    /// Summarises runs of `count` checks each.
    pub fn new(
        grant_kind: &'static str,
        count: u64,
        hot: Latency,
        uniform: Latency,
        lookups: usize,
        baseline: Latency,
    ) -> Self {
        let per_s = count as f64 / uniform.total_s.max(1e-9);
        let ratio = divide(baseline.total_s, uniform.total_s);
        Self { grant_kind, per_s, hot, uniform, lookups, baseline, ratio }
    }
}

/// The complete report.
#[derive(Debug, Clone, Serialize)]
pub struct AuthReport {
    /// Number of stored tuples.
    pub tuples: u64,
    /// Size of the engine's cache, in MiB.
    pub cache_size_mb: NonZeroUsize,
    /// Time to load the tuples, in seconds.
    pub loaded_s: f64,
    /// Results for each kind of grant.
    pub checks: Vec<Checks>,
}

impl Display for AuthReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} tuples, {} MiB of cache", self.tuples, self.cache_size_mb)?;
        writeln!(
            f,
            "  random users       checks/s     p50     p99    repeated users: p50, p99   bare lookups: p50, p99   ratio"
        )?;
        for Checks { grant_kind, per_s, hot, uniform, lookups, baseline, ratio } in &self.checks {
            let ratio = percent(*ratio);
            writeln!(
                f,
                "  {grant_kind:<17} {per_s:>9.0} {:>4.0} µs {:>4} µs   {:>15.0} µs {:>4} µs   {lookups:>8}: {:>4.0} µs {:>4} µs   {ratio:>5}",
                uniform.p50_us,
                uniform.tail.cell(1.0, 0),
                hot.p50_us,
                hot.tail.cell(1.0, 0),
                baseline.p50_us,
                baseline.tail.cell(1.0, 0)
            )?;
        }
        Ok(())
    }
}
