//! What is reported of checks of permissions, for programs and for people.

use std::num::NonZeroUsize;

use hay_command::Output;
use serde::Serialize;

use crate::paths::report::Latency;
use crate::stats::per;

/// Checks whether somebody may see a file, one after the other.
#[derive(Debug, Clone, Serialize)]
pub struct Checks {
    /// In which way he may.
    pub way: &'static str,
    /// How many a second, of any people.
    pub per_s: f64,
    /// How long they take of a few people, again and again.
    pub regular: Latency,
    /// … of any people, with their rows in the page cache.
    pub any: Latency,
    /// Rows that a check needs at least.
    pub lookups: usize,
    /// How long it takes to look these up in a bare RocksDB.
    pub floor: Latency,
    /// The time of the floor by that of a check.
    pub ratio: Option<f64>,
}

impl Checks {
    /// Of `count` checks of each kind.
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

/// All of it.
#[derive(Debug, Clone, Serialize)]
pub struct AuthReport {
    /// Tuples that are stored.
    pub tuples: u64,
    /// MiB of the engine's cache.
    pub cache_size_mb: NonZeroUsize,
    /// How long it took to load them.
    pub loaded_s: f64,
    /// By the way in which people may see something.
    pub checks: Vec<Checks>,
}

impl AuthReport {
    /// For people.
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
