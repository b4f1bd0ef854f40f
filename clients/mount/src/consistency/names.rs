//! Decides whether a call may use an inode that has left its name.
//!
//! A request names an inode, and does not say whether the program reached it through a cached name or through a
//! working directory. The mount therefore *refuses* the request with `ESTALE`. The kernel then *retries* the system
//! call once, and looks up every name of its path again. If the retry arrives at the same inode, no name led there.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use lru::LruCache;

use crate::limits::{KERNEL_RETRY_TIME, RETRY_INODES_MAX, SYMLINKS_IN_PATH_MAX, THREADS_MAX};

/// The origin of a request whose inode the kernel has found by a path.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Caller {
    /// 0 for every thread outside the mount's PID namespace.
    pub thread: u32,
    pub arrived: Duration,
}

impl Caller {
    pub fn is_identified(self) -> bool {
        self.thread != 0
    }
}

/// A symlink whose target a thread got from the cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UsedSymlink {
    pub number: u64,
    pub target: Bytes,
}

/// A refused system call. The mount does not see the end of one that needs only lookups, so this also expires.
#[derive(Debug, Clone)]
struct Retry {
    thread: u32,
    expires: Duration,
    /// The name in the refused request. Unidentified threads differ in nothing else.
    name: String,
    /// The inodes that the thread cannot have reached through an outdated name.
    trusted: Vec<u64>,
    /// The directory in which the kernel will look `name` up once more before it starts the retry.
    repeats_lookup_in: Option<u64>,
}

impl Retry {
    fn belongs_to(&self, caller: Caller) -> bool {
        self.thread == caller.thread && caller.arrived < self.expires
    }
}

#[derive(Debug, Clone)]
pub struct Names {
    retries: VecDeque<Retry>,
    symlinks: LruCache<u32, Vec<UsedSymlink>>,
}

impl Default for Names {
    fn default() -> Self {
        Self { retries: VecDeque::new(), symlinks: LruCache::unbounded() }
    }
}

impl Names {
    pub fn is_retry(&self, caller: Caller) -> bool {
        self.retries.iter().any(|retry| retry.belongs_to(caller))
    }

    /// Whether the caller may use the inode even if it has left its name.
    pub fn trusts(&self, caller: Caller, number: u64) -> bool {
        self.retries.iter().any(|retry| retry.belongs_to(caller) && retry.trusted.contains(&number))
    }

    /// A thread's next system call may be mistaken for its retry, so it must look up each trusted inode too.
    pub fn may_cache(&self, number: u64, now: Duration) -> bool {
        !self.retries.iter().any(|retry| now < retry.expires && retry.trusted.contains(&number))
    }

    /// Records a refusal. `displaced` has the inodes of the request, and those above them, that have left their names.
    pub fn refuse(&mut self, caller: Caller, name: &str, displaced: Vec<u64>, now: Duration) {
        self.symlinks.pop(&caller.thread);
        if caller.is_identified() {
            self.finish(caller, name, now);
        }
        if self.retries.len() >= THREADS_MAX {
            self.retries.pop_front();
        }
        self.retries.push_back(Retry {
            thread: caller.thread,
            expires: now + KERNEL_RETRY_TIME,
            name: name.to_owned(),
            // The first attempt of another unidentified thread would look like the retry.
            trusted: if caller.is_identified() { displaced } else { Vec::new() },
            repeats_lookup_in: None,
        });
    }

    /// Adds to the caller's refusal that it answered the lookup of a name which the kernel has in `directory`. The
    /// kernel ignores that error, drops the name and sends the same lookup again.
    pub fn expect_repeated_lookup(&mut self, caller: Caller, directory: u64) {
        if caller.is_identified()
            && let Some(retry) = self.retries.iter_mut().find(|retry| retry.belongs_to(caller))
        {
            retry.repeats_lookup_in = Some(directory);
        }
    }

    /// Returns whether this is such a lookup, which must be refused too.
    pub fn take_repeated_lookup(&mut self, caller: Caller, directory: u64, name: &str) -> bool {
        let retry = self.retries.iter_mut().find(|retry| retry.belongs_to(caller));
        retry.is_some_and(|retry| retry.repeats_lookup_in.take() == Some(directory) && retry.name == name)
    }

    /// Records that the server has confirmed the name of an inode for the caller.
    pub fn confirm(&mut self, caller: Caller, number: u64) {
        for retry in self.retries.iter_mut().filter(|retry| retry.belongs_to(caller)) {
            if retry.trusted.len() < RETRY_INODES_MAX && !retry.trusted.contains(&number) {
                retry.trusted.push(number);
            }
        }
    }

    /// Records the answer to the last request of a system call.
    pub fn finish(&mut self, caller: Caller, name: &str, now: Duration) {
        // A slow request that arrived in time still needs its record.
        self.retries.retain(|retry| now < retry.expires + KERNEL_RETRY_TIME);
        let is_own =
            |retry: &Retry| retry.thread == caller.thread && (caller.is_identified() || retry.name == name);
        if let Some(index) = self.retries.iter().position(is_own) {
            self.retries.remove(index);
        }
    }

    /// Records a symlink that the thread's next request to the server must verify. A `stat` thus needs no request.
    pub fn use_symlink(&mut self, caller: Caller, symlink: UsedSymlink) {
        if self.trusts(caller, symlink.number) {
            return;
        }
        let used = self.symlinks.get_or_insert_mut(caller.thread, Vec::new);
        used.retain(|earlier| *earlier != symlink);
        used.insert(0, symlink);
        used.truncate(SYMLINKS_IN_PATH_MAX);
        if self.symlinks.len() > THREADS_MAX {
            self.symlinks.pop_lru();
        }
    }

    pub fn take_symlinks(&mut self, caller: Caller) -> Vec<UsedSymlink> {
        self.symlinks.pop(&caller.thread).unwrap_or_default()
    }
}
