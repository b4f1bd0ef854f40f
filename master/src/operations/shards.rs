//! Runs the planners of shards on the leader.

use std::time::Duration;

use hay_common::ids::VolumeId;

use crate::core::MasterCore;
use crate::error::RepairError;
use crate::limits::{HEAL_PAUSE_PER_VOLUME, URGENT_PLAN_EVERY};
use crate::operations::execute::{PlannerError, execute};
use crate::plan::{
    DrainCursors, Irreparable, Repair, RepairStep, Restorer, ShardPass, drain_shards, plan_shard_cleanup,
    repair, requested_rebuilds,
};

/// When the planners of shards next run in this term.
#[derive(Default)]
pub(crate) struct ShardSchedule {
    pass: Option<ShardPass>,
    not_before: Duration,
    /// The number of rebuilds and repairs at the start of the last pass. A change starts the next pass early.
    running: usize,
    drain_cursors: DrainCursors,
}

impl MasterCore {
    /// Takes one step of rebuilding, draining and deleting shards. Returns whether the next is due at once.
    pub(crate) async fn maintain_shards(&self, schedule: &mut ShardSchedule) -> Result<bool, PlannerError> {
        let (running, is_used) = {
            let state = self.shared.state.read();
            let is_used =
                state.coding.is_used() || state.nodes.keys().any(|node| state.is_index_server(*node));
            (state.coding.rebuilds.len() + state.jobs.len(), is_used)
        };
        let pause = if running == schedule.running { URGENT_PLAN_EVERY } else { Duration::ZERO };
        let mut pass = match schedule.pass.take() {
            Some(pass) => pass,
            None if !is_used || self.clock.monotonic() < schedule.not_before + pause || !self.is_leader() => {
                return Ok(false);
            }
            None if !self.step_survey() => return Ok(true),
            None => ShardPass::default(),
        };
        let Ok(plan) = self.with_view(|view| pass.step(view, &self.health.lock())) else {
            return Ok(false);
        };
        // A command that is refused must not keep later volumes from their turn.
        let executed = execute(self, plan).await;
        if !pass.is_finished {
            schedule.pass = Some(pass);
            return executed.map(|()| true);
        }
        (schedule.not_before, schedule.running) =
            (self.clock.monotonic() + HEAL_PAUSE_PER_VOLUME * pass.examined, running);
        {
            let (mut live, health) = (self.live.lock(), self.health.lock());
            live.shards.requested.retain(|id| health.is_under_replicated(*id));
            live.shards.summary = pass.summary;
        }
        let plan = self.with_view(|view| {
            let mut plan = plan_shard_cleanup(view);
            plan.commands.extend(drain_shards(view, &mut schedule.drain_cursors));
            plan
        });
        executed.and(execute(self, plan.unwrap_or_default()).await).map(|()| false)
    }

    /// An operator's repair of a volume. Lost shards and a lost index skip the delays of automatic repair.
    pub(crate) async fn repair_now(&self, id: VolumeId, dry_run: bool) -> Result<Repair, RepairError> {
        let planned = self.with_view(|view| {
            let volume = view.state.volumes.get(&id).filter(|_| view.state.stripe(id).is_some())?;
            let (mut steps, obstacle) = requested_rebuilds(view, id);
            let running = view.state.backfills(id).next().is_some();
            let restore = |target| RepairStep {
                target,
                replaces: None,
                in_place: volume.has_member(target),
                running,
                problem: None,
            };
            steps.extend(Restorer::new(view).target(id, volume).map(restore));
            Some((steps, obstacle))
        });
        let (steps, obstacle) = planned.map_err(|_| RepairError::NotLeader)?.unwrap_or_default();
        if !dry_run && !steps.is_empty() {
            self.live.lock().shards.requested.insert(id);
            self.notify();
        }
        let mut plan = match self.repair(id, repair, dry_run).await {
            Err(RepairError::Irreparable(_, Irreparable::NoSource | Irreparable::NoTarget))
                if !steps.is_empty() =>
            {
                Repair::default()
            }
            plan => plan?,
        };
        let steps: Vec<_> = steps
            .into_iter()
            .filter(|step| plan.steps.iter().all(|other| other.target != step.target))
            .collect();
        plan.steps.extend(steps);
        obstacle
            .filter(|_| plan.steps.is_empty())
            .map_or(Ok(plan), |cause| Err(RepairError::Shards(id, cause)))
    }
}
