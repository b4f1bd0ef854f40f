//! `hay history`.

use clap::Args;
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{format_bytes, format_duration};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use crate::flags::{TimeBound, parse_time_bound};
use crate::support::display::{describe_actor, optional, print, table_of, text};
use crate::support::lookup::with_directory_slash;

/// `hay history`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay history /docs/plan.txt
  hay history /docs --since yesterday

The newest change comes first. The history follows renames, and includes the
renames and deletions of the directories above PATH. It reaches back as far as
the change feed. To record reads too, see `hay audit enable`.")]
pub struct HistoryArgs {
    /// File or directory, which need not exist any more
    pub path: String,
    /// Start of the time range, e.g. 1d, yesterday or 2026-01-31
    #[arg(long, value_name = "TIME", value_parser = parse_time_bound)]
    pub since: Option<TimeBound>,
    /// Stop after this many changes
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub limit: u32,
}

/// Prints who created, changed, moved or deleted a path.
pub async fn history(args: HistoryArgs, context: Context) -> Result<Exit, CommandError> {
    let path = with_directory_slash(&context, &RemotePath::parse_argument(&args.path)?).await;
    let since_ms = args.since.map_or(0, |since| since.unix_ms(context.clock.wall_ms()));
    let limit = args.limit as usize;
    let mut found = context.client.history(&path, since_ms, "").await?;
    while found.changes.len() <= limit
        && let Some(after) = &found.next
    {
        let page = context.client.history(&path, since_ms, after).await?;
        if page.changes.is_empty() && page.next.is_some() {
            context.out.note("searching older changes; --since shortens the search");
        }
        found.changes.extend(page.changes);
        found.next = page.next;
    }
    let more = found.changes.len() > limit;
    found.changes.truncate(limit);
    print(
        context.out,
        &json!({ "changes": found.changes, "more": more, "retention_s": found.retention_s }),
        |_| {
            let table = table_of(["TIME", "CHANGE", "BY", "SIZE", "PATH"], &found.changes, cells);
            let retention = format_duration(found.retention_s.saturating_mul(1_000));
            match more {
                true => format!("{table}\nthere are older changes; raise --limit"),
                false if found.changes.is_empty() => {
                    format!("no changes found; they are kept for {retention}")
                }
                false => format!("{table}\nchanges are kept for {retention}"),
            }
        },
    )
}

fn cells(change: &api::HistoryChange) -> [String; 5] {
    let from = change.from.as_ref().map(|from| format!("/{from} → ")).unwrap_or_default();
    [
        text(&change.time),
        text(&change.change),
        optional(change.actor.as_ref().map(describe_actor)),
        optional(change.size.map(format_bytes)),
        text(format_args!("{from}/{}", change.path)),
    ]
}
