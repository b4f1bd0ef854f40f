//! Exponential backoff per key. The period doubles with each failure, and halves for each period of the same
//! length without one.

use std::collections::HashMap;
use std::hash::Hash;
use std::time::Duration;

/// The minimum and maximum backoff, and the shortest failure-free time that halves it (`decay_period_min`).
#[derive(Debug, Clone, Copy)]
pub struct BackoffPolicy {
    pub min: Duration,
    pub max: Duration,
    pub decay_period_min: Duration,
}

/// The backoff state of each key.
#[derive(Debug)]
pub struct Backoffs<K>(HashMap<K, Period>);

#[derive(Debug, Clone, Copy)]
struct Period {
    until: Duration,
    length: Duration,
}

impl<K> Default for Backoffs<K> {
    fn default() -> Self {
        Self(HashMap::new())
    }
}

impl<K: Hash + Eq> Backoffs<K> {
    /// Records a failure and starts a backoff period. Failures during a running period are ignored.
    pub fn record_failure(&mut self, key: K, policy: BackoffPolicy, now: Duration) {
        let length = match self.0.get(&key) {
            Some(before) if now < before.until => return,
            Some(before) => {
                let decay_period_min = before.length.max(policy.decay_period_min).as_millis().max(1);
                let healthy_periods = now.saturating_sub(before.until).as_millis() / decay_period_min;
                // Cap the shift. After 16 halvings any period is below the minimum.
                let halved = before.length / (1 << healthy_periods.min(16));
                (halved * 2).clamp(policy.min, policy.max)
            }
            None => policy.min,
        };
        self.0.retain(|_, period| now < period.until.saturating_add(policy.max * 4));
        self.0.insert(key, Period { until: now.saturating_add(length), length });
    }

    /// The remaining backoff for `key`, if any.
    pub fn remaining(&self, key: &K, now: Duration) -> Option<Duration> {
        self.0.get(key)?.until.checked_sub(now).filter(|remaining| !remaining.is_zero())
    }

    /// Ends the matching periods early. Their lengths still determine the next backoff.
    pub fn end(&mut self, is_over: impl Fn(&K) -> bool, now: Duration) {
        let cleared = self.0.iter_mut().filter(|(key, _)| is_over(key));
        cleared.for_each(|(_, period)| period.until = period.until.min(now));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_on_failure_and_decays() {
        let second = Duration::from_secs(1);
        let policy = BackoffPolicy { min: second, max: second * 300, decay_period_min: second * 60 };
        let (mut periods, mut now) = (Backoffs::default(), second * 100);
        let mut seen = Vec::new();
        for _ in 0..12 {
            assert_eq!(periods.remaining(&1, now), None);
            periods.record_failure(1, policy, now);
            periods.record_failure(1, policy, now);
            let remaining = periods.remaining(&1, now).unwrap();
            assert_eq!(periods.remaining(&2, now), None);
            seen.push(remaining.as_secs());
            // The retry and its failure come a little after the backoff ends.
            now += remaining + second * 5;
        }
        assert_eq!((&seen[..4], seen[11]), (&[1, 2, 4, 8][..], 300));
        now += policy.max * 2;
        periods.record_failure(1, policy, now);
        assert_eq!(periods.remaining(&1, now), Some(second * 150), "two failure-free periods");
        periods.end(|key| *key == 1, now);
        assert_eq!(periods.remaining(&1, now), None);
        periods.record_failure(1, policy, now);
        assert_eq!(periods.remaining(&1, now), Some(second * 300));
        now += policy.max * 20;
        periods.record_failure(1, policy, now);
        assert_eq!(periods.remaining(&1, now), Some(second));
    }
}
