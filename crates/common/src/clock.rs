//! The clock interface. Time is passed in, so that decisions are reproducible and a simulation can control
//! it.

use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

/// A source of time. Cheap to query.
pub trait Clock: Send + Sync + 'static {
    /// Wall-clock Unix time in milliseconds. May jump.
    fn wall_ms(&self) -> u64;
    /// Time since a fixed point in this process. Never decreases.
    fn monotonic(&self) -> Duration;
}

pub type SharedClock = Arc<dyn Clock>;

/// The operating system's clock.
#[derive(Debug)]
// Each request changes the reference count, so `start` must not share its cache line.
#[repr(align(64))]
pub struct SystemClock {
    start: Instant,
}

impl SystemClock {
    /// Creates a clock whose `monotonic` time starts at zero.
    #[expect(clippy::disallowed_methods, reason = "the only reader of the system clock")]
    pub fn shared() -> SharedClock {
        Arc::new(Self { start: Instant::now() })
    }
}

impl Clock for SystemClock {
    #[expect(clippy::disallowed_methods, reason = "the only reader of the system clock")]
    fn wall_ms(&self) -> u64 {
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_millis() as u64)
    }

    fn monotonic(&self) -> Duration {
        self.start.elapsed()
    }
}

/// A clock for tests that advances only when instructed.
#[derive(Debug)]
pub struct ManualClock {
    now: Mutex<(u64, Duration)>,
}

impl ManualClock {
    /// Creates a clock stopped at `wall_ms`.
    pub fn at(wall_ms: u64) -> Arc<Self> {
        Arc::new(Self { now: Mutex::new((wall_ms, Duration::ZERO)) })
    }

    /// Advances both the wall clock and the monotonic clock.
    pub fn advance(&self, by: Duration) {
        let mut now = self.now.lock();
        now.0 += by.as_millis() as u64;
        now.1 += by;
    }

    /// Sets only the wall clock, backwards or forwards.
    pub fn set_wall_ms(&self, wall_ms: u64) {
        self.now.lock().0 = wall_ms;
    }
}

impl Clock for ManualClock {
    fn wall_ms(&self) -> u64 {
        self.now.lock().0
    }

    fn monotonic(&self) -> Duration {
        self.now.lock().1
    }
}
