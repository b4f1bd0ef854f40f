//! Releases the chunk references of deleted files, and removes the data of deleted tenants.
//!
//! A large file has too many references to release in one command. Its manifest is therefore queued and
//! *drained*: this job releases its references in batches.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::{Op, queue};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::schema::keys::Family;
use hay_namespace::tenants::query::is_any_deleted;

use super::leadership::{Assignment, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::partitions::REFERENCE_RELEASE;
use crate::server::core::Core;
use crate::store::Effort;

/// After a wakeup, the drainer waits this long to batch further commands.
const BATCH_DELAY: Duration = Duration::from_millis(50);

pub(in crate::server) struct Drainer {
    core: Arc<Core>,
    assignment: Assignment,
}

impl Drainer {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core }
    }
}

impl Job for Drainer {
    const NAME: &'static str = "reference-release";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.assignment.held().contains(REFERENCE_RELEASE) {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.core.drain_wakeup.notified() => tokio::time::sleep(BATCH_DELAY).await,
            () = self.core.backend.poll_other_filers() => {}
            // A new holder continues its predecessor's work.
            () = self.assignment.changed() => {}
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
    // Check with a read first, because a command costs a sync.
    let is_empty = |rows: &dyn Rows| queue::is_empty(rows, Family::DrainQueue).map_err(Refusal::from);
    while !core.reader.query(Effort::Small, is_empty).await? {
        let done = core.propose_step(Op::Drain).await?.done;
        metrics::counter!("hay_filer_references_drained_total").increment(done);
    }
    Ok(())
}
