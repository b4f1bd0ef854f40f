//! The maintenance task that scrubs a volume.
//!
//! A *scrub* reads a whole volume and verifies its checksums.

use hay_common::error::ErrorCode;

use super::context::TaskContext;
use crate::erasure::{Coded, StripeScan};
use crate::tiers::{Cold, Verification};

/// Returns a description of the result, or `None` if the scrub yielded to a more urgent task and will resume
/// later.
pub(super) async fn run(task: &TaskContext<'_>) -> Result<Option<String>, String> {
    let (id, is_requested) = (task.volume, task.is_requested);
    // A requested scrub covers the whole volume.
    let opened = task.blocking(move |store| store.scrub(id, is_requested)).await?;
    let mut pass = opened.map_err(|error| error.to_string())?;
    loop {
        let started_at = task.now();
        let (returned, step) = task
            .blocking(move |_| {
                let step = pass.step();
                (pass, step)
            })
            .await?;
        pass = returned;
        task.report_damaged(pass.findings());
        let step = step.map_err(|error| error.to_string())?;
        task.throttle(started_at, step.bytes, step.at, step.end).await;
        if step.is_finished {
            if let Some(coded) =
                task.replication().tiers.coded.as_ref().filter(|_| is_requested && pass.findings() == 0)
            {
                return verify_shards(task, coded).await.map(Some);
            }
            return match &task.replication().tiers.cold {
                // Reading everything from the bucket can cost more than storing it, so it happens only on
                // request.
                Some(cold) if is_requested && pass.findings() == 0 => {
                    verify_objects(task, cold).await.map(Some)
                }
                _ => Ok(Some(pass.result())),
            };
        }
        // A requested scrub never yields.
        if step.is_saved && !task.is_requested && task.should_yield() {
            return Ok(None);
        }
    }
}

/// Reads the data of all stubs from the bucket.
async fn verify_objects(task: &TaskContext<'_>, cold: &Cold) -> Result<String, String> {
    let total = cold.usage(task.volume).map_or(0, |usage| usage.live_bytes);
    let mut progress = Verification::default();
    while !progress.is_finished {
        let started_at = task.now();
        let bytes = cold.verify_more(task.volume, &mut progress).await.map_err(|error| error.to_string())?;
        task.report_damaged(progress.damaged);
        task.throttle(started_at, bytes, progress.bytes, total.max(progress.bytes)).await;
    }
    match progress.problem {
        // The data is out of reach, so nothing is known about it.
        Some(problem) if progress.damaged == 0 => Err(problem.to_string()),
        Some(problem) => Ok(format!("{} needles cannot be read: {problem}", progress.damaged)),
        None => Ok("all needles are intact in the bucket".to_owned()),
    }
}

/// Reads all shards, and checks their parity.
async fn verify_shards(task: &TaskContext<'_>, coded: &Coded) -> Result<String, String> {
    let layout = coded.layout(task.volume).map_err(|failure| failure.message)?;
    let mut scan = StripeScan::start(&coded.client, &layout).await.map_err(|failure| failure.message)?;
    loop {
        let (started_at, before) = (task.now(), scan.rest.start);
        match scan.verify_row().await {
            Ok(Some(_)) => {
                task.throttle(started_at, scan.rest.start - before, scan.rest.start, scan.rest.end).await
            }
            Ok(None) => return Ok("all shards are intact".to_owned()),
            Err(failure) if failure.code == ErrorCode::Corrupt => {
                task.report_damaged(1);
                return Ok(failure.message);
            }
            Err(failure) => return Err(failure.message),
        }
    }
}
