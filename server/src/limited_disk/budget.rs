//! Counts the bytes in a directory, and decides which writes fit within its size limit.
//!
//! ```text
//! 0                                   usable            hard         limit
//! |             any write               |  small writes  |   slack     |
//! ```
//!
//! Small writes, such as tombstones, have headroom of their own, so that a full directory can still be
//! emptied. The slack covers directory entries. A directory that is already over its limit gets an overdraft:
//! a bounded extra allowance for small writes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use hay_common::units::format_bytes;
use parking_lot::{Mutex, RwLock};

use crate::limits::{
    DIRECTORY_SLACK_BYTES, DISK_BLOCK_BYTES, OVERDRAFT_BYTES, SMALL_WRITE_BYTES_MAX,
    SMALL_WRITES_HEADROOM_BYTES,
};

/// The space that a file of length `len` occupies.
pub(super) fn occupied(len: u64) -> u64 {
    len.div_ceil(DISK_BLOCK_BYTES).saturating_mul(DISK_BLOCK_BYTES)
}

#[derive(Default)]
struct Usage {
    /// The sum of all [`Charge`]s.
    charged: u64,
    /// The last measured size of the files that bypass the `Disk` trait (on-disk needle indexes).
    untracked: u64,
    /// Set while a directory that was found over its limit is emptied. Small writes may then raise `charged`
    /// to this value.
    overdraft: Option<u64>,
}

impl Usage {
    fn total(&self) -> u64 {
        self.charged.saturating_add(self.untracked)
    }
}

/// The size limit of one directory and its current use.
pub(super) struct Budget {
    pub root: PathBuf,
    pub limit_bytes: u64,
    /// For the cache of promoted copies: the volume directory that shares its tier's size limit. The cache's
    /// limit shrinks by as much as that directory is over its own.
    shares_limit_with: Option<Arc<Budget>>,
    usage: Mutex<Usage>,
}

impl Budget {
    pub fn new(root: PathBuf, limit_bytes: u64, shares_limit_with: Option<Arc<Budget>>) -> Arc<Self> {
        Arc::new(Self { root, limit_bytes, shares_limit_with, usage: Mutex::default() })
    }

    /// The current hard limit on the total size of all files.
    fn hard_bytes(&self) -> u64 {
        let other_excess = self.shares_limit_with.as_ref().map_or(0, |other| other.excess_bytes());
        self.limit_bytes.saturating_sub(DIRECTORY_SLACK_BYTES).saturating_sub(other_excess)
    }

    /// How far the directory can get beyond its limit, given its current use.
    fn excess_bytes(&self) -> u64 {
        let (hard_limit, usage) = (self.hard_bytes(), self.usage.lock());
        usage.overdraft.map_or(0, |max| max.saturating_add(usage.untracked).saturating_sub(hard_limit))
    }

    /// The bytes that writes of any size may still add.
    pub fn free_bytes(&self) -> u64 {
        self.hard_bytes()
            .saturating_sub(SMALL_WRITES_HEADROOM_BYTES)
            .saturating_sub(self.usage.lock().total())
    }

    pub fn is_exceeded(&self) -> bool {
        self.hard_bytes() < self.usage.lock().total()
    }

    /// Records the size of the untracked files, and grants, reduces or ends the overdraft.
    pub fn update_untracked(&self, untracked_bytes: u64) {
        let (hard_limit, mut usage) = (self.hard_bytes(), self.usage.lock());
        usage.untracked = untracked_bytes;
        let max = usage.charged.saturating_add(OVERDRAFT_BYTES);
        usage.overdraft = match usage.overdraft {
            _ if usage.total() <= hard_limit.saturating_sub(SMALL_WRITES_HEADROOM_BYTES) => None,
            Some(granted) => Some(granted.min(max)),
            // The cache of promoted copies can simply be deleted, so it needs no overdraft.
            None => (usage.total() > hard_limit && self.shares_limit_with.is_none()).then_some(max),
        };
    }

    /// Counts an existing file, whether or not it fits.
    pub fn charge(self: &Arc<Self>, len: u64) -> Arc<Charge> {
        let (bytes, mut usage) = (occupied(len), self.usage.lock());
        usage.charged = usage.charged.saturating_add(bytes);
        Arc::new(Charge { budget: self.clone(), bytes: AtomicU64::new(bytes), resizing: RwLock::new(()) })
    }
}

/// The space counted for one file. Its name and each open handle hold a reference, because the file system
/// frees the space only when all of them are gone.
pub(super) struct Charge {
    budget: Arc<Budget>,
    /// Changed only under the budget's lock.
    bytes: AtomicU64,
    /// Shared by writes and exclusive for truncation, which would otherwise release the space that a
    /// concurrent write has reserved.
    pub resizing: RwLock<()>,
}

impl Charge {
    /// Reserves the space that the file needs to reach `len`.
    pub fn grow_to(&self, len: u64) -> io::Result<()> {
        let wanted = occupied(len);
        if wanted <= self.bytes.load(Ordering::Relaxed) {
            return Ok(());
        }
        let budget = &self.budget;
        let (hard_limit, mut usage) = (budget.hard_bytes(), budget.usage.lock());
        let growth = wanted.saturating_sub(self.bytes.load(Ordering::Relaxed));
        let (total, charged) = (usage.total().saturating_add(growth), usage.charged.saturating_add(growth));
        let fits = if growth <= SMALL_WRITE_BYTES_MAX {
            growth == 0 || total <= hard_limit || usage.overdraft.is_some_and(|max| charged <= max)
        } else {
            total <= hard_limit.saturating_sub(SMALL_WRITES_HEADROOM_BYTES)
        };
        if !fits {
            let (root, limit) = (budget.root.display(), format_bytes(budget.limit_bytes));
            let text = format!("{root} has reached its size limit of {limit}; free space or raise max_size");
            return Err(io::Error::new(io::ErrorKind::StorageFull, text));
        }
        usage.charged = charged;
        self.bytes.fetch_add(growth, Ordering::Relaxed);
        Ok(())
    }

    /// Releases the space beyond `len`, after the file was truncated.
    pub fn shrink_to(&self, len: u64) {
        let (retained_bytes, mut usage) = (occupied(len), self.budget.usage.lock());
        let released = self.bytes.fetch_min(retained_bytes, Ordering::Relaxed).saturating_sub(retained_bytes);
        usage.charged = usage.charged.saturating_sub(released);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}
