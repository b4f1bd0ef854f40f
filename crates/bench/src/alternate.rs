//! Alternates time slices of the measured workload and its baselines (floors).

use std::time::Duration;

use hay_command::{Output, Stop};
use hdrhistogram::Histogram;

use super::load::{self, LoadError, Slice};
use super::pairs::{Course, Verdict};
use super::procfs::MachineTime;
use super::report::Pair;

const SLICE_MAX: Duration = Duration::from_secs(5);
/// Minimum length of a baseline slice. Startup cost would dominate a shorter one.
const FLOOR_SLICE_MIN: Duration = Duration::from_millis(500);

/// A workload to compare with its baselines.
pub struct Alternation<'a> {
    /// Prefix of the progress messages.
    pub what: &'a str,
    /// Names of the baselines.
    pub floors: &'a [&'static str],
    /// Maximum length of a slice.
    pub slice: Duration,
    /// Formats a rate.
    pub shown: fn(f64) -> String,
    /// Destination of the progress messages.
    pub out: Output,
}

/// Formats a rate in operations per second.
pub fn ops(rate: f64) -> String {
    format!("{rate:.0} ops/s")
}

/// The results of the accepted pairs.
pub struct Kept<T> {
    /// The rates of each pair.
    pub pairs: Vec<Pair>,
    /// Number of pairs that were discarded and repeated.
    pub repeated: u32,
    /// Latency of the workload's operations, in nanoseconds.
    pub latency: Histogram<u64>,
    /// The extra data that the workload returned with each slice.
    pub told: Vec<T>,
}

impl Alternation<'_> {
    /// Runs pairs until `course` is complete. `work` receives an operation quota and a time limit. `floors`
    /// receives the time for each baseline and returns their rates.
    pub fn run<T>(
        &self,
        mut course: Course,
        mut work: impl FnMut(u64, Duration) -> Result<(Slice, T), Stop>,
        mut floors: impl FnMut(Duration) -> Result<Vec<f64>, Stop>,
    ) -> Result<Kept<T>, Stop> {
        let slice_max = self.slice.min(SLICE_MAX);
        let mut kept = Kept { pairs: Vec::new(), repeated: 0, latency: load::latencies()?, told: Vec::new() };
        let (mut last, mut floor_first) = (slice_max, false);
        while let Some(quota) = course.next() {
            let before = MachineTime::now();
            // Alternate the order, so that drift during the run favours neither side.
            let rates = if floor_first { Some(floors(last)?) } else { None };
            let (slice, told) = work(quota, slice_max)?;
            last = slice.elapsed.clamp(FLOOR_SLICE_MIN.min(slice_max), slice_max);
            let rates = rates.map_or_else(|| floors(last), Ok)?;
            floor_first = !floor_first;
            let steal_percent = match (MachineTime::now(), before) {
                (Some(now), Some(before)) => now.steal_percent_since(before),
                _ => 0.0,
            };
            let pair = Pair { work: slice.rate(), floors: rates, steal_percent };
            self.tell(&pair);
            if course.take(slice.ops, steal_percent) == Verdict::Repeat {
                let what = self.what;
                self.out.note(format_args!("{what}: {steal_percent:.0} % steal, the pair is repeated"));
                continue;
            }
            kept.latency.add(&slice.latency).map_err(|error| LoadError::Start(error.to_string()))?;
            kept.pairs.push(pair);
            kept.told.push(told);
        }
        kept.repeated = course.repeated();
        Ok(kept)
    }

    fn tell(&self, pair: &Pair) {
        let rates = self
            .floors
            .iter()
            .zip(&pair.floors)
            .map(|(name, rate)| format!("{name} {}", (self.shown)(*rate)));
        self.out.note(format_args!(
            "{}: {}, floor {}, steal {:.1} %",
            self.what,
            (self.shown)(pair.work),
            rates.collect::<Vec<_>>().join(", "),
            pair.steal_percent
        ));
    }
}
