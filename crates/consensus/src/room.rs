//! Waits for free space when the disk is full, until the group shuts down.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use hay_common::disk::is_full;

use crate::limits::LOG_ROOM_CHECK;

/// Disk-full state shared by the components of one group.
#[derive(Debug, Default)]
pub(crate) struct Room {
    waiting: AtomicUsize,
    closing: AtomicBool,
}

impl Room {
    /// Whether any operation is waiting for free space.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting.load(Ordering::Relaxed) > 0
    }

    /// Ends all waits for free space, because the group is shutting down.
    pub(crate) fn close(&self) {
        self.closing.store(true, Ordering::Relaxed);
    }

    /// Whether the group is shutting down.
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.load(Ordering::Relaxed)
    }

    /// Marks the disk as full until the returned guard is dropped.
    pub(crate) fn wait<'a>(&'a self, dir: &'a Path) -> Waiting<'a> {
        if self.waiting.fetch_add(1, Ordering::Relaxed) == 0 {
            tracing::error!(dir = %dir.display(), "the disk is full: the group waits for room");
        }
        Waiting { room: self, dir }
    }

    /// Retries `work` while the disk is full, until the group shuts down. A failed attempt must have no
    /// lasting effect, because each retry starts over. Blocks.
    pub(crate) fn retry<T>(&self, dir: &Path, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let mut done = work();
        let mut waiting = None;
        while let Err(error) = &done
            && is_full(error)
            && !self.is_closing()
        {
            waiting.get_or_insert_with(|| self.wait(dir));
            std::thread::sleep(LOG_ROOM_CHECK);
            done = work();
        }
        done
    }
}

/// Guard held by an operation that is waiting for free space.
pub(crate) struct Waiting<'a> {
    room: &'a Room,
    dir: &'a Path,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        if self.room.waiting.fetch_sub(1, Ordering::Relaxed) == 1 && !self.room.is_closing() {
            tracing::info!(dir = %self.dir.display(), "there is room again: the group goes on");
        }
    }
}
