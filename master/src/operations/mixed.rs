//! Mixed volumes, in which each member may hold needles that no other has. Reconciles their replicas, and
//! handles the permanent loss of a member.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::PROPOSAL_COMMANDS_MAX;

use crate::core::MasterCore;
use crate::error::{ChangeError, RepairError};
use crate::format::comma_list;
use crate::limits::{REPLICA_CATCH_UP_AFTER, SURVEY_STEP_VOLUMES};
use crate::plan::{
    Cancelled, MemberDigests, MixedScan, Repair, catch_up, plan_member_loss, repair, scan_mixed,
};
use crate::state::{Command, Rejection};

/// Progress of reconciliation in the current term.
#[derive(Default)]
pub(crate) struct ReconcileState {
    /// Cursor: the next scan starts after this volume.
    after: VolumeId,
    /// For each volume, its members' contents at the last repair and the time of that repair. Repeating the
    /// repair is pointless while the contents are unchanged.
    last_repairs: BTreeMap<VolumeId, (MemberDigests, Duration)>,
}

impl ReconcileState {
    fn is_due(&self, id: VolumeId, digests: &MemberDigests, now: Duration) -> bool {
        let has_expired = |at: Duration| now.saturating_sub(at) >= REPLICA_CATCH_UP_AFTER;
        self.last_repairs.get(&id).is_none_or(|(before, at)| before != digests || has_expired(*at))
    }
}

impl MasterCore {
    /// Starts repairs among the members of mixed volumes, and clears the mark of volumes whose replicas now
    /// match.
    pub(crate) async fn reconcile_mixed(&self, progress: &mut ReconcileState) {
        let MixedScan { matching, due_for_catch_up, last } = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            scan_mixed(&self.view(&state, &live), progress.after, SURVEY_STEP_VOLUMES)
        };
        progress.after = last.unwrap_or_default();
        for (id, _) in &matching {
            progress.last_repairs.remove(id);
        }
        for chunk in matching.chunks(PROPOSAL_COMMANDS_MAX) {
            if let Err(error) = self.mark_reconciled(chunk).await {
                tracing::warn!(%error, "cannot clear the mixed mark, will retry");
                return;
            }
        }
        for (id, digests) in due_for_catch_up {
            let now = self.clock.monotonic();
            if !progress.is_due(id, &digests, now) {
                continue;
            }
            match self.repair(id, catch_up, false).await {
                Ok(plan) if plan.steps.is_empty() => {}
                Ok(plan) => {
                    for step in &plan.steps {
                        tracing::info!(volume = %id, target = %step.target, "mixed volume catch-up started");
                    }
                    progress.last_repairs.insert(id, (digests, now));
                }
                Err(error) => {
                    tracing::warn!(volume = %id, %error, "cannot start mixed volume catch-up");
                    return;
                }
            }
        }
    }

    async fn mark_reconciled(&self, volumes: &[(VolumeId, Epoch)]) -> Result<(), ChangeError> {
        match self.change(&Command::MarkReconciled(volumes.to_vec())).await {
            Ok(_) => {
                let ids = comma_list(volumes.iter().map(|(id, _)| id));
                tracing::info!(ids, "mixed volumes reconciled");
            }
            Err(ChangeError::Refused(Rejection::Stale)) => {}
            Err(error) => return Err(error),
        }
        self.notify();
        Ok(())
    }

    /// Repairs a volume without `server`, which an operator has declared permanently lost. For a mixed volume,
    /// or one that has enough other replicas, this abandons that server's replica, including any needles that
    /// only it held. With `dry_run`, only returns the plan.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair_without(
        &self,
        id: VolumeId,
        server: &str,
        dry_run: bool,
    ) -> Result<Repair, RepairError> {
        if !self.is_leader() {
            return Err(RepairError::NotLeader);
        }
        let lost = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            plan_member_loss(&self.view(&state, &live), id, server)
        };
        let lost = lost.map_err(|error| RepairError::Irreparable(id, error))?;
        let Some((command, mut cancelled)) = lost else { return self.repair(id, repair, dry_run).await };
        if dry_run {
            return Ok(Repair { cancel: vec![cancelled], ..Repair::default() });
        }
        let Cancelled { target, reason, .. } = &cancelled;
        self.change(&command).await?;
        tracing::warn!(volume = %id, %target, reason, "lost replica abandoned");
        let mut plan = match self.repair(id, repair, false).await {
            Err(RepairError::Irreparable(_, error)) => {
                // The replica has been abandoned regardless, and the reply must report that.
                cancelled.reason = format!("{}. No new replica is created now: {error}", cancelled.reason);
                Repair::default()
            }
            result => result?,
        };
        plan.cancel.insert(0, cancelled);
        Ok(plan)
    }
}
