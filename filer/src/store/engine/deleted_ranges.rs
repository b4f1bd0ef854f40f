//! Finds the key ranges in which scans keep passing deleted rows.
//!
//! RocksDB keeps a deleted row until a compaction reaches it, which in a quiet range may never happen.
//!
//! Once scans have passed 100,000 deleted rows in a range, the job `deleted-rows` compacts it, and then pauses for
//! twenty times as long as that took. A trigger on deletes would also compact the ranges that are never read again.

use std::ops::Range;

use hay_namespace::schema::keys::Key;
use parking_lot::Mutex;
use rocksdb::perf::{PerfContext, PerfMetric};

use crate::limits::{
    DELETED_RANGES_MAX, DELETED_ROWS_PASSED_MAX, DELETED_ROWS_PER_WINDOW_MIN, SCAN_WINDOW_ROWS,
};

thread_local! {
    /// RocksDB's counters of this thread, which count by default.
    static COUNTERS: PerfContext = PerfContext::default();
}

fn passed_on_this_thread() -> u64 {
    COUNTERS.try_with(|counters| counters.metric(PerfMetric::InternalDeleteSkippedCount)).unwrap_or(0)
}

/// Disjoint ranges, each with the deleted rows that scans have passed in it.
#[derive(Default)]
pub(super) struct DeletedRanges(Mutex<Vec<(Range<Key>, u64)>>);

impl DeletedRanges {
    fn add(&self, mut range: Range<Key>, mut passed: u64) {
        let mut ranges = self.0.lock();
        for (other, count) in ranges
            .extract_if(.., |(other, _)| other.start <= range.end && range.start <= other.end)
            .collect::<Vec<_>>()
        {
            range = range.start.min(other.start)..range.end.max(other.end);
            passed += count;
        }
        ranges.push((range, passed));
        ranges.sort_by_key(|(_, passed)| std::cmp::Reverse(*passed));
        ranges.truncate(DELETED_RANGES_MAX);
    }

    /// Removes and returns the range that has cost most, if it is worth a compaction.
    pub fn take_costliest(&self) -> Option<Range<Key>> {
        let mut ranges = self.0.lock();
        let is_costly = ranges.first().is_some_and(|(_, passed)| *passed >= DELETED_ROWS_PASSED_MAX);
        is_costly.then(|| ranges.remove(0).0)
    }
}

/// Watches one scan in windows of consecutive rows, so that a recorded range holds few live ones.
pub(super) struct ScanWatch<'s> {
    ranges: &'s DeletedRanges,
    /// The scan's first and last bound, in its direction.
    bounds: (&'s [u8], &'s [u8]),
    /// Where the window starts, unless at the first bound.
    from: Option<Key>,
    rows: usize,
    passed: u64,
}

impl<'s> ScanWatch<'s> {
    pub fn new(ranges: &'s DeletedRanges, first: &'s [u8], last: &'s [u8]) -> Self {
        Self { ranges, bounds: (first, last), from: None, rows: 0, passed: 0 }
    }

    /// Counts the deleted rows that one move of the iterator passes. A visitor's own scans stay out of the count.
    pub fn count(&mut self, step: impl FnOnce()) {
        let before = passed_on_this_thread();
        step();
        self.passed += passed_on_this_thread().saturating_sub(before);
        self.rows += 1;
    }

    /// Starts a new window at the current row, if this one is full.
    pub fn reach(&mut self, key: &[u8]) {
        if self.rows >= SCAN_WINDOW_ROWS {
            self.jump(key, key.to_vec());
        }
    }

    /// Ends the window at `key`, and starts the next at `to`.
    pub fn jump(&mut self, key: &[u8], to: Key) {
        self.end(Some(key));
        (self.from, self.rows, self.passed) = (Some(to), 0, 0);
    }

    /// Ends the window at `key`, or at the last bound.
    pub fn end(&self, key: Option<&[u8]>) {
        if self.passed >= DELETED_ROWS_PER_WINDOW_MIN {
            let (from, to) = (self.from.as_deref().unwrap_or(self.bounds.0), key.unwrap_or(self.bounds.1));
            self.ranges.add(from.min(to).to_vec()..from.max(to).to_vec(), self.passed);
        }
    }
}
