//! The background job that scrubs a volume.

use super::Turn;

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
        turn.has_met(pass.damaged());
        let step = step.map_err(|error| error.to_string())?;
        turn.rest(began, step.bytes, step.at, step.end).await;
        if step.is_over {
            return Ok(Some(pass.result()));
        }
        // A requested scrub never yields.
        if step.is_noted && !turn.is_wanted && turn.is_in_the_way() {
            return Ok(None);
        }
    }
}
