//! Space zeroed ahead of the appender, in the background: a sync into it needs no journal.
//!
//! The zeroing thread and the appender never write the same bytes: the thread announces each step, and an append that
//! would reach into what is not zeroed yet waits for the step, or, when none is under way, moves the border.

use hay_common::disk::is_full;
use parking_lot::{Condvar, Mutex};

use crate::limits::{ZERO_AHEAD_BYTES_FIRST, ZERO_STEP_BYTES};

#[derive(Debug, Default)]
struct Border {
    /// From the last record to here there are zeros, on disk.
    to: u64,
    /// A thread is at work beyond `to`.
    running: bool,
    /// The thread shall end.
    stop: bool,
}

/// How far a volume is zeroed.
#[derive(Debug)]
pub(crate) struct ZeroAhead {
    border: Mutex<Border>,
    moved: Condvar,
    /// How far ahead at most; 0 for volumes that grow.
    ahead: u64,
}

impl ZeroAhead {
    pub fn new(zeroed_to: u64, ahead: u64) -> Self {
        let border = Border { to: zeroed_to, running: false, stop: false };
        Self { border: Mutex::new(border), moved: Condvar::new(), ahead }
    }

    /// Before a write up to `end`: afterwards no zeros will be written below `end`.
    pub fn reach(&self, end: u64) {
        if self.ahead == 0 {
            return;
        }
        let mut border = self.border.lock();
        while border.running && border.to < end {
            self.moved.wait(&mut border);
        }
        border.to = border.to.max(end);
    }

    /// Where zeros end.
    pub fn zeroed_to(&self) -> u64 {
        self.border.lock().to
    }

    /// After a write up to `end`: whether a thread shall go and zero, and up to where. The caller must start one that
    /// runs [`ZeroAhead::run`].
    pub fn due(&self, end: u64, file_max: u64) -> Option<u64> {
        let ahead = self.ahead.min(end.max(ZERO_AHEAD_BYTES_FIRST));
        let target = end.saturating_add(ahead).min(file_max);
        let mut border = self.border.lock();
        // From half on, so that steps are many at a time.
        let is_low = border.to < end.saturating_add(ahead / 2).min(file_max);
        if self.ahead == 0 || border.running || border.stop || !is_low {
            return None;
        }
        border.running = true;
        Some(target)
    }

    /// Zeros up to `target` in steps: an appender that has caught up waits for one, and not for all.
    pub fn run(
        &self,
        target: u64,
        mut step: impl FnMut(u64, u64) -> std::io::Result<()>,
    ) -> std::io::Result<()> {
        // However this ends, an appender that waits goes on.
        let _ends = Ends(self);
        loop {
            let from = {
                let border = self.border.lock();
                if border.stop || border.to >= target {
                    return Ok(());
                }
                border.to
            };
            let to = target.min(from + ZERO_STEP_BYTES.max(self.ahead / 4));
            match step(from, to) {
                Ok(()) => {}
                // What of it was written are zeros beyond the border: harmless.
                Err(e) if is_full(&e) => return Ok(()),
                Err(e) => return Err(e),
            }
            self.border.lock().to = to;
            self.moved.notify_all();
        }
    }

    /// Runs `cut`, which takes the file back to `end`, while nothing is zeroed.
    pub fn cut_to(&self, end: u64, cut: impl FnOnce() -> std::io::Result<()>) -> std::io::Result<()> {
        let mut border = self.border.lock();
        while border.running {
            self.moved.wait(&mut border);
        }
        cut()?;
        border.to = end;
        Ok(())
    }

    /// After [`ZeroAhead::due`] has said yes and no thread could be started.
    pub fn abandon(&self) {
        drop(Ends(self));
    }

    /// Ends the zeroing for good and waits for it.
    pub fn stop(&self) {
        let mut border = self.border.lock();
        border.stop = true;
        while border.running {
            self.moved.wait(&mut border);
        }
    }
}

struct Ends<'a>(&'a ZeroAhead);

impl Drop for Ends<'_> {
    fn drop(&mut self) {
        self.0.border.lock().running = false;
        self.0.moved.notify_all();
    }
}

#[cfg(test)]
mod tests {
    use hay_common::limits::{MIB, VOLUME_BYTES_MAX, ZERO_AHEAD_BYTES};

    use super::*;

    #[test]
    fn little_is_zeroed_for_a_volume_that_nobody_writes_to_and_more_with_every_byte() {
        let zeroed = |end: u64, ahead: u64| {
            let zero = ZeroAhead::new(end, ahead);
            let target = zero.due(end, VOLUME_BYTES_MAX)?;
            zero.run(target, |_, _| Ok(())).unwrap();
            assert_eq!(zero.due(end, VOLUME_BYTES_MAX), None, "once is enough");
            Some(zero.zeroed_to() - end)
        };
        assert_eq!(zeroed(4096, ZERO_AHEAD_BYTES), Some(ZERO_AHEAD_BYTES_FIRST));
        assert_eq!(zeroed(10 * MIB as u64, ZERO_AHEAD_BYTES), Some(10 * MIB as u64));
        assert_eq!(zeroed(1000 * MIB as u64, ZERO_AHEAD_BYTES), Some(ZERO_AHEAD_BYTES));
        assert_eq!(zeroed(4096, 1000), Some(1000));
        assert_eq!(zeroed(4096, 0), None, "it grows");
    }
}
