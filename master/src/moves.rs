//! Starts moves, for operators and for the tier planner, and reports on them.
//!
//! A *move* replaces a volume's replicas one at a time, usually with replicas in another tier. Operators see
//! each move as a *job*, which is `Releasing` while it deletes the old replicas. `live` is the leader's *soft
//! state*: what it has learnt from heartbeats in the current Raft term.

use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::tiers::{Job, JobAction, JobList, JobState, Tier, TierStatus};
use metrics::counter;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{JOBS_LISTED_MAX, MOVES_MAX, MOVES_PER_SERVER, URGENT_PLAN_EVERY, VERSION_CHECK_TIMEOUT};
use crate::plan::{
    MoveRejection, Scope, View, describe_job, jobs, plan_tiers, planned_job, pressured, resolve_goal,
    tier_status,
};
use crate::state::{Command, Goal, MoveStep, Rejection};

/// The version that this master announces to the others. Version 2 supports moves.
pub(crate) const STATE_VERSION: u8 = 2;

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
    #[error("moves need all masters to be running a release that supports them: {0}")]
    Unsupported(String),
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
            | MoveError::Unsupported(_)
            | MoveError::Change(ChangeError::Refused(Rejection::Limit)) => ErrorCode::PreconditionFailed,
            MoveError::Change(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

/// When the tier planner last ran in this term.
#[derive(Default)]
pub(crate) struct Schedule {
    last_plan: Option<Duration>,
    /// The last plan that examined all volumes, not only the urgent ones.
    last_full_plan: Option<Duration>,
    /// If the last full plan left volumes waiting, the number of jobs after it.
    backlog: Option<usize>,
}

impl MasterCore {
    pub(crate) fn with_view<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> Result<T, MoveError> {
        if !self.is_leader() {
            return Err(MoveError::NotLeader);
        }
        let (state, live) = (self.shared.state.read(), self.live.lock());
        Ok(read(&self.view(&state, &live)))
    }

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
        if planned.id.is_some() {
            return Ok(planned);
        }
        self.check_support().await?;
        if dry_run {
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
        let (to, reason) = (Tier::from_label(&goal.tier).map(Tier::name), goal.reason.name());
        self.change(&Command::Move { volume, step: MoveStep::Begin(goal) }).await?;
        tracing::info!(%volume, to, reason, "move started");
        Ok(())
    }

    /// Checks that all masters support moves. An older master would stop at the first move command in the
    /// log.
    async fn check_support(&self) -> Result<(), MoveError> {
        if self.shared.state.read().moves.in_use {
            return Ok(());
        }
        let checked = match tokio::time::timeout(VERSION_CHECK_TIMEOUT, self.group.min_state_version()).await
        {
            Ok(Ok(version)) if version >= STATE_VERSION => Ok(()),
            Ok(Ok(_)) => Err("one is older; upgrade it".to_owned()),
            Ok(Err(reason)) => Err(reason),
            Err(_) => Err("one does not respond; see `hay cluster members`".to_owned()),
        };
        let checked = checked.map_err(MoveError::Unsupported);
        self.live.lock().moves.version_problem = checked.as_ref().err().map(ToString::to_string);
        checked
    }

    /// Lists the moves in progress or, with `planned`, those that are due to start.
    pub fn job_list(&self, planned: bool) -> Result<JobList, MoveError> {
        let mut jobs: Vec<Job> = self.with_view(|view| match planned {
            false => jobs(view).take(JOBS_LISTED_MAX + 1).collect(),
            true => {
                let plan = plan_tiers(view, self.clock.wall_ms(), Scope::All, JOBS_LISTED_MAX + 1);
                let job = |(id, goal): &(VolumeId, Goal)| {
                    Some(planned_job(view, *id, view.state.volumes.get(id)?, goal))
                };
                plan.moves.iter().filter_map(job).take(JOBS_LISTED_MAX + 1).collect()
            }
        })?;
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

    /// Runs the tier planner if it is due, and starts its moves. Returns whether any started.
    pub(crate) async fn start_due_moves(&self, schedule: &mut Schedule) -> bool {
        let now = self.clock.monotonic();
        let has_passed =
            |since: Option<Duration>, time| since.is_none_or(|since| now.saturating_sub(since) >= time);
        if !has_passed(schedule.last_plan, URGENT_PLAN_EVERY) {
            return false;
        }
        schedule.last_plan = Some(now);
        let moves = {
            let (state, mut live) = (self.shared.state.read(), self.live.lock());
            let Some(policy) = self.view(&state, &live).tiering() else { return false };
            live.moves.pressured = pressured(&self.view(&state, &live), &policy);
            let running = state.moves.jobs.len();
            let is_full_plan = has_passed(schedule.last_full_plan, policy.check_every)
                || schedule.backlog.is_some_and(|before| running < before);
            let scope = if is_full_plan { Scope::All } else { Scope::Urgent };
            let mut plan =
                plan_tiers(&self.view(&state, &live), self.clock.wall_ms(), scope, MOVES_PER_SERVER);
            plan.moves.truncate(MOVES_MAX.saturating_sub(running));
            if is_full_plan {
                (schedule.last_full_plan, schedule.backlog) =
                    (Some(now), plan.more.then_some(running + plan.moves.len()));
            }
            plan.moves
        };
        if moves.is_empty() {
            return false;
        }
        if self.check_support().await.is_err() {
            // Asking an unresponsive master takes time, which would delay the planner's other work.
            *schedule =
                Schedule { last_plan: Some(now + 10 * VERSION_CHECK_TIMEOUT), backlog: None, ..*schedule };
            return false;
        }
        for (volume, goal) in moves {
            if let Err(error) = self.begin_move(volume, goal).await {
                tracing::warn!(%volume, %error, "move not started");
                break;
            }
        }
        true
    }

    /// Logs and counts a step that the leader has recorded.
    pub(crate) fn record_move_step(&self, volume: VolumeId, step: &MoveStep) {
        if let MoveStep::Commit { epoch } = step {
            self.live.lock().moves.clear(volume);
            counter!("hay_master_moves_committed_total").increment(1);
            tracing::info!(%volume, %epoch, "move committed");
        }
    }
}

fn running_job(view: &View<'_>, id: VolumeId) -> Option<Job> {
    Some(describe_job(view, id, view.state.volumes.get(&id)?, view.state.moves.jobs.get(&id)?))
}
