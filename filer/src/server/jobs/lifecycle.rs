//! Applies the lifecycle rules of S3 buckets.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::{Expiry, Op};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_namespace::s3::lifecycle::{Cursor, Step, scan};

use super::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::{LIFECYCLE_PASSES_PER_DAY, LIFECYCLE_PAUSE_MIN, LIFECYCLE_RETRY_DELAY};
use crate::server::core::{Core, StepResult};
use crate::store::Effort;

/// The cursor is not stored, so that a pass that finds nothing writes nothing. A new leader starts a new
/// pass.
pub(in crate::server) struct Lifecycle {
    core: Arc<Core>,
    leadership: Leadership,
    day: Duration,
    cursor: Cursor,
}

impl Lifecycle {
    pub fn new(core: Arc<Core>, day: Duration) -> Self {
        Self { leadership: Leadership::watch(&core), core, day, cursor: Cursor::default() }
    }

    /// Rules exist only once their state-machine version is active, so the version needs no check.
    async fn step(&mut self) -> Result<Next, Failure> {
        let core = &self.core;
        let started = core.clock.monotonic();
        let day_ms = u64::try_from(self.day.as_millis()).unwrap_or(u64::MAX);
        let (cursor, seed) = (self.cursor.clone(), core.random.u128());
        let query = move |rows: &dyn Rows| scan(rows, &cursor, day_ms, seed).map_err(Refusal::from);
        let Step { expiry, next } = core.reader.query(Effort::Large, query).await?;
        if let Some(expiry) = expiry
            && !propose(core, expiry.clone()).await?
        {
            // One item that cannot be removed must not keep the others.
            for item in &expiry.items {
                propose(core, Expiry { items: vec![item.clone()], seed: core.random.u128(), ..expiry })
                    .await?;
            }
        }
        let is_finished = next.is_none();
        self.cursor = next.unwrap_or_default();
        Ok(match is_finished {
            true => Next::Idle((self.day / LIFECYCLE_PASSES_PER_DAY).max(LIFECYCLE_PAUSE_MIN)),
            // Pause for as long as the step took, so that clients get at least half of the filer's capacity.
            false => Next::Throttle(core.clock.monotonic().saturating_sub(started)),
        })
    }
}

/// Returns false if the command was refused as a whole.
async fn propose(core: &Core, expiry: Expiry) -> Result<bool, Failure> {
    let StepResult { done, more } = core.propose_step(Op::Lifecycle(expiry)).await?;
    metrics::counter!("hay_filer_s3_lifecycle_expired_total").increment(done);
    core.drain_wakeup.notify_one();
    Ok(!more)
}

impl Job for Lifecycle {
    const NAME: &'static str = "s3-lifecycle";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        standby_if_deposed(self.step().await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        LIFECYCLE_RETRY_DELAY
    }
}
