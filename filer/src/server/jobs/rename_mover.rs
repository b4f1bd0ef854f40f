//! Moves the rows of large renamed directories to their new keys.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::ids::TenantId;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::pending_renames::next_pending_tenant;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;

use super::leadership::{Assignment, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::RENAME_STEP_ENTRIES_MAX;
use crate::partitions::Partitions;
use crate::server::core::Core;
use crate::store::Effort;

/// Poll interval. Each poll costs one seek.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(in crate::server) struct RenameMover {
    core: Arc<Core>,
    assignment: Assignment,
    /// The tenant that the previous step served.
    last_tenant: Option<TenantId>,
}

impl RenameMover {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core, last_tenant: None }
    }
}

impl Job for RenameMover {
    const NAME: &'static str = "rename";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core, held, &mut self.last_tenant).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        tokio::select! {
            () = self.core.rename_wakeup.notified() => {}
            () = self.assignment.changed() => {}
        }
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}

/// Moves one batch of rows. Tenants are served round-robin, so that one tenant's large rename does not delay
/// the others.
async fn step(core: &Core, held: Partitions, last_tenant: &mut Option<TenantId>) -> Result<Next, Failure> {
    let last = last_tenant.take();
    let query = move |rows: &dyn Rows| next_pending_tenant(&held.filter(rows), last).map_err(Refusal::from);
    let Some(tenant) = core.reader.query(Effort::Small, query).await? else {
        // Poll as well: a rename accepted by a previous leader causes no notification on this filer.
        return Ok(Next::Idle(POLL_INTERVAL));
    };
    let started = core.clock.monotonic();
    let op = Op::MoveEntries { tenant, entries: RENAME_STEP_ENTRIES_MAX };
    let done = core.propose_step(op).await?.done;
    metrics::counter!("hay_filer_rename_entries_moved_total").increment(done);
    *last_tenant = Some(tenant);
    // Pause for as long as the command took, so that client commands get at least half of the log's capacity.
    Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
}
