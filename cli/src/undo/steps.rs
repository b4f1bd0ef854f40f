//! Runs the server's stepwise operations, shows their progress and adds up their results.

use hay_api::EntryTotals;
use hay_command::{CommandError, Context, Progress};
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::UndoOperation;
use serde::Serialize;

#[derive(Default, Serialize)]
pub struct Outcome {
    #[serde(flatten)]
    pub totals: EntryTotals,
    pub skipped: u64,
}

/// Runs the operations in order. `if_interrupted` is the advice for a failure after some of the work was done.
pub async fn run_steps(
    label: &'static str,
    operations: impl IntoIterator<Item = UndoOperation<'_>>,
    if_interrupted: &str,
    context: &Context,
) -> Result<Outcome, CommandError> {
    let (progress, mut outcome) = (Progress::unknown_size(label), Outcome::default());
    for operation in operations {
        let steps = context.client.undo(operation, |step| {
            progress.advance(step.totals.bytes);
            outcome.totals += step.totals;
            outcome.skipped += step.skipped;
        });
        if let Err(error) = steps.await {
            progress.finish();
            if outcome.totals != EntryTotals::default() {
                context
                    .out
                    .note(format_args!("hay: stopped after {}; {if_interrupted}", describe(outcome.totals)));
            }
            return Err(error.into());
        }
    }
    progress.finish();
    Ok(outcome)
}

pub fn describe(totals: EntryTotals) -> String {
    format!("{}, {}", pluralize(totals.files, "file", "files"), format_bytes(totals.bytes))
}
