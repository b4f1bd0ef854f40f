//! Paces background work on a disk.

use std::time::Duration;

use crate::limits::{BUSY_REQUESTS_PER_S, COPY_SOURCE_POLL, FILL_BYTES_PER_S, MAINTENANCE_PAUSE_FACTOR};

/// The pause after a step. It enforces the rate limit, if there is one. It is longer after a slow step, which
/// suggests contention for the disk.
pub(crate) fn pause_after_step(moved_bytes: u64, elapsed: Duration, bytes_per_s: u64) -> Duration {
    let duration_at_limit = moved_bytes.saturating_mul(1_000_000).checked_div(bytes_per_s);
    let duration_at_limit = Duration::from_micros(duration_at_limit.unwrap_or_default());
    duration_at_limit.saturating_sub(elapsed).max(elapsed * MAINTENANCE_PAUSE_FACTOR)
}

/// One step of a copy from other servers.
pub(crate) struct CopyStep {
    pub bytes: u64,
    pub elapsed: Duration,
    pub bytes_per_s: Option<u64>,
}

/// Paces one copy.
#[derive(Default)]
pub(crate) struct CopyPacer {
    /// The last counts of client requests, here and on the source.
    own_requests: Option<u64>,
    source_requests: Option<u64>,
    source_polled_at: Option<Duration>,
    /// The time that the clients are assumed to need, and that no pause has given them yet.
    owed: Duration,
}

fn time_for(count: u64, per_second: u64) -> Duration {
    Duration::from_micros(count.saturating_mul(1_000_000) / per_second.max(1))
}

impl CopyPacer {
    /// Returns true once in each [`COPY_SOURCE_POLL`].
    pub fn take_source_poll(&mut self, now: Duration) -> bool {
        let is_due = now >= *self.source_polled_at.get_or_insert(now) + COPY_SOURCE_POLL;
        self.source_polled_at = self.source_polled_at.max(is_due.then_some(now));
        is_due
    }

    pub fn record_source(&mut self, requests: u64) {
        let before = self.source_requests.replace(requests);
        self.owe(before, requests);
    }

    fn owe(&mut self, before: Option<u64>, requests: u64) {
        let new_requests = requests.saturating_sub(before.unwrap_or(requests));
        self.owed = (self.owed + time_for(new_requests, BUSY_REQUESTS_PER_S)).min(COPY_SOURCE_POLL);
    }

    /// The pause after a step. Without a limit, it is the time that the clients need, but never makes the copy slower
    /// than [`FILL_BYTES_PER_S`].
    pub fn pause(&mut self, step: &CopyStep, own_requests: u64) -> Duration {
        let before = self.own_requests.replace(own_requests);
        self.owe(before, own_requests);
        let at_rate = |rate| time_for(step.bytes, rate).saturating_sub(step.elapsed);
        let pause = step.bytes_per_s.map_or_else(|| self.owed.min(at_rate(FILL_BYTES_PER_S)), at_rate);
        self.owed = self.owed.saturating_sub(pause);
        pause
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repair_uses_an_idle_server_and_yields_to_clients() {
        let mut pacer = CopyPacer::default();
        let mut pause_ms = |requests, bytes_per_s| {
            let step = CopyStep { bytes: FILL_BYTES_PER_S, elapsed: Duration::from_millis(200), bytes_per_s };
            pacer.pause(&step, requests).as_millis()
        };
        assert_eq!([500, 500, 510, 9_000].map(|requests| pause_ms(requests, None)), [0, 0, 100, 800]);
        assert_eq!(pause_ms(9_000, Some(FILL_BYTES_PER_S / 2)), 1_800);
        [0, 30].into_iter().for_each(|requests| pacer.record_source(requests));
        let step = CopyStep { bytes: FILL_BYTES_PER_S, elapsed: Duration::ZERO, bytes_per_s: None };
        assert_eq!([(); 2].map(|()| pacer.pause(&step, 9_000).as_millis()), [300, 0]);
    }
}
