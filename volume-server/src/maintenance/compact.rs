//! The maintenance task that compacts a sealed volume, fetching corrupt needles from its other replicas.

use std::collections::BTreeSet;

use super::context::TaskContext;
use super::task::TaskFailure;
use crate::limits::COMPACT_DAMAGED_MAX;
use crate::peers::copy;
use crate::peers::copy::Page;
use crate::store::{CompactError, CompactionStep, MissingNeedles, Name, Next, Store, StoreError};
use crate::tiers::Depth;

/// Returns a description of the result.
pub(super) async fn run(task: &TaskContext<'_>) -> Result<String, TaskFailure> {
    let outcome = compact(task).await;
    metrics::counter!("hay_volume_compactions_total").increment(1);
    if outcome.is_err() {
        metrics::counter!("hay_volume_compactions_failed_total").increment(1);
    }
    outcome
}

async fn compact(task: &TaskContext<'_>) -> Result<String, TaskFailure> {
    let id = task.volume;
    if !task.is_requested && task.replication().others(id).is_empty() {
        // The compaction would fail, and each retry would copy the whole volume on a disk that is already
        // failing.
        let damaged = task.blocking(move |store| store.damaged_needles(id)).await?;
        if damaged > 0 {
            return Err(format!(
                "{damaged} needles are corrupt and the volume has no other replica; the old file is kept"
            )
            .into());
        }
    }
    task.blocking(move |store| store.begin_compaction(id)).await?.map_err(task_failure)?;
    let mut repair_attempted = false;
    loop {
        let started_at = task.now();
        let step = task.blocking(|store| store.compact()).await?;
        let CompactionStep { moved_bytes, done_bytes, total_bytes, next } = step.map_err(|error| {
            // A step's size says nothing about which other volumes would fit.
            let failure = task_failure(error);
            TaskFailure { needed_bytes: failure.needed_bytes.map(|_| u64::MAX), ..failure }
        })?;
        match next {
            Next::Step => {}
            Next::Done(freed_bytes) => {
                let replication = task.replication().clone();
                if let Err(error) = task.blocking(move |_| replication.remove_dropped(id)).await? {
                    let reason = error.full_message();
                    tracing::warn!(volume = %id, reason, "cannot delete dropped volume");
                }
                // The next compaction may need the space that this one has freed.
                task.blocking(Store::refresh_space).await?;
                check_bucket(task).await?;
                return Ok(format!("freed {freed_bytes} bytes"));
            }
            Next::Repair(missing) if !repair_attempted => {
                repair_attempted = true;
                task.report_damaged(missing.damaged.len().max(usize::from(missing.has_gaps)));
                repair(task, missing, (done_bytes, total_bytes)).await?;
                continue;
            }
            Next::Repair(missing) => {
                task.blocking(|store| store.abort_compaction()).await?;
                return Err(unrepaired_message(&missing).into());
            }
        }
        task.throttle(started_at, moved_bytes, done_bytes, total_bytes).await;
    }
}

/// On a cold-tier server, a compaction rewrites only the pointers to the data. The gateway has the masters move a
/// volume that is known to have garbage in the bucket, so a request that arrives here must find none.
async fn check_bucket(task: &TaskContext<'_>) -> Result<(), String> {
    let (id, cold) = (task.volume, task.replication().tiers.cold.as_ref());
    let Some(cold) = cold.filter(|cold| task.is_requested && cold.is_member(id)) else { return Ok(()) };
    cold.audit(id, Depth::Listing).await.map_err(|error| error.to_string())?;
    match cold.usage(id).map_or(0, |usage| usage.stored_bytes.saturating_sub(usage.live_bytes)) {
        0 => Ok(()),
        bytes => Err(format!(
            "{bytes} bytes of deleted contents remain in the bucket; run the command again, or `hay volume move \
             {id} --to hot`"
        )),
    }
}

fn task_failure(error: CompactError) -> TaskFailure {
    let needed_bytes = match &error {
        CompactError::Store(StoreError::InsufficientSpace { needed, .. }) => Some(*needed),
        _ => None,
    };
    TaskFailure { reason: error.full_message(), needed_bytes }
}

/// The error message for needles that no other replica could supply.
fn unrepaired_message(missing: &MissingNeedles) -> String {
    let first = missing.damaged.first().map(|(key, cookie, _)| format!("{key}/{:08x}", cookie.0));
    let (count, first) = (missing.damaged.len(), first.unwrap_or_else(|| "unknown".to_owned()));
    let gaps = if missing.has_gaps { " and unreadable ranges" } else { "" };
    format!(
        "no other replica could supply {count} corrupt needles{gaps} (first: {first}); the old file is kept"
    )
}

/// Fetches as many missing needles as possible. The compaction's next comparison finds any that remain.
/// `progress` holds the processed and total bytes to report.
async fn repair(task: &TaskContext<'_>, missing: MissingNeedles, progress: (u64, u64)) -> Result<(), String> {
    let id = task.volume;
    let mut names: BTreeSet<Name> = missing.damaged.into_iter().collect();
    if missing.has_gaps {
        names.extend(needles_in_gaps(task, progress).await?);
    }
    for name in names {
        let started_at = task.now();
        let Some(needle) = task.replication().fetch_from_replicas(id, name).await else { continue };
        let repaired = task.blocking(move |store| store.repair_compaction(vec![needle])).await?;
        repaired.map_err(|error| error.full_message())?;
        task.throttle(started_at, u64::from(name.2), progress.0, progress.1).await;
    }
    Ok(())
}

/// Finds the needles that may have been in unreadable ranges: those that other replicas list and this one
/// does not know.
async fn needles_in_gaps(task: &TaskContext<'_>, progress: (u64, u64)) -> Result<Vec<Name>, String> {
    let id = task.volume;
    let mut found = Vec::new();
    for server in task.replication().others(id) {
        let mut from = None;
        loop {
            let started_at = task.now();
            let Ok(Page { names, next, .. }) = copy::list(&server, id, from, false).await else { break };
            // A lower bound on the bytes that the replica scanned for this page.
            let scanned_bytes = names.iter().map(|name| u64::from(name.2)).sum();
            found.extend(task.blocking(move |store| store.lost_in_compaction(names)).await?);
            if found.len() > COMPACT_DAMAGED_MAX {
                task.blocking(|store| store.abort_compaction()).await?;
                return Err(CompactError::TooMuchDamage(id).full_message());
            }
            let Some(cursor) = next else { break };
            from = Some(cursor);
            task.throttle(started_at, scanned_bytes, progress.0, progress.1).await;
        }
    }
    Ok(found)
}
