//! What the tests of both modules share.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::{Clock, SharedClock};
use tokio::time::Instant;

/// Follows the runtime's timers, which a test can pause.
struct RuntimeClock(Instant);

impl Clock for RuntimeClock {
    fn wall_ms(&self) -> u64 {
        self.monotonic().as_millis() as u64
    }

    fn monotonic(&self) -> Duration {
        self.0.elapsed()
    }
}

pub(crate) fn clock() -> SharedClock {
    Arc::new(RuntimeClock(Instant::now()))
}
