//! Starts moves, for operators and for the planners, and reports on them.
//!
//! Operators see each move as a *job*, which is `Releasing` while it deletes the old replicas.

use std::collections::BTreeSet;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobAction, JobList, JobState, TierStatus};
use metrics::counter;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{JOBS_LISTED_MAX, MOVES_MAX, MOVES_PER_SERVER, URGENT_PLAN_EVERY};
use crate::plan::{
    DrainCursors, MoveRejection, Scope, View, continue_drain, describe_job, jobs, plan_drain, plan_tiers,
    planned_job, pressured, resolve_goal, tier_status,
};
use crate::state::{Command, Goal, MoveStep, Rejection};

/// Why a request about moves failed.
#[derive(Debug, thiserror::Error)]
pub enum MoveError {
    #[error("this master is not the leader; the leader manages moves")]
    NotLeader,
    #[error("volume {0} cannot be moved: {1}")]
    Refused(VolumeId, MoveRejection),
    #[error("there is no job {0}, or it has finished; see `hay job list`")]
    UnknownJob(u64),
    #[error("job {0} is committed and is only deleting old data, which cannot be stopped")]
    Committed(u64),
    #[error("the change could not be recorded: {0}; try again")]
    Change(#[from] ChangeError),
}

impl From<MoveError> for Failure {
    fn from(error: MoveError) -> Self {
        let code = match &error {
            MoveError::NotLeader => ErrorCode::NotLeader,
            MoveError::Refused(_, MoveRejection::UnknownVolume) | MoveError::UnknownJob(_) => {
                ErrorCode::NotFound
            }
            MoveError::Refused(_, MoveRejection::UnknownTarget(_)) => ErrorCode::InvalidArgument,
            MoveError::Refused(..)
            | MoveError::Committed(_)
            | MoveError::Change(ChangeError::Refused(Rejection::Limit)) => ErrorCode::PreconditionFailed,
            MoveError::Change(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

/// When the planners of moves last ran in this term.
#[derive(Default)]
pub(crate) struct Schedule {
    last_plan: Option<Duration>,
    /// The start of the last plan that examined all volumes, not only the urgent ones.
    last_full_plan: Option<Duration>,
    /// The volume with which that plan continues, if it is unfinished.
    next_volume: Option<VolumeId>,
    /// If the last full plan left volumes waiting, the number of jobs after it.
    backlog: Option<usize>,
    drain_cursors: DrainCursors,
}

impl MasterCore {
    /// Starts moving a volume to a tier or server, or with `dry_run` only describes the move.
    pub async fn start_move(&self, id: VolumeId, to: &str, dry_run: bool) -> Result<Job, MoveError> {
        let (goal, planned) = self
            .with_view(|view| {
                let goal = resolve_goal(view, id, to)?;
                let volume = view.state.volumes.get(&id).ok_or(MoveRejection::UnknownVolume)?;
                let job = running_job(view, id).unwrap_or_else(|| planned_job(view, id, volume, &goal));
                Ok((goal, job))
            })?
            .map_err(|refusal| MoveError::Refused(id, refusal))?;
        if planned.id.is_some() || dry_run {
            return Ok(planned);
        }
        self.live.lock().moves.clear(id);
        self.begin_move(id, goal).await?;
        let started =
            self.with_view(|view| running_job(view, id).or_else(|| jobs(view).find(|job| job.volume == id)))?;
        self.notify();
        Ok(started.unwrap_or(planned))
    }

    async fn begin_move(&self, volume: VolumeId, goal: Goal) -> Result<(), ChangeError> {
        let (to, reason) = (goal.tier.name().to_owned(), goal.reason.name());
        self.change(&Command::Move { volume, step: MoveStep::Begin(goal) }).await?;
        tracing::info!(%volume, to, reason, "move started");
        Ok(())
    }

    /// Lists the moves in progress or, with `planned`, those that are due to start.
    pub fn job_list(&self, planned: bool) -> Result<JobList, MoveError> {
        let limit = JOBS_LISTED_MAX + 1;
        let mut jobs: Vec<Job> = match planned {
            false => self.with_view(|view| jobs(view).take(limit).collect())?,
            true => {
                let is_manual = self.with_view(|view| view.state.maintenance.balancing)?;
                let balance =
                    (is_manual || self.policy.auto_balance).then(|| self.preview_balance(is_manual));
                self.with_view(|view| {
                    let mut moves = plan_drain(view, limit);
                    moves.extend(plan_tiers(view, self.clock.wall_ms(), Scope::All, limit).moves);
                    moves.extend(balance.into_iter().flatten().flat_map(|plan| plan.moves));
                    let mut listed = BTreeSet::new();
                    moves.retain(|(id, _)| listed.insert(*id));
                    planned_jobs(view, &moves).take(limit).collect()
                })?
            }
        };
        let more = jobs.len() > JOBS_LISTED_MAX;
        jobs.truncate(JOBS_LISTED_MAX);
        Ok(JobList { jobs, more })
    }

    /// Pauses, resumes or cancels a move, and returns it in its new state.
    pub async fn control_job(&self, job: u64, action: JobAction, dry_run: bool) -> Result<Job, MoveError> {
        let found = self.with_view(|view| jobs(view).find(|found| found.id == Some(job)))?;
        let found = found.ok_or(MoveError::UnknownJob(job))?;
        let (step, state) = match (action, found.state) {
            (_, JobState::Releasing) => return Err(MoveError::Committed(job)),
            (JobAction::Pause, _) => (MoveStep::Pause { job, paused: true }, JobState::Paused),
            (JobAction::Resume, JobState::Paused) => {
                (MoveStep::Pause { job, paused: false }, JobState::Waiting)
            }
            (JobAction::Resume, _) => return Ok(found),
            (JobAction::Cancel, _) => (MoveStep::End { job }, JobState::Cancelled),
        };
        if !dry_run {
            let volume = found.volume;
            match action {
                JobAction::Cancel => {
                    self.live.lock().moves.record_cancellation(volume, self.clock.monotonic())
                }
                JobAction::Resume => self.live.lock().moves.clear(volume),
                JobAction::Pause => {}
            }
            match self.change(&Command::Move { volume, step }).await {
                Err(ChangeError::Refused(Rejection::Stale)) => return Err(MoveError::UnknownJob(job)),
                changed => drop(changed?),
            }
            tracing::info!(job, %volume, action = action.name(), "job changed by an operator");
            self.notify();
        }
        Ok(Job { state, problem: None, ..found })
    }

    pub fn tiers(&self) -> Result<TierStatus, MoveError> {
        self.with_view(tier_status)
    }

    /// Runs the planners of moves if they are due, and starts their moves. Returns whether any started.
    pub(crate) async fn start_due_moves(&self, schedule: &mut Schedule) -> bool {
        let now = self.clock.monotonic();
        if !has_passed(schedule.last_plan, URGENT_PLAN_EVERY, now) {
            return false;
        }
        schedule.last_plan = Some(now);
        // Each planner sees the moves that the more urgent ones have started.
        let drains = self.with_view(|view| {
            let free = MOVES_MAX.saturating_sub(view.state.moves.jobs.len());
            continue_drain(view, MOVES_PER_SERVER.min(free), &mut schedule.drain_cursors)
        });
        let mut has_started = self.begin_moves(drains.unwrap_or_default()).await;
        let tier_moves = self.due_tier_moves(schedule, now);
        has_started |= self.begin_moves(tier_moves).await;
        let balance_moves = self.due_balance_moves().await;
        self.begin_moves(balance_moves).await || has_started
    }

    fn due_tier_moves(&self, schedule: &mut Schedule, now: Duration) -> Vec<(VolumeId, Goal)> {
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let Some(policy) = self.view(&state, &live).tiering() else { return Vec::new() };
        live.moves.pressured = pressured(&self.view(&state, &live), &policy);
        let running = state.moves.jobs.len();
        let is_full_plan = has_passed(schedule.last_full_plan, policy.check_every, now)
            || schedule.backlog.is_some_and(|before| running < before);
        if is_full_plan && schedule.next_volume.is_none() {
            (schedule.last_full_plan, schedule.next_volume, schedule.backlog) =
                (Some(now), Some(VolumeId(0)), None);
            live.moves.coding_blocker = None;
        }
        let scope = schedule.next_volume.map_or(Scope::Urgent, Scope::From);
        let mut plan = plan_tiers(&self.view(&state, &live), self.clock.wall_ms(), scope, MOVES_PER_SERVER);
        plan.moves.truncate(MOVES_MAX.saturating_sub(running));
        if scope != Scope::Urgent {
            live.moves.coding_blocker = live.moves.coding_blocker.take().or(plan.coding_blocker);
            schedule.next_volume = plan.next;
            schedule.backlog =
                (plan.more || schedule.backlog.is_some()).then_some(running + plan.moves.len());
        }
        plan.moves
    }

    /// Returns whether there were any moves to start.
    async fn begin_moves(&self, moves: Vec<(VolumeId, Goal)>) -> bool {
        let has_moves = !moves.is_empty();
        for (volume, goal) in moves {
            if let Err(error) = self.begin_move(volume, goal).await {
                tracing::warn!(%volume, %error, "move not started");
                break;
            }
        }
        has_moves
    }

    /// Logs and counts a step that the leader has recorded.
    pub(crate) fn record_move_step(&self, volume: VolumeId, step: &MoveStep) {
        if let MoveStep::Commit { epoch } | MoveStep::CommitSole { epoch } = step {
            self.live.lock().moves.record_commit(volume);
            counter!("hay_master_moves_committed_total").increment(1);
            tracing::info!(%volume, %epoch, "move committed");
        }
    }

    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> Result<T, MoveError> {
        if !self.is_leader() {
            return Err(MoveError::NotLeader);
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        Ok(read(&self.view(&state, &live)))
    }
}

fn has_passed(since: Option<Duration>, time: Duration, now: Duration) -> bool {
    since.is_none_or(|since| now.saturating_sub(since) >= time)
}

pub(crate) fn planned_jobs(view: &View<'_>, moves: &[(VolumeId, Goal)]) -> impl Iterator<Item = Job> {
    moves.iter().filter_map(|(id, goal)| Some(planned_job(view, *id, view.state.volumes.get(id)?, goal)))
}

fn running_job(view: &View<'_>, id: VolumeId) -> Option<Job> {
    Some(describe_job(view, id, view.state.volumes.get(&id)?, view.state.moves.jobs.get(&id)?))
}
