//! A rate limit that schedules work instead of refusing it (the generic cell rate algorithm). Does no I/O.
//!
//! The crate `governor` cannot reserve future capacity, so its waiters would race, and a large request could
//! starve.

use std::time::Duration;

/// Spaces units of work at a fixed rate.
#[derive(Debug, Clone, Copy)]
pub(super) struct RateSchedule {
    pub(super) per_s: u64,
    /// How far the work may run ahead of the rate after a pause.
    burst: Duration,
    /// When the work scheduled so far would end at exactly the rate.
    busy_until: Duration,
}

impl RateSchedule {
    pub(super) fn new(per_s: u64, burst: Duration) -> Self {
        Self { per_s: per_s.max(1), burst, busy_until: Duration::ZERO }
    }

    /// How long the work that is already scheduled still has to wait.
    pub(super) fn backlog(&self, now: Duration) -> Duration {
        self.busy_until.saturating_sub(now + self.burst)
    }

    /// How long `units` take at the rate.
    pub(super) fn time_for(&self, units: u64) -> Duration {
        let nanos = u128::from(units) * 1_000_000_000 / u128::from(self.per_s);
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }

    /// Schedules `units`, and returns how long they must wait.
    pub(super) fn schedule(&mut self, units: u64, now: Duration) -> Duration {
        self.busy_until = self.busy_until.max(now).saturating_add(self.time_for(units));
        self.backlog(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn burst_is_free_and_the_rest_is_spaced() {
        let mut rate = RateSchedule::new(10, SECOND);
        let delays: Vec<_> = (0..12).map(|_| rate.schedule(1, SECOND * 100).as_millis()).collect();
        assert_eq!(delays, [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 100, 200]);
        assert_eq!(rate.backlog(SECOND * 101), Duration::ZERO);
        assert_eq!(rate.schedule(30, SECOND * 5_000), SECOND * 2, "a long pause saves only one burst");
    }
}
