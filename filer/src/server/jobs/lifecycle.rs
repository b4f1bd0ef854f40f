//! Applies the lifecycle rules of S3 buckets.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::Failure;
use hay_common::units::format_duration;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::{Expiry, Op};
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::{Rows, read};
use hay_namespace::s3::lifecycle::{Cursor, DAY, Step, Surveys, scan};
use hay_namespace::schema::jobs::{self, Partition};
use hay_namespace::schema::keys::Family;

use super::leadership::{Assignment, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::{LIFECYCLE_PASSES_PER_DAY, LIFECYCLE_PAUSE_MIN, LIFECYCLE_RETRY_DELAY};
use crate::partitions::Partitions;
use crate::server::core::{Core, StepResult};
use crate::store::Effort;

/// How often a long pass stores its cursor. A short pass that finds nothing writes nothing.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(10);
const FAMILY: u8 = Family::BucketLifecycle as u8;

/// A pass scans one partition after another, each from its stored cursor.
pub(in crate::server) struct Lifecycle {
    core: Arc<Core>,
    assignment: Assignment,
    day: Duration,
    /// The partitions that this pass has finished.
    finished: Vec<Partition>,
    position: Option<Position>,
    pass_started_at: Option<Duration>,
    /// Shared only with the running query.
    surveys: Arc<Surveys>,
}

struct Position {
    partition: Partition,
    cursor: Cursor,
    stored: Cursor,
    stored_at: Duration,
}

impl Lifecycle {
    pub fn new(core: Arc<Core>, day: Duration) -> Self {
        let (assignment, surveys) = (Assignment::watch(&core), Arc::default());
        Self { assignment, core, day, finished: Vec::new(), position: None, pass_started_at: None, surveys }
    }

    /// Rules exist only once their state-machine version is active, so the version needs no check.
    async fn step(&mut self, held: Partitions) -> Result<Next, Failure> {
        let core = &self.core;
        let started = core.clock.monotonic();
        let day_ms = u64::try_from(self.day.as_millis()).unwrap_or(u64::MAX);
        let position = match &mut self.position {
            Some(position) if held.contains(position.partition) => position,
            other => {
                *other = None;
                let is_due =
                    |partition: &Partition| held.contains(*partition) && !self.finished.contains(partition);
                let Some(partition) = Partition::all().find(is_due) else {
                    self.finished.clear();
                    self.pass_started_at = None;
                    Arc::make_mut(&mut self.surveys).finish_pass();
                    return Ok(Next::Idle((self.day / LIFECYCLE_PASSES_PER_DAY).max(LIFECYCLE_PAUSE_MIN)));
                };
                Arc::make_mut(&mut self.surveys).record(None);
                let query =
                    move |rows: &dyn Rows| Ok(read::<Cursor>(rows, &jobs::cursor(FAMILY, partition))?);
                let stored = core.reader.query(Effort::Small, query).await?.unwrap_or_default();
                other.insert(Position { partition, cursor: stored.clone(), stored, stored_at: started })
            }
        };
        let (partition, cursor, seed) = (position.partition, position.cursor.clone(), core.random.u128());
        let only = Partitions::from_iter([partition]);
        let surveys = self.surveys.clone();
        let query = move |rows: &dyn Rows| {
            scan(&only.filter(rows), &cursor, &surveys, day_ms, seed).map_err(Refusal::from)
        };
        let Step { expiry, next, finding } = core.reader.query(Effort::Large, query).await?;
        if let Some(expiry) = expiry
            && !propose(core, expiry.clone()).await?
        {
            // One item that cannot be removed must not keep the others.
            for item in &expiry.items {
                propose(core, Expiry { items: vec![item.clone()], seed: core.random.u128(), ..expiry })
                    .await?;
            }
        }
        Arc::make_mut(&mut self.surveys).record(finding);
        let is_finished = next.is_none();
        position.cursor = next.unwrap_or_default();
        if (is_finished || started >= position.stored_at + CHECKPOINT_INTERVAL)
            && position.cursor != position.stored
        {
            core.propose_step(Op::SaveCursor { family: FAMILY, partition, cursor: position.cursor.clone() })
                .await?;
            (position.stored, position.stored_at) = (position.cursor.clone(), started);
        }
        if is_finished {
            self.finished.push(partition);
            self.position = None;
            return Ok(Next::Continue);
        }
        // Pause for as long as the step took, so that clients get at least half of the filer's capacity.
        Ok(Next::Throttle(core.clock.monotonic().saturating_sub(started)))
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

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        let held = self.assignment.held();
        if held.is_empty() {
            self.pass_started_at = None;
            return Ok(STANDBY);
        }
        let now = self.core.clock.monotonic();
        let elapsed = now.saturating_sub(*self.pass_started_at.get_or_insert(now));
        if elapsed > DAY {
            // The cluster status shows this job's detail as a warning.
            let elapsed = format_duration(elapsed.as_secs() * 1_000);
            progress
                .set_detail(format!("lifecycle expiry is behind: its pass has been running for {elapsed}"));
        }
        standby_if_deposed(self.step(held).await, RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.assignment.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        LIFECYCLE_RETRY_DELAY
    }
}
