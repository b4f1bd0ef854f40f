//! Starts the filer's background jobs, and implements log time ticks, expiry, draining and the free-space
//! check. All jobs stop with the filer.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use hay_common::error::{ErrorCode, Failure};
use hay_common::limits::FREE_SPACE_CHECK;
use hay_namespace::apply::Refusal;
use hay_namespace::command::{Op, Reply};
use hay_namespace::limits::LOG_TIME_JUMP_MAX;
use hay_namespace::query::Sums;
use hay_namespace::rows::{Rows, read};
use hay_namespace::schema::keys;
use hay_namespace::schema::values::Counters;
use hay_namespace::tenants::query::is_any_deleted;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use super::core::Core;
use crate::limits::LOG_TIME_TICK;
use crate::store::Effort;

/// After a wakeup, the drainer waits this long to batch further commands.
const DRAIN_PAUSE: Duration = Duration::from_millis(50);
/// Delay before a job retries after a failure.
pub(super) const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// Spawns the background jobs.
pub(super) fn start(core: &Arc<Core>, stop: &watch::Receiver<bool>) -> Vec<JoinHandle<()>> {
    vec![
        tokio::spawn(until_stop(stop.clone(), tick(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), drain(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::carry::carry(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::folding::fold(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::feed::attend(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::audit::attend(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::charging::attend(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), super::telling::attend(core.clone()))),
        tokio::spawn(until_stop(stop.clone(), look_at_space(core.clone()))),
    ]
}

pub(super) async fn until_stop(mut stop: watch::Receiver<bool>, work: impl Future<Output = ()>) {
    tokio::select! {
        _ = stop.wait_for(|stop| *stop) => {}
        () = work => {}
    }
}

/// Returns true if the failure only means that another filer is the leader, which is normal.
pub(super) fn not_leading(failure: &Failure) -> bool {
    failure.code == ErrorCode::NotLeader
}

/// Advances the log time from this filer's clock while it is the leader.
async fn tick(core: Arc<Core>) {
    let mut leading = core.group.leading();
    let mut behind_before = false;
    loop {
        let pause = if leading.borrow_and_update().is_none() {
            core.ticked.store(false, Ordering::Release);
            // Reset the gauges. The next leader reports them, and stale values would otherwise stay forever.
            show(&Sums::default());
            Duration::MAX
        } else {
            match tick_once(&core, &mut behind_before).await {
                Ok(()) => LOG_TIME_TICK,
                Err(failure) => {
                    if !not_leading(&failure) {
                        tracing::warn!(%failure, "the log time did not move on");
                    }
                    RETRY_PAUSE
                }
            }
        };
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            // A new leader ticks immediately.
            changed = leading.changed() => if changed.is_err() { return },
        }
    }
}

async fn tick_once(core: &Core, behind_before: &mut bool) -> Result<(), Failure> {
    let Reply::Ticked { behind_ms, log_ms } = core.propose(Op::Tick).await? else {
        return Err(super::core::unexpected());
    };
    if behind_ms > 0 {
        core.collecting.lock().hurried_at = Some(core.clock.monotonic());
    }
    // Raise the version before reporting ready, because clients of a ready filer may rely on new features.
    if let Err(failure) = core.agree().await
        && !not_leading(&failure)
    {
        tracing::info!(%failure, "what is new in this program waits until all filers say that they know it");
    }
    core.ticked.store(true, Ordering::Release);
    metrics::gauge!("hay_filer_log_time_behind_ms").set(behind_ms as f64);
    if behind_ms > 0 {
        metrics::counter!("hay_filer_log_time_jumps_cut_total").increment(1);
        if !*behind_before {
            tracing::warn!(
                behind_ms,
                log_ms,
                step_ms = LOG_TIME_JUMP_MAX.as_millis() as u64,
                "the clock is far ahead of the log time (a long standstill, or a wrong clock): it is followed step by step"
            );
        }
    }
    *behind_before = behind_ms > 0;
    while let Reply::Swept { more: true, .. } = core.propose(Op::Expire).await? {
        tokio::task::yield_now().await;
    }
    core.forget_changes().await?;
    core.forget_audit().await?;
    // Uploads may have expired, and without writes nothing else wakes the drainer.
    core.to_drain.notify_one();
    core.tell_heads().await?;
    report(core).await
}

async fn report(core: &Core) -> Result<(), Failure> {
    show(&core.sums().await?);
    Ok(())
}

fn show(sums: &Sums) {
    let counters = &sums.counters;
    metrics::gauge!("hay_filer_contents_owned").set(counters.contents_owned as f64);
    metrics::gauge!("hay_filer_references").set(counters.references as f64);
    metrics::gauge!("hay_filer_copies").set(counters.copies as f64);
    metrics::gauge!("hay_filer_delete_queue").set(counters.delete_queue as f64);
    metrics::gauge!("hay_filer_manifests_unpublished").set(counters.manifests_unpublished as f64);
    metrics::gauge!("hay_filer_manifests_draining").set(counters.manifests_draining as f64);
    metrics::gauge!("hay_filer_sessions").set(counters.sessions as f64);
    let collected = &sums.garbage.collected;
    metrics::gauge!("hay_filer_copies_condemned").set(collected.condemned as f64);
    metrics::gauge!("hay_filer_condemned_bytes").set(collected.condemned_bytes as f64);
}

/// Runs the drainer, which releases the references of removed files, while this filer is the leader.
async fn drain(core: Arc<Core>) {
    let mut leading = core.group.leading();
    while leading.wait_for(Option::is_some).await.is_ok() {
        if let Err(failure) = clear_all(&core).await {
            if !not_leading(&failure) {
                tracing::warn!(%failure, "references of removed files were not dropped; they will be later");
            }
            tokio::time::sleep(RETRY_PAUSE).await;
            continue;
        }
        tokio::select! {
            () = core.to_drain.notified() => tokio::time::sleep(DRAIN_PAUSE).await,
            () = core.group.others_at_work() => {}
            // A new leader continues its predecessor's work.
            _ = leading.changed() => {}
        }
    }
}

/// Releases the references of removed files and removes the data of deleted tenants.
pub(super) async fn clear_all(core: &Core) -> Result<(), Failure> {
    loop {
        drain_all(core).await?;
        let look = |rows: &dyn Rows| is_any_deleted(rows).map_err(Refusal::from);
        if !core.reader.query(Effort::Small, look).await? {
            return Ok(());
        }
        let began = core.clock.monotonic();
        let Reply::Swept { done, .. } = core.propose(Op::ClearTenants).await? else {
            return Err(super::core::unexpected());
        };
        if done == 0 {
            // A deleted tenant remains, but there is nothing left to drain or remove.
            tracing::error!("what a deleted tenant had can't be removed to its end");
            return Ok(());
        }
        // Pause for as long as the command took, to leave the log to client commands.
        tokio::time::sleep(core.clock.monotonic().saturating_sub(began)).await;
    }
}

pub(super) async fn drain_all(core: &Core) -> Result<(), Failure> {
    loop {
        // Check with a read first, because a command costs a sync.
        let look = |rows: &dyn Rows| read::<Counters>(rows, &keys::counters()).map_err(Refusal::from);
        let counted = core.reader.query(Effort::Small, look).await?.unwrap_or_default().manifests_draining;
        if counted == 0 {
            return Ok(());
        }
        let Reply::Swept { done, more } = core.propose(Op::Drain).await? else {
            return Err(super::core::unexpected());
        };
        if done == 0 && !more {
            // Continuing would propose useless commands forever.
            tracing::error!(counted, "manifests are counted as draining, but none waits to be drained");
            return Ok(());
        }
        metrics::counter!("hay_filer_references_drained_total").increment(done);
    }
}

async fn look_at_space(core: Arc<Core>) {
    loop {
        tokio::time::sleep(FREE_SPACE_CHECK).await;
        let core = core.clone();
        if let Err(error) = tokio::task::spawn_blocking(move || core.reserve.look()).await {
            tracing::error!(%error, "looking at the free space failed");
        }
    }
}
