//! Runs automatic repair on the leader: commits what [`crate::plan::HealPass`] decides, releases stale replica
//! files, and reports the progress.

use std::time::Duration;

use futures::future::join_all;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{HEARTBEAT_INTERVAL, PROPOSAL_COMMANDS_MAX};
use hay_common::maintenance::RepairProgress;
use metrics::counter;

use crate::core::MasterCore;
use crate::error::{ChangeError, RepairError};
use crate::limits::{HEAL_PAUSE_PER_VOLUME, HEAL_STEP_WORK, SURVEY_EVERY};
use crate::operations::gauges::publish_repair_gauges;
use crate::operations::maintenance::volume_count;
use crate::plan::{Cancelled, HealPass, Healing, Irreparable, Repair, View, scan_stale, superseded_members};
use crate::state::Command;

/// When automatic repair next runs in this term.
#[derive(Default)]
pub(crate) struct HealSchedule {
    /// The pass in progress.
    pass: Option<HealPass>,
    next_pass: Duration,
    /// If the last pass left repairs waiting for a server: the earliest time for the next pass, and the number
    /// of jobs after the last. The end of a job starts a pass early.
    backlog: Option<(Duration, usize)>,
    next_stale_scan: Duration,
    /// The server after which the search for stale files continues.
    stale_cursor: Option<NodeId>,
}

impl MasterCore {
    /// Starts the repairs and releases that are due. Takes only one step, so that a long queue does not delay
    /// the sealing and creation of volumes. Returns whether the next step is due at once.
    pub(crate) async fn heal(&self, schedule: &mut HealSchedule) -> bool {
        let (now, jobs) = (self.clock.monotonic(), self.shared.state.read().jobs.len());
        let has_free_server =
            schedule.backlog.is_some_and(|(earliest, before)| now >= earliest && jobs < before);
        let mut pass = match schedule.pass.take() {
            Some(pass) => pass,
            None if now < schedule.next_pass && !has_free_server || !self.is_leader() => return false,
            None if !self.step_survey() => return true,
            None => HealPass::default(),
        };
        let Ok(healings) = self.with_view(|view| pass.step(view, &self.health.lock(), HEAL_STEP_WORK)) else {
            return false;
        };
        for chunk in healings.chunks(PROPOSAL_COMMANDS_MAX) {
            // Concurrent proposals share a log entry.
            join_all(chunk.iter().map(|healing| self.commit_healing(healing))).await;
        }
        if !pass.is_finished {
            schedule.pass = Some(pass);
            return true;
        }
        self.publish_pass(&pass);
        let (now, jobs) = (self.clock.monotonic(), self.shared.state.read().jobs.len());
        let pause = HEAL_PAUSE_PER_VOLUME * pass.examined;
        schedule.next_pass = now + pause.max(HEARTBEAT_INTERVAL / 2);
        schedule.backlog = pass.has_backlog().then_some((now + pause, jobs));
        if now >= schedule.next_stale_scan && !self.release_stale(&mut schedule.stale_cursor).await {
            schedule.next_stale_scan = now + SURVEY_EVERY;
        }
        self.advance_salvages().await;
        false
    }

    fn publish_pass(&self, pass: &HealPass) {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let view = self.view(&state, &live);
        let (summary, reserved, now) = (pass.summary(&view), pass.reserved_targets(&view), view.now);
        let (history, health) = (&mut live.repairs, self.health.lock());
        // The text names counts, which change with every repair.
        match &summary.problem {
            Some(problem)
                if history.summary.problem.is_none() || summary.held_back > history.summary.held_back =>
            {
                tracing::warn!(problem, "automatic repair held back");
            }
            None if summary.running + summary.waiting == 0 && history.finished_bytes > 0 => {
                tracing::info!(bytes = history.finished_bytes, "all repairs finished");
            }
            _ => {}
        }
        if summary.running + summary.waiting == 0 {
            history.finished_bytes = 0;
        }
        publish_repair_gauges(&summary);
        (history.summary, history.reserved) = (summary, reserved);
        let is_repairing = history.summary.running > 0 || history.finished_bytes > 0;
        history.running_since =
            is_repairing.then(|| history.running_since.unwrap_or((now, history.done_bytes())));
        history.expire(|id| health.is_queued(id), now);
    }

    async fn commit_healing(&self, Healing { volume, epoch, plan, fingerprint }: &Healing) {
        if plan.steps.iter().any(|step| !step.running) {
            self.live.lock().repairs.record_start(*volume, *fingerprint, self.clock.monotonic());
        }
        if let Err(error) = self.commit_repair(*volume, *epoch, plan).await {
            tracing::warn!(%volume, %error, "automatic repair not started; will retry");
        }
    }

    /// Commits the cancellations and the new steps of a plan that was made in `epoch`.
    pub(crate) async fn commit_repair(
        &self,
        id: VolumeId,
        mut epoch: Epoch,
        plan: &Repair,
    ) -> Result<(), ChangeError> {
        for (node, is_superseded) in
            self.with_view(|view| superseded_members(view, id, plan)).unwrap_or_default()
        {
            self.live.lock().repairs.set_superseded(id, node, is_superseded);
        }
        for Cancelled { target, reason, .. } in &plan.cancel {
            self.change(&Command::CancelBackfill { volume: id, target: *target }).await?;
            tracing::info!(volume = %id, %target, reason, "repair cancelled");
        }
        for step in plan.steps.iter().filter(|step| !step.running) {
            let (target, replaces) = (step.target, step.replaces);
            let command = match step.in_place {
                true => Command::RepairInPlace { volume: id, epoch, target },
                false => Command::Backfill { volume: id, epoch, target, replaces },
            };
            self.change(&command).await?;
            counter!("hay_master_repairs_started_total").increment(1);
            let replaces = replaces.map(tracing::field::display);
            tracing::info!(volume = %id, %target, replaces, in_place = step.in_place, "repair started");
            // Each step raises the epoch by one. A concurrent change makes the next step fail, and the caller
            // must then plan again.
            epoch = Epoch(epoch.0.saturating_add(1));
        }
        self.notify();
        Ok(())
    }

    /// Logs and counts a finished repair.
    pub(crate) fn record_repair(&self, id: VolumeId, target: NodeId, complete: bool) {
        let mut live = self.live.lock();
        live.mark_repaired(target, id);
        let now = self.clock.monotonic();
        let bytes = live.report(target, id, now).map_or(0, |report| report.size_bytes);
        live.repairs.finished_at.insert(target, now);
        live.repairs.finished_bytes += bytes;
        counter!("hay_master_repairs_finished_total").increment(1);
        tracing::info!(volume = %id, %target, complete, "repair finished");
    }

    /// Schedules the deletion of the stale files on the next servers. Returns whether more may be due soon.
    async fn release_stale(&self, cursor: &mut Option<NodeId>) -> bool {
        let Ok(scan) = self.with_view(|view| scan_stale(view, *cursor)) else { return false };
        *cursor = scan.last;
        for (id, data) in scan.salvages {
            self.live.lock().salvages.offer(id, data);
        }
        for (node, command) in scan.server_commands {
            self.live.lock().send(node, command, self.clock.monotonic());
        }
        if scan.commands.is_empty() {
            return cursor.is_some();
        }
        let mut has_released = false;
        for chunk in scan.commands.chunks(PROPOSAL_COMMANDS_MAX) {
            let outcomes = join_all(chunk.iter().map(|command| self.change(command))).await;
            for (command, outcome) in chunk.iter().zip(outcomes) {
                let Command::ReleaseStale { volume, node, .. } = *command else { continue };
                match outcome {
                    Ok(_) => {
                        has_released = true;
                        self.live.lock().repairs.set_superseded(volume, node, false);
                        tracing::info!(%volume, %node, "releasing stale replica file");
                    }
                    Err(error) => {
                        tracing::warn!(%volume, %node, %error, "stale replica file not released; will retry")
                    }
                }
            }
        }
        self.notify();
        has_released
    }

    /// The progress of repairs, as of the last planning pass. A follower reports none. The caller must not hold
    /// the state lock or the `live` lock.
    pub fn repair_progress(&self) -> RepairProgress {
        let automatic = self.policy.healing.after.is_some();
        RepairProgress { automatic, ..self.with_view(progress).unwrap_or_default() }
    }

    /// Runs `plan` ([`crate::plan::repair()`] or [`crate::plan::cancel_repair`]) for a sealed volume and
    /// commits the result. With `dry_run`, only returns the plan.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair(
        &self,
        id: VolumeId,
        plan: fn(&View<'_>, VolumeId) -> Result<Repair, Irreparable>,
        dry_run: bool,
    ) -> Result<Repair, RepairError> {
        if !self.is_leader() {
            return Err(RepairError::NotLeader);
        }
        let planned = |core: &Self| {
            let (state, live) = (core.shared.state.read(), core.live.lock());
            let epoch = state.volumes.get(&id).map(|volume| volume.epoch).unwrap_or_default();
            let planned = plan(&core.view(&state, &live), id);
            planned.map(|plan| (plan, epoch)).map_err(|error| RepairError::Irreparable(id, error))
        };
        let (plan, epoch) = planned(self)?;
        if dry_run {
            return Ok(plan);
        }
        // Automatic repair must not restart what an operator has cancelled.
        let is_cancelled = plan.steps.is_empty() && !plan.cancel.is_empty();
        self.live.lock().repairs.set_cancelled(id, is_cancelled, self.clock.monotonic());
        self.commit_repair(id, epoch, &plan).await?;
        Ok(plan)
    }
}

fn progress(view: &View<'_>) -> RepairProgress {
    let (history, raised) = (&view.live.repairs, &view.state.maintenance.raised);
    let summary = &history.summary;
    // These need more replicas, but a pass sees them only once they are sealed.
    let unsealed = view.state.open_volumes().filter(|(id, _)| raised.contains(id)).count();
    let starts_in = summary.starts_at.filter(|_| summary.running == 0).map(|at| at.saturating_sub(view.now));
    RepairProgress {
        running: summary.running
            + view.state.coding.rebuilds.values().filter(|rebuild| !rebuild.is_move).count() as u32,
        waiting: summary.waiting
            + summary.held_back
            + volume_count(unsealed)
            + view.live.shards.summary.waiting,
        done_bytes: history.done_bytes(),
        remaining_bytes: summary.remaining_bytes,
        starts_in_ms: starts_in.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
        problem: summary.problem.clone().or_else(|| view.live.shards.summary.problem.clone()),
        ..RepairProgress::default()
    }
}
