//! Unfinished MD5s, kept between the requests that write one file. Losing one costs only a reread.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::Range;
use std::sync::Arc;

use hay_common::clock::SharedClock;
use hay_common::ids::{ContentHash, EntryId, UploadId};
use hay_common::model::Chunk;
use hay_fair::FairPool;
use lru::LruCache;
use parking_lot::Mutex;

use crate::limits::{MD5_EARLY_PIECES_MAX, MD5_STATES_MAX, MD5_TASKS_MAX, MD5_UPLOADS_MAX};
use crate::transfer::ingest::md5::Md5State;

/// The bytes that a file had at one time.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct FileVersion {
    pub(crate) entry: EntryId,
    pub(crate) hash: ContentHash,
    pub(crate) size_bytes: u64,
}

pub(crate) struct Md5Cache {
    pub(crate) files: Mutex<LruCache<FileVersion, Md5State>>,
    pub(crate) uploads: Mutex<LruCache<UploadId, Arc<UploadMd5>>>,
    /// One unit per task that hashes an upload. Such a task outlives its request's permit.
    pub(crate) tasks: FairPool,
}

impl Md5Cache {
    pub(crate) fn new(clock: SharedClock) -> Self {
        let capacity = |count| NonZeroUsize::new(count).unwrap_or(NonZeroUsize::MIN);
        Self {
            files: Mutex::new(LruCache::sparse(capacity(MD5_STATES_MAX))),
            uploads: Mutex::new(LruCache::sparse(capacity(MD5_UPLOADS_MAX))),
            tasks: FairPool::elastic(MD5_TASKS_MAX, MD5_TASKS_MAX, clock),
        }
    }
}

/// The MD5 of an upload in progress.
#[derive(Default)]
pub(crate) struct UploadMd5 {
    pub(crate) arrivals: Mutex<Arrivals>,
    /// Locked by the one task that hashes.
    pub(crate) hashed: Arc<tokio::sync::Mutex<HashedChunks>>,
}

/// The first chunks of an upload, as they were when they were hashed.
#[derive(Default)]
pub(crate) struct HashedChunks {
    pub(crate) chunks: Vec<Chunk>,
    pub(crate) size_bytes: u64,
    /// Has consumed exactly the bytes of `chunks`. `None` before the first.
    pub(crate) state: Option<Md5State>,
}

/// The byte ranges of an upload that this gateway has stored.
#[derive(Default)]
pub(crate) struct Arrivals {
    /// The end of the bytes that start at 0 and have no gap.
    end: u64,
    /// The ends of the ranges that follow a gap, by their starts.
    early: BTreeMap<u64, u64>,
}

impl Arrivals {
    pub(crate) fn end(&self) -> u64 {
        self.end
    }

    /// Records a range. The farthest of too many early ranges is forgotten, and stays a gap.
    pub(crate) fn add(&mut self, range: Range<u64>) {
        self.early.insert(range.start, range.end);
        while let Some(next) = self.early.first_entry().filter(|next| *next.key() <= self.end) {
            self.end = self.end.max(next.remove());
        }
        if self.early.len() > MD5_EARLY_PIECES_MAX {
            self.early.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arrivals_end_at_the_first_gap() {
        let mut arrivals = Arrivals::default();
        for (range, end) in [(10..20, 0), (30..35, 0), (0..10, 20), (0..10, 20), (20..30, 35)] {
            arrivals.add(range);
            assert_eq!(arrivals.end(), end);
        }
        (36..1000).rev().for_each(|start| arrivals.add(start..start + 1));
        arrivals.add(35..36);
        assert_eq!(arrivals.end(), 36 + MD5_EARLY_PIECES_MAX as u64);
    }
}
