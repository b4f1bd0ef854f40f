//! Divides a request's time among the things that it waits for.
//!
//! All tasks of a request share one stopwatch, which counts how many of them are in each phase: waiting for the client,
//! admission, metadata, volumes or memory. Adding up concurrent waits would exceed the request's duration, so each
//! instant goes to one phase, in a fixed order.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use parking_lot::Mutex;

/// What a request waits for. If it waits for several at once, the time counts for the first in this order: reading
/// ahead for a slow client delays nothing, and an upload lacks memory while its own chunks wait for a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    Client,
    /// A permit, or a tenant's rate limit.
    Admission,
    /// A filer or a master.
    Metadata,
    Volumes,
    Memory,
}

/// The time of each [`Phase`], in their order.
pub type PhaseTimes = [Duration; 5];

/// The times of one request, which all its tasks share.
pub struct Stopwatch {
    clock: SharedClock,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    waiters: [u32; 5],
    spent: PhaseTimes,
    counted_until: Duration,
}

impl State {
    fn advance(&mut self, now: Duration) {
        let phase = self.waiters.iter().position(|waiters| *waiters > 0);
        if let Some(spent) = phase.and_then(|phase| self.spent.get_mut(phase)) {
            *spent += now.saturating_sub(self.counted_until);
        }
        self.counted_until = now;
    }
}

impl Stopwatch {
    pub fn new(clock: SharedClock) -> Arc<Self> {
        Arc::new(Self { clock, state: Mutex::default() })
    }

    pub fn enter(self: &Arc<Self>, phase: Phase) -> PhaseGuard {
        self.add_waiters(phase, 1);
        PhaseGuard { stopwatch: Arc::clone(self), phase }
    }

    pub fn times(&self) -> PhaseTimes {
        let mut state = self.state.lock();
        state.advance(self.clock.monotonic());
        state.spent
    }

    fn add_waiters(&self, phase: Phase, count: i32) {
        let mut state = self.state.lock();
        state.advance(self.clock.monotonic());
        if let Some(waiters) = state.waiters.get_mut(phase as usize) {
            *waiters = waiters.saturating_add_signed(count);
        }
    }
}

/// A wait, which ends when this is dropped.
#[must_use]
pub struct PhaseGuard {
    stopwatch: Arc<Stopwatch>,
    phase: Phase,
}

impl Drop for PhaseGuard {
    fn drop(&mut self) {
        self.stopwatch.add_waiters(self.phase, -1);
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;

    use super::*;

    #[test]
    fn concurrent_waits_are_counted_once() {
        let clock = ManualClock::at(0);
        let stopwatch = Stopwatch::new(clock.clone());
        let pass = |seconds| clock.advance(Duration::from_secs(seconds));
        pass(1);
        let (first, _second) = (stopwatch.enter(Phase::Volumes), stopwatch.enter(Phase::Volumes));
        pass(2);
        let client = stopwatch.enter(Phase::Client);
        pass(4);
        drop((first, client));
        pass(8);
        assert_eq!(stopwatch.times().map(|time| time.as_secs()), [4, 0, 0, 10, 0]);
    }
}
