//! The garbage collector. It marks unreferenced copies for deletion, deletes their needles on every replica,
//! and then removes their rows.
//!
//! Only the leader runs it. A deposed leader does no harm, because it deletes only copies that the log has
//! permanently marked.
//!
//! The grace period is measured in log time. After the system clock jumps forward, log time runs six times as fast
//! until it has caught up, and the leader extends the grace period by the same factor.
//!
//! A volume missing from the volume map counts as empty only if these masters assigned its id or it was abandoned;
//! otherwise it may just await adoption.

use std::sync::Arc;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::{GC_GRACE, RPC_BATCH_ITEMS_MAX};
use hay_common::retry::RetryPolicy;
use hay_jobs::{Job, Next, Progress};
use hay_namespace::backup::{backups, has_unpinnable};
use hay_namespace::command::{MarkedCopy, Op};
use hay_namespace::gc::{Cursor, marked_copies, needles};
use hay_namespace::losses::is_abandoned;
use hay_namespace::refusal::Refusal;
use hay_namespace::spares;

use crate::limits::{
    GC_BACKOFF_MAX, GC_BATCH_MAX, GC_INTERVAL, GC_INTERVAL_MIN, GC_MARK_COMMANDS_MAX, GC_THROTTLE_FACTOR,
};
use crate::server::core::{Core, StepResult};
use crate::server::spares::reinstate_better;
use crate::server::volumes::clients::RemoveNeedles;
use crate::store::Effort;

const _: () = assert!(GC_BATCH_MAX <= RPC_BATCH_ITEMS_MAX);

/// Settings of the garbage collector.
#[derive(Clone)]
pub struct CollectorConfig {
    /// How long a copy must be unreferenced before it is marked, in log time.
    pub gc_grace: Duration,
    pub needles: Arc<dyn RemoveNeedles>,
}

impl CollectorConfig {
    /// Uses the default grace period.
    pub fn new(needles: Arc<dyn RemoveNeedles>) -> Self {
        Self { gc_grace: GC_GRACE, needles }
    }
}

/// The result of one collection round.
#[derive(Debug, Default)]
struct Round {
    /// Copies that were marked or removed.
    done: u64,
    blocked: u64,
    /// The first failure.
    problem: Option<Failure>,
}

impl Round {
    fn record_blocked(&mut self, copies: usize, failure: Failure) {
        self.blocked += copies as u64;
        self.problem.get_or_insert(failure);
    }
}

pub(in crate::server) struct Collector {
    core: Arc<Core>,
    config: CollectorConfig,
    interval: Duration,
    /// The first round starts one interval after startup.
    is_first_run: bool,
}

impl Collector {
    pub fn new(core: Arc<Core>, config: CollectorConfig) -> Self {
        let interval = (config.gc_grace / 4).clamp(GC_INTERVAL_MIN, GC_INTERVAL);
        Self { core, config, interval, is_first_run: true }
    }
}

impl Job for Collector {
    const NAME: &'static str = "garbage-collection";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        if std::mem::take(&mut self.is_first_run) {
            return Ok(Next::Idle(self.interval));
        }
        if !self.core.backend.status().leading {
            publish_status(&self.core, &Round::default());
            return Ok(Next::Standby(self.interval));
        }
        let (round, next) = match collect(&self.core, &self.config, progress).await {
            Ok(round) => (round, Next::Idle(self.interval)),
            Err(failure) if failure.code == ErrorCode::NotLeader => {
                (Round::default(), Next::Standby(self.interval))
            }
            Err(failure) => (Round { problem: Some(failure), ..Round::default() }, Next::Idle(self.interval)),
        };
        publish_status(&self.core, &round);
        match round.problem {
            // Only a round without any progress counts as failed and backs off.
            Some(failure) if round.done == 0 => Err(failure),
            _ => Ok(next),
        }
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        let policy = RetryPolicy {
            attempts_max: u32::MAX,
            initial_delay: self.interval * 2,
            max_delay: GC_BACKOFF_MAX,
        };
        policy.backoff(failures)
    }
}

fn publish_status(core: &Core, round: &Round) {
    metrics::gauge!("hay_filer_gc_blocked").set(round.blocked as f64);
    let problem = round.problem.as_ref().map(|failure| failure.message.clone()).unwrap_or_default();
    let mut status = core.gc_status.lock();
    // A round without progress is logged as a failure of the job.
    if round.done > 0 && !problem.is_empty() && status.problem != problem {
        tracing::info!(copies = round.blocked, problem, "garbage collection is blocked for some copies");
    }
    (status.blocked, status.problem) = (round.blocked, problem);
}

/// Runs one round, until no more copies are due.
async fn collect(core: &Core, config: &CollectorConfig, progress: &Progress) -> Result<Round, Failure> {
    let mut round = Round::default();
    unpin(core, progress).await?;
    let may_delete = !is_restored(core).await?;
    loop {
        let more = mark(core, config, &mut round, progress).await?;
        if may_delete {
            delete(core, config, &mut round, progress).await?;
        }
        if !more {
            return Ok(round);
        }
    }
}

/// Whether the metadata was restored, and the operator has not released the backup yet. The filers that took the
/// backup may still be running, and may keep older backups that have expired here.
async fn is_restored(core: &Core) -> Result<bool, Failure> {
    let retained = core.reader.query(Effort::Small, |rows| backups(rows).map_err(Refusal::from)).await?;
    Ok(retained.iter().any(|backup| backup.row.expires_ms.is_none()))
}

/// Unpins copies that no backup needs any more.
async fn unpin(core: &Core, progress: &Progress) -> Result<(), Failure> {
    let query = |rows: &dyn hay_namespace::rows::Rows| has_unpinnable(rows).map_err(Refusal::from);
    while core.reader.query(Effort::Small, query).await? {
        let started = core.clock.monotonic();
        core.propose(Op::Unpin { max: GC_BATCH_MAX as u32 }).await?;
        throttle(core, started, progress).await;
    }
    Ok(())
}

/// Marks copies whose grace period has passed. Returns true if there may be more.
async fn mark(
    core: &Core,
    config: &CollectorConfig,
    round: &mut Round,
    progress: &Progress,
) -> Result<bool, Failure> {
    let grace = core.gc_status.lock().in_log_time(config.gc_grace, core.clock.monotonic());
    let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
    let due = move |rows: &dyn hay_namespace::rows::Rows| Ok(spares::due(rows, grace_ms, GC_BATCH_MAX)?);
    for _ in 0..GC_MARK_COMMANDS_MAX {
        let started = core.clock.monotonic();
        let (count, spares) = core.reader.query(Effort::Large, due).await?;
        if count == 0 {
            return Ok(false);
        }
        if let Some(replicas) = core.loss_audit.replicas.get() {
            reinstate_better(core, replicas.as_ref(), spares).await?;
        }
        // Copies that have become due meanwhile are not examined yet.
        let op = Op::MarkGarbage { grace_ms, max: count as u32 };
        let StepResult { done, more } = core.propose_step(op).await?;
        round.done += done;
        metrics::counter!("hay_filer_gc_marked_copies_total").increment(done);
        throttle(core, started, progress).await;
        if !more || count < GC_BATCH_MAX {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the needles of all marked copies and removes the rows of those that are gone. A volume that fails
/// is skipped until the next round.
async fn delete(
    core: &Core,
    config: &CollectorConfig,
    round: &mut Round,
    progress: &Progress,
) -> Result<(), Failure> {
    let mut from = Cursor::start();
    loop {
        let started = core.clock.monotonic();
        let cursor = from.clone();
        let next = move |rows: &dyn hay_namespace::rows::Rows| -> Result<_, Refusal> {
            let Some((copies, next)) = marked_copies(rows, &cursor, GC_BATCH_MAX)? else { return Ok(None) };
            Ok(Some((copies.first().map(|copy| copy.volume), needles(rows, copies)?, next)))
        };
        let Some((volume, needles, next)) = core.reader.query(Effort::Small, next).await? else {
            return Ok(());
        };
        from = next;
        let Some(volume) = volume else { return Ok(()) };
        progress.set_detail(format!("deleting needles in volume {volume}"));
        let (needle_ids, copies): (Vec<_>, Vec<_>) =
            needles.into_iter().map(|(copy, key)| ((key, copy.cookie), copy)).unzip();
        let removed = match config.needles.remove(volume, &needle_ids).await {
            Ok(removed) => removed,
            Err(_)
                if core.reader.query(Effort::Small, move |rows| Ok(is_abandoned(rows, volume)?)).await? =>
            {
                vec![Ok(()); needle_ids.len()]
            }
            Err(failure) => {
                round.record_blocked(copies.len(), failure);
                from = Cursor::after(volume);
                continue;
            }
        };
        let mut deleted: Vec<MarkedCopy> = Vec::with_capacity(copies.len());
        for (copy, removed) in copies.into_iter().zip(removed) {
            match removed {
                Ok(()) => deleted.push(copy),
                Err(failure) => round.record_blocked(1, failure),
            }
        }
        if !deleted.is_empty() {
            let done = core.propose_step(Op::RemoveCopies { copies: deleted }).await?.done;
            round.done += done;
            metrics::counter!("hay_filer_copies_collected_total").increment(done);
        }
        throttle(core, started, progress).await;
    }
}

/// Pauses in proportion to the work done, so that client requests come first.
async fn throttle(core: &Core, started: Duration, progress: &Progress) {
    progress.throttle(core.clock.monotonic().saturating_sub(started) * GC_THROTTLE_FACTOR).await;
}
