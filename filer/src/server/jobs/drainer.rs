//! Releases the chunk references of deleted files, and removes the data of deleted tenants.
//!
//! A large file has too many references to release in one command. Its manifest is therefore queued and
//! *drained*: this job releases its references in batches.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Rows, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::Counters;
use hay_namespace::tenants::query::is_any_deleted;

use super::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::server::core::{Core, StepResult};
use crate::store::Effort;

/// After a wakeup, the drainer waits this long to batch further commands.
const BATCH_DELAY: Duration = Duration::from_millis(50);

pub(in crate::server) struct Drainer {
    core: Arc<Core>,
    leadership: Leadership,
}

impl Drainer {
    pub fn new(core: Arc<Core>) -> Self {
        Self { leadership: Leadership::watch(&core), core }
    }
}

impl Job for Drainer {
    const NAME: &'static str = "reference-release";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.core.drain_wakeup.notified() => tokio::time::sleep(BATCH_DELAY).await,
            () = self.core.backend.poll_other_filers() => {}
            // A new leader continues its predecessor's work.
            () = self.leadership.changed() => {}
        }
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}

/// Releases all pending references, then removes one batch of a deleted tenant's data.
async fn step(core: &Core) -> Result<Next, Failure> {
    drain_all(core).await?;
    let query = |rows: &dyn Rows| is_any_deleted(rows).map_err(Refusal::from);
    if !core.reader.query(Effort::Small, query).await? {
        return Ok(Next::Idle(Duration::MAX));
    }
    let started = core.clock.monotonic();
    let done = core.propose_step(Op::ClearTenants).await?.done;
    if done == 0 {
        // A deleted tenant remains, but none of its references or rows could be removed.
        tracing::error!("cannot finish removing the data of a deleted tenant");
        return Ok(Next::Idle(Duration::MAX));
    }
    // Pause for as long as the command took, so that client commands get at least half of the log's capacity.
    Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
}

pub(in crate::server) async fn drain_all(core: &Core) -> Result<(), Failure> {
    loop {
        // Check with a read first, because a command costs a sync.
        let query = |rows: &dyn Rows| read::<Counters>(rows, &keys::counters()).map_err(Refusal::from);
        let draining = core.reader.query(Effort::Small, query).await?.unwrap_or_default().manifests_draining;
        if draining == 0 {
            return Ok(());
        }
        let StepResult { done, more } = core.propose_step(Op::Drain).await?;
        if done == 0 && !more {
            // Continuing would propose useless commands forever.
            tracing::error!(draining, "draining-manifest counter is not zero, but the drain queue is empty");
            return Ok(());
        }
        metrics::counter!("hay_filer_references_drained_total").increment(done);
    }
}
