//! The report of `hay-component-bench tiers`, as JSON or text.

use std::fmt::{self, Display, Formatter};

use hay_bench::load::Measurement;
use hay_bench::render::optional;
use hay_bench::stats::{Tail, divide, quantile_us};
use hay_common::tiers::{Tier, TierUsage};
use hay_common::units::{format_bytes, pluralize};
use serde::Serialize;

use super::HOT_PERCENT;
use super::cost::{Cost, INDEX_BYTES_PER_FILE, Prices, SAVING_TARGET};

/// The number of reads that each tier served, by the server's count.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct TierReads {
    pub hot: u64,
    pub warm: u64,
    pub cold: u64,
}

impl TierReads {
    pub fn total(self) -> u64 {
        self.hot + self.warm + self.cold
    }

    /// The hot share of `sent` reads. A read that the server did not count is taken as a miss.
    pub fn hot_share(self, sent: u64) -> f64 {
        divide(self.hot as f64, self.total().max(sent) as f64).unwrap_or_default()
    }
}

/// Writing the files, and the demotion that follows.
#[derive(Debug, Serialize)]
pub struct Loading {
    pub write_seconds: f64,
    /// Time from the last write until the moves had ended.
    pub settle_seconds: f64,
    pub moved_bytes: u64,
    pub bucket_requests: u64,
}

/// One phase of the trace.
#[derive(Debug, Serialize)]
pub struct Phase {
    pub name: String,
    pub reads: u64,
    pub reads_per_s: f64,
    pub p99_us: f64,
    #[serde(skip)]
    pub tail: Tail,
    pub served: TierReads,
    pub hot_share: f64,
    pub lru_share: f64,
    /// Share of the reads that went to the most probable files.
    pub optimum_share: f64,
    /// Share of the files that this phase happened to read most. No real cache can reach it.
    pub hindsight_share: f64,
    /// `hot_share / optimum_share`.
    pub ratio: Option<f64>,
    pub bucket_requests: u64,
    pub moved_bytes: u64,
    /// Bytes of the files that were promoted during the phase.
    pub promoted_bytes: u64,
}

/// Reads of the most popular files.
#[derive(Debug, Serialize)]
pub struct HotReads {
    pub reads: u64,
    pub seconds: f64,
    pub hot_share: f64,
    pub p99_us: f64,
    #[serde(skip)]
    pub tail: Tail,
}

/// The effect of moves on hot reads.
#[derive(Debug, Serialize)]
pub struct Migration {
    /// Number of files that were read.
    pub files: usize,
    /// Number of volumes that moved, one at a time.
    pub volumes: u32,
    pub to: Tier,
    pub moved_bytes: u64,
    pub at_rest: HotReads,
    pub while_moving: HotReads,
    pub p99_ratio: Option<f64>,
}

/// The complete report.
#[derive(Debug, Serialize)]
pub struct TiersReport {
    pub files: u32,
    pub file_bytes: u64,
    pub data_bytes: u64,
    /// `max_size` of the hot tier, and of the warm tier unless that is erasure-coded.
    pub hot_max_bytes: u64,
    /// Whether the hot tier has the size of the simulated caches. In a small run it is larger.
    pub comparable: bool,
    /// The scheme of the warm tier, in a run without a bucket.
    pub erasure: Option<String>,
    pub promoted_percent: u32,
    pub promote_window_s: f64,
    pub server_flags: Vec<String>,
    /// The file of a recorded trace, which takes the place of the Zipf distribution.
    pub trace: Option<String>,
    pub zipf: f64,
    pub change_percent: u32,
    pub clients: usize,
    pub seed: u64,
    pub loading: Loading,
    /// The warm-up, the static phase, and the phases with changed ranks.
    pub phases: Vec<Phase>,
    /// The tiers after the last phase.
    pub tiers: Vec<TierUsage>,
    pub migration: Option<Migration>,
    pub prices: Prices,
    pub costs: Vec<Cost>,
    /// Caveats about this run, and the problems that the server reported.
    pub notes: Vec<String>,
}

/// The 99th percentile of a time slice's latency, in microseconds.
pub fn p99_us(measurement: &Measurement) -> f64 {
    quantile_us(&measurement.latency, 0.99)
}

fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

impl Display for TiersReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} files of {} bytes ({}), {}, {} clients, seed {}",
            self.files,
            self.file_bytes,
            format_bytes(self.data_bytes),
            self.trace.clone().unwrap_or_else(|| format!("Zipf {}", self.zipf)),
            self.clients,
            self.seed
        )?;
        let size = format_bytes(self.hot_max_bytes);
        let tiers = match &self.erasure {
            Some(scheme) => format!("a hot tier of {size} and a warm tier coded with {scheme}"),
            None => format!("hot and warm tiers of {size} each"),
        };
        writeln!(f, "{tiers}; {}% of the hot tier is for promoted copies", self.promoted_percent)?;
        let Loading { write_seconds, settle_seconds, moved_bytes, bucket_requests } = self.loading;
        writeln!(
            f,
            "written in {write_seconds:.0} s, settled {settle_seconds:.0} s later: {} moved, \
             {bucket_requests} bucket requests",
            format_bytes(moved_bytes)
        )?;
        self.write_phases(f)?;
        self.write_tiers(f)?;
        if let Some(migration) = &self.migration {
            migration.fmt(f)?;
        }
        self.write_costs(f)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "\nNote: {note}"))
    }
}

impl TiersReport {
    fn write_phases(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\n{:<10} {:>8} {:>7} {:>7} {:>7} {:>11} {:>11} {:>10} {:>10} {:>7}",
            "phase",
            "reads",
            "hot",
            "LRU",
            "optimum",
            "hot/optimum",
            "bucket reqs",
            "moved",
            "promoted",
            "p99 ms"
        )?;
        for phase in &self.phases {
            writeln!(
                f,
                "{:<10} {:>8} {:>7} {:>7} {:>7} {:>11} {:>11} {:>10} {:>10} {:>7}",
                phase.name,
                phase.reads,
                percent(phase.hot_share),
                percent(phase.lru_share),
                percent(phase.optimum_share),
                optional(phase.ratio, percent),
                phase.bucket_requests,
                format_bytes(phase.moved_bytes),
                format_bytes(phase.promoted_bytes),
                phase.tail.cell(1e3, 1)
            )?;
        }
        writeln!(
            f,
            "LRU and the optimum hold {HOT_PERCENT}% of the files. A change affects {}% of the ranks.",
            self.change_percent
        )
    }

    fn write_tiers(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n{:<10} {:>8} {:>10} {:>12}", "tier", "volumes", "used", "of the data")?;
        for usage in &self.tiers {
            let promoted = match usage.promoted_bytes {
                0 => String::new(),
                bytes => format!("  including {} promoted", format_bytes(bytes)),
            };
            writeln!(
                f,
                "{:<10} {:>8} {:>10} {:>12}{promoted}",
                usage.tier.name(),
                usage.volumes,
                format_bytes(usage.used_bytes),
                percent(usage.used_bytes as f64 / self.data_bytes as f64)
            )?;
        }
        Ok(())
    }

    fn write_costs(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Prices { ssd_per_gb_month, hdd_per_gb_month, bucket_per_gb_month, per_1000_gets } = self.prices;
        writeln!(
            f,
            "\nprices per GB-month: SSD {ssd_per_gb_month}, HDD {hdd_per_gb_month}, bucket \
             {bucket_per_gb_month}; per 1,000 GETs: {per_1000_gets}"
        )?;
        let target = format!("reaches {:.0}%", SAVING_TARGET * 100.0);
        writeln!(
            f,
            "{:<36} {:>8} {:>8} {:>8} {:>7} {:>7} {target:>11} {:>13}",
            "configuration", "replicas", "monthly", "all-SSD", "per TB", "saving", "GETs/1M reads"
        )?;
        for cost in &self.costs {
            writeln!(
                f,
                "{:<36} {:>8} {:>8.4} {:>8.4} {:>7.2} {:>7} {:>11} {:>13.4}",
                cost.name,
                cost.replicas,
                cost.monthly,
                cost.all_ssd_monthly,
                cost.monthly_per_tb,
                percent(cost.saving),
                if cost.reaches_target { "yes" } else { "no" },
                cost.request_cost_per_million_reads
            )?;
        }
        writeln!(
            f,
            "Only the measured layout with 1 replica was run; the other rows are computed.\n\
             Costs cover the bytes in use, with {INDEX_BYTES_PER_FILE} bytes of index on SSD per cold file \
             and replica.\n\
             Savings exclude requests, whose cost is in the last column. It assumes the measured hot share\n\
             with promotion, and a hot share of {HOT_PERCENT}% without."
        )
    }
}

impl Display for Migration {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "\nreads of the {} most popular files, at rest and while {} ({}) moved to the {} tier",
            self.files,
            pluralize(u64::from(self.volumes), "volume", "volumes"),
            format_bytes(self.moved_bytes),
            self.to
        )?;
        for (name, reads) in [("at rest", &self.at_rest), ("moving", &self.while_moving)] {
            writeln!(
                f,
                "{name:<10} {:>8} reads in {:.1} s, {} hot, {} ms",
                reads.reads,
                reads.seconds,
                percent(reads.hot_share),
                reads.tail.labelled(1e3, 2)
            )?;
        }
        if let (Tail::P99(_), Tail::P99(_), Some(ratio)) =
            (self.at_rest.tail, self.while_moving.tail, self.p99_ratio)
        {
            writeln!(f, "moves multiply the p99 by {ratio:.2}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn miscounted_reads_never_raise_the_hot_share() {
        let served = TierReads { hot: 60, warm: 15, cold: 5 };
        assert_eq!([80, 100, 60].map(|sent| served.hot_share(sent)), [0.75, 0.6, 0.75]);
        assert_eq!(TierReads { hot: 0, warm: 0, cold: 0 }.hot_share(0), 0.0);
    }
}
