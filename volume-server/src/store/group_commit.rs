//! Decides, without I/O, whether the appender delays a batch for group commit and whether it polls before
//! sleeping.
//!
//! The callers of the previous batch often append again at once. Syncing for the first of them makes the
//! others wait for the next sync: with 16 callers, only 10 share each sync. After a batch with several
//! callers, the appender therefore waits for a fraction of the sync time. If that gathers too few, because
//! callers do other work between appends, it stops waiting for a while. A single caller never waits.
//!
//! Waking a thread takes 10 to 50 µs, partly at the caller's expense. The appender therefore polls for about
//! that long before it sleeps, and backs off exponentially if polling finds nothing.

use std::time::Duration;

use super::queue::BatchDelay;

/// The maximum batching delay.
const DELAY_MAX: Duration = Duration::from_micros(250);
/// A delay is worthwhile only if it grows the batch to at least this percentage of its size without the
/// delay.
const GAIN_PERCENT_MIN: usize = 125;
/// The number of batches without a delay after an unsuccessful one. Also the maximum polling backoff.
const BACKOFF_BATCHES: u32 = 32;

/// How many times the appender polls the queue before sleeping. Each poll takes less than a microsecond.
const POLLS: u32 = 150;

/// The adaptive state of the group-commit delay and of polling.
#[derive(Debug, Default)]
pub(crate) struct GroupCommit {
    /// The target batch size: the needles of the last batch plus those queued when it ended.
    target_needles: usize,
    /// The needles queued when the last batch ended, which the next batch would have without a delay.
    queued_needles: usize,
    sync: Duration,
    skips_left: u32,
    has_delayed: bool,
    /// Remaining batches before which the appender sleeps without polling.
    poll_skips_left: u32,
    /// The current polling backoff, in batches.
    backoff: u32,
}

impl GroupCommit {
    /// Returns the delay for the next batch, if any.
    pub fn delay(&mut self) -> Option<BatchDelay> {
        self.has_delayed = false;
        if self.skips_left > 0 {
            self.skips_left -= 1;
            return None;
        }
        // Without a sync, a larger batch saves nothing.
        if self.target_needles < 2 || self.queued_needles >= self.target_needles || self.sync.is_zero() {
            return None;
        }
        self.has_delayed = true;
        Some(BatchDelay { needles: self.target_needles, timeout: (self.sync / 4).min(DELAY_MAX) })
    }

    /// Returns how many times to poll the queue before sleeping.
    pub fn polls(&mut self) -> u32 {
        let should_poll = self.poll_skips_left == 0;
        self.poll_skips_left = self.poll_skips_left.saturating_sub(1);
        if should_poll { POLLS } else { 0 }
    }

    /// Records whether polling found work. One late caller is likely to be on time again, so only repeated
    /// misses make polling rare.
    pub fn record_poll(&mut self, succeeded: bool) {
        self.backoff = if succeeded { 0 } else { (2 * self.backoff).clamp(1, BACKOFF_BATCHES) };
        self.poll_skips_left = self.backoff;
    }

    /// Records a finished batch of `needles` whose sync took `sync`, with `waiting` more needles queued.
    pub fn batch(&mut self, needles: usize, waiting: usize, sync: Duration) {
        if self.has_delayed && needles * 100 < self.queued_needles.max(1) * GAIN_PERCENT_MIN {
            self.skips_left = BACKOFF_BATCHES;
        }
        self.target_needles = needles + waiting;
        self.queued_needles = waiting;
        self.sync = sync;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(400);

    #[test]
    fn single_caller_never_waits() {
        let mut group_commit = GroupCommit::default();
        for _ in 0..100 {
            assert_eq!(group_commit.delay(), None);
            group_commit.batch(1, 0, SYNC);
        }
    }

    #[test]
    fn no_delay_without_syncs() {
        let mut group_commit = GroupCommit::default();
        group_commit.batch(6, 10, Duration::ZERO);
        assert_eq!(group_commit.delay(), None);
    }

    #[test]
    fn returning_callers_share_a_sync() {
        let mut group_commit = GroupCommit::default();
        assert_eq!(group_commit.delay(), None);
        group_commit.batch(6, 10, SYNC);
        for _ in 0..100 {
            assert_eq!(group_commit.delay(), Some(BatchDelay { needles: 16, timeout: SYNC / 4 }));
            group_commit.batch(16, 0, SYNC);
        }
        group_commit.batch(16, 0, Duration::from_secs(1));
        assert_eq!(group_commit.delay().unwrap().timeout, DELAY_MAX);
    }

    #[test]
    fn polling_backs_off_for_slow_callers() {
        let mut group_commit = GroupCommit::default();
        for _ in 0..100 {
            assert_eq!(group_commit.polls(), POLLS);
        }
        for skips_left in [1, 2, 4, 8, 16, 32, BACKOFF_BATCHES, BACKOFF_BATCHES] {
            group_commit.record_poll(false);
            for _ in 0..skips_left {
                assert_eq!(group_commit.polls(), 0);
            }
            assert_eq!(group_commit.polls(), POLLS);
        }
        group_commit.record_poll(true);
        assert_eq!(group_commit.polls(), POLLS);
    }

    #[test]
    fn useless_delay_backs_off() {
        let mut group_commit = GroupCommit::default();
        group_commit.batch(6, 10, SYNC);
        assert!(group_commit.delay().is_some());
        group_commit.batch(11, 5, SYNC);
        for _ in 0..BACKOFF_BATCHES {
            assert_eq!(group_commit.delay(), None);
            group_commit.batch(8, 8, SYNC);
        }
        assert!(group_commit.delay().is_some());
    }
}
