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
const PATIENCE: Duration = Duration::from_micros(200);
/// The maximum multiple of `PATIENCE`. Without it, thousands of reads on a slow disk would keep threads
/// polling for seconds.
const PATIENCE_TIMES_MAX: u32 = 64;
/// The maximum number of reads that skip polling after repeated failures.
const REST_MAX: u32 = 256;

/// The adaptive polling state for one disk.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// Reads now waiting for the disk, whether polling or on a thread.
    waiting: AtomicU32,
    /// Remaining reads that skip polling.
    rest: AtomicU32,
    /// The current backoff, in reads.
    vain: AtomicU32,
}

impl Looks {
    /// Counts a waiting read until the returned guard is dropped.
    pub fn wait(&self) -> Wait<'_> {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        Wait(self)
    }
}

/// A guard for one waiting read.
pub(crate) struct Wait<'a>(&'a Looks);

impl Drop for Wait<'_> {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Wait<'_> {
    /// Whether this read should poll.
    pub fn looks(&self) -> bool {
        let rest = &self.0.rest;
        let left = rest.load(Ordering::Relaxed);
        if left > 0 {
            // Two concurrent decrements may count as one, which is harmless.
            rest.store(left - 1, Ordering::Relaxed);
        }
        left == 0
    }

    /// Whether this read has polled for long enough.
    pub fn is_late(&self, waited: Duration) -> bool {
        let times = self.0.waiting.load(Ordering::Relaxed).div_ceil(2);
        waited >= PATIENCE * times.clamp(1, PATIENCE_TIMES_MAX)
    }

    /// Records whether polling succeeded. One late read does not mean a slow disk, so only repeated failures
    /// make polling rare.
    pub fn looked(&self, came: bool) {
        let Looks { rest, vain, .. } = self.0;
        if came {
            vain.store(0, Ordering::Relaxed);
        } else if rest.load(Ordering::Relaxed) == 0 {
            // Failures during a backoff are ignored, because those reads began before it.
            let next = (2 * vain.load(Ordering::Relaxed)).clamp(1, REST_MAX);
            vain.store(next, Ordering::Relaxed);
            rest.store(next, Ordering::Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fast_disk_is_looked_at_each_time_though_it_is_late_now_and_then() {
        let looks = Looks::default();
        let mut looked = 0;
        for n in 0..1000 {
            let wait = looks.wait();
            if wait.looks() {
                looked += 1;
                wait.looked(n % 50 != 0);
            }
        }
        assert_eq!(looked, 980);
    }

    #[test]
    fn on_a_slow_disk_one_read_in_many_looks_until_it_pays_again() {
        let looks = Looks::default();
        let wait = looks.wait();
        let mut looked = 0;
        for _ in 0..20 * REST_MAX {
            if wait.looks() {
                looked += 1;
                wait.looked(false);
            }
        }
        // The backoff starts short, so the first polls are closer together.
        assert_eq!(looked, 27);
        while !wait.looks() {}
        wait.looked(true);
        assert!((0..1000).all(|_| wait.looks()));
    }

    #[test]
    fn many_at_once_are_patient_and_late_together_count_as_one() {
        let looks = Looks::default();
        let one = looks.wait();
        assert!(!one.is_late(PATIENCE / 2) && one.is_late(PATIENCE));
        let others: Vec<_> = (0..63).map(|_| looks.wait()).collect();
        assert!(!one.is_late(31 * PATIENCE) && one.is_late(32 * PATIENCE));
        others.iter().for_each(|other| other.looked(false));
        assert!(!one.looks() && one.looks());
        let more: Vec<_> = (0..1_000).map(|_| looks.wait()).collect();
        assert!(!one.is_late(63 * PATIENCE) && one.is_late(64 * PATIENCE));
        drop((others, more));
        assert!(one.is_late(PATIENCE));
    }
}
