//! Volume adoption: at an operator's request, adds volumes that servers hold to the volume map.
//!
//! It is needed after all masters have been lost and replaced.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::PROPOSAL_COMMANDS_MAX;
use hay_common::maintenance::AdoptionMode;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::format::comma_list;
use crate::limits::{ADOPTION_VOLUMES_MAX, STATUS_VOLUMES_MAX};
use crate::plan::{Adoption, AdoptionPlan, View, adoptions, forced_salvages, merges, skip_ids};
use crate::state::{Command, Rejection};

/// The result of an adoption or of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Adopted {
    /// Number of volumes adopted.
    pub volumes: usize,
    /// Ids of the adopted volumes, up to `STATUS_VOLUMES_MAX`.
    pub first_ids: Vec<VolumeId>,
    /// Total needles in the adopted volumes.
    pub needles: u64,
    /// Total size, counting one replica of each volume.
    pub size_bytes: u64,
    /// Number of adopted volumes that are under-replicated.
    pub under_replicated: usize,
    /// Number of volumes skipped.
    pub skipped: usize,
    /// The first skipped volumes, each with a human-readable reason.
    pub first_skipped: Vec<(VolumeId, String)>,
    /// Whether more volumes remain than one call adopts. Repeat the call to adopt them.
    pub more: bool,
    /// Number of volume servers that have reported their volumes.
    pub servers: usize,
    /// Addresses of known volume servers that are not reporting now.
    pub unreported_servers: Vec<String>,
}

/// Why an adoption failed or was incomplete.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// This master is not the leader.
    #[error("this master is not the leader; only the leader adopts volumes")]
    NotLeader,
    /// Another adoption is in progress.
    #[error("another adoption is in progress; try again when it has finished")]
    Busy,
    /// A map change failed. Volumes adopted before it stay in the map, and the call can be repeated.
    #[error("cannot add the volumes to the volume map")]
    Change(#[from] ChangeError),
}

impl From<AdoptError> for Failure {
    fn from(error: AdoptError) -> Self {
        let code = match &error {
            AdoptError::NotLeader => ErrorCode::NotLeader,
            // Not `Unavailable`, because trying another master would not help.
            AdoptError::Busy => ErrorCode::Overloaded,
            AdoptError::Change(_) => ErrorCode::Unavailable,
        };
        let reason =
            std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Self::new(code, format!("{error}{reason}"))
    }
}

fn summary(view: &View<'_>, plan: &AdoptionPlan) -> Adopted {
    let AdoptionPlan { adopted, salvaged, skipped } = plan;
    let batch = || adopted.iter().take(ADOPTION_VOLUMES_MAX);
    let (reporting, unreported_servers): (Vec<_>, Vec<_>) =
        view.state.nodes.iter().partition(|(node, _)| view.live.is_reporting(**node, view.now));
    Adopted {
        volumes: batch().count() + salvaged.len(),
        first_ids: batch()
            .map(|adoption| adoption.volume)
            .chain(salvaged.iter().map(|(id, _)| *id))
            .take(STATUS_VOLUMES_MAX)
            .collect(),
        needles: batch().map(|adoption| adoption.needles).sum(),
        size_bytes: batch()
            .map(|adoption| adoption.size_bytes)
            .chain(salvaged.iter().map(|(_, data)| data.size_bytes()))
            .sum(),
        under_replicated: batch().filter(|adoption| adoption.is_under_replicated).count(),
        skipped: skipped.len(),
        first_skipped: skipped
            .iter()
            .take(STATUS_VOLUMES_MAX)
            .map(|(id, reason)| (*id, reason.to_string()))
            .collect(),
        more: adopted.len() > ADOPTION_VOLUMES_MAX,
        servers: reporting.len(),
        unreported_servers: unreported_servers
            .into_iter()
            .map(|(_, info)| info.address.clone())
            .take(STATUS_VOLUMES_MAX)
            .collect(),
    }
}

impl MasterCore {
    /// Adds the volumes that servers report but the map does not contain, or with `dry_run` only lists them.
    /// A repeated call adds those reported since.
    ///
    /// # Errors
    /// See [`AdoptError`].
    pub async fn adopt_volumes(&self, dry_run: bool, mode: AdoptionMode) -> Result<Adopted, AdoptError> {
        let (_, summary, skip_command) = self.plan_adoption(mode)?;
        if dry_run {
            return Ok(summary);
        }
        // Two concurrent adoptions could each add a different replica of the same id as if it were the
        // complete volume. The second replica might belong to another volume, but would not be marked as
        // mixed.
        let _guard = self.adopting.try_lock().map_err(|_| AdoptError::Busy)?;
        // Skip past the reported ids first, so that an adopted id can never be assigned again. This usually
        // happened when the server connected. The command is proposed anyway as a barrier: afterwards the map
        // reflects all earlier log entries, including those of a cancelled adoption.
        let skip_command = skip_command.unwrap_or(Command::SkipIds { upto: VolumeId(0) });
        self.change_unless_stale(&skip_command).await?;
        let (plan, summary, _) = self.plan_adoption(mode)?;
        for (id, data) in plan.salvaged {
            self.live.lock().salvages.request(id, data, mode == AdoptionMode::DeleteDamaged);
        }
        let adopted: Vec<Adoption> = plan.adopted.into_iter().take(ADOPTION_VOLUMES_MAX).collect();
        for chunk in adopted.chunks(PROPOSAL_COMMANDS_MAX) {
            let changes = chunk.iter().map(|adoption| self.change_unless_stale(&adoption.command));
            join_all(changes).await.into_iter().collect::<Result<Vec<()>, _>>()?;
        }
        tracing::info!(volumes = summary.volumes, first = comma_list(&summary.first_ids), "volumes adopted");
        self.notify();
        Ok(summary)
    }

    /// Returns the current adoption plan, its summary, and the command that skips past the reported ids, if
    /// one is needed.
    fn plan_adoption(
        &self,
        mode: AdoptionMode,
    ) -> Result<(AdoptionPlan, Adopted, Option<Command>), AdoptError> {
        if !self.is_leader() {
            return Err(AdoptError::NotLeader);
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let view = self.view(&state, &live);
        let plan = match mode {
            AdoptionMode::Missing => adoptions(&view),
            AdoptionMode::Merge => merges(&view),
            AdoptionMode::DeleteDamaged => forced_salvages(&view),
        };
        let summary = summary(&view, &plan);
        Ok((plan, summary, skip_ids(&view)))
    }

    /// Applies `command`, ignoring refusals caused by a concurrent change or a just-forgotten server, so that
    /// the other volumes are still adopted.
    async fn change_unless_stale(&self, command: &Command) -> Result<(), ChangeError> {
        match self.change(command).await {
            Ok(_) | Err(ChangeError::Refused(Rejection::Stale | Rejection::UnknownNode)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
