//! A circuit breaker, without I/O or a clock of its own.

use std::time::Duration;

use crate::error::BucketError;
use crate::limits::{BREAKER_FAILURES, BREAKER_TRIAL_INTERVAL};

#[derive(Default)]
pub(crate) struct Breaker {
    failures: u32,
    open: Option<Open>,
}

struct Open {
    /// The latest failure. Rejected calls repeat it, so that their callers see the real cause.
    error: BucketError,
    next_trial: Duration,
}

impl Breaker {
    /// Fails if a call at `now` would be rejected. It does not count as a trial call.
    pub fn check(&self, now: Duration) -> Result<(), BucketError> {
        match &self.open {
            Some(open) if now < open.next_trial => Err(open.error.clone()),
            _ => Ok(()),
        }
    }

    /// Lets a call through or rejects it. An open breaker admits one trial call per interval without
    /// waiting for its result, so a cancelled trial cannot keep the breaker open.
    pub fn admit(&mut self, now: Duration) -> Result<(), BucketError> {
        self.check(now)?;
        if let Some(open) = &mut self.open {
            open.next_trial = now + BREAKER_TRIAL_INTERVAL;
        }
        Ok(())
    }

    pub fn succeeded(&mut self) {
        *self = Self::default();
    }

    pub fn failed(&mut self, error: &BucketError, now: Duration) {
        self.failures = self.failures.saturating_add(1);
        if self.failures >= BREAKER_FAILURES {
            let next_trial = self.open.as_ref().map_or(now + BREAKER_TRIAL_INTERVAL, |open| open.next_trial);
            self.open = Some(Open { error: error.clone(), next_trial });
        }
    }
}
