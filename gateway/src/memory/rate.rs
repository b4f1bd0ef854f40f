//! The minimum rate of a request body. Only time spent waiting for the client counts, so the gateway's own
//! delays are never held against it.

use std::time::Duration;

/// A minimum rate.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RateLimits {
    /// Bytes per second.
    pub(crate) bytes_per_s_min: u64,
    /// The waiting time over which the rate is measured.
    pub(crate) window: Duration,
}

/// Enforces the minimum rate for one body. Its credit is how long the gateway will still wait. Credit starts
/// at one window, and each byte earns the time it would take at the minimum rate. It is capped at one window,
/// so a fast start does not excuse a later stall.
#[derive(Debug)]
pub(crate) struct RateFloor {
    limits: RateLimits,
    credit: Duration,
}

/// The body fell below the minimum rate.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct TooSlow;

impl RateFloor {
    /// Starts with a full window of credit.
    pub(crate) fn new(limits: RateLimits) -> Self {
        Self { limits, credit: limits.window }
    }

    /// How long to wait for the next bytes.
    pub(crate) fn time_left(&self) -> Duration {
        self.credit
    }

    /// Records that `bytes` (possibly 0) arrived after `waited`.
    ///
    /// # Errors
    /// Fails when the credit is exhausted.
    pub(crate) fn record(&mut self, bytes: usize, waited: Duration) -> Result<(), TooSlow> {
        let remaining = self.credit.saturating_sub(waited);
        if remaining.is_zero() {
            return Err(TooSlow);
        }
        let earned_us = (bytes as u64).saturating_mul(1_000_000) / self.limits.bytes_per_s_min.max(1);
        self.credit = remaining.saturating_add(Duration::from_micros(earned_us)).min(self.limits.window);
        Ok(())
    }
}

/// The higher minimum rate that applies under memory pressure. Falling below it is not an error, but marks
/// the body as slow.
#[derive(Debug)]
pub(crate) struct PressureFloor {
    limits: RateLimits,
    credit: Duration,
}

impl PressureFloor {
    /// Starts with a full window of credit.
    pub(crate) fn new(limits: RateLimits) -> Self {
        Self { limits, credit: limits.window }
    }

    /// Records that `bytes` arrived after `waited`. Returns true if the body was below the rate over the last
    /// window.
    pub(crate) fn record(&mut self, bytes: usize, waited: Duration) -> bool {
        let remaining = self.credit.saturating_sub(waited);
        let earned_us = (bytes as u64).saturating_mul(1_000_000) / self.limits.bytes_per_s_min.max(1);
        self.credit = remaining.saturating_add(Duration::from_micros(earned_us)).min(self.limits.window);
        remaining.is_zero()
    }

    /// Whether the credit is exhausted.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.credit.is_zero()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RateLimits = RateLimits { bytes_per_s_min: 4096, window: Duration::from_secs(30) };
    const SECOND: Duration = Duration::from_secs(1);

    /// Returns after how many seconds a body at this rate is rejected.
    fn rejected_after(bytes_per_s: usize, first: usize) -> Option<u32> {
        let mut floor = RateFloor::new(LIMITS);
        floor.record(first, Duration::ZERO).unwrap();
        (1..=1000).find(|_| floor.record(bytes_per_s, SECOND).is_err())
    }

    #[test]
    fn minimum_rate_is_enforced() {
        for (bytes_per_s, first, expected) in [
            (4096, 0, None),
            (8192, 0, None),
            (0, 0, Some(30)),
            (0, 1 << 30, Some(30)),
            (200, 200 << 10, Some(32)),
            (2048, 0, Some(59)),
        ] {
            assert_eq!(rejected_after(bytes_per_s, first), expected, "{bytes_per_s} bytes/s after {first}");
        }
    }

    #[test]
    fn bursts_count_towards_the_rate() {
        let mut floor = RateFloor::new(LIMITS);
        for _ in 0..100 {
            floor.record(20 * 4096, SECOND * 20).unwrap();
        }
        assert_eq!(floor.record(1, SECOND * 30), Err(TooSlow));
    }

    #[test]
    fn only_waiting_consumes_credit() {
        let mut floor = RateFloor::new(LIMITS);
        for _ in 0..10_000 {
            floor.record(1, Duration::ZERO).unwrap();
        }
        assert_eq!(floor.time_left(), LIMITS.window);
        floor.record(0, SECOND * 10).unwrap();
        assert_eq!(floor.time_left(), SECOND * 20);
    }

    #[test]
    fn trickle_is_slow_and_steady_body_is_not() {
        let limits = RateLimits { bytes_per_s_min: 65_536, window: SECOND * 5 };
        let tenth = Duration::from_millis(100);
        for (bytes, slow) in [(600, true), (6_000, true), (6_554, false), (100_000, false)] {
            let mut floor = PressureFloor::new(limits);
            floor.record(5 << 20, Duration::ZERO);
            let recorded: Vec<bool> = (0..1000).map(|_| floor.record(bytes, tenth)).collect();
            assert_eq!(recorded.last(), Some(&slow), "{bytes} bytes in 100 ms");
            assert!(recorded.iter().take(40).all(|n| !n), "{bytes}: a window passes first");
        }
        let mut floor = PressureFloor::new(limits);
        assert!(floor.record(0, SECOND * 6));
        floor.record(1 << 20, tenth);
        assert!(!floor.record(10, tenth), "the rate has recovered");
    }
}
