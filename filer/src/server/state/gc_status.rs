//! The garbage collector's status, and the correction of its grace period after a clock jump.

use std::time::Duration;

use hay_namespace::limits::LOG_TIME_JUMP_MAX;
use serde::{Deserialize, Serialize};

use crate::limits::LOG_TIME_TICK_INTERVAL;

/// The status of the garbage collector.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct GcStatus {
    /// `None` if the collector has not been started.
    pub gc_grace: Option<Duration>,
    /// Copies whose needles could not be deleted in the last round.
    pub blocked: u64,
    /// A human-readable reason why copies are blocked.
    pub problem: String,
    /// When log time was last catching up with the wall clock, on the monotonic clock.
    #[serde(skip)]
    pub catching_up_at: Option<Duration>,
}

impl GcStatus {
    /// Returns the span of log time that guarantees `grace` of real time. After a clock jump or a stall, log
    /// time catches up in large steps, but running downloads of deleted files still need the full period.
    pub fn in_log_time(&self, grace: Duration, now: Duration) -> Duration {
        match self.catching_up_at {
            Some(at) if now.saturating_sub(at) < grace => grace.saturating_mul(CATCH_UP_FACTOR),
            _ => grace,
        }
    }
}

/// Maximum speed of log time relative to real time.
const CATCH_UP_FACTOR: u32 = LOG_TIME_JUMP_MAX.as_secs().div_ceil(LOG_TIME_TICK_INTERVAL.as_secs()) as u32;

#[cfg(test)]
mod tests {
    use hay_common::limits::GC_GRACE;

    use super::*;

    /// A file is deleted just before the leader's clock jumps permanently ahead by two hours.
    #[test]
    fn clock_jump_does_not_shorten_grace_period() {
        let jump = Duration::from_secs(2 * 3600);
        let (mut gc_status, mut now, mut log) = (GcStatus::default(), Duration::ZERO, Duration::ZERO);
        while log < gc_status.in_log_time(GC_GRACE, now) {
            now += LOG_TIME_TICK_INTERVAL;
            log = (now + jump).min(log + LOG_TIME_JUMP_MAX);
            if log < now + jump {
                gc_status.catching_up_at = Some(now);
            }
        }
        assert!((GC_GRACE..2 * GC_GRACE).contains(&now), "marked after {now:?}");
        assert_eq!(gc_status.in_log_time(GC_GRACE, now + GC_GRACE), GC_GRACE);
    }
}
