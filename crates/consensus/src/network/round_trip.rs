//! The round trips to the other members, by which the timeouts grow on a slow network or a starved machine.
//!
//! Each timeout grows by an allowance: twice the slowest round trip of a small probe in the last 10 s, up to 1 s.
//! Probes also wait for the processor, so the allowance covers starved machines too.
//!
//! A member handles no heartbeat during a sync. Its election timeout therefore grows by twice its sync time, up to
//! 5 s, and the leader waits correspondingly longer for a quorum's answers.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::clock::SharedClock;
use parking_lot::Mutex;

use crate::limits::{ROUND_TRIP_ALLOWANCE_MAX, ROUND_TRIP_KEPT_FOR};

/// The recent round trips of answered probes. A member that does not answer adds none, so its failure lengthens no
/// timeout.
pub(crate) struct RoundTrips {
    clock: SharedClock,
    samples: Mutex<BTreeMap<u64, Vec<Sample>>>,
}

/// Times on the monotonic clock.
struct Sample {
    sent_at: Duration,
    answered_at: Duration,
}

impl Sample {
    fn is_recent(&self, now: Duration) -> bool {
        now.saturating_sub(self.answered_at) <= ROUND_TRIP_KEPT_FOR
    }
}

impl RoundTrips {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self { clock, samples: Mutex::default() }
    }

    /// Records that `member` has just answered a call from `sent_at`.
    pub(crate) fn record(&self, member: u64, sent_at: Duration) {
        let now = self.clock.monotonic();
        let mut samples = self.samples.lock();
        samples.entry(member).or_default().push(Sample { sent_at, answered_at: now });
        samples.retain(|_, samples| {
            samples.retain(|sample| sample.is_recent(now));
            !samples.is_empty()
        });
    }

    /// The time that is added to a timeout that depends on `member`.
    pub(crate) fn allowance(&self, member: u64) -> Duration {
        self.allowance_for(self.samples.lock().get(&member).into_iter().flatten())
    }

    /// The time that is added to a timeout that may depend on any member.
    pub(crate) fn longest_allowance(&self) -> Duration {
        self.allowance_for(self.samples.lock().values().flatten())
    }

    /// Twice the longest round trip, because a starved process answers most calls at once and a few very late.
    fn allowance_for<'a>(&self, samples: impl Iterator<Item = &'a Sample>) -> Duration {
        let now = self.clock.monotonic();
        let recent = samples.filter(|sample| sample.is_recent(now));
        let longest = recent.map(|sample| sample.answered_at.saturating_sub(sample.sent_at)).max();
        longest.unwrap_or_default().saturating_mul(2).min(ROUND_TRIP_ALLOWANCE_MAX)
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::{Clock, ManualClock};

    use super::*;

    #[test]
    fn allowance_follows_the_slowest_recent_answer_of_each_member() {
        let (clock, ms) = (ManualClock::at(0), Duration::from_millis);
        let round_trips = RoundTrips::new(clock.clone());
        let answer = |member: u64, after: Duration| {
            let sent_at = clock.monotonic();
            clock.advance(after);
            round_trips.record(member, sent_at);
        };
        answer(1, ms(1));
        answer(2, ms(230));
        answer(2, ms(5));
        assert_eq!([1, 2, 3].map(|member| round_trips.allowance(member)), [ms(2), ms(460), ms(0)]);
        assert_eq!(round_trips.longest_allowance(), ms(460));
        answer(1, ms(1_900));
        assert_eq!(round_trips.allowance(1), ROUND_TRIP_ALLOWANCE_MAX);
        clock.advance(ROUND_TRIP_KEPT_FOR + ms(1));
        assert_eq!(round_trips.longest_allowance(), ms(0));
    }
}
