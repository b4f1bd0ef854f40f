//! Measures compressed requests, and decides whether the next ones are compressed.

use std::sync::Arc;
use std::time::Duration;

use hay_blocks::{CompressionRule, Sample};
use hay_common::clock::SharedClock;
use parking_lot::Mutex;

/// Whether compression gains time on one link. Clones share their measurements.
#[derive(Clone)]
pub struct Compression {
    rule: Arc<Mutex<CompressionRule>>,
    /// Held by the request that finds out whether compression gains time.
    trial: Arc<tokio::sync::Mutex<()>>,
    clock: SharedClock,
}

impl Compression {
    /// Starts with compression on.
    pub fn new(clock: SharedClock) -> Self {
        Self { rule: Arc::default(), trial: Arc::default(), clock }
    }

    /// Whether a request that starts now is compressed.
    pub fn is_on(&self) -> bool {
        self.rule.lock().is_on(self.now())
    }

    pub(super) fn has_gained(&self) -> bool {
        self.rule.lock().has_gained()
    }

    /// Returns a guard, unless another request is the trial.
    pub(super) fn begin_trial(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        self.trial.try_lock().ok()
    }

    pub(super) fn now(&self) -> Duration {
        self.clock.monotonic()
    }

    pub(super) fn record(&self, sample: Sample) {
        self.rule.lock().record(sample, self.now());
    }

    pub(super) fn record_declined(&self) {
        self.rule.lock().record_declined(self.now());
    }
}
