//! Decides how many pairs of workload and baseline to run, and which to accept. Does no I/O.

/// A pair with more CPU steal than this is unreliable and is repeated.
pub const STEAL_PERCENT_MAX: f64 = 10.0;
/// Maximum number of pairs, regardless of the operation count.
const PAIRS_MAX: u32 = 1_000;

/// The schedule of one benchmark's pairs.
#[derive(Debug, Clone)]
pub struct Schedule {
    pairs_min: u32,
    count: u64,
    repeats_left: u32,
    accepted: u32,
    repeated: u32,
    done: u64,
}

/// Whether a pair is accepted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The pair counts towards the results.
    Keep,
    /// The pair is discarded and run again.
    Repeat,
}

impl Schedule {
    /// Schedules at least `pairs_min` pairs, and more if needed to complete `count` operations.
    pub fn new(pairs_min: u32, count: u64) -> Self {
        Self {
            pairs_min,
            count,
            repeats_left: pairs_min.saturating_mul(2),
            accepted: 0,
            repeated: 0,
            done: 0,
        }
    }

    /// Returns the operation quota of the next slice, or `None` when the schedule is complete.
    pub fn next(&self) -> Option<u64> {
        if self.accepted >= PAIRS_MAX || (self.accepted >= self.pairs_min && self.done >= self.count) {
            return None;
        }
        let pairs_left = self.pairs_min.saturating_sub(self.accepted).max(1);
        Some(self.count.saturating_sub(self.done).div_ceil(u64::from(pairs_left)).max(1))
    }

    /// Records a pair whose workload completed `ops` operations.
    pub fn record(&mut self, ops: u64, steal_percent: f64) -> Verdict {
        if steal_percent > STEAL_PERCENT_MAX && self.repeats_left > 0 {
            self.repeats_left -= 1;
            self.repeated += 1;
            return Verdict::Repeat;
        }
        self.accepted += 1;
        self.done += ops;
        Verdict::Keep
    }

    /// Number of repeated pairs.
    pub fn repeated(&self) -> u32 {
        self.repeated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(schedule: &mut Schedule, slice_max: u64, steal: impl Fn(u32) -> f64) -> (u32, u64) {
        let (mut pairs, mut ops) = (0, 0);
        while let Some(quota) = schedule.next() {
            let done = quota.min(slice_max);
            ops += done;
            schedule.record(done, steal(pairs));
            pairs += 1;
        }
        (pairs, ops)
    }

    #[test]
    fn count_is_spread_over_pairs() {
        assert_eq!(run(&mut Schedule::new(5, 100), u64::MAX, |_| 0.0), (5, 100));
        assert_eq!(run(&mut Schedule::new(5, 7), u64::MAX, |_| 0.0), (5, 7));
    }

    #[test]
    fn minimum_pairs_run_for_one_object() {
        assert_eq!(run(&mut Schedule::new(5, 1), u64::MAX, |_| 0.0).0, 5);
    }

    #[test]
    fn time_limited_slices_add_pairs() {
        assert_eq!(run(&mut Schedule::new(5, 100), 10, |_| 0.0), (10, 100));
    }

    #[test]
    fn repeats_for_cpu_steal_are_bounded() {
        let mut schedule = Schedule::new(5, 50);
        assert_eq!(run(&mut schedule, u64::MAX, |pair| if pair == 1 { 40.0 } else { 0.0 }).0, 6);
        assert_eq!(schedule.repeated(), 1);
        let mut schedule = Schedule::new(5, 50);
        assert_eq!(run(&mut schedule, u64::MAX, |_| 40.0).0, 15);
        assert_eq!(schedule.repeated(), 10);
    }
}
