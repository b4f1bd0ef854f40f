//! Records the leader's `--replicas-min` in the state.
//!
//! The setting is needed while a machine is down, and its master cannot report its version then. The record shows
//! that all masters supported reduced volumes beforehand.

use std::time::Duration;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::VERSION_CHECK_RETRY;
use crate::operations::moves::REDUCED_VERSION;
use crate::state::Command;

impl MasterCore {
    /// Does nothing if the setting is recorded already. After a failed version check, waits until `next_check`.
    pub(crate) async fn record_replicas_min(&self, next_check: &mut Duration) -> Result<(), ChangeError> {
        let before = self.shared.state.read().replicas_min;
        if before == self.replicas_min || self.clock.monotonic() < *next_check {
            return Ok(());
        }
        if before.is_none()
            && let Err(reason) = self.check_version(REDUCED_VERSION).await
        {
            tracing::warn!(reason, "--replicas-min has no effect until all masters are known to support it");
            *next_check = self.clock.monotonic() + VERSION_CHECK_RETRY;
            return Ok(());
        }
        self.change(&Command::SetReplicasMin(self.replicas_min)).await?;
        match before {
            None => tracing::info!(replicas_min = self.replicas_min, "minimum replica count set"),
            Some(before) => tracing::warn!(
                replicas_min = self.replicas_min,
                before,
                "minimum replica count changed; if unintended, check that all masters have the same --replicas-min"
            ),
        }
        Ok(())
    }
}
