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

use super::queue::Gather;

/// The maximum batching delay.
const PATIENCE_MAX: Duration = Duration::from_micros(250);
/// A delay is worthwhile only if it grows the batch to at least this percentage of its size without the
/// delay.
const WORTH_PERCENT: usize = 125;
/// The number of batches without a delay after an unsuccessful one. Also the maximum polling backoff.
const REST_BATCHES: u32 = 32;

/// How many times the appender polls the queue before sleeping. Each poll takes less than a microsecond.
const LOOKS: u32 = 150;

/// The adaptive state of the group-commit delay and of polling.
#[derive(Debug, Default)]
pub(crate) struct Company {
    /// The target batch size: the needles of the last batch plus those queued when it ended.
    around: usize,
    /// The needles queued when the last batch ended, which the next batch would have without a delay.
    waited: usize,
    sync: Duration,
    rest: u32,
    tried: bool,
    /// Remaining batches before which the appender sleeps without polling.
    sleeps: u32,
    /// The current polling backoff, in batches.
    vain: u32,
}

impl Company {
    /// Returns the delay for the next batch, if any.
    pub fn gather(&mut self) -> Option<Gather> {
        self.tried = false;
        if self.rest > 0 {
            self.rest -= 1;
            return None;
        }
        // Without a sync, a larger batch saves nothing.
        if self.around < 2 || self.waited >= self.around || self.sync.is_zero() {
            return None;
        }
        self.tried = true;
        Some(Gather { needles: self.around, patience: (self.sync / 4).min(PATIENCE_MAX) })
    }

    /// Returns how many times to poll the queue before sleeping.
    pub fn looks(&mut self) -> u32 {
        let is_awake = self.sleeps == 0;
        self.sleeps = self.sleeps.saturating_sub(1);
        if is_awake { LOOKS } else { 0 }
    }

    /// Records whether polling found work. One late caller is likely to be on time again, so only repeated
    /// misses make polling rare.
    pub fn looked(&mut self, came: bool) {
        self.vain = if came { 0 } else { (2 * self.vain).clamp(1, REST_BATCHES) };
        self.sleeps = self.vain;
    }

    /// Records a finished batch of `needles` whose sync took `sync`, with `waiting` more needles queued.
    pub fn batch(&mut self, needles: usize, waiting: usize, sync: Duration) {
        if self.tried && needles * 100 < self.waited.max(1) * WORTH_PERCENT {
            self.rest = REST_BATCHES;
        }
        self.around = needles + waiting;
        self.waited = waiting;
        self.sync = sync;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SYNC: Duration = Duration::from_micros(400);

    #[test]
    fn a_lone_caller_never_waits() {
        let mut company = Company::default();
        for _ in 0..100 {
            assert_eq!(company.gather(), None);
            company.batch(1, 0, SYNC);
        }
    }

    #[test]
    fn nobody_waits_where_nothing_is_synced() {
        let mut company = Company::default();
        company.batch(6, 10, Duration::ZERO);
        assert_eq!(company.gather(), None);
    }

    #[test]
    fn callers_that_come_again_share_a_sync() {
        let mut company = Company::default();
        assert_eq!(company.gather(), None);
        company.batch(6, 10, SYNC);
        for _ in 0..100 {
            assert_eq!(company.gather(), Some(Gather { needles: 16, patience: SYNC / 4 }));
            company.batch(16, 0, SYNC);
        }
        company.batch(16, 0, Duration::from_secs(1));
        assert_eq!(company.gather().unwrap().patience, PATIENCE_MAX);
    }

    #[test]
    fn one_who_does_not_come_at_once_is_seldom_looked_for() {
        let mut company = Company::default();
        for _ in 0..100 {
            assert_eq!(company.looks(), LOOKS);
        }
        for rest in [1, 2, 4, 8, 16, 32, REST_BATCHES, REST_BATCHES] {
            company.looked(false);
            for _ in 0..rest {
                assert_eq!(company.looks(), 0);
            }
            assert_eq!(company.looks(), LOOKS);
        }
        company.looked(true);
        assert_eq!(company.looks(), LOOKS);
    }

    #[test]
    fn a_wait_that_brings_nobody_is_not_repeated_at_once() {
        let mut company = Company::default();
        company.batch(6, 10, SYNC);
        assert!(company.gather().is_some());
        company.batch(11, 5, SYNC);
        for _ in 0..REST_BATCHES {
            assert_eq!(company.gather(), None);
            company.batch(8, 8, SYNC);
        }
        assert!(company.gather().is_some());
    }
}
