//! Alternates time slices of the measured workload and its baselines.

use std::time::Duration;

use hay_command::{CommandError, Output};
use hdrhistogram::Histogram;

use super::counters::MachineTime;
use super::load::{self, LoadError, Slice};
use super::schedule::{Schedule, Verdict};

const SLICE_MAX: Duration = Duration::from_secs(5);
/// Minimum length of a baseline slice. Startup cost would dominate a shorter one.
const BASELINE_SLICE_MIN: Duration = Duration::from_millis(500);

/// A workload to compare with its baselines.
pub struct Alternation<'a> {
    /// Prefix of the progress messages.
    pub label: &'a str,
    /// Names of the baselines.
    pub baselines: &'a [&'static str],
    /// Maximum length of a slice.
    pub slice: Duration,
    /// Formats a rate.
    pub format_rate: fn(f64) -> String,
    /// Destination of the progress messages.
    pub out: Output,
}

/// Formats a rate in operations per second.
pub fn ops(rate: f64) -> String {
    format!("{rate:.0} ops/s")
}

/// The rates of one accepted pair.
#[derive(Debug, Clone)]
pub struct Pair {
    /// The workload's operations per second.
    pub work: f64,
    /// Each baseline's rate, in the order of the baseline names.
    pub baselines: Vec<f64>,
    /// CPU steal during the pair, in percent.
    pub steal_percent: f64,
}

/// The results of the accepted pairs.
pub struct Accepted<T> {
    /// The rates of each pair.
    pub pairs: Vec<Pair>,
    /// Number of pairs that were discarded and repeated.
    pub repeated: u32,
    /// Latency of the workload's operations, in nanoseconds.
    pub latency: Histogram<u64>,
    /// The extra data that the workload returned with each slice.
    pub extras: Vec<T>,
}

impl Alternation<'_> {
    /// Runs pairs until `schedule` is complete. `work` receives an operation quota and a time limit. `baselines`
    /// receives the time for each baseline and returns their rates.
    pub fn run<T>(
        &self,
        mut schedule: Schedule,
        mut work: impl FnMut(u64, Duration) -> Result<(Slice, T), CommandError>,
        mut baselines: impl FnMut(Duration) -> Result<Vec<f64>, CommandError>,
    ) -> Result<Accepted<T>, CommandError> {
        let slice_max = self.slice.min(SLICE_MAX);
        let mut accepted =
            Accepted { pairs: Vec::new(), repeated: 0, latency: load::latencies()?, extras: Vec::new() };
        let (mut last, mut baseline_first) = (slice_max, false);
        while let Some(quota) = schedule.next() {
            let before = MachineTime::now();
            // Alternate the order, so that drift during the run favours neither side.
            let rates = if baseline_first { Some(baselines(last)?) } else { None };
            let (slice, extra) = work(quota, slice_max)?;
            last = slice.elapsed.clamp(BASELINE_SLICE_MIN.min(slice_max), slice_max);
            let rates = rates.map_or_else(|| baselines(last), Ok)?;
            baseline_first = !baseline_first;
            let steal_percent = match (MachineTime::now(), before) {
                (Some(now), Some(before)) => now.steal_percent_since(before),
                _ => 0.0,
            };
            let pair = Pair { work: slice.rate(), baselines: rates, steal_percent };
            self.print_pair(&pair);
            if schedule.record(slice.ops, steal_percent) == Verdict::Repeat {
                let label = self.label;
                self.out.note(format_args!("{label}: {steal_percent:.0} % steal; repeating the pair"));
                continue;
            }
            accepted.latency.add(&slice.latency).map_err(|error| LoadError::Start(error.to_string()))?;
            accepted.pairs.push(pair);
            accepted.extras.push(extra);
        }
        accepted.repeated = schedule.repeated();
        Ok(accepted)
    }

    fn print_pair(&self, pair: &Pair) {
        let rates = self
            .baselines
            .iter()
            .zip(&pair.baselines)
            .map(|(name, rate)| format!("{name} {}", (self.format_rate)(*rate)));
        self.out.note(format_args!(
            "{}: {}, baseline {}, steal {:.1} %",
            self.label,
            (self.format_rate)(pair.work),
            rates.collect::<Vec<_>>().join(", "),
            pair.steal_percent
        ));
    }
}
