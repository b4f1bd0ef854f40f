//! The report of `hay bench large`, as JSON or text.

use std::fmt::{self, Display, Formatter};

use hay_common::units::format_bytes;
use serde::Serialize;

use super::Layout;
use super::transfer::Direction;
use crate::alternate::{Round, RoundResults};
use crate::render::{number, optional, percent, throughput};
use crate::report::ServerReport;
use crate::stats::{add, divide, median};

/// Name of the end-to-end baseline, a minimal server that receives, hashes, writes and syncs an upload. Each
/// other baseline does only one of these steps.
pub const END_TO_END: &str = "loop";
const GIB: f64 = (1_u64 << 30) as f64;

/// The CPU time spent on a transfer.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct CpuCost {
    /// Bytes transferred.
    pub bytes: u64,
    /// CPU seconds of the server or baseline process.
    pub server_s: Option<f64>,
    /// CPU seconds of the client.
    pub client_s: Option<f64>,
}

impl CpuCost {
    /// Returns the sum of both.
    pub fn plus(self, more: &Self) -> Self {
        Self {
            bytes: self.bytes + more.bytes,
            server_s: add(self.server_s, more.server_s),
            client_s: add(self.client_s, more.client_s),
        }
    }

    fn per_gib(&self) -> CpuReport {
        let value = |seconds: Option<f64>| divide(seconds?, self.bytes as f64 / GIB);
        CpuReport { server: value(self.server_s), client: value(self.client_s) }
    }
}

/// CPU seconds per GiB.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct CpuReport {
    /// For the server or the baseline process.
    pub server: Option<f64>,
    /// For the client, which is the same in all runs and shares the cores.
    pub client: Option<f64>,
}

/// The results of one baseline.
#[derive(Debug, Clone, Serialize)]
pub struct BaselineReport {
    pub name: &'static str,
    /// Median throughput.
    pub bytes_per_s: Option<f64>,
    /// Median over all rounds of Haystore's throughput divided by this baseline's.
    pub ratio: Option<f64>,
    pub cpu_s_per_gib: CpuReport,
}

/// The results of one kind of upload or download.
#[derive(Debug, Clone, Serialize)]
pub struct TransferReport {
    pub direction: Direction,
    /// Number of concurrent connections.
    pub streams: usize,
    /// How the data was divided among the connections.
    pub layout: Layout,
    /// Median throughput.
    pub bytes_per_s: Option<f64>,
    /// The slowest single-step baseline.
    #[serde(rename = "floor")]
    pub baseline: Option<&'static str>,
    /// Throughput relative to that baseline.
    #[serde(rename = "floor_ratio")]
    pub baseline_ratio: Option<f64>,
    /// Throughput relative to the end-to-end baseline.
    #[serde(rename = "loop_ratio", skip_serializing_if = "Option::is_none")]
    pub end_to_end_ratio: Option<f64>,
    /// CPU cost of the Haystore transfers.
    pub cpu_s_per_gib: CpuReport,
    #[serde(rename = "floors")]
    pub baselines: Vec<BaselineReport>,
    /// Number of rounds (one transfer and one run of each baseline) that were not discarded.
    #[serde(rename = "pairs")]
    pub rounds: usize,
    /// Number of rounds repeated because of CPU steal.
    #[serde(rename = "pairs_repeated")]
    pub rounds_repeated: u32,
    /// Median CPU steal of the rounds that were not discarded, in percent.
    pub steal_percent_median: Option<f64>,
}

impl TransferReport {
    /// Summarises the rounds that were not discarded. `baselines` has each baseline's name and CPU time.
    pub fn new(
        direction: Direction,
        streams: usize,
        layout: Layout,
        round_results: &RoundResults<CpuCost>,
        baselines: &[(&'static str, CpuCost)],
    ) -> Self {
        let rounds = &round_results.rounds;
        let baseline = |(number, (name, cost)): (usize, &(&'static str, CpuCost))| {
            let rate = |round: &Round| round.baseline_rates.get(number).copied();
            BaselineReport {
                name,
                bytes_per_s: median(rounds.iter().filter_map(rate)),
                ratio: median(rounds.iter().filter_map(|round| divide(round.workload_rate, rate(round)?))),
                cpu_s_per_gib: cost.per_gib(),
            }
        };
        let baselines: Vec<_> = baselines.iter().enumerate().map(baseline).collect();
        // Choose one baseline for all rounds. Choosing per round would let noise inflate the ratio.
        let rate = |baseline: &BaselineReport| baseline.bytes_per_s.unwrap_or(f64::MAX);
        let slowest = baselines
            .iter()
            .filter(|baseline| baseline.name != END_TO_END)
            .min_by(|a, b| rate(a).total_cmp(&rate(b)));
        Self {
            direction,
            streams,
            layout,
            bytes_per_s: median(rounds.iter().map(|round| round.workload_rate)),
            baseline: slowest.map(|baseline| baseline.name),
            baseline_ratio: slowest.and_then(|baseline| baseline.ratio),
            end_to_end_ratio: baselines
                .iter()
                .find(|baseline| baseline.name == END_TO_END)
                .and_then(|baseline| baseline.ratio),
            cpu_s_per_gib: round_results
                .resource_usage
                .iter()
                .fold(CpuCost::default(), CpuCost::plus)
                .per_gib(),
            rounds: rounds.len(),
            rounds_repeated: round_results.repeated,
            steal_percent_median: median(rounds.iter().map(|round| round.steal_percent)),
            baselines,
        }
    }
}

impl Display for TransferReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let cpu = |cpu: CpuReport| format!("{} + {}", number(cpu.server, 2), number(cpu.client, 2));
        let direction = match self.direction {
            Direction::Up => "up",
            Direction::Down => "down",
        };
        writeln!(
            f,
            "\n{direction:<5} {:<28} {:>13}  {:>5} of {:<7}  CPU {}",
            self.layout.describe(self.streams),
            throughput(self.bytes_per_s.unwrap_or_default()),
            percent(self.baseline_ratio),
            self.baseline.unwrap_or("-"),
            cpu(self.cpu_s_per_gib)
        )?;
        for baseline in &self.baselines {
            writeln!(
                f,
                "      {:<28} {:>13}  {:>5}             CPU {}",
                format!("baseline {}", baseline.name),
                throughput(baseline.bytes_per_s.unwrap_or_default()),
                percent(baseline.ratio),
                cpu(baseline.cpu_s_per_gib)
            )?;
        }
        Ok(())
    }
}

/// The complete report.
#[derive(Debug, Clone, Serialize)]
pub struct LargeReport {
    /// Bytes per transfer.
    pub size_bytes: u64,
    /// Number of CPUs on the machine.
    pub cpus: usize,
    /// Number of load client threads.
    pub client_threads: usize,
    /// The server's durability setting.
    pub durability: String,
    /// Results for each direction, layout and number of connections.
    pub transfers: Vec<TransferReport>,
    /// The server's resource use.
    pub server: ServerReport,
}

impl Display for LargeReport {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "{} per transfer, durability {}. CPU is in seconds per GiB, for server + client, which share {} cores",
            format_bytes(self.size_bytes),
            self.durability,
            self.cpus
        )?;
        self.transfers.iter().try_for_each(|transfer| transfer.fmt(f))?;
        let peak = optional(self.server.peak_rss_bytes, format_bytes);
        writeln!(f, "\nserver  peak memory {peak}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::latencies;

    fn report(rounds: &[(f64, &[f64])], names: &[&'static str]) -> TransferReport {
        let round = |(workload, baselines): &(f64, &[f64])| Round {
            workload_rate: *workload,
            baseline_rates: baselines.to_vec(),
            steal_percent: 1.0,
        };
        let cost = CpuCost { bytes: 1 << 29, server_s: Some(1.0), client_s: None };
        let round_results = RoundResults {
            rounds: rounds.iter().map(round).collect(),
            repeated: 0,
            latency: latencies().unwrap(),
            resource_usage: vec![cost; 2],
        };
        let baselines: Vec<_> = names.iter().map(|name| (*name, cost)).collect();
        TransferReport::new(Direction::Up, 8, Layout::Files, &round_results, &baselines)
    }

    #[test]
    fn ratios_use_slowest_step_and_end_to_end_baseline() {
        let rounds: [(f64, &[f64]); 3] =
            [(6.0, &[30.0, 10.0, 8.0]), (6.0, &[9.0, 12.0, 8.0]), (5.0, &[30.0, 10.0, 10.0])];
        let report = report(&rounds, &["http", "copy", END_TO_END]);
        assert_eq!(
            (report.baseline, report.baseline_ratio, report.end_to_end_ratio),
            (Some("copy"), Some(0.5), Some(0.75))
        );
        assert_eq!(report.bytes_per_s, Some(6.0));
    }

    #[test]
    fn cpu_time_is_reported_per_gib() {
        let report = report(&[(1.0, &[2.0])], &["http"]);
        assert_eq!((report.cpu_s_per_gib.server, report.cpu_s_per_gib.client), (Some(2.0), None));
        assert_eq!((report.baselines[0].cpu_s_per_gib.server, report.end_to_end_ratio), (Some(2.0), None));
    }

    #[test]
    fn json_field_names_are_stable() {
        let transfer = report(&[(1.0, &[2.0])], &["http"]);
        let json = serde_json::to_value(&transfer).unwrap();
        assert_eq!((&json["direction"], &json["layout"]), (&"up".into(), &"files".into()));
        assert!(json["floor_ratio"].is_number() && json.get("loop_ratio").is_none());
    }
}
