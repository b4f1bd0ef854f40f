//! Volumes of which each member may hold what no other has: how they come to hold the same, and how one goes on whose server is lost for good.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::PROPOSAL_COMMANDS_MAX;

use crate::core::MasterCore;
use crate::error::{ChangeError, RepairError};
use crate::limits::{COPIES_EVENED_AFTER, SURVEY_VOLUMES_AT_ONCE};
use crate::plan::{Cancelled, Held, Mixed, Repair, even_out, lose, mixed, repair};
use crate::state::{Command, Refusal};

/// What was done about them since this master leads.
#[derive(Default)]
pub(crate) struct Tended {
    /// The next look begins behind this one.
    after: VolumeId,
    /// What their members held when one of them was last completed, and when that was. While it stays the same another turn would bring nothing.
    turns: BTreeMap<VolumeId, (Held, Duration)>,
}

impl Tended {
    fn is_due(&self, id: VolumeId, held: &Held, now: Duration) -> bool {
        let is_over = |at: Duration| now.saturating_sub(at) >= COPIES_EVENED_AFTER;
        self.turns.get(&id).is_none_or(|(before, at)| before != held || is_over(*at))
    }
}

impl MasterCore {
    /// Has the members of mixed volumes complete each other, and counts those as volumes like any that have.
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

    /// Repairs a volume without a server that is lost for good, as an operator says: of a mixed one its copy is given up, though it may have had
    /// what no other has. With `dry_run` only says so.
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
                // It is given up all the same, and that has to be said.
                cancelled.reason = format!("{}. No further copy is made now: {error}", cancelled.reason);
                Repair::default()
            }
            begun => begun?,
        };
        plan.cancel.insert(0, cancelled);
        Ok(plan)
    }
}
