//! Operator commands that create or seal volumes before the planner would.
//!
//! Sealing makes a volume permanently reject appends. The *planner* is the background job that normally does
//! both.

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::{VOLUME_CHANGE_WAIT, VOLUMES_PER_CREATE_MAX};
use hay_common::model::{SizeClass, VolumeState};
use hay_consensus::ProposeError;

use crate::core::MasterCore;
use crate::error::{ChangeError, MapError};
use crate::format::{comma_list, size_class_name};
use crate::info::VolumeInfo;
use crate::limits::ACTIVE_VOLUMES_PER_CLASS_MAX;
use crate::plan::{Unsealable, extra_volumes, seal_now};
use crate::state::{Command, Outcome, Rejection, State};

/// Why creating volumes failed.
#[derive(Debug, thiserror::Error)]
pub enum CreateError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader creates volumes")]
    NotLeader,
    /// The count is zero or too large.
    #[error("cannot create {0} volumes; the count must be between 1 and {VOLUMES_PER_CREATE_MAX}")]
    Count(usize),
    /// The servers cannot take that many more volumes.
    #[error(
        "only {placeable} of {requested} volumes could be placed, so none was created. A server takes at most \
         {ACTIVE_VOLUMES_PER_CLASS_MAX} writable volumes of a class, needs free space for each, and must \
         not have failed recently; `hay cluster status` shows why a server gets no new volumes"
    )]
    TooFew {
        /// Number of volumes that could be created.
        placeable: usize,
        /// Number of volumes requested.
        requested: usize,
    },
    /// The change could not be committed.
    #[error("cannot add the volumes to the volume map")]
    Change(#[from] ChangeError),
    /// Creation has started, but the result could not be read.
    #[error("the volumes are being created, but their state could not be read")]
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
    #[error("this master is not the leader; only the leader seals volumes")]
    NotLeader,
    /// The volume cannot be sealed in its current state.
    #[error("volume {0} cannot be sealed: {1}")]
    Unsealable(VolumeId, Unsealable),
    /// The map change that starts the seal failed.
    #[error("cannot start sealing the volume")]
    Change(#[from] ChangeError),
    /// The seal has started, but the result could not be read.
    #[error("the volume is being sealed, but its state could not be read")]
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
    let reason = error.source().map(|source| format!(": {source}")).unwrap_or_default();
    Failure::new(code, format!("{error}{reason}"))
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
        if !self.is_leader() {
            return Err(CreateError::NotLeader);
        }
        if !(1..=VOLUMES_PER_CREATE_MAX).contains(&count) {
            return Err(CreateError::Count(count));
        }
        let new_volumes = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            extra_volumes(&self.view(&state, &live), size, count)
        };
        if new_volumes.len() < count {
            return Err(CreateError::TooFew { placeable: new_volumes.len(), requested: count });
        }
        let Outcome::Created(ids) = self.change(&Command::Create(new_volumes)).await? else {
            return Ok(Vec::new());
        };
        tracing::info!(
            ids = comma_list(&ids),
            class = size_class_name(size),
            "volumes created by an operator"
        );
        self.notify();
        let is_created = |state: &State, id: &VolumeId| {
            state.volumes.get(id).is_none_or(|volume| volume.state != VolumeState::Creating)
        };
        self.wait_for_state(|state| ids.iter().all(|id| is_created(state, id))).await;
        Ok(self.volumes(&ids).await?.volumes)
    }

    /// Seals a volume permanently, or with `dry_run` only checks that it can be sealed. Waits briefly for its
    /// servers to persist the seal; if they have not by then, the volume is still reported as writable. The
    /// higher epoch rejects writers that hold a lease on it, and they move to other volumes.
    ///
    /// # Errors
    /// See [`SealError`].
    pub async fn seal_volume(&self, id: VolumeId, dry_run: bool) -> Result<VolumeInfo, SealError> {
        if !self.is_leader() {
            return Err(SealError::NotLeader);
        }
        let (command, volume) = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            let unsealable = |reason| SealError::Unsealable(id, reason);
            let command = seal_now(&self.view(&state, &live), id).map_err(unsealable)?;
            let volume = state.volumes.get(&id).ok_or_else(|| unsealable(Unsealable::Unknown))?;
            (command, self.describe(&state, &live, id, volume))
        };
        if dry_run {
            return Ok(volume);
        }
        if let Some(command) = command {
            match self.change(&command).await {
                // `Stale` means that a concurrent seal came first.
                Ok(_) | Err(ChangeError::Refused(Rejection::Stale)) => {}
                Err(error) => return Err(error.into()),
            }
            tracing::info!(volume = %id, "volume seal requested by an operator");
            self.notify();
        }
        let is_sealed =
            |state: &State| state.volumes.get(&id).is_none_or(|volume| volume.state == VolumeState::Sealed);
        self.wait_for_state(is_sealed).await;
        let found = self.volumes(&[id]).await?.volumes.pop();
        // An empty volume is dropped from the map as soon as it is sealed.
        Ok(found.unwrap_or(VolumeInfo { state: VolumeState::Sealed, ..volume }))
    }

    /// Waits until `condition` holds for the state, for at most `VOLUME_CHANGE_WAIT`.
    pub(crate) async fn wait_for_state(&self, condition: impl Fn(&State) -> bool) {
        let mut version = self.shared.version.clone();
        let wait = async {
            while !condition(&self.shared.state.read()) {
                // The sender is dropped when this master shuts down.
                if version.changed().await.is_err() {
                    return;
                }
            }
        };
        // A timeout is not an error. The caller gets the current state.
        let _ = tokio::time::timeout(VOLUME_CHANGE_WAIT, wait).await;
    }
}
