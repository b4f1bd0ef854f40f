//! Zeroes space ahead of the appender in the background, so that an append's sync needs no file system
//! journal commit.
//!
//! The zeroing thread and the appender never write the same bytes. The thread publishes the boundary
//! after each step. An append that would cross it waits for the step, or moves the boundary itself if no
//! thread is running.

use hay_common::disk::is_full;
use parking_lot::{Condvar, Mutex};

use crate::limits::{ZERO_AHEAD_BYTES_INITIAL, ZERO_STEP_BYTES};

#[derive(Debug, Default)]
struct Boundary {
    /// The file holds durable zeros from the last record up to this offset.
    to: u64,
    /// A thread is zeroing beyond `to`.
    running: bool,
    /// Asks the thread to exit.
    stop: bool,
}

/// The zeroed extent of a volume.
#[derive(Debug)]
pub(crate) struct Preallocator {
    boundary: Mutex<Boundary>,
    moved: Condvar,
    /// The maximum distance to zero ahead. 0 disables zeroing.
    ahead: u64,
}

impl Preallocator {
    pub fn new(zeroed_to: u64, ahead: u64) -> Self {
        let boundary = Boundary { to: zeroed_to, running: false, stop: false };
        Self { boundary: Mutex::new(boundary), moved: Condvar::new(), ahead }
    }

    /// Call before writing up to `end`. After it returns, no zeros will be written below `end`.
    pub fn claim_up_to(&self, end: u64) {
        if self.ahead == 0 {
            return;
        }
        let mut boundary = self.boundary.lock();
        while boundary.running && boundary.to < end {
            self.moved.wait(&mut boundary);
        }
        boundary.to = boundary.to.max(end);
    }

    /// The end of the zeroed space.
    pub fn zeroed_to(&self) -> u64 {
        self.boundary.lock().to
    }

    /// Call after writing up to `end`. Returns the offset to zero up to, if more is needed. The caller must
    /// then start a thread that calls [`Preallocator::run`].
    pub fn due(&self, end: u64, file_max: u64) -> Option<u64> {
        let ahead = self.ahead.min(end.max(ZERO_AHEAD_BYTES_INITIAL));
        let target = end.saturating_add(ahead).min(file_max);
        let mut boundary = self.boundary.lock();
        // Start only when half is used up, so that each run covers many steps.
        let is_low = boundary.to < end.saturating_add(ahead / 2).min(file_max);
        if self.ahead == 0 || boundary.running || boundary.stop || !is_low {
            return None;
        }
        boundary.running = true;
        Some(target)
    }

    /// Zeroes up to `target` in steps, so that an appender that catches up waits for only one step.
    pub fn run(
        &self,
        target: u64,
        mut step: impl FnMut(u64, u64) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        // Wake a waiting appender however this ends.
        let _guard = StopGuard(self);
        loop {
            let from = {
                let boundary = self.boundary.lock();
                if boundary.stop || boundary.to >= target {
                    return Ok(());
                }
                boundary.to
            };
            let to = target.min(from + ZERO_STEP_BYTES.max(self.ahead / 4));
            match step(from, to) {
                Ok(()) => {}
                // A partial step only leaves harmless zeros beyond the boundary.
                Err(e) if is_full(&e) => return Ok(()),
                Err(e) => return Err(e),
            }
            self.boundary.lock().to = to;
            self.moved.notify_all();
        }
    }

    /// Runs `truncate`, which truncates the file to `end`, while no zeroing is running.
    pub fn truncate_to(
        &self,
        end: u64,
        truncate: impl FnOnce() -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        let mut boundary = self.boundary.lock();
        while boundary.running {
            self.moved.wait(&mut boundary);
        }
        truncate()?;
        boundary.to = end;
        Ok(())
    }

    /// Call if [`Preallocator::due`] returned a target but no thread could be started.
    pub fn abandon(&self) {
        drop(StopGuard(self));
    }

    /// Stops zeroing permanently and waits for the thread.
    pub fn stop(&self) {
        let mut boundary = self.boundary.lock();
        boundary.stop = true;
        while boundary.running {
            self.moved.wait(&mut boundary);
        }
    }
}

struct StopGuard<'a>(&'a Preallocator);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.boundary.lock().running = false;
        self.0.moved.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use hay_common::limits::{MIB, PREALLOCATE_BYTES, VOLUME_BYTES_MAX};

    use super::*;

    #[test]
    fn zeroed_distance_grows_with_the_volume() {
        let zeroed = |end: u64, ahead: u64| {
            let zero = Preallocator::new(end, ahead);
            let target = zero.due(end, VOLUME_BYTES_MAX)?;
            zero.run(target, |_, _| Ok(())).unwrap();
            assert_eq!(zero.due(end, VOLUME_BYTES_MAX), None, "a second call does nothing");
            Some(zero.zeroed_to() - end)
        };
        assert_eq!(zeroed(4096, PREALLOCATE_BYTES), Some(ZERO_AHEAD_BYTES_INITIAL));
        assert_eq!(zeroed(10 * MIB as u64, PREALLOCATE_BYTES), Some(10 * MIB as u64));
        assert_eq!(zeroed(1000 * MIB as u64, PREALLOCATE_BYTES), Some(PREALLOCATE_BYTES));
        assert_eq!(zeroed(4096, 1000), Some(1000));
        assert_eq!(zeroed(4096, 0), None, "a distance of 0 disables zeroing");
    }
}
