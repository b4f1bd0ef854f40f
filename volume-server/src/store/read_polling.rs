//! Decides, without I/O, whether a read that missed the page cache polls or goes to a blocking thread.
//!
//! A non-blocking read that misses the cache starts the disk read (since Linux 5.10). A fast disk finishes in
//! about 50 µs, roughly the cost of a hand-off to another thread and back. The task therefore yields and
//! polls again. A poll costs less than a microsecond, and with many concurrent reads few polls are needed. On
//! a slower disk polling is wasted, so later reads go directly to a thread and only an occasional one polls
//! to test the disk.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// How long a read polls if at most two are waiting. With more concurrent reads, each queues behind the
/// others and polls for longer. The thread alternates between them, so the cost per read stays the same.
const POLL_TIME: Duration = Duration::from_micros(200);
/// The maximum multiple of `POLL_TIME`. Without it, thousands of reads on a slow disk would keep threads
/// polling for seconds.
const POLL_TIME_FACTOR_MAX: u32 = 64;
/// The maximum number of reads that skip polling after repeated failures.
const BACKOFF_MAX: u32 = 256;

/// The adaptive polling state for one disk.
#[derive(Debug, Default)]
pub(crate) struct ReadPolling {
    /// Reads now waiting for the disk, whether polling or on a thread.
    waiting: AtomicU32,
    /// Remaining reads that skip polling.
    skips_left: AtomicU32,
    /// The current backoff, in reads.
    backoff: AtomicU32,
}

impl ReadPolling {
    /// Counts a waiting read until the returned guard is dropped.
    pub fn wait(&self) -> Wait<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Wait(self)
    }
}

/// A guard for one waiting read.
pub(crate) struct Wait<'a>(&'a ReadPolling);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Wait<'_> {
    /// Whether this read should poll.
    pub fn polls(&self) -> bool {
        let skips_left = &self.0.skips_left;
        let remaining = skips_left.load(Ordering::Relaxed);
        if remaining > 0 {
            // Two concurrent decrements may count as one, which is harmless.
            skips_left.store(remaining - 1, Ordering::Relaxed);
        }
        remaining == 0
    }

    /// Whether this read has polled for long enough.
    pub fn is_late(&self, elapsed: Duration) -> bool {
        let factor = self.0.waiting.load(Ordering::Relaxed).div_ceil(2);
        elapsed >= POLL_TIME * factor.clamp(1, POLL_TIME_FACTOR_MAX)
    }

    /// Records whether polling succeeded. One late read does not mean a slow disk, so only repeated failures
    /// make polling rare.
    pub fn record_poll(&self, succeeded: bool) {
        let ReadPolling { skips_left, backoff, .. } = self.0;
        if succeeded {
            backoff.store(0, Ordering::Relaxed);
        } else if skips_left.load(Ordering::Relaxed) == 0 {
            // Failures during a backoff are ignored, because those reads began before it.
            let next = (2 * backoff.load(Ordering::Relaxed)).clamp(1, BACKOFF_MAX);
            backoff.store(next, Ordering::Relaxed);
            skips_left.store(next, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fast_disk_is_polled_despite_occasional_delays() {
        let polls = ReadPolling::default();
        let mut polled = 0;
        for n in 0..1000 {
            let wait = polls.wait();
            if wait.polls() {
                polled += 1;
                wait.record_poll(n % 50 != 0);
            }
        }
        assert_eq!(polled, 980);
    }

    #[test]
    fn slow_disk_is_polled_rarely_until_it_recovers() {
        let polls = ReadPolling::default();
        let wait = polls.wait();
        let mut polled = 0;
        for _ in 0..20 * BACKOFF_MAX {
            if wait.polls() {
                polled += 1;
                wait.record_poll(false);
            }
        }
        // The backoff starts short, so the first polls are closer together.
        assert_eq!(polled, 27);
        while !wait.polls() {}
        wait.record_poll(true);
        assert!((0..1000).all(|_| wait.polls()));
    }

    #[test]
    fn concurrent_reads_poll_longer_and_back_off_once() {
        let polls = ReadPolling::default();
        let one = polls.wait();
        assert!(!one.is_late(POLL_TIME / 2) && one.is_late(POLL_TIME));
        let others: Vec<_> = (0..63).map(|_| polls.wait()).collect();
        assert!(!one.is_late(31 * POLL_TIME) && one.is_late(32 * POLL_TIME));
        others.iter().for_each(|other| other.record_poll(false));
        assert!(!one.polls() && one.polls());
        let more: Vec<_> = (0..1_000).map(|_| polls.wait()).collect();
        assert!(!one.is_late(63 * POLL_TIME) && one.is_late(64 * POLL_TIME));
        drop((others, more));
        assert!(one.is_late(POLL_TIME));
    }
}
