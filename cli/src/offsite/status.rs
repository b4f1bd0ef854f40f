//! `hay offsite status` for a running store.

use hay_api::OffsiteStatus;
use hay_command::{CommandError, Context, Exit};
use hay_common::date::rfc3339;
use hay_common::text::escape_controls;
use hay_common::units::format_duration;

use crate::support::display::print;

/// Fails unless the store has a current and complete recovery point.
pub(super) async fn status(context: Context) -> Result<Exit, CommandError> {
    let cluster = context.client.cluster_status().await?;
    let Some(status) = cluster.offsite else {
        return Err(CommandError::local(match cluster.filer {
            Some(_) => {
                "the store reports no off-site copy; offsite.url turns one on, --from inspects a bucket, and \
                 `hay job list` shows whether a restored store is still fetching"
            }
            None => "the filers do not answer; see `hay cluster status`, or inspect the bucket with --from",
        }));
    };
    print(context.out, &status, describe)?;
    Ok(if status.point_ms.is_some() && status.degraded_reasons().is_empty() {
        Exit::Ok
    } else {
        Exit::Failed
    })
}

fn describe(status: &OffsiteStatus) -> String {
    let point = match status.point_ms.zip(status.point_age_ms) {
        Some((point_ms, age_ms)) if status.stopped => {
            format!("{} ({} ago)", rfc3339(point_ms), format_duration(age_ms))
        }
        Some((point_ms, age_ms)) => format!(
            "{} ({} ago; the limit is {})",
            rfc3339(point_ms),
            format_duration(age_ms),
            format_duration(status.point_age_ms_max)
        ),
        None => "none".to_owned(),
    };
    let url = status.url.as_deref().unwrap_or("none; set offsite.url").to_owned();
    let problems = status.degraded_reasons().into_iter().map(|reason| ("problem", reason));
    let warnings = status.warnings().into_iter().map(|warning| ("warning", warning));
    let rows = [("bucket", url), ("newest point", point)].into_iter().chain(problems).chain(warnings);
    rows.map(|(label, text)| format!("{label:14}{}", escape_controls(&text))).collect::<Vec<_>>().join("\n")
}
