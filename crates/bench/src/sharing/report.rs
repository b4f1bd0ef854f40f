//! What is reported of sharing, for programs and for people.

use hay_command::Output;
use serde::Serialize;

use crate::alternate::Kept;
use crate::report::Pair;
use crate::stats::{median, per};

/// Reads by somebody whom the owner lets in, beside the owner's own. Medians over alternating pairs.
#[derive(Debug, Clone, Serialize)]
pub struct Compared {
    /// Reads a second.
    pub per_s: Option<f64>,
    /// The owner's.
    pub own_per_s: Option<f64>,
    /// By how much there are fewer, in percent.
    pub adds_percent: Option<f64>,
    /// Half of them are answered within so many µs.
    pub p50_us: f64,
    /// 99 in 100.
    pub p99_us: f64,
}

impl Compared {
    /// Of pairs whose only floor are the owner's reads.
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

/// A folder that another tenant has imported.
#[derive(Debug, Clone, Serialize)]
pub struct Imported {
    /// Its files.
    pub files: u64,
    /// How long that took.
    pub seconds: f64,
}

/// All of it.
#[derive(Debug, Clone, Serialize)]
pub struct SharingReport {
    /// Requests in work at once.
    pub concurrency: usize,
    /// Reads by a user whom the folder was granted to.
    pub granted: Compared,
    /// Reads by another tenant, of which each was told before.
    pub guest: Compared,
    /// Reads by another tenant, each with a record of its own in the audit log.
    pub told: Compared,
    /// An import.
    pub import: Imported,
}

impl SharingReport {
    /// For people.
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
