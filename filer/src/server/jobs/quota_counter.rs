//! Counts the data that a directory had before it got a quota.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::directory_quotas::counting_tenants;
use hay_namespace::limits::QUOTA_SCAN_ROWS_MAX;
use hay_namespace::rows::Rows;

use super::leadership::{Assignment, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::partitions::Partitions;
use crate::server::core::Core;
use crate::store::Effort;

/// Each poll costs one seek. A small directory is counted by the command that sets its quota.
const POLL_INTERVAL: Duration = Duration::from_secs(3);
const TENANTS_PER_STEP_MAX: usize = 16;

pub(in crate::server) struct QuotaCounter {
    core: Arc<Core>,
    assignment: Assignment,
}

impl QuotaCounter {
    pub fn new(core: Arc<Core>) -> Self {
        Self { assignment: Assignment::watch(&core), core }
    }
}

impl Job for QuotaCounter {
    const NAME: &'static str = "quota-count";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            return Ok(STANDBY);
        }
        standby_if_deposed(step(&self.core, held).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}

/// Quotas exist only once their state-machine version is active, so the version needs no check.
async fn step(core: &Core, held: Partitions) -> Result<Next, Failure> {
    let query = move |rows: &dyn Rows| Ok(counting_tenants(&held.filter(rows), TENANTS_PER_STEP_MAX)?);
    let tenants = core.reader.query(Effort::Small, query).await?;
    if tenants.is_empty() {
        return Ok(Next::Idle(POLL_INTERVAL));
    }
    let started = core.clock.monotonic();
    for tenant in tenants {
        core.propose_step(Op::CountQuota { tenant, rows: QUOTA_SCAN_ROWS_MAX }).await?;
    }
    // Pause for as long as the commands took, so that clients get at least half of the log's capacity.
    Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
}
