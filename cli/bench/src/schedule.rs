//! Decides how many rounds to run, and which to discard for CPU steal. Does no I/O.

/// A round with more CPU steal than this is unreliable and is repeated.
pub const STEAL_PERCENT_MAX: f64 = 10.0;
/// Maximum number of rounds, regardless of the operation count.
const ROUNDS_MAX: u32 = 1_000;

/// The schedule of one benchmark's rounds.
#[derive(Debug, Clone)]
pub struct Schedule {
    rounds_min: u32,
    count: u64,
    repeats_left: u32,
    completed_rounds: u32,
    repeated: u32,
    completed_ops: u64,
}

/// Whether a round counts or is repeated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The round counts towards the results.
    Keep,
    /// The round is discarded and run again.
    Repeat,
}

impl Schedule {
    /// Schedules at least `rounds_min` rounds, and more if needed to complete `count` operations.
    pub fn new(rounds_min: u32, count: u64) -> Self {
        Self {
            rounds_min,
            count,
            repeats_left: rounds_min.saturating_mul(2),
            completed_rounds: 0,
            repeated: 0,
            completed_ops: 0,
        }
    }

    /// Returns the operation quota of the next time slice, or `None` when the schedule is complete.
    pub fn next(&self) -> Option<u64> {
        if self.completed_rounds >= ROUNDS_MAX
            || (self.completed_rounds >= self.rounds_min && self.completed_ops >= self.count)
        {
            return None;
        }
        let rounds_left = self.rounds_min.saturating_sub(self.completed_rounds).max(1);
        Some(self.count.saturating_sub(self.completed_ops).div_ceil(u64::from(rounds_left)).max(1))
    }

    /// Records a round whose workload completed `ops` operations.
    pub fn record(&mut self, ops: u64, steal_percent: f64) -> Verdict {
        if steal_percent > STEAL_PERCENT_MAX && self.repeats_left > 0 {
            self.repeats_left -= 1;
            self.repeated += 1;
            return Verdict::Repeat;
        }
        self.completed_rounds += 1;
        self.completed_ops += ops;
        Verdict::Keep
    }

    /// Number of repeated rounds.
    pub fn repeated(&self) -> u32 {
        self.repeated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(schedule: &mut Schedule, ops_per_round_max: u64, steal: impl Fn(u32) -> f64) -> (u32, u64) {
        let (mut rounds, mut ops) = (0, 0);
        while let Some(quota) = schedule.next() {
            let completed_ops = quota.min(ops_per_round_max);
            ops += completed_ops;
            schedule.record(completed_ops, steal(rounds));
            rounds += 1;
        }
        (rounds, ops)
    }

    #[test]
    fn count_is_spread_over_rounds() {
        assert_eq!(run(&mut Schedule::new(5, 100), u64::MAX, |_| 0.0), (5, 100));
        assert_eq!(run(&mut Schedule::new(5, 7), u64::MAX, |_| 0.0), (5, 7));
    }

    #[test]
    fn minimum_rounds_run_for_one_object() {
        assert_eq!(run(&mut Schedule::new(5, 1), u64::MAX, |_| 0.0).0, 5);
    }

    #[test]
    fn time_limit_adds_rounds() {
        assert_eq!(run(&mut Schedule::new(5, 100), 10, |_| 0.0), (10, 100));
    }

    #[test]
    fn repeats_for_cpu_steal_are_bounded() {
        let mut schedule = Schedule::new(5, 50);
        assert_eq!(run(&mut schedule, u64::MAX, |round| if round == 1 { 40.0 } else { 0.0 }).0, 6);
        assert_eq!(schedule.repeated(), 1);
        let mut schedule = Schedule::new(5, 50);
        assert_eq!(run(&mut schedule, u64::MAX, |_| 40.0).0, 15);
        assert_eq!(schedule.repeated(), 10);
    }
}
