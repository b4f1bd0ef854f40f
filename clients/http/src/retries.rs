//! Reports why requests are being retried, so that a command does not wait in silence.

use parking_lot::Mutex;

use super::error::ApiError;

/// Reports the causes of retries. Concurrent requests usually fail alike, so a repeated cause is skipped.
pub(super) struct RetryReporter {
    report: Box<dyn Fn(&str) + Send + Sync>,
    last_cause: Mutex<String>,
}

impl RetryReporter {
    pub(super) fn new(report: impl Fn(&str) + Send + Sync + 'static) -> Self {
        Self { report: Box::new(report), last_cause: Mutex::default() }
    }

    pub(super) fn report(&self, error: &ApiError) {
        let cause = error.to_string();
        if std::mem::replace(&mut *self.last_cause.lock(), cause.clone()) != cause {
            (self.report)(&cause);
        }
    }
}
