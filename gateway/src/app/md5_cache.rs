//! Unfinished MD5s, kept between the requests that write one file. Losing one costs only a reread.

use std::num::NonZeroUsize;

use hay_common::ids::{ContentHash, EntryId};
use lru::LruCache;
use parking_lot::Mutex;

use crate::limits::MD5_STATES_MAX;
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
}

impl Default for Md5Cache {
    fn default() -> Self {
        let capacity = NonZeroUsize::new(MD5_STATES_MAX).unwrap_or(NonZeroUsize::MIN);
        Self { files: Mutex::new(LruCache::sparse(capacity)) }
    }
}
