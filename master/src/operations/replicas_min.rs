//! Records the leader's `--replicas-min` in the state.

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::state::Command;

impl MasterCore {
    /// Does nothing if the setting is recorded already.
    pub(crate) async fn record_replicas_min(&self) -> Result<(), ChangeError> {
        let before = self.shared.state.read().replicas_min;
        if before == self.replicas_min {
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
