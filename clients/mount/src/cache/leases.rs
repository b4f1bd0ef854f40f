//! The locks that the server has granted to this mount. This module does no I/O.

use std::ops::Range;
use std::time::Duration;

use hay_http_client::api::LockRange;
use rangemap::RangeMap;

use crate::server::LeaseId;

/// An inode, and the kernel's number for the process or open file that owns locks on it.
pub type LockKey = (u64, u64);

/// The locks of one owner on one file.
#[derive(Clone, Default)]
pub struct Lease {
    pub id: LeaseId,
    pub sequence: u64,
    /// Whether each locked range is exclusive.
    pub ranges: RangeMap<u64, bool>,
    /// The open file through which each range was locked. The kernel derives an owner from the address of an open
    /// file, and may give that address to another before it reports the close. One lease then has the locks of both.
    pub descriptors: RangeMap<u64, u64>,
    pub renewed_at: Duration,
    pub is_lost: bool,
}

impl Lease {
    /// `None` unlocks.
    pub fn set(&mut self, range: Range<u64>, is_exclusive: Option<bool>, descriptor: u64) {
        if let Some(is_exclusive) = is_exclusive {
            self.ranges.insert(range.clone(), is_exclusive);
            self.descriptors.insert(range, descriptor);
        } else {
            self.ranges.remove(range.clone());
            self.descriptors.remove(range);
        }
    }

    /// Gives up what a lock on `range` added to `before`. Bytes that it made shared stay so, because another reader may
    /// have locked them since.
    pub fn undo(&mut self, range: &Range<u64>, before: &Lease) {
        for added in before.ranges.gaps(range) {
            self.set(added, None, 0);
        }
        for (shared, _) in before.ranges.overlapping(range).filter(|(_, is_exclusive)| !**is_exclusive) {
            let shared = intersection(shared, range);
            // Another thread may have unlocked some of the bytes.
            let held: Vec<_> = self
                .ranges
                .overlapping(&shared)
                .map(|(held, _)| (intersection(held, &shared), false))
                .collect();
            self.ranges.extend(held);
        }
    }

    /// The ranges that were locked through the descriptors that `selects` accepts.
    pub fn ranges_of(&self, selects: impl Fn(u64) -> bool) -> Vec<Range<u64>> {
        let selected = self.descriptors.iter().filter(|(_, descriptor)| selects(**descriptor));
        selected.map(|(range, _)| range.clone()).collect()
    }

    pub fn is_exclusive(&self) -> bool {
        self.ranges.iter().any(|(_, is_exclusive)| *is_exclusive)
    }

    /// What a commit presents to the server. For a lost lease, that is a holder which the server does not know.
    pub fn fence(&self) -> LeaseId {
        let (file, holder) = self.id.clone();
        (file, if self.is_lost { !holder } else { holder })
    }

    pub fn to_json(&self) -> Vec<LockRange> {
        self.ranges
            .iter()
            .map(|(range, exclusive)| LockRange {
                first: range.start,
                last: range.end - 1,
                exclusive: *exclusive,
            })
            .collect()
    }
}

fn intersection(first: &Range<u64>, second: &Range<u64>) -> Range<u64> {
    first.start.max(second.start)..first.end.min(second.end)
}
