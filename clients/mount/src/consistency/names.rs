//! Decides whether a call may use an inode that has left its name.
//!
//! A request names an inode, and does not say whether the program reached it through a cached name or through a
//! working directory. The mount therefore *refuses* the request with `ESTALE`. The kernel then *retries* the system
//! call once, and looks up every name of its path again. If the retry arrives at the same inode, no name led there.
//!
//! The retry accepts whatever its lookups have returned, so the kernel may not cache those names until it ends. The
//! refusals stop 3 s after the kernel has lost the old name. Threads outside the mount's PID namespace cannot be
//! told apart, so their calls from inside a renamed directory may get `ESTALE` until then.

use std::collections::VecDeque;
use std::time::Duration;

use fuser::Errno;
use lru::LruCache;

use crate::limits::{KERNEL_RETRY_TIME, RETRY_INODES_MAX, THREADS_MAX};
use hay_transfer_types::attributes::FileKind;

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

/// A lookup in a directory that has left its name. The caller means either that directory or its successor.
pub struct DoubtfulLookup {
    /// What each of them has under the name.
    pub in_moved: Option<FileKind>,
    pub in_successor: Option<FileKind>,
    /// Whether the kernel has the name cached. It then asks only before it creates the entry.
    pub is_forced: bool,
    /// Whether the rename was unknown when the lookup arrived, so that the kernel still had the old name.
    pub has_found_rename: bool,
}

impl DoubtfulLookup {
    /// `Ok` passes on the entry of the moved directory. The kernel does not retry the lookup for a `mkdir` or a
    /// `symlink`, so this avoids a refusal if another answer suits both directories. The next request is refused instead.
    pub fn decide(&self) -> Result<(), Errno> {
        match (self.in_moved, self.in_successor) {
            (None, None) => Err(Errno::ENOENT),
            (Some(FileKind::Regular), _) => Err(Errno::ESTALE),
            (moved, successor) if moved == successor => Ok(()),
            (Some(_), None) if self.is_forced || self.has_found_rename => Err(Errno::ENOENT),
            _ => Err(Errno::ESTALE),
        }
    }
}

/// A failed lookup of a name that the kernel had. The kernel ignores the error, drops the name and asks again.
#[derive(Debug, Clone)]
struct RepeatedLookup {
    directory: u64,
    name: String,
    errno: Errno,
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
}

impl Retry {
    fn belongs_to(&self, caller: Caller) -> bool {
        self.thread == caller.thread && caller.arrived < self.expires
    }
}

#[derive(Debug, Clone)]
pub struct Names {
    retries: VecDeque<Retry>,
    repeats: LruCache<u32, RepeatedLookup>,
}

impl Default for Names {
    fn default() -> Self {
        Self { retries: VecDeque::new(), repeats: LruCache::unbounded() }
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
        });
    }

    /// Records the error of a lookup that the kernel will repeat at once. The repetition is not the retry.
    pub fn expect_repeat(&mut self, caller: Caller, directory: u64, name: &str, errno: Errno) {
        self.repeats.put(caller.thread, RepeatedLookup { directory, name: name.to_owned(), errno });
        if self.repeats.len() > THREADS_MAX {
            self.repeats.pop_lru();
        }
    }

    /// Returns the same error if this lookup is the repetition.
    pub fn check_repeat(&mut self, caller: Caller, directory: u64, name: &str) -> Result<(), Errno> {
        match self.repeats.pop(&caller.thread) {
            Some(first) if first.directory == directory && first.name == name => Err(first.errno),
            Some(_) | None => Ok(()),
        }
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
        self.repeats.pop(&caller.thread);
        // A slow request that arrived in time still needs its record.
        self.retries.retain(|retry| now < retry.expires + KERNEL_RETRY_TIME);
        let is_own =
            |retry: &Retry| retry.thread == caller.thread && (caller.is_identified() || retry.name == name);
        if let Some(index) = self.retries.iter().position(is_own) {
            self.retries.remove(index);
        }
    }
}
