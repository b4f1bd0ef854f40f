//! Removes the change-feed records that are older than the retention period.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::feed::due_tenants;
use hay_namespace::limits::RETENTION_BATCH_MAX;
use hay_namespace::rows::Rows;

use super::leadership::{Assignment, STANDBY, standby_if_deposed};
use crate::partitions::Partitions;
use crate::server::backend::Backend;
use crate::server::core::Core;
use crate::store::Effort;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Tenants that one step serves.
const TENANTS_MAX: usize = 16;
/// Expiry waits for a further thousandth of the retention period, so that its commands are few and full. Each may
/// conflict with the tenant's writes.
const SLACK_DIVISOR: u64 = 1_000;

pub(in crate::server) struct FeedExpiry {
    core: Arc<Core>,
    assignment: Assignment,
}

impl FeedExpiry {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core }
    }
}

impl Job for FeedExpiry {
    const NAME: &'static str = "change-feed-expiry";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core, held).await, POLL_INTERVAL)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }
}

async fn step(core: &Core, held: Partitions) -> Result<Next, Failure> {
    let (kept_ms, max) = (core.changes_retention_ms(), RETENTION_BATCH_MAX as u32);
    let overdue_ms = kept_ms.saturating_add(kept_ms / SLACK_DIVISOR);
    let query = move |rows: &dyn Rows| Ok(due_tenants(&held.filter(rows), overdue_ms, TENANTS_MAX)?);
    let tenants = core.reader.query(Effort::Small, query).await?;
    if tenants.is_empty() {
        return Ok(Next::Idle(POLL_INTERVAL));
    }
    // A Raft log has no conflicts, so there small tenants share a command and its sync.
    let ops = if matches!(core.backend, Backend::Postgres(_)) {
        tenants.into_iter().map(|tenant| Op::ExpireFeed { tenant, kept_ms, max }).collect()
    } else {
        vec![Op::ExpireChanges { kept_ms, max }]
    };
    let (started, mut total) = (core.clock.monotonic(), 0);
    for op in ops {
        let done = core.propose_step(op).await?.done;
        metrics::counter!("hay_filer_changes_expired_total").increment(done);
        total += done;
    }
    // Pause for as long as the commands took, so that clients get at least half of the log's capacity.
    let elapsed = core.clock.monotonic().saturating_sub(started);
    Ok(if total == 0 { Next::Idle(POLL_INTERVAL) } else { Next::Throttle(elapsed) })
}
