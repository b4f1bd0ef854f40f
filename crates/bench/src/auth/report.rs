//! The report of `hay bench auth`, as JSON or text.

use std::num::NonZeroUsize;

use hay_command::Output;
use serde::Serialize;

use crate::paths::report::Latency;
use crate::stats::per;

/// Results of sequential permission checks for one kind of grant.
#[derive(Debug, Clone, Serialize)]
pub struct Checks {
    /// The kind of grant.
    pub way: &'static str,
    /// Checks per second, for random users.
    pub per_s: f64,
    /// Latency for a small set of users checked repeatedly.
    pub regular: Latency,
    /// Latency for random users whose rows are in the page cache.
    pub any: Latency,
    /// Minimum number of rows that a check must read.
    pub lookups: usize,
    /// Latency of looking up those rows in a bare RocksDB.
    pub floor: Latency,
    /// Baseline time divided by check time.
    pub ratio: Option<f64>,
}

impl Checks {
    /// Summarises runs of `count` checks each.
    pub fn new(
        way: &'static str,
        count: u64,
        (regular, any): (Latency, Latency),
        (lookups, floor): (usize, Latency),
    ) -> Self {
        let per_s = count as f64 / any.total_s.max(1e-9);
        let ratio = per(floor.total_s, any.total_s);
        Self { way, per_s, regular, any, lookups, floor, ratio }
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

impl AuthReport {
    /// Prints the report as text.
    pub fn print(&self, out: Output) -> std::io::Result<()> {
        out.line(format_args!("{} tuples, {} MiB of cache", self.tuples, self.cache_size_mb))?;
        out.line("  any people         checks/s     p50     p99   again and again: p50, p99   bare lookups: p50, p99   ratio")?;
        for Checks { way, per_s, regular, any, lookups, floor, ratio } in &self.checks {
            let ratio = ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{:.0} %", ratio * 100.0));
            out.line(format_args!(
                "  {way:<17} {per_s:>9.0} {:>4.0} µs {:>4.0} µs   {:>15.0} µs {:>4.0} µs   {lookups:>8}: {:>4.0} µs {:>4.0} µs   {ratio:>5}",
                any.p50_us, any.p99_us, regular.p50_us, regular.p99_us, floor.p50_us, floor.p99_us
            ))?;
        }
        Ok(())
    }
}
