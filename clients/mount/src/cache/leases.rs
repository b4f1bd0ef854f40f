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
    /// The open file through which the last lock was taken.
    pub descriptor: u64,
    pub renewed_at: Duration,
    pub is_lost: bool,
}

impl Lease {
    /// `None` unlocks.
    pub fn set(&mut self, range: Range<u64>, is_exclusive: Option<bool>) {
        match is_exclusive {
            Some(is_exclusive) => self.ranges.insert(range, is_exclusive),
            None => self.ranges.remove(range),
        }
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
