//! Carries out the steps of salvages on the leader. See [`crate::plan::plan_salvages`].

use hay_common::ids::{Epoch, NodeId, VolumeId};

use crate::core::MasterCore;
use crate::limits::VOLUME_EPOCHS_SKIPPED;
use crate::plan::{SalvageStep, plan_salvages};
use crate::state::Command;

impl MasterCore {
    pub(crate) async fn advance_salvages(&self) {
        for (volume, step) in self.with_view(plan_salvages).unwrap_or_default() {
            if let Err(reason) = self.take_salvage_step(volume, step).await {
                tracing::warn!(%volume, reason, "salvage not started; will retry");
            }
        }
    }

    async fn take_salvage_step(&self, volume: VolumeId, step: SalvageStep) -> Result<(), String> {
        let now = self.clock.monotonic();
        if !matches!(step, SalvageStep::End | SalvageStep::Delete(_))
            && let Some(salvage) = self.live.lock().salvages.get_mut(volume)
        {
            salvage.count_attempt(now);
            salvage.is_decoding = matches!(step, SalvageStep::Decode(_));
        }
        match step {
            SalvageStep::End => self.live.lock().salvages.end(volume),
            SalvageStep::Delete(commands) => {
                commands.into_iter().for_each(|(node, command)| self.live.lock().send(node, command, now))
            }
            SalvageStep::Decode(tier) => {
                self.start_move(volume, tier.name(), false).await.map_err(|error| error.to_string())?;
            }
            SalvageStep::Copy { member, epoch } => {
                let command = Command::RepairInPlace { volume, epoch, target: member };
                self.start_salvage_copy(volume, member, epoch, &command).await?;
            }
            SalvageStep::Revive { member, size, epoch } => {
                let command = Command::Revive { volume, size, epoch, node: member };
                let revived = Epoch(epoch.0.saturating_add(VOLUME_EPOCHS_SKIPPED));
                self.start_salvage_copy(volume, member, revived, &command).await?;
            }
        }
        Ok(())
    }

    /// Commits a command that repairs `member` in the epoch after `epoch`. The step is recorded first, because a command
    /// that reports an error may still be applied.
    async fn start_salvage_copy(
        &self,
        volume: VolumeId,
        member: NodeId,
        epoch: Epoch,
        command: &Command,
    ) -> Result<(), String> {
        if let Some(salvage) = self.live.lock().salvages.get_mut(volume) {
            salvage.start_step(member, Epoch(epoch.0.saturating_add(1)));
        }
        self.change(command).await.map_err(|error| error.to_string())?;
        tracing::info!(%volume, %member, "salvage started");
        self.notify();
        Ok(())
    }
}
