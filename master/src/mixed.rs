//! Mixed volumes, in which each member may hold needles that no other has. Reconciles their replicas, and
//! handles the permanent loss of a member.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::PROPOSAL_COMMANDS_MAX;

use crate::core::MasterCore;
use crate::error::{ChangeError, RepairError};
use crate::limits::{COPIES_EVENED_AFTER, SURVEY_VOLUMES_AT_ONCE};
use crate::plan::{Cancelled, Held, Mixed, Repair, even_out, lose, mixed, repair};
use crate::state::{Command, Refusal};

/// Progress of reconciliation in the current term.
#[derive(Default)]
pub(crate) struct Tended {
    /// Cursor: the next scan starts after this volume.
    after: VolumeId,
    /// For each volume, its members' contents at the last repair and the time of that repair. Repeating the
    /// repair is pointless while the contents are unchanged.
    turns: BTreeMap<VolumeId, (Held, Duration)>,
}

impl Tended {
    fn is_due(&self, id: VolumeId, held: &Held, now: Duration) -> bool {
        let is_over = |at: Duration| now.saturating_sub(at) >= COPIES_EVENED_AFTER;
        self.turns.get(&id).is_none_or(|(before, at)| before != held || is_over(*at))
    }
}

impl MasterCore {
    /// Starts repairs among the members of mixed volumes, and clears the mark of volumes whose replicas now
    /// match.
    pub(crate) async fn tend_mixed(&self, tended: &mut Tended) {
        let Mixed { alike, uneven, last } = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            mixed(&self.view(&state, &live), tended.after, SURVEY_VOLUMES_AT_ONCE)
        };
        tended.after = last.unwrap_or_default();
        for (id, _) in &alike {
            tended.turns.remove(id);
        }
        for some in alike.chunks(PROPOSAL_COMMANDS_MAX) {
            if let Err(error) = self.count_again(some).await {
                tracing::warn!(%error, "that copies hold the same could not be recorded; it is tried again");
                return;
            }
        }
        for (id, held) in uneven {
            let now = self.clock.monotonic();
            if !tended.is_due(id, &held, now) {
                continue;
            }
            match self.repair(id, even_out, false).await {
                Ok(plan) if plan.steps.is_empty() => {}
                Ok(plan) => {
                    let target = plan.steps.first().map(|step| step.target);
                    tracing::info!(volume = %id, ?target, "each copy may hold what no other has; one gets what it lacks");
                    tended.turns.insert(id, (held, now));
                }
                Err(error) => {
                    tracing::warn!(volume = %id, %error, "copies could not be completed from each other");
                    return;
                }
            }
        }
    }

    async fn count_again(&self, volumes: &[(VolumeId, Epoch)]) -> Result<(), ChangeError> {
        match self.change(&Command::Alike(volumes.to_vec())).await {
            Ok(_) => tracing::info!(?volumes, "all copies hold the same"),
            Err(ChangeError::Refused(Refusal::Passed)) => {}
            Err(error) => return Err(error),
        }
        self.tell();
        Ok(())
    }

    /// Repairs a volume without `server`, which an operator has declared permanently lost. For a mixed volume
    /// this abandons that server's replica, including any needles that only it held. With `dry_run`, only
    /// returns the plan.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair_without(
        &self,
        id: VolumeId,
        server: &str,
        dry_run: bool,
    ) -> Result<Repair, RepairError> {
        if !self.leads() {
            return Err(RepairError::NotLeader);
        }
        let lost = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            lose(&self.view(&state, &live), id, server)
        };
        let lost = lost.map_err(|error| RepairError::Irreparable(id, error))?;
        let Some((command, mut cancelled)) = lost else { return self.repair(id, repair, dry_run).await };
        if dry_run {
            return Ok(Repair { cancel: vec![cancelled], ..Repair::default() });
        }
        let Cancelled { target, reason, .. } = &cancelled;
        self.change(&command).await?;
        tracing::warn!(volume = %id, %target, reason, "an operator has a copy given up that may have had what no other has");
        let mut plan = match self.repair(id, repair, false).await {
            Err(RepairError::Irreparable(_, error)) => {
                // The replica has been abandoned regardless, and the reply must report that.
                cancelled.reason = format!("{}. No further copy is made now: {error}", cancelled.reason);
                Repair::default()
            }
            begun => begun?,
        };
        plan.cancel.insert(0, cancelled);
        Ok(plan)
    }
}
