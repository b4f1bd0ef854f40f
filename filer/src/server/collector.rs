//! The garbage collector. It marks unreferenced copies for deletion, deletes their needles on every replica,
//! and then removes their rows.
//!
//! Only the leader runs it. A deposed leader does no harm, because it deletes only copies that the log has
//! permanently marked.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hay_client::Remover;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::{GC_GRACE, RPC_BATCH_ITEMS_MAX};
use hay_namespace::apply::Refusal;
use hay_namespace::backup::is_any_let_go;
use hay_namespace::collect::{Cursor, condemned, is_due, needles};
use hay_namespace::command::{CondemnedCopy, Op, Reply};
use hay_namespace::limits::LOG_TIME_JUMP_MAX;
use parking_lot::Mutex;

use super::Filer;
use super::background::until_stop;
use super::core::{Core, unexpected};
use crate::limits::{
    COLLECT_AGAIN_MAX, COLLECT_BATCH_MAX, COLLECT_EVERY, COLLECT_EVERY_MIN, COLLECT_REST_FACTOR,
    CONDEMNS_PER_ROUND, LOG_TIME_TICK,
};
use crate::store::Effort;

const _: () = assert!(COLLECT_BATCH_MAX <= RPC_BATCH_ITEMS_MAX);

/// One result per needle, in order. `Ok` means that no replica has the needle any more.
pub type Removed = Vec<Result<(), Failure>>;

/// Deletes needles from volume servers.
pub trait RemoveNeedles: Send + Sync {
    /// Deletes needles of one volume on all its replicas. Idempotent.
    ///
    /// # Errors
    /// Returns a failure that affects the entire batch.
    fn remove<'a>(
        &'a self,
        volume: VolumeId,
        names: &'a [(NeedleKey, Cookie)],
    ) -> BoxFuture<'a, Result<Removed, Failure>>;
}

impl RemoveNeedles for Remover {
    fn remove<'a>(
        &'a self,
        volume: VolumeId,
        names: &'a [(NeedleKey, Cookie)],
    ) -> BoxFuture<'a, Result<Removed, Failure>> {
        Box::pin(Remover::remove(self, volume, names))
    }
}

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

/// The status of the garbage collector.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Collecting {
    /// `None` if the collector has not been started.
    pub gc_grace: Option<Duration>,
    /// Copies whose needles could not be deleted in the last round.
    pub hindered: u64,
    /// A human-readable reason for that.
    pub problem: String,
    /// When log time was last catching up with the wall clock, on the monotonic clock.
    pub hurried_at: Option<Duration>,
}

impl Collecting {
    /// Returns the log time that guarantees `grace` of real time. After a clock jump or a stall, log time
    /// catches up in large steps, but downloads of deleted files run no faster.
    fn in_log_time(&self, grace: Duration, now: Duration) -> Duration {
        match self.hurried_at {
            Some(then) if now.saturating_sub(then) < grace => grace.saturating_mul(HURRY_FACTOR),
            _ => grace,
        }
    }
}

/// Maximum speed of log time relative to real time.
const HURRY_FACTOR: u32 = LOG_TIME_JUMP_MAX.as_secs().div_ceil(LOG_TIME_TICK.as_secs()) as u32;

/// The result of one collection round.
#[derive(Debug, Default)]
struct Round {
    /// Copies that were marked or removed.
    done: u64,
    hindered: u64,
    /// The first failure.
    problem: Option<Failure>,
}

impl Round {
    fn hindered_by(&mut self, copies: usize, failure: Failure) {
        self.hindered += copies as u64;
        self.problem.get_or_insert(failure);
    }
}

impl Filer {
    /// Starts the garbage collector, which stops with the filer.
    pub fn collect(&self, config: CollectorConfig) {
        self.core.collecting.lock().gc_grace = Some(config.gc_grace);
        self.core.reach.lock().needles = Some(config.needles.clone());
        let work = run(self.core.clone(), config);
        self.tasks.lock().push(tokio::spawn(until_stop(self.stop.subscribe(), work)));
    }
}

async fn run(core: Arc<Core>, config: CollectorConfig) {
    let every = (config.gc_grace / 4).clamp(COLLECT_EVERY_MIN, COLLECT_EVERY);
    let mut pause = every;
    loop {
        tokio::time::sleep(pause).await;
        if !core.group.status().leading {
            note(&core.collecting, Round::default());
            pause = every;
            continue;
        }
        let round = match round(&core, &config).await {
            Ok(round) => round,
            Err(failure) if failure.code == ErrorCode::NotLeader => Round::default(),
            Err(failure) => {
                tracing::warn!(%failure, "garbage was not collected; it will be later");
                Round { problem: Some(failure), ..Round::default() }
            }
        };
        let is_stuck = round.done == 0 && round.problem.is_some();
        pause = if is_stuck { (pause * 2).min(COLLECT_AGAIN_MAX.max(every)) } else { every };
        note(&core.collecting, round);
    }
}

fn note(collecting: &Mutex<Collecting>, round: Round) {
    metrics::gauge!("hay_filer_garbage_hindered").set(round.hindered as f64);
    let problem = round.problem.map(|failure| failure.message).unwrap_or_default();
    let mut collecting = collecting.lock();
    if !problem.is_empty() && collecting.problem != problem {
        tracing::info!(copies = round.hindered, problem, "the needles of some removed copies stay for now");
    }
    (collecting.hindered, collecting.problem) = (round.hindered, problem);
}

/// Runs one round, until no more copies are due.
async fn round(core: &Core, config: &CollectorConfig) -> Result<Round, Failure> {
    let mut round = Round::default();
    unpin(core).await?;
    loop {
        let more = condemn(core, config, &mut round).await?;
        delete(core, config, &mut round).await?;
        if !more {
            return Ok(round);
        }
    }
}

/// Unpins copies that no backup needs any more.
async fn unpin(core: &Core) -> Result<(), Failure> {
    let look = |rows: &dyn hay_namespace::rows::Rows| is_any_let_go(rows).map_err(Refusal::from);
    while core.reader.query(Effort::Small, look).await? {
        let begun = core.clock.monotonic();
        core.propose(Op::Unpin { max: COLLECT_BATCH_MAX as u32 }).await?;
        rest(core, begun).await;
    }
    Ok(())
}

/// Marks copies whose grace period has passed. Returns true if there may be more.
async fn condemn(core: &Core, config: &CollectorConfig, round: &mut Round) -> Result<bool, Failure> {
    let grace = core.collecting.lock().in_log_time(config.gc_grace, core.clock.monotonic());
    let grace_ms = u64::try_from(grace.as_millis()).unwrap_or(u64::MAX);
    let is_due = move |rows: &dyn hay_namespace::rows::Rows| is_due(rows, grace_ms).map_err(Refusal::from);
    for _ in 0..CONDEMNS_PER_ROUND {
        let begun = core.clock.monotonic();
        if !core.reader.query(Effort::Small, is_due).await? {
            return Ok(false);
        }
        let op = Op::Condemn { grace_ms, max: COLLECT_BATCH_MAX as u32 };
        let Reply::Swept { done, more } = core.propose(op).await? else { return Err(unexpected()) };
        round.done += done;
        metrics::counter!("hay_filer_copies_condemned_total").increment(done);
        rest(core, begun).await;
        if !more {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Deletes the needles of all marked copies and removes the rows of those that are gone. A volume that fails
/// is skipped until the next round.
async fn delete(core: &Core, config: &CollectorConfig, round: &mut Round) -> Result<(), Failure> {
    let mut from = Cursor::start();
    loop {
        let begun = core.clock.monotonic();
        let at = from.clone();
        let next = move |rows: &dyn hay_namespace::rows::Rows| -> Result<_, Refusal> {
            let Some((copies, next)) = condemned(rows, &at, COLLECT_BATCH_MAX)? else { return Ok(None) };
            Ok(Some((copies.first().map(|copy| copy.volume), needles(rows, copies)?, next)))
        };
        let Some((volume, needles, next)) = core.reader.query(Effort::Small, next).await? else {
            return Ok(());
        };
        from = next;
        let Some(volume) = volume else { return Ok(()) };
        let (names, copies): (Vec<_>, Vec<_>) =
            needles.into_iter().map(|(copy, key)| ((key, copy.cookie), copy)).unzip();
        let removed = match config.needles.remove(volume, &names).await {
            Ok(removed) => removed,
            Err(failure) => {
                round.hindered_by(copies.len(), failure);
                from = Cursor::after(volume);
                continue;
            }
        };
        let mut gone: Vec<CondemnedCopy> = Vec::with_capacity(copies.len());
        for (copy, removed) in copies.into_iter().zip(removed) {
            match removed {
                Ok(()) => gone.push(copy),
                Err(failure) => round.hindered_by(1, failure),
            }
        }
        if !gone.is_empty() {
            let Reply::Swept { done, .. } = core.propose(Op::Forget { copies: gone }).await? else {
                return Err(unexpected());
            };
            round.done += done;
            metrics::counter!("hay_filer_copies_collected_total").increment(done);
        }
        rest(core, begun).await;
    }
}

/// Pauses in proportion to the work done, so that client requests come first.
async fn rest(core: &Core, begun: Duration) {
    tokio::time::sleep(core.clock.monotonic().saturating_sub(begun) * COLLECT_REST_FACTOR).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A file is deleted just before the leader's clock jumps permanently ahead by two hours.
    #[test]
    fn a_clock_that_jumps_shortens_no_grace() {
        let jump = Duration::from_secs(2 * 3600);
        let (mut collecting, mut now, mut log) = (Collecting::default(), Duration::ZERO, Duration::ZERO);
        while log < collecting.in_log_time(GC_GRACE, now) {
            now += LOG_TIME_TICK;
            log = (now + jump).min(log + LOG_TIME_JUMP_MAX);
            if log < now + jump {
                collecting.hurried_at = Some(now);
            }
        }
        assert!((GC_GRACE..2 * GC_GRACE).contains(&now), "condemned after {now:?}");
        assert_eq!(collecting.in_log_time(GC_GRACE, now + GC_GRACE), GC_GRACE);
    }
}
