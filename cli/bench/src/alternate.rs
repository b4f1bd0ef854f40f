//! Alternates between the measured workload and its baselines.
//!
//! Each baseline runs for about as long as the workload did in that round. A round with too much CPU steal is
//! discarded and repeated; only the other rounds count towards the results.

use std::time::Duration;

use hay_command::{CommandError, Output};
use hdrhistogram::Histogram;

use super::counters::MachineTime;
use super::load::{self, LoadError, Measurement};
use super::schedule::{Schedule, Verdict};

const TIME_SLICE_MAX: Duration = Duration::from_secs(5);
/// Minimum length of a baseline time slice. Startup cost would dominate a shorter one.
const BASELINE_TIME_SLICE_MIN: Duration = Duration::from_millis(500);

/// A workload to compare with its baselines.
pub struct Alternation<'a> {
    /// Prefix of the progress messages.
    pub label: &'a str,
    /// Names of the baselines.
    pub baselines: &'a [&'static str],
    /// Maximum length of a time slice.
    pub time_slice: Duration,
    /// Formats a rate.
    pub format_rate: fn(f64) -> String,
    /// Destination of the progress messages.
    pub out: Output,
}

/// Formats a rate in operations per second.
pub fn format_ops_rate(rate: f64) -> String {
    format!("{rate:.0} ops/s")
}

/// The rates measured in one round.
#[derive(Debug, Clone)]
pub struct Round {
    /// The workload's operations per second.
    pub workload_rate: f64,
    /// Each baseline's rate, in the order of the baseline names.
    pub baseline_rates: Vec<f64>,
    /// CPU steal during the round, in percent.
    pub steal_percent: f64,
}

/// The results of the rounds that were not discarded for CPU steal.
pub struct RoundResults<T> {
    /// The rates of each round.
    pub rounds: Vec<Round>,
    /// Number of rounds that were discarded and repeated.
    pub repeated: u32,
    /// Latency of the workload's operations, in nanoseconds.
    pub latency: Histogram<u64>,
    /// The resources, such as CPU time, that the workload used in each round.
    pub resource_usage: Vec<T>,
}

impl Alternation<'_> {
    /// Runs rounds until `schedule` is complete. `workload` receives an operation quota and a time limit.
    /// `baselines` receives the time for each baseline and returns their rates.
    pub fn run<T>(
        &self,
        mut schedule: Schedule,
        mut workload: impl FnMut(u64, Duration) -> Result<(Measurement, T), CommandError>,
        mut baselines: impl FnMut(Duration) -> Result<Vec<f64>, CommandError>,
    ) -> Result<RoundResults<T>, CommandError> {
        let time_slice_max = self.time_slice.min(TIME_SLICE_MAX);
        let mut round_results = RoundResults {
            rounds: Vec::new(),
            repeated: 0,
            latency: load::latencies()?,
            resource_usage: Vec::new(),
        };
        let (mut baseline_time, mut baseline_first) = (time_slice_max, false);
        while let Some(quota) = schedule.next() {
            let before = MachineTime::now();
            // Alternate the order, so that drift during the run favours neither side.
            let rates = if baseline_first { Some(baselines(baseline_time)?) } else { None };
            let (measurement, usage) = workload(quota, time_slice_max)?;
            baseline_time =
                measurement.elapsed.clamp(BASELINE_TIME_SLICE_MIN.min(time_slice_max), time_slice_max);
            let rates = rates.map_or_else(|| baselines(baseline_time), Ok)?;
            baseline_first = !baseline_first;
            let steal_percent = match (MachineTime::now(), before) {
                (Some(now), Some(before)) => now.steal_percent_since(before),
                _ => 0.0,
            };
            let round = Round { workload_rate: measurement.rate(), baseline_rates: rates, steal_percent };
            self.print_round(&round);
            if schedule.record(measurement.ops, steal_percent) == Verdict::Repeat {
                let label = self.label;
                self.out.note(format_args!("{label}: {steal_percent:.0} % steal; repeating the round"));
                continue;
            }
            round_results
                .latency
                .add(&measurement.latency)
                .map_err(|error| LoadError::Start(error.to_string()))?;
            round_results.rounds.push(round);
            round_results.resource_usage.push(usage);
        }
        round_results.repeated = schedule.repeated();
        Ok(round_results)
    }

    fn print_round(&self, round: &Round) {
        let rates = self
            .baselines
            .iter()
            .zip(&round.baseline_rates)
            .map(|(name, rate)| format!("{name} {}", (self.format_rate)(*rate)));
        self.out.note(format_args!(
            "{}: {}, baseline {}, steal {:.1} %",
            self.label,
            (self.format_rate)(round.workload_rate),
            rates.collect::<Vec<_>>().join(", "),
            round.steal_percent
        ));
    }
}
