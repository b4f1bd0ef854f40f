//! Completes snapshots, expires the trash, and releases the entries of deleted snapshots and trash items.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::limits::SAVED_BATCH_MAX;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::undo::due_tasks;

use super::leadership::{Assignment, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::partitions::Partitions;
use crate::server::core::Core;
use crate::store::Effort;

/// Poll interval. Each poll costs one seek.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::server) struct SavedSets {
    core: Arc<Core>,
    assignment: Assignment,
    /// False on a filer that serves a past state, whose trash must stay as it was.
    expires_trash: bool,
}

impl SavedSets {
    pub fn new(core: Arc<Core>, expires_trash: bool) -> Self {
        Self { assignment: Assignment::watch(&core), core, expires_trash }
    }
}

impl Job for SavedSets {
    const NAME: &'static str = "trash-and-snapshots";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core, held, self.expires_trash).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}

/// Proposes one command for each tree that has work.
async fn step(core: &Core, held: Partitions, expires_trash: bool) -> Result<Next, Failure> {
    let query = move |rows: &dyn Rows| due_tasks(&held.filter(rows), expires_trash).map_err(Refusal::from);
    let due = core.reader.query(Effort::Large, query).await?;
    if due.is_empty() {
        return Ok(Next::Idle(POLL_INTERVAL));
    }
    let started = core.clock.monotonic();
    for (tenant, tasks) in due {
        core.propose_step(Op::SweepSaved { tenant, tasks, entries: SAVED_BATCH_MAX as u32 }).await?;
    }
    core.drain_wakeup.notify_one();
    // Pause for as long as the commands took, so that clients get at least half of the log's capacity.
    Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
}
