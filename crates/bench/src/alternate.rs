//! Slices of work and of its floors, in turn.

use std::time::Duration;

use hay_command::{Output, Stop};
use hdrhistogram::Histogram;

use super::load::{self, LoadError, Slice};
use super::pairs::{Course, Verdict};
use super::procfs::MachineTime;
use super::report::Pair;

const SLICE_MAX: Duration = Duration::from_secs(5);
/// A floor slice is never shorter, or starting it would be most of it.
const FLOOR_SLICE_MIN: Duration = Duration::from_millis(500);

/// Work that is held against its floors.
pub struct Alternation<'a> {
    /// What is said of the pairs as they come begins with this.
    pub what: &'a str,
    /// The names of the floors.
    pub floors: &'a [&'static str],
    /// The longest slice.
    pub slice: Duration,
    /// How a rate is said.
    pub shown: fn(f64) -> String,
    /// Where it is said.
    pub out: Output,
}

/// Operations a second.
pub fn ops(rate: f64) -> String {
    format!("{rate:.0} ops/s")
}

/// The pairs that count.
pub struct Kept<T> {
    /// Their rates.
    pub pairs: Vec<Pair>,
    /// How many were repeated.
    pub repeated: u32,
    /// Nanoseconds that each operation of the work took.
    pub latency: Histogram<u64>,
    /// What the work told beside each slice.
    pub told: Vec<T>,
}

impl Alternation<'_> {
    /// Runs pairs until the course is over. `work` is told how many operations and how much time it has; `floors` how much
    /// time each has, and gives their rates.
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
            // Which comes first changes, so that what drifts over the run favours neither.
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
