//! `hay offsite wait`, `heal`, `audit` and `end`, which direct a running store.

use std::time::Duration;

use hay_api::{OffsiteHealing, OffsiteStatus};
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::date::rfc3339;
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, pluralize};
use serde_json::json;

use super::flags::WaitArgs;
use crate::support::display::print;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// A request for a point is repeated at this interval, because a new leader knows nothing of it.
const REQUEST_INTERVAL: Duration = Duration::from_secs(60);

/// Returns the time of a complete point after `since_ms`, or what stands in its way.
fn reached(status: Option<OffsiteStatus>, since_ms: u64) -> Result<u64, String> {
    let status = status.ok_or("the filers do not report the off-site copy")?;
    if let Some(reason) = status.faults().into_iter().next() {
        return Err(reason);
    }
    let cause = || status.problem.clone().unwrap_or_else(|| "`hay job list` shows the progress".to_owned());
    status.point_ms.filter(|point_ms| *point_ms > since_ms).ok_or_else(cause)
}

pub(super) async fn wait(args: &WaitArgs, context: Context) -> Result<Exit, CommandError> {
    let Context { client, out, clock } = context;
    let started = clock.monotonic();
    let since_ms = client.request_offsite_point().await?.time_ms;
    let mut requested_at = started;
    loop {
        let cause = match client.cluster_status().await.map(|cluster| reached(cluster.offsite, since_ms)) {
            Ok(Ok(point_ms)) => {
                let time = rfc3339(point_ms);
                let text = format!("the recovery point of {time} holds all writes so far");
                return print(out, &json!({ "time": time, "point_ms": point_ms }), |_| text);
            }
            Ok(Err(cause)) => cause,
            Err(error) if error.is_transient() => error.to_string(),
            Err(error) => return Err(error.into()),
        };
        let now = clock.monotonic();
        if now - started >= args.timeout {
            let cause = escape_controls(&cause);
            return Err(CommandError::local(format!(
                "no complete recovery point after {:.0?}: {cause}",
                args.timeout
            )));
        }
        if now - requested_at >= REQUEST_INTERVAL && client.request_offsite_point().await.is_ok() {
            requested_at = now;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

pub(super) async fn audit(context: Context) -> Result<Exit, CommandError> {
    let requested = context.client.start_offsite_audit().await?;
    let text =
        "the store is reading its off-site copy; `hay job list` shows the progress under offsite-shipping";
    print(context.out, &requested, |_| text.to_owned())
}

pub(super) async fn end(context: Context) -> Result<Exit, CommandError> {
    let requested = context.client.end_offsite().await?;
    let text = "the store has no off-site copy now; the recovery points in the bucket stay restorable";
    print(context.out, &requested, |_| text.to_owned())
}

pub(super) async fn heal(context: Context) -> Result<Exit, CommandError> {
    let progress = Progress::unknown_size("healing");
    let healing = heal_to_the_end(&context, &progress).await;
    progress.finish();
    let healing = healing?;
    print(context.out, &healing, describe_healing)?;
    Ok(if healing.missing == 0 && healing.problem.is_none() { Exit::Ok } else { Exit::Failed })
}

async fn heal_to_the_end(context: &Context, progress: &Progress) -> Result<OffsiteHealing, CommandError> {
    let client = &context.client;
    // This brings the record of losses up to date, from which the store learns what to heal.
    client.losses(None).await?;
    let mut healing = client.start_offsite_healing().await?;
    while !healing.finished {
        tokio::time::sleep(POLL_INTERVAL).await;
        let bytes_before = healing.healed_bytes;
        healing = match client.offsite_healing().await {
            // The leader has changed.
            Err(error) if error.code() == Some(ErrorCode::NotFound) => client.start_offsite_healing().await?,
            other => other?,
        };
        progress.advance(healing.healed_bytes.saturating_sub(bytes_before));
    }
    Ok(healing)
}

fn describe_healing(healing: &OffsiteHealing) -> String {
    let contents = |count| pluralize(count, "content", "contents");
    let mut text = format!("healed {} ({})", contents(healing.healed), format_bytes(healing.healed_bytes));
    if healing.missing > 0 {
        let missing = contents(healing.missing);
        text +=
            &format!("\nthe off-site copy lacks {missing}; `hay lost --all` lists the files that stay lost");
    }
    if let Some(problem) = &healing.problem {
        text += &format!("\nhealing stopped early: {}; run this command again", escape_controls(problem));
    }
    text
}
