//! Decides whether a leader's background work continues. No I/O.
//!
//! A leader stops serving as soon as its quorum or its disk stalls, and usually resumes in the same term. Its
//! background jobs would lose their progress at each such stall, so their *tenure* outlasts it.

use std::time::Duration;

use crate::limits::LEADER_STALL_GRACE;

/// What a member can do at one moment. The numbers are terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Service {
    Serving(u64),
    /// It leads as far as it knows, but no quorum has answered recently, or its disk blocks it.
    Stalled(u64),
    /// It does not lead, has not caught up, is standing down or is damaged.
    Off,
}

/// The last moment at which a member served as the leader.
#[derive(Debug, Default)]
pub(crate) struct Tenure {
    /// The term, and the time on the monotonic clock. Cleared when the tenure ends.
    last_served: Option<(u64, Duration)>,
}

impl Tenure {
    /// Records the state at `now`, and returns the term of the tenure, if it lasts.
    pub(crate) fn update(&mut self, service: Service, now: Duration) -> Option<u64> {
        self.last_served = match service {
            Service::Serving(term) => Some((term, now)),
            Service::Stalled(term) => self.last_served.filter(|(served_term, served_at)| {
                *served_term == term && now.saturating_sub(*served_at) < LEADER_STALL_GRACE
            }),
            Service::Off => None,
        };
        self.last_served.map(|(term, _)| term)
    }
}

#[cfg(test)]
mod tests {
    use super::Service::{Off, Serving, Stalled};
    use super::*;

    #[test]
    fn tenure_outlasts_only_a_short_stall_in_its_own_term() {
        let (short, long) = (LEADER_STALL_GRACE / 2, LEADER_STALL_GRACE);
        let steps = [
            (short, Stalled(1), None),
            (short, Serving(1), Some(1)),
            (short, Stalled(1), Some(1)),
            (long, Stalled(1), None),
            (short, Serving(1), Some(1)),
            (short, Stalled(2), None),
            (short, Serving(2), Some(2)),
            (Duration::ZERO, Off, None),
            (Duration::ZERO, Stalled(2), None),
        ];
        let (mut tenure, mut now) = (Tenure::default(), Duration::ZERO);
        for (elapsed, service, term) in steps {
            now += elapsed;
            assert_eq!(tenure.update(service, now), term, "{service:?} at {now:?}");
        }
    }
}
