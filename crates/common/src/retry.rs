//! Retry policy: computes whether and when to retry, without sleeping.

use std::time::Duration;

use crate::random::Random;

/// Exponential backoff with a limited number of attempts. Jitter shortens each delay by up to half.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RetryPolicy {
    /// Total number of attempts, including the first.
    pub attempts_max: u32,
    /// The delay before the first retry. It doubles with each further retry.
    pub initial_delay: Duration,
    /// Upper bound of the delay.
    pub max_delay: Duration,
}

impl RetryPolicy {
    /// Returns the delay before retry number `attempt`, counting from 1, or `None` if the attempts are
    /// exhausted.
    pub fn pause(&self, attempt: u32, random: &dyn Random) -> Option<Duration> {
        if attempt >= self.attempts_max {
            return None;
        }
        let jitter = f64::from(random.u32()) / f64::from(u32::MAX);
        Some(self.backoff(attempt).mul_f64(0.5 + jitter / 2.0))
    }

    /// Returns the delay before retry number `attempt` without jitter, for a task that is the only one to
    /// retry. Ignores `attempts_max`.
    pub fn backoff(&self, attempt: u32) -> Duration {
        let factor = 1u32.checked_shl(attempt.saturating_sub(1)).unwrap_or(u32::MAX);
        self.initial_delay.saturating_mul(factor).min(self.max_delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::random::SeededRandom;

    #[test]
    fn delays_are_bounded_and_attempts_end() {
        let policy = RetryPolicy {
            attempts_max: 40,
            initial_delay: Duration::from_millis(10),
            max_delay: Duration::from_secs(1),
        };
        let random = SeededRandom::shared(1);
        for attempt in 1..40 {
            let pause = policy.pause(attempt, random.as_ref()).unwrap();
            assert!(pause <= policy.max_delay && pause >= Duration::from_millis(5), "{attempt}: {pause:?}");
        }
        assert_eq!(policy.pause(40, random.as_ref()), None);
    }
}
