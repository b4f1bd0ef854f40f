//! Writes denied requests to the audit log: soon after the first, then at most once a minute.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_jobs::{Job, Next, Progress};

use crate::limits::{AUDIT_DENIALS_BATCH_DELAY, AUDIT_DENIALS_INTERVAL};
use crate::server::core::Core;

/// Delay before a failed write is repeated.
const RETRY_DELAY: Duration = AUDIT_DENIALS_INTERVAL.saturating_add(AUDIT_DENIALS_BATCH_DELAY);

pub(in crate::server) struct DenialWriter {
    core: Arc<Core>,
    /// True from the end of the batching delay until the denials are written.
    is_due: bool,
}

impl DenialWriter {
    pub fn new(core: Arc<Core>) -> Self {
        Self { core, is_due: false }
    }
}

impl Job for DenialWriter {
    const NAME: &'static str = "audit-denials";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.is_due {
            return Ok(Next::Idle(Duration::MAX));
        }
        match self.core.flush_denials().await {
            Ok(()) => {
                self.is_due = false;
                Ok(Next::Throttle(AUDIT_DENIALS_INTERVAL))
            }
            // A deposed leader keeps its denials and retries later. `Next::Standby` would retry at every new
            // denial.
            Err(failure) if failure.code == ErrorCode::NotLeader => Ok(Next::Throttle(RETRY_DELAY)),
            Err(failure) => Err(failure),
        }
    }

    async fn wakeup(&mut self) {
        self.core.audit_state.denial_wakeup.notified().await;
        tokio::time::sleep(AUDIT_DENIALS_BATCH_DELAY).await;
        self.is_due = true;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}
