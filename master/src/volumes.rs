//! Operator commands that create or seal volumes before the planner would.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{VOLUME_CHANGE_WAIT, VOLUMES_CREATED_AT_ONCE};
use hay_common::model::{SizeClass, VolumeState};
use hay_consensus::ProposeError;

use crate::core::MasterCore;
use crate::error::{ChangeError, MapError};
use crate::info::VolumeInfo;
use crate::limits::ACTIVE_VOLUMES_PER_CLASS_MAX;
use crate::plan::{Unsealable, further, seal_now};
use crate::state::{Command, Outcome, Refusal, State};

/// Why creating volumes failed.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader makes volumes")]
    NotLeader,
    /// The count is zero or too large.
    #[error("{0} volumes asked for; from 1 to {VOLUMES_CREATED_AT_ONCE} are made at once")]
    Count(usize),
    /// The servers cannot take that many more volumes.
    #[error(
        "{possible} of {wanted} volumes could be made, so none was: each server has up to {ACTIVE_VOLUMES_PER_CLASS_MAX} of a class \
         that take writes, needs room for each, and must not have failed in the last minutes; `hay cluster status` says which \
         get no new volumes, and why"
    )]
    TooFew {
        /// Number of volumes that could be created.
        possible: usize,
        /// Number of volumes requested.
        wanted: usize,
    },
    /// The change could not be committed.
    #[error("the volumes could not be entered in the map")]
    Change(#[from] ChangeError),
    /// Creation has started, but the result could not be read.
    #[error("the volumes are being made, and what became of them is not known")]
    Map(#[from] MapError),
}

impl From<CreateError> for Failure {
    fn from(error: CreateError) -> Self {
        let code = match &error {
            CreateError::NotLeader => ErrorCode::NotLeader,
            CreateError::Count(_) => ErrorCode::InvalidArgument,
            CreateError::TooFew { .. } => ErrorCode::PreconditionFailed,
            // The volumes may exist, so the caller must not retry blindly.
            CreateError::Change(ChangeError::Propose(ProposeError::Unknown(_))) | CreateError::Map(_) => {
                ErrorCode::DeadlineExceeded
            }
            CreateError::Change(_) => ErrorCode::Unavailable,
        };
        with_cause(code, &error)
    }
}

/// Why sealing a volume failed.
#[derive(Debug, thiserror::Error)]
pub enum SealError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader seals volumes")]
    NotLeader,
    /// The volume cannot be sealed in its current state.
    #[error("volume {0} can't be sealed: {1}")]
    Unsealable(VolumeId, Unsealable),
    /// The map change that starts the seal failed.
    #[error("the seal could not be begun")]
    Change(#[from] ChangeError),
    /// The seal has started, but the result could not be read.
    #[error("the volume is being sealed, and what became of it is not known")]
    Map(#[from] MapError),
}

impl From<SealError> for Failure {
    fn from(error: SealError) -> Self {
        let code = match &error {
            SealError::NotLeader => ErrorCode::NotLeader,
            SealError::Unsealable(_, Unsealable::Unknown) => ErrorCode::NotFound,
            SealError::Unsealable(_, Unsealable::NotOpened) => ErrorCode::PreconditionFailed,
            SealError::Unsealable(_, Unsealable::NoServer) | SealError::Change(_) | SealError::Map(_) => {
                ErrorCode::Unavailable
            }
        };
        with_cause(code, &error)
    }
}

fn with_cause(code: ErrorCode, error: &dyn std::error::Error) -> Failure {
    let why = error.source().map(|source| format!(": {source}")).unwrap_or_default();
    Failure::new(code, format!("{error}{why}"))
}

impl MasterCore {
    /// Creates `count` extra writable volumes, all or none, and waits briefly for their servers to create
    /// them.
    ///
    /// # Errors
    /// See [`CreateError`].
    pub async fn create_volumes(
        &self,
        size: SizeClass,
        count: usize,
    ) -> Result<Vec<VolumeInfo>, CreateError> {
        if !self.leads() {
            return Err(CreateError::NotLeader);
        }
        if !(1..=VOLUMES_CREATED_AT_ONCE).contains(&count) {
            return Err(CreateError::Count(count));
        }
        let new = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            further(&self.view(&state, &live), size, count)
        };
        if new.len() < count {
            return Err(CreateError::TooFew { possible: new.len(), wanted: count });
        }
        let Outcome::Created(ids) = self.change(&Command::Create(new)).await? else { return Ok(Vec::new()) };
        tracing::info!(volumes = ?ids, class = ?size, "an operator has volumes made");
        self.tell();
        let is_made = |state: &State, id: &VolumeId| {
            state.volumes.get(id).is_none_or(|volume| volume.state != VolumeState::Creating)
        };
        self.settled(|state| ids.iter().all(|id| is_made(state, id))).await;
        Ok(self.volumes(&ids).await?.volumes)
    }

    /// Seals a volume permanently, or with `dry_run` only checks that it can be sealed. Waits briefly for its
    /// servers to persist the seal; if they have not by then, the volume is still reported as writable. The
    /// higher epoch rejects writers that hold a lease on it, and they move to other volumes.
    ///
    /// # Errors
    /// See [`SealError`].
    pub async fn seal_volume(&self, id: VolumeId, dry_run: bool) -> Result<VolumeInfo, SealError> {
        if !self.leads() {
            return Err(SealError::NotLeader);
        }
        let (command, volume) = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            let unsealable = |why| SealError::Unsealable(id, why);
            let command = seal_now(&self.view(&state, &live), id).map_err(unsealable)?;
            let volume = state.volumes.get(&id).ok_or_else(|| unsealable(Unsealable::Unknown))?;
            (command, self.describe(&state, &live, id, volume))
        };
        if dry_run {
            return Ok(volume);
        }
        if let Some(command) = command {
            match self.change(&command).await {
                // `Passed` means that a concurrent seal came first.
                Ok(_) | Err(ChangeError::Refused(Refusal::Passed)) => {}
                Err(error) => return Err(error.into()),
            }
            tracing::info!(volume = %id, "an operator has a volume sealed");
            self.tell();
        }
        let is_sealed =
            |state: &State| state.volumes.get(&id).is_none_or(|volume| volume.state == VolumeState::Sealed);
        self.settled(is_sealed).await;
        let found = self.volumes(&[id]).await?.volumes.pop();
        // An empty volume is dropped from the map as soon as it is sealed.
        Ok(found.unwrap_or(VolumeInfo { state: VolumeState::Sealed, ..volume }))
    }

    /// Waits until `is_so` holds for the state, for at most `VOLUME_CHANGE_WAIT`.
    async fn settled(&self, is_so: impl Fn(&State) -> bool) {
        let mut version = self.shared.version.clone();
        let wished = async {
            while !is_so(&self.shared.state.read()) {
                // The sender is dropped when this master shuts down.
                if version.changed().await.is_err() {
                    return;
                }
            }
        };
        // A timeout is not an error. The caller gets the current state.
        let _ = tokio::time::timeout(VOLUME_CHANGE_WAIT, wished).await;
    }
}
