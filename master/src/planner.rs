//! The leader's background job. It replans whenever the state or the servers' reports change, and executes
//! the plan.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::VolumeId;
use hay_common::limits::{HEARTBEAT_DISCONNECT_GRACE, HEARTBEAT_INTERVAL};
use hay_jobs::{Job, Next, Progress};
use tokio::sync::watch;

use crate::core::MasterCore;
use crate::error::ChangeError;
use crate::limits::{PLAN_PAUSE_MIN, PLAN_PAUSE_PER_OPEN_VOLUME, SURVEY_EVERY};
use crate::operations::execute::{PlannerError, execute};
use crate::operations::heal::HealSchedule;
use crate::operations::mixed::ReconcileState;
use crate::operations::moves::Schedule;
use crate::operations::replica_count::SurplusScan;
use crate::operations::shards::ShardSchedule;
use crate::plan::{Plan, catch_up, decide, host_changes};

/// Delay after a rejected or failed change, so that a persistent fault does not cause a busy loop.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// All automatic planning is done by this one job, so that its plans never conflict.
pub(crate) struct Planner {
    core: Arc<MasterCore>,
    events: watch::Receiver<u64>,
    leading: watch::Receiver<Option<u64>>,
    /// The term in which this master was the leader during the last run.
    term: Option<u64>,
    term_state: TermState,
    last_survey: Duration,
    /// When the last run finished planning. A long gap after that means that the process has stalled.
    last_planned: Option<Duration>,
    /// How long the leader's last run took.
    last_run_time: Duration,
}

/// State that is discarded when the leadership changes.
#[derive(Default)]
struct TermState {
    is_configured: bool,
    /// Number of automatic catch-up repairs started for each volume.
    catch_up_attempts: BTreeMap<VolumeId, usize>,
    mixed: ReconcileState,
    heal: HealSchedule,
    moves: Schedule,
    surplus: SurplusScan,
    shards: ShardSchedule,
}

impl Job for Planner {
    const NAME: &'static str = "planner";

    type Error = PlannerError;

    async fn run(&mut self, progress: &Progress) -> Result<Next, PlannerError> {
        let started = self.core.clock.monotonic();
        self.detect_stall();
        self.update_term();
        // Resets the soft state if this is the first call in a new term.
        self.core.is_leader();
        self.core.publish_dead_servers();
        // A failed step does not block the later ones, and is reported at the end.
        let configured = self.configure().await;
        // An event that arrives from here on causes another run.
        self.events.mark_unchanged();
        if self.term.is_none() {
            self.last_planned = Some(self.core.clock.monotonic());
            return Ok(Next::Standby(HEARTBEAT_INTERVAL));
        }
        let mut executed = execute_plans(&self.core).await;
        let is_healing = self.core.heal(&mut self.term_state.heal).await;
        let has_more_shards = self.core.maintain_shards(&mut self.term_state.shards).await;
        self.core.remove_surplus(&mut self.term_state.surplus).await;
        if self.core.start_due_moves(&mut self.term_state.moves).await {
            executed = executed.and(execute_plans(&self.core).await);
        }
        let now = self.core.clock.monotonic();
        self.last_planned = Some(now);
        let next = self.survey_if_due(now, progress).await;
        self.last_run_time = self.core.clock.monotonic().saturating_sub(started);
        configured.map_err(PlannerError::Configure)?;
        executed?;
        let has_more = has_more_shards? || is_healing || matches!(next, Next::Continue);
        Ok(if has_more { self.pause().map_or(Next::Continue, Next::Throttle) } else { next })
    }

    async fn wakeup(&mut self) {
        if let Some(pause) = self.pause() {
            tokio::time::sleep(pause).await;
        }
        // The leadership channel closes when the Raft group stops. The job then stays on standby.
        tokio::select! {
            _ = self.events.changed() => {}
            Ok(()) = self.leading.changed() => {}
        }
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        self.pause().unwrap_or_default().max(RETRY_DELAY)
    }
}

impl Planner {
    pub(crate) fn new(core: Arc<MasterCore>) -> Self {
        let mut leading = core.group.leading();
        let term = *leading.borrow_and_update();
        Self {
            events: core.events.subscribe(),
            leading,
            term,
            term_state: TermState::default(),
            last_survey: core.clock.monotonic(),
            last_planned: None,
            last_run_time: Duration::ZERO,
            core,
        }
    }

    /// The pause between two runs. A large cluster's leader pauses for as long as it has worked, up to a limit,
    /// so that a survey or a slow CPU leaves time for heartbeats.
    fn pause(&self) -> Option<Duration> {
        plan_pause(&self.core).map(|pause| pause.max(self.last_run_time).min(HEARTBEAT_INTERVAL))
    }

    /// Restarts the heartbeat timeouts if this process was paused, so that servers are not declared dead for
    /// heartbeats that it could not receive.
    fn detect_stall(&self) {
        let now = self.core.clock.monotonic();
        if self.last_planned.is_some_and(|planned| now.saturating_sub(planned) > HEARTBEAT_DISCONNECT_GRACE) {
            self.core.live.lock().restart_timeouts(now);
        }
    }

    fn update_term(&mut self) {
        let term = *self.leading.borrow_and_update();
        if term == self.term {
            return;
        }
        self.term = term;
        self.term_state = TermState::default();
        if term.is_none() {
            // The next leader reports these metrics. Stale values here would never be updated.
            crate::operations::gauges::publish_volume_gauges(&crate::plan::Survey::default());
            crate::operations::gauges::publish_repair_gauges(&crate::live::RepairSummary::default());
            self.core.publish_server_gauges();
        }
    }

    /// Records this master's configuration in each term that it leads.
    async fn configure(&mut self) -> Result<(), ChangeError> {
        if self.term.is_none() {
            return Ok(());
        }
        if !self.term_state.is_configured {
            self.core.configure().await?;
            self.term_state.is_configured = true;
        }
        self.core.record_replicas_min().await
    }

    /// Advances the survey, the periodic check of all volumes' health, if it is due. Once it is complete,
    /// starts the catch-up repairs that are due.
    async fn survey_if_due(&mut self, now: Duration, progress: &Progress) -> Next {
        if now.saturating_sub(self.last_survey) >= SURVEY_EVERY {
            progress.set_detail("checking volume health");
            // If the survey is unfinished, plan again first and then continue it.
            let Some(due) = self.core.publish_survey() else { return Next::Continue };
            self.last_survey = now;
            self.core.publish_server_gauges();
            self.start_catch_ups(due).await;
            self.core.reconcile_mixed(&mut self.term_state.mixed).await;
        }
        // Plans also depend on time: a command can go unanswered, or a server can stop reporting.
        Next::Idle(HEARTBEAT_INTERVAL)
    }

    /// Starts catch-up repairs for volumes whose replicas have differed for a long time, or where one has
    /// lost data. The usual cause is an append that failed on one replica. It was never acknowledged, so it
    /// needs no operator. Each replica gets one attempt, and differences that remain are shown in the status.
    async fn start_catch_ups(&mut self, volumes: Vec<VolumeId>) {
        let (core, attempts) = (&self.core, &mut self.term_state.catch_up_attempts);
        for id in volumes {
            let members = core.shared.state.read().volumes.get(&id).map_or(0, |volume| volume.members.len());
            let started = attempts.get(&id).copied().unwrap_or(0);
            if started >= members {
                continue;
            }
            match core.repair(id, catch_up, false).await {
                Ok(plan) => {
                    for step in &plan.steps {
                        tracing::info!(volume = %id, target = %step.target, "replica catch-up started");
                        attempts.insert(id, started + 1);
                    }
                }
                Err(error) => {
                    tracing::warn!(volume = %id, %error, "cannot start replica catch-up");
                    return;
                }
            }
        }
    }
}

/// How long the leader must serve heartbeats and leases between two plans.
fn plan_pause(core: &MasterCore) -> Option<Duration> {
    let open = u32::try_from(core.shared.state.read().open_volumes().count()).unwrap_or(u32::MAX);
    Some(PLAN_PAUSE_PER_OPEN_VOLUME * open).filter(|pause| *pause >= PLAN_PAUSE_MIN)
}

/// Plans and executes until there is nothing left to propose, a pause is due, or a command fails.
async fn execute_plans(core: &MasterCore) -> Result<(), PlannerError> {
    // Recheck on each iteration, because a proposal can outlast the term, and reports from an earlier term
    // are invalid.
    while core.is_leader() {
        let (plan, version) = {
            let (state, live) = (core.shared.state.read(), core.live.lock());
            let view = core.view(&state, &live);
            // A server's host is recorded before any volume is placed on it.
            let commands = host_changes(&view);
            match commands.is_empty() {
                true => (decide(&view), state.version),
                false => (Plan { commands, ..Plan::default() }, 0),
            }
        };
        let is_last = plan.commands.is_empty();
        core.live.lock().mark_confirmed(version);
        execute(core, plan).await?;
        // A large cluster always has something to propose, which must not starve the planner's other work.
        if is_last || plan_pause(core).is_some() {
            break;
        }
    }
    Ok(())
}
