//! Advances the log time (the state machine's clock) from the leader's wall clock, and does the periodic work
//! that depends on it: raising the state-machine version, expiry and the totals in the metrics.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::backup::{RetainedBackup, backups};
use hay_namespace::command::{Op, Reply};
use hay_namespace::limits::LOG_TIME_JUMP_MAX;
use hay_namespace::query::ClusterTotals;
use hay_namespace::refusal::Refusal;

use super::leadership::{Leadership, RETRY_DELAY, STANDBY, standby_if_deposed};
use crate::limits::LOG_TIME_TICK_INTERVAL;
use crate::server::core::{Core, unexpected_reply};
use crate::store::Effort;

pub(in crate::server) struct Ticker {
    core: Arc<Core>,
    leadership: Leadership,
    /// True if the log time lagged behind the clock after the previous tick.
    was_behind: bool,
}

impl Ticker {
    pub fn new(core: Arc<Core>) -> Self {
        Self { leadership: Leadership::watch(&core), core, was_behind: false }
    }
}

impl Job for Ticker {
    const NAME: &'static str = "log-time";
    type Error = Failure;

    async fn run(&mut self, _progress: &Progress) -> Result<Next, Failure> {
        if !self.leadership.is_leader() {
            self.core.ticked.store(false, Ordering::Release);
            // Reset the gauges. The next leader reports them, and stale values would otherwise stay forever.
            set_gauges(&ClusterTotals::default());
            set_backup_gauge(&[]);
            return Ok(STANDBY);
        }
        let result = tick(&self.core, &mut self.was_behind).await;
        standby_if_deposed(result.map(|()| Next::Idle(LOG_TIME_TICK_INTERVAL)), RETRY_DELAY)
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        RETRY_DELAY
    }
}

async fn tick(core: &Core, was_behind: &mut bool) -> Result<(), Failure> {
    let Reply::Ticked { behind_ms, log_ms } = core.propose(Op::Tick).await? else {
        return Err(unexpected_reply());
    };
    if behind_ms > 0 {
        core.gc_status.lock().catching_up_at = Some(core.clock.monotonic());
    }
    // Raise the version before reporting ready, because clients of a ready filer may rely on new features.
    match core.raise_version().await {
        Err(failure) if !core.is_version_cached(core.base_version()) => return Err(failure),
        Err(failure) if failure.code != ErrorCode::NotLeader => {
            tracing::info!(%failure, "new features stay disabled until all filers report their version");
        }
        _ => {}
    }
    core.ticked.store(true, Ordering::Release);
    metrics::gauge!("hay_filer_log_time_behind_ms").set(behind_ms as f64);
    if behind_ms > 0 {
        metrics::counter!("hay_filer_log_time_jumps_limited_total").increment(1);
        if !*was_behind {
            tracing::warn!(
                behind_ms,
                log_ms,
                step_ms = LOG_TIME_JUMP_MAX.as_millis() as u64,
                "log time is far behind the clock (long downtime or a wrong clock); catching up in steps"
            );
        }
    }
    *was_behind = behind_ms > 0;
    while let Reply::Progress { more: true, .. } = core.propose(Op::Expire).await? {
        tokio::task::yield_now().await;
    }
    core.expire_audit().await?;
    // Uploads may have expired, and without writes nothing else wakes the job that releases their references.
    core.drain_wakeup.notify_one();
    core.log_chain_heads().await?;
    set_gauges(&core.totals().await?);
    set_backup_gauge(&core.reader.query(Effort::Small, |rows| backups(rows).map_err(Refusal::from)).await?);
    Ok(())
}

/// `hay filer backup` releases a backup that fails, so the age of the newest one also reveals failures.
fn set_backup_gauge(retained: &[RetainedBackup]) {
    let newest_ms = retained.iter().map(|backup| backup.row.taken_ms).max().unwrap_or(0);
    metrics::gauge!("hay_filer_backup_timestamp_seconds").set(Duration::from_millis(newest_ms));
}

fn set_gauges(totals: &ClusterTotals) {
    let counters = &totals.counters;
    metrics::gauge!("hay_filer_contents_owned").set(counters.contents_owned as f64);
    metrics::gauge!("hay_filer_references").set(counters.references as f64);
    metrics::gauge!("hay_filer_copies").set(counters.copies as f64);
    metrics::gauge!("hay_filer_delete_queue").set(counters.delete_queue as f64);
    metrics::gauge!("hay_filer_manifests_unpublished").set(counters.manifests_unpublished as f64);
    metrics::gauge!("hay_filer_manifests_draining").set(counters.manifests_draining as f64);
    metrics::gauge!("hay_filer_sessions").set(counters.sessions as f64);
    let collected = &totals.garbage.collected;
    metrics::gauge!("hay_filer_gc_pending_copies").set(collected.marked as f64);
    metrics::gauge!("hay_filer_gc_pending_bytes").set(collected.marked_bytes as f64);
}
