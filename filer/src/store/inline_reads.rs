//! Decides whether an async thread may read a block that is missing from the block cache.
//!
//! A read from the page cache costs a fraction of a hand-off to a blocking thread, but RocksDB cannot limit a
//! read to the page cache. Recent misses serve as the evidence: they are read inline only after many in a row
//! were fast. The read that ends such a run still blocks its async thread until the disk answers.

use std::sync::atomic::{AtomicU32, Ordering};

use hay_common::clock::SharedClock;
use parking_lot::Mutex;

use crate::limits::{FAST_MISS_DURATION_MAX, FAST_MISSES_MIN};

pub(super) struct InlineReads {
    clock: SharedClock,
    /// Fast misses since the last slow one, up to [`FAST_MISSES_MIN`].
    fast_misses: AtomicU32,
    /// Held during an inline read, so that a disk that hangs blocks only one async thread.
    reading: Mutex<()>,
}

impl InlineReads {
    pub fn new(clock: SharedClock) -> Self {
        Self { clock, fast_misses: AtomicU32::new(0), reading: Mutex::new(()) }
    }

    /// Runs a read that missed the block cache, and records whether it was fast. May block.
    pub fn measure<T>(&self, read: impl FnOnce() -> T) -> T {
        let started = self.clock.monotonic();
        let result = read();
        if self.clock.monotonic().saturating_sub(started) > FAST_MISS_DURATION_MAX {
            self.fast_misses.store(0, Ordering::Relaxed);
        } else if !self.is_allowed() {
            self.fast_misses.fetch_add(1, Ordering::Relaxed);
        }
        result
    }

    /// Like [`InlineReads::measure`], for an async thread. Returns `None` without reading if the read is not
    /// expected to be fast.
    pub fn try_read<T>(&self, read: impl FnOnce() -> T) -> Option<T> {
        let _reading = self.reading.try_lock()?;
        self.is_allowed().then(|| self.measure(read))
    }

    fn is_allowed(&self) -> bool {
        self.fast_misses.load(Ordering::Relaxed) >= FAST_MISSES_MIN
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn one_slow_miss_ends_inline_reads() {
        let clock = ManualClock::at(0);
        let reads = InlineReads::new(clock.clone());
        for _ in 0..2 {
            for _ in 0..FAST_MISSES_MIN {
                assert_eq!(reads.try_read(|| 1), None);
                reads.measure(|| clock.advance(FAST_MISS_DURATION_MAX));
            }
            assert_eq!(reads.try_read(|| reads.try_read(|| 1)), Some(None), "one read at a time");
            assert_eq!(reads.try_read(|| clock.advance(2 * FAST_MISS_DURATION_MAX)), Some(()));
        }
    }
}
