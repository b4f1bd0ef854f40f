//! The background job that scrubs a volume.

use super::Turn;
use crate::tiers::{Cold, Verification};

/// Returns a description of the result, or `None` if the scrub yielded to a more urgent job and will resume
/// later.
pub(super) async fn run(turn: &Turn<'_>) -> Result<Option<String>, String> {
    let (id, is_wanted) = (turn.volume, turn.is_wanted);
    // A requested scrub covers the whole volume.
    let begun = turn.blocking(move |store| store.scrub(id, is_wanted)).await?;
    let mut pass = begun.map_err(|error| error.to_string())?;
    loop {
        let began = turn.now();
        let (back, step) = turn
            .blocking(move |_| {
                let step = pass.step();
                (pass, step)
            })
            .await?;
        pass = back;
        turn.has_met(pass.findings());
        let step = step.map_err(|error| error.to_string())?;
        turn.rest(began, step.bytes, step.at, step.end).await;
        if step.is_over {
            return match &turn.replication().tiers.cold {
                // Reading everything from the bucket can cost more than storing it, so it happens only on request.
                Some(cold) if is_wanted && pass.findings() == 0 => verify_objects(turn, cold).await.map(Some),
                _ => Ok(Some(pass.result())),
            };
        }
        // A requested scrub never yields.
        if step.is_noted && !turn.is_wanted && turn.is_in_the_way() {
            return Ok(None);
        }
    }
}

/// Reads the data of all stubs from the bucket.
async fn verify_objects(turn: &Turn<'_>, cold: &Cold) -> Result<String, String> {
    let total = cold.usage(turn.volume).map_or(0, |usage| usage.live_bytes);
    let mut progress = Verification::default();
    while !progress.is_over {
        let began = turn.now();
        let bytes = cold.verify_more(turn.volume, &mut progress).await.map_err(|error| error.to_string())?;
        turn.has_met(progress.damaged);
        turn.rest(began, bytes, progress.bytes, total.max(progress.bytes)).await;
    }
    Ok(match progress.problem {
        Some(problem) => format!("{} needles cannot be read: {problem}", progress.damaged),
        None => "all needles are intact in the bucket".to_owned(),
    })
}
