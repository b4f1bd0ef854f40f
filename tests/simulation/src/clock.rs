//! Simulated time, shared by all machines and advanced by the simulation loop. Each machine's wall clock may
//! be skewed.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::time::Duration;

use hay_common::clock::Clock;

/// The simulation's start, 2026-01-01, as Unix time in milliseconds.
pub const EPOCH_MS: u64 = 1_767_225_600_000;

/// Simulated time since the start of the run.
#[derive(Debug, Default)]
pub struct Time(AtomicU64);

impl Time {
    pub fn set(&self, now: Duration) {
        self.0.store(now.as_micros() as u64, Ordering::Relaxed);
    }

    pub fn now(&self) -> Duration {
        Duration::from_micros(self.0.load(Ordering::Relaxed))
    }
}

/// The clock of one machine.
#[derive(Debug)]
pub struct MachineClock {
    time: Arc<Time>,
    /// The skew of its wall clock, in milliseconds.
    skew_ms: AtomicI64,
}

impl MachineClock {
    pub fn new(time: Arc<Time>) -> Arc<Self> {
        Arc::new(Self { time, skew_ms: AtomicI64::new(0) })
    }

    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }
}

impl Clock for MachineClock {
    fn wall_ms(&self) -> u64 {
        let now_ms = EPOCH_MS + self.time.now().as_millis() as u64;
        now_ms.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        self.time.now()
    }
}
