//! Volume adoption: at an operator's request, adds volumes that servers hold to the volume map.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::PROPOSAL_COMMANDS_MAX;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{STATUS_VOLUMES_MAX, VOLUMES_ADOPTED_AT_ONCE};
use crate::plan::{Adoption, AdoptionPlan, View, adoptions, merges, pass_over};
use crate::state::{Command, Refusal};

/// The result of an adoption or of its dry run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Adopted {
    /// Number of volumes adopted.
    pub volumes: usize,
    /// Ids of the adopted volumes, up to `STATUS_VOLUMES_MAX`.
    pub first: Vec<VolumeId>,
    /// Total needles in the adopted volumes.
    pub needles: u64,
    /// Total size, counting one replica of each volume.
    pub size_bytes: u64,
    /// Number of adopted volumes that are under-replicated.
    pub lacking: usize,
    /// Number of volumes skipped.
    pub left: usize,
    /// The first skipped volumes, each with a human-readable reason.
    pub left_first: Vec<(VolumeId, String)>,
    /// Whether more volumes remain than one call adopts. Repeat the call to adopt them.
    pub more: bool,
    /// Number of volume servers that have reported their volumes.
    pub servers: usize,
    /// Addresses of known volume servers that are not reporting now.
    pub silent: Vec<String>,
}

/// Why an adoption failed or was incomplete.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// This master is not the leader.
    #[error("this master does not lead; the leader hears the volume servers")]
    NotLeader,
    /// Another adoption is in progress.
    #[error("volumes are being entered in the map already: ask again when that is done")]
    Busy,
    /// A map change failed. Volumes adopted before it stay in the map, and the call can be repeated.
    #[error("the volumes could not be entered in the map")]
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
        let why = std::error::Error::source(&error).map(|source| format!(": {source}")).unwrap_or_default();
        Self::new(code, format!("{error}{why}"))
    }
}

fn summary(view: &View<'_>, plan: &AdoptionPlan) -> Adopted {
    let AdoptionPlan { adopted, left } = plan;
    let at_once = || adopted.iter().take(VOLUMES_ADOPTED_AT_ONCE);
    let (speaking, silent): (Vec<_>, Vec<_>) =
        view.state.nodes.iter().partition(|(node, _)| view.live.speaks(**node, view.now));
    Adopted {
        volumes: at_once().count(),
        first: at_once().map(|adoption| adoption.volume).take(STATUS_VOLUMES_MAX).collect(),
        needles: at_once().map(|adoption| adoption.needles).sum(),
        size_bytes: at_once().map(|adoption| adoption.size_bytes).sum(),
        lacking: at_once().filter(|adoption| adoption.lacks_copies).count(),
        left: left.len(),
        left_first: left.iter().take(STATUS_VOLUMES_MAX).map(|(id, why)| (*id, why.to_string())).collect(),
        more: adopted.len() > VOLUMES_ADOPTED_AT_ONCE,
        servers: speaking.len(),
        silent: silent.into_iter().map(|(_, info)| info.address.clone()).take(STATUS_VOLUMES_MAX).collect(),
    }
}

impl MasterCore {
    /// Adds the volumes that servers report but the map does not contain, or with `dry_run` only lists them.
    /// A repeated call adds those reported since. With `merge`, it instead merges replicas that non-members
    /// hold under the ids of existing volumes.
    ///
    /// # Errors
    /// See [`AdoptError`].
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<Adopted, AdoptError> {
        let (_, summary, passed_over) = self.adoptable(merge)?;
        if dry_run {
            return Ok(summary);
        }
        // Two concurrent adoptions could each add a different replica of the same id as if it were the
        // complete volume. The second replica might belong to another volume, but would not be marked as
        // mixed.
        let _one_at_a_time = self.adopting.try_lock().map_err(|_| AdoptError::Busy)?;
        // Skip past the reported ids first, so that an adopted id can never be assigned again. This usually
        // happened when the server connected. The command is proposed anyway as a barrier: afterwards the map
        // reflects all earlier log entries, including those of a cancelled adoption.
        let passed_over = passed_over.unwrap_or(Command::PassOver { upto: VolumeId(0) });
        self.change_unless_passed(&passed_over).await?;
        let (plan, summary, _) = self.adoptable(merge)?;
        let adopted: Vec<Adoption> = plan.adopted.into_iter().take(VOLUMES_ADOPTED_AT_ONCE).collect();
        for some in adopted.chunks(PROPOSAL_COMMANDS_MAX) {
            let changes = some.iter().map(|adoption| self.change_unless_passed(&adoption.command));
            join_all(changes).await.into_iter().collect::<Result<Vec<()>, _>>()?;
        }
        tracing::info!(volumes = summary.volumes, first = ?summary.first, "an operator has volumes entered that servers had");
        self.tell();
        Ok(summary)
    }

    /// Returns the current adoption plan, its summary, and the command that skips past the reported ids, if
    /// one is needed.
    fn adoptable(&self, merge: bool) -> Result<(AdoptionPlan, Adopted, Option<Command>), AdoptError> {
        if !self.leads() {
            return Err(AdoptError::NotLeader);
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let view = self.view(&state, &live);
        let plan = if merge { merges(&view) } else { adoptions(&view) };
        let summary = summary(&view, &plan);
        Ok((plan, summary, pass_over(&view)))
    }

    /// Applies `command`, ignoring refusals caused by a concurrent change or a just-forgotten server, so that
    /// the other volumes are still adopted.
    async fn change_unless_passed(&self, command: &Command) -> Result<(), ChangeError> {
        match self.change(command).await {
            Ok(_) | Err(ChangeError::Refused(Refusal::Passed | Refusal::UnknownNode)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
