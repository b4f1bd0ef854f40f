//! Lists the volumes that may have lost needles, and accepts a loss at an operator's request.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::VolumeState;

use crate::core::MasterCore;
use crate::error::{ChangeError, MapError};
use crate::limits::FAULT_PAGE_VOLUMES_MAX;
use crate::plan::{FaultPage, Unabandonable, fault_page, plan_abandonment};
use crate::state::{Command, Rejection, State};

/// Why a volume was not abandoned.
#[derive(Debug, thiserror::Error)]
pub enum AbandonError {
    #[error("this master is not the leader; only the leader abandons volumes")]
    NotLeader,
    #[error("volume {0} cannot be abandoned: {1}")]
    Refused(VolumeId, Unabandonable),
    #[error(
        "volume {0} cannot be abandoned until it is sealed, which its servers have not confirmed; try again, and \
         see `hay volume show {0}`"
    )]
    NotSealed(VolumeId),
    #[error("volume {0} changed while it was being abandoned; try again")]
    Changed(VolumeId),
    #[error("the change could not be recorded: {0}; try again")]
    Change(ChangeError),
}

impl From<AbandonError> for Failure {
    fn from(error: AbandonError) -> Self {
        let code = match &error {
            AbandonError::NotLeader => ErrorCode::NotLeader,
            AbandonError::Change(_) => ErrorCode::Unavailable,
            // Not `Unavailable`, because trying another master would not help.
            AbandonError::Refused(..) | AbandonError::NotSealed(_) | AbandonError::Changed(_) => {
                ErrorCode::PreconditionFailed
            }
        };
        Self::new(code, error.to_string())
    }
}

impl MasterCore {
    /// Returns a page of the faults of volumes with ids above `after`.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, because only the leader receives heartbeats.
    pub async fn volume_faults(&self, after: VolumeId) -> Result<FaultPage, MapError> {
        while self.is_leader() {
            if let Some(page) = self.surveyed_faults(after) {
                return Ok(page);
            }
            tokio::task::yield_now().await;
        }
        Err(MapError::NotLeader)
    }

    /// Advances the survey, and returns the page if the survey is complete.
    fn surveyed_faults(&self, after: VolumeId) -> Option<FaultPage> {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = self.advance_survey(&state, &mut live);
        let view = self.view(&state, &live);
        health.is_complete(&view).then(|| fault_page(&view, &health, after, FAULT_PAGE_VOLUMES_MAX))
    }

    /// Accepts the loss of a volume's unreadable needles, or with `dry_run` only checks that it could. Returns
    /// whether the volume leaves the map. Otherwise its replicas are repaired in the background.
    ///
    /// # Errors
    /// See [`AbandonError`].
    pub async fn abandon_volume(&self, id: VolumeId, dry_run: bool) -> Result<bool, AbandonError> {
        let plan = || {
            let planned = self.with_view(|view| plan_abandonment(view, id));
            planned
                .map_err(|_| AbandonError::NotLeader)?
                .map_err(|refusal| AbandonError::Refused(id, refusal))
        };
        if plan()?.is_none() {
            return Ok(false);
        }
        if let Some(first @ (Command::Seal { .. } | Command::Shard { .. })) = plan()?.filter(|_| !dry_run) {
            match self.change(&first).await {
                // `Stale` means that a concurrent change came first.
                Ok(_) | Err(ChangeError::Refused(Rejection::Stale)) => self.notify(),
                Err(error) => return Err(AbandonError::Change(error)),
            }
            let is_sealed = |state: &State| {
                state.volumes.get(&id).is_none_or(|volume| volume.state == VolumeState::Sealed)
            };
            self.wait_for_state(is_sealed).await;
        }
        let Some(command) = plan()? else { return Ok(false) };
        let dropped = matches!(command, Command::DropLost { .. });
        if dry_run {
            return Ok(dropped);
        }
        if matches!(command, Command::Seal { .. }) {
            return Err(AbandonError::NotSealed(id));
        }
        if matches!(command, Command::Shard { .. }) {
            return Err(AbandonError::Changed(id));
        }
        self.change(&command).await.map_err(|error| match error {
            ChangeError::Refused(_) => AbandonError::Changed(id),
            error => AbandonError::Change(error),
        })?;
        tracing::warn!(volume = %id, dropped, "volume abandoned");
        self.notify();
        Ok(dropped)
    }
}
