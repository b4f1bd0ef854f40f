//! Volumes that servers have and the masters know nothing of: entered in the map when an operator says so.

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::limits::PROPOSAL_COMMANDS_MAX;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{STATUS_VOLUMES_MAX, VOLUMES_ADOPTED_AT_ONCE};
use crate::plan::{Adoption, AdoptionPlan, View, adoptions, merges, pass_over};
use crate::state::{Command, Refusal};

/// What was entered, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Adopted {
    /// Volumes.
    pub volumes: usize,
    /// The first of them.
    pub first: Vec<VolumeId>,
    /// Needles in all of them.
    pub needles: u64,
    /// Bytes of one copy of each.
    pub size_bytes: u64,
    /// Those with fewer copies than they should have.
    pub lacking: usize,
    /// Volumes that are left alone.
    pub left: usize,
    /// The first of them, each with the reason, for people.
    pub left_first: Vec<(VolumeId, String)>,
    /// Whether there are more than are entered at once: asked again, the next are.
    pub more: bool,
    /// Volume servers that have said what they have.
    pub servers: usize,
    /// Where those are that have spoken to these masters before and are not heard now.
    pub silent: Vec<String>,
}

/// Why no volume was entered, or not all.
#[derive(Debug, thiserror::Error)]
pub enum AdoptError {
    /// This master does not lead.
    #[error("this master does not lead; the leader hears the volume servers")]
    NotLeader,
    /// Somebody else has asked for it.
    #[error("volumes are being entered in the map already: ask again when that is done")]
    Busy,
    /// It could not be recorded. What was entered before stays; it may be asked for again.
    #[error("the volumes could not be entered in the map")]
    Change(#[from] ChangeError),
}

impl From<AdoptError> for Failure {
    fn from(error: AdoptError) -> Self {
        let code = match &error {
            AdoptError::NotLeader => ErrorCode::NotLeader,
            // Not `Unavailable`: no other master could do it.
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
    /// Enters the volumes in the map that servers have and these masters know nothing of, or with `dry_run` says which those are.
    /// Repeatable: what came since is entered then. With `merge` instead: what servers hold under the numbers of volumes of which they are no members.
    ///
    /// # Errors
    /// See [`AdoptError`].
    pub async fn adopt_volumes(&self, dry_run: bool, merge: bool) -> Result<Adopted, AdoptError> {
        let (_, summary, passed_over) = self.adoptable(merge)?;
        if dry_run {
            return Ok(summary);
        }
        // Of a volume that is not in the map two plans may each enter another copy, as if that was all of it. What the second adds would not be
        // marked as what may be another volume.
        let _one_at_a_time = self.adopting.try_lock().map_err(|_| AdoptError::Busy)?;
        // Before anything else: no volume is entered whose id may still be given. Most often that was done when its server came, and this changes
        // nothing. It is proposed all the same: what stands before it in the log is in the map then, also of an adoption whose caller has gone.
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

    /// What would be entered now, the same for people, and what leaves out the ids that servers have.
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

    /// Somebody else may have been faster, or have forgotten a server just now. That keeps no other volume from being entered.
    async fn change_unless_passed(&self, command: &Command) -> Result<(), ChangeError> {
        match self.change(command).await {
            Ok(_) | Err(ChangeError::Refused(Refusal::Passed | Refusal::UnknownNode)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
