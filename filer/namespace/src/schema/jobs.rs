//! The cursors of background jobs, the merge queue, and the partitions by which filers divide the jobs.

use std::ops::Range;

use hay_common::ids::{ContentHash, CopyId, TenantId};
use serde::{Deserialize, Serialize};

use super::keys::{Family, Key, key, under};
use super::values::Row;

/// First state-machine version with these rows, and with the expiry of a single tenant's feed.
pub const SINCE: u8 = 13;

/// A sixteenth of the tenants and of the contents. Stored cursors depend on this division.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition(pub u8);

impl Partition {
    pub const COUNT: usize = 16;

    pub fn all() -> impl Iterator<Item = Self> {
        (0..Self::COUNT as u8).map(Self)
    }

    pub fn of_tenant(tenant: TenantId) -> Self {
        Self(tenant.0.as_u128() as u8 & 0x0f)
    }

    pub fn of_content(hash: &ContentHash) -> Self {
        let [first, ..] = hash.0;
        Self(first >> 4)
    }

    /// This partition's rows in a family whose keys begin with a content hash.
    pub fn contents(self, family: Family) -> Range<Key> {
        key(family, &[&[self.0 << 4]])..under(key(family, &[&[(self.0 << 4) | 0x0f]])).end
    }
}

/// Where a job continues its scan of a family.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorRow {
    /// A lower bound on the remaining keys.
    pub next: Key,
    /// The position within the work for the row `next`, such as an object of a bucket.
    pub within: Key,
}

impl Row for CursorRow {
    const NAME: &'static str = "job cursor";
}

/// The key of the [`CursorRow`] for one partition of the family with this ordinal.
pub fn cursor(family: u8, partition: Partition) -> Key {
    key(Family::JobCursor, &[&[family, partition.0]])
}

/// The key of the [`CursorRow`] below which a time-ordered queue is empty and stays so.
pub fn queue_front(queue: Family) -> Key {
    key(Family::JobCursor, &[&[queue as u8]])
}

/// A copy that may duplicate another. The copy's id keeps tenants from writing the same row.
pub fn merge_queue(hash: &ContentHash, copy: CopyId) -> Key {
    key(Family::MergeQueue, &[&hash.0, copy.as_bytes()])
}
