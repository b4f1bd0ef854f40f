//! Starts and cancels manual balancing, and gives the planner job its balance and placement moves.

use hay_common::ids::VolumeId;
use hay_common::maintenance::Balance;
use hay_common::tiers::JobState;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{
    BALANCE_MOVES_PER_SERVER, BALANCE_PAUSE_PER_REPLICA, JOBS_LISTED_MAX, MOVES_MAX, URGENT_PLAN_EVERY,
};
use crate::operations::execute::execute;
use crate::operations::moves::{MoveError, planned_jobs};
use crate::plan::{
    BalancePlan, BalanceRequest, Plan, View, balance_blocker, describe_job, is_rebalancing, plan_balance,
    shard_move_job, start_command, survey,
};
use crate::state::{Command, Goal, MoveStep, Rejection};

impl MasterCore {
    /// Starts balancing all tiers, or with `cancel` stops it. With `dry_run`, only describes the balancing
    /// that is running or would start.
    pub async fn balance(&self, cancel: bool, dry_run: bool) -> Result<Balance, MoveError> {
        if cancel {
            return self.cancel_balance(dry_run).await;
        }
        self.finish_survey().await;
        let plan = self.preview_balance(true);
        let mut balance = self.with_view(|view| {
            let mut balance = running_balance(view);
            let shards = view.state.coding.rebuilds.iter().filter(|(_, rebuild)| rebuild.is_move);
            balance.moves.extend(
                shards.map(|((id, _), rebuild)| shard_move_job(view, *id, rebuild.target, JobState::Copying)),
            );
            match &plan {
                Ok(plan) => {
                    let shards = plan.shard_moves.iter().map(|(id, rebuild)| {
                        shard_move_job(view, id.volume, rebuild.target, JobState::Planned)
                    });
                    balance.moves.extend(planned_jobs(view, &plan.moves).chain(shards));
                }
                Err(problem) => balance.problem = Some(problem.clone()),
            }
            truncate(Balance { dry_run, ..balance })
        })?;
        let is_even = plan.is_ok_and(|plan| plan.unfinished.is_empty());
        if balance.active || is_even {
            return Ok(balance);
        }
        if !dry_run {
            self.live.lock().moves.reset_balancing();
            self.change(&Command::SetBalancing(true)).await?;
            tracing::info!("balancing started");
            self.notify();
            balance.active = true;
        }
        Ok(balance)
    }

    async fn cancel_balance(&self, dry_run: bool) -> Result<Balance, MoveError> {
        let mut running = self.with_view(running_balance)?;
        if !dry_run {
            if running.active {
                self.change(&Command::SetBalancing(false)).await?;
                tracing::info!("balancing cancelled");
            }
            self.live.lock().moves.cancel_balancing(self.clock.monotonic());
            running = self.with_view(running_balance)?;
            for (volume, job) in running.moves.iter().filter_map(|job| Some((job.volume, job.id?))) {
                match self.change(&Command::Move { volume, step: MoveStep::End { job } }).await {
                    Ok(_) | Err(ChangeError::Refused(Rejection::Stale)) => {}
                    Err(error) => return Err(error.into()),
                }
            }
            self.notify();
        }
        for job in &mut running.moves {
            (job.state, job.problem) = (JobState::Cancelled, None);
        }
        Ok(truncate(Balance { dry_run, ..running }))
    }

    /// Plans the moves for a listing, however many each server gets.
    pub(crate) fn preview_balance(&self, is_manual: bool) -> Result<BalancePlan, String> {
        self.balance_plan(BalanceRequest { is_manual, per_server: usize::MAX, limit: JOBS_LISTED_MAX + 1 })
    }

    /// Plans moves, or explains why they must wait.
    fn balance_plan(&self, request: BalanceRequest) -> Result<BalancePlan, String> {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = self.advance_survey(&state, &mut live);
        let view = self.view(&state, &live);
        if !health.is_complete(&view) {
            return Err("the leader is still checking the volumes".to_owned());
        }
        match balance_blocker(&view, survey(&view, &health).under_replicated) {
            Some(problem) => Err(problem),
            None => Ok(plan_balance(&view, request)),
        }
    }

    /// Plans the balance and placement moves that should start now. Ends manual balancing when there are no
    /// more.
    pub(crate) async fn due_balance_moves(&self) -> Vec<(VolumeId, Goal)> {
        let now = self.clock.monotonic();
        let request = {
            let (state, mut live) = (self.shared.state.read(), self.live.lock());
            let is_manual = state.maintenance.balancing;
            live.moves.track_manual_balancing(is_manual.then_some(VolumeId(state.last_volume)));
            let limit = MOVES_MAX.saturating_sub(state.moves.jobs.len());
            if !(is_manual || self.policy.auto_balance) || now < live.moves.next_balance_plan || limit == 0 {
                return Vec::new();
            }
            BalanceRequest { is_manual, per_server: BALANCE_MOVES_PER_SERVER, limit }
        };
        let Ok(BalancePlan { moves, shard_moves, unfinished, examined }) = self.balance_plan(request) else {
            return Vec::new();
        };
        let is_finished = request.is_manual && unfinished.is_empty();
        {
            // A plan blocks heartbeats, so an expensive one is followed by a long pause.
            let pause = BALANCE_PAUSE_PER_REPLICA * u32::try_from(examined).unwrap_or(u32::MAX);
            let history = &mut self.live.lock().moves;
            if now < history.next_balance_plan {
                // An operator has cancelled balancing meanwhile.
                return Vec::new();
            }
            history.next_balance_plan = now + pause.saturating_sub(URGENT_PLAN_EVERY);
            history.uneven_tiers = unfinished;
        }
        let commands = shard_moves.into_iter().map(|(id, rebuild)| start_command(id, rebuild)).collect();
        if let Err(error) = execute(self, Plan { commands, ..Plan::default() }).await {
            tracing::warn!(%error, "shard move not started");
        }
        if is_finished {
            match self.change(&Command::SetBalancing(false)).await {
                Ok(_) => tracing::info!("balancing finished"),
                Err(error) => tracing::warn!(%error, "cannot record the end of balancing"),
            }
        }
        moves
    }
}

fn running_balance(view: &View<'_>) -> Balance {
    let jobs = view.state.moves.jobs.iter().filter(|(_, job)| is_rebalancing(&job.goal));
    let moves = jobs.filter_map(|(id, job)| Some(describe_job(view, *id, view.state.volumes.get(id)?, job)));
    let active = view.state.maintenance.balancing;
    Balance { dry_run: false, active, moves: moves.collect(), more: false, problem: None }
}

fn truncate(mut balance: Balance) -> Balance {
    balance.more = balance.moves.len() > JOBS_LISTED_MAX;
    balance.moves.truncate(JOBS_LISTED_MAX);
    balance
}
