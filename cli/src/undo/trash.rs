//! `hay trash …`.

use std::time::Duration;

use clap::Subcommand;
use hay_api::{EntryTotals, OnExisting, TrashItem};
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{format_bytes, format_duration, parse_seconds, parse_timestamp, pluralize};
use hay_http_client::UndoOperation;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::grants::GrantMode;
use super::restore::{RestoreFlags, restore};
use super::steps::{describe, run_steps};
use crate::admin::tenants::parse_trash_period;
use crate::flags::{TimeBound, parse_time_bound};
use crate::support::display::{describe_actor, optional, print, table_of, text};
use crate::support::lookup::{exists, is_within, not_found};
use crate::support::paging::all_pages;
use crate::support::prompt::{Confirmation, confirm};

/// `hay trash …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TrashCommand {
    /// Show or set how long deleted and overwritten files are kept
    #[command(after_help = "\
Examples:
  hay trash period
  hay trash period 30d
  hay trash period off --path /tenant:acme

The trash is off until a period is set. Its files count against the quota. Items that are already in the
trash keep their expiry. A shared namespace keeps deleted files for at least a day, even with the trash off.")]
    Period {
        /// A duration such as 30d, or `off`
        #[arg(value_parser = parse_trash_period)]
        period: Option<u64>,
        /// Another tree: /tenant:NAME or /shared/NAME
        #[arg(long, default_value = "/")]
        path: String,
    },
    /// List deleted and overwritten files, newest first
    #[command(after_help = "\
Examples:
  hay trash list
  hay trash list /tenant:acme/reports
  hay ls /tenant:/@trash=7/reports        look into item 7")]
    List {
        /// List only what was at or below this path, and the deleted directories above it
        #[arg(default_value = "/")]
        path: String,
    },
    /// Restore a file or directory from the trash
    #[command(after_help = "\
Examples:
  hay trash restore /photos                       undo `hay rm -r /photos`
  hay trash restore /team --grants                also give its grantees their access back
  hay trash restore /photos/cat.jpg --to /cat.jpg
  hay trash restore /notes.txt --id 7 --replace   undo an overwrite
  hay trash restore /photos --since 1h            undo many single deletes, as S3 tools make them

Restored files leave the trash. With both --since and --replace, overwritten files are restored too, and
each file gets the oldest of its states that entered the trash in that time. That needs --until-id, so that a
repeated command does not bring back the files that it replaced.")]
    Restore {
        /// Original path
        #[arg(default_value = "/")]
        path: String,
        /// Restore from this item instead of the newest one that has PATH
        #[arg(long, conflicts_with = "since")]
        id: Option<u64>,
        /// Restore everything that was deleted at or below PATH since this time, e.g. 2h, yesterday or 2026-01-31
        #[arg(long, value_name = "TIME", value_parser = parse_since)]
        since: Option<TimeBound>,
        /// With --since, leave out the items that are newer than this one
        #[arg(long, value_name = "ID", requires = "since")]
        until_id: Option<u64>,
        /// Also restore the grants that ended with the delete, on paths that do not exist now
        #[arg(long)]
        grants: bool,
        #[command(flatten)]
        flags: RestoreFlags,
    },
    /// Permanently remove items from the trash, which frees their quota
    #[command(after_help = "\
Examples:
  hay trash empty --dry-run
  hay trash empty /photos --yes
  hay trash empty --id 7")]
    Empty {
        /// Remove only the items at or below this path
        #[arg(default_value = "/")]
        path: String,
        /// Remove only this item
        #[arg(long)]
        id: Option<u64>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

fn parse_since(text: &str) -> Result<TimeBound, &'static str> {
    parse_seconds(text)
        .map(|seconds| TimeBound::Age(Duration::from_secs(seconds)))
        .or_else(|_| parse_time_bound(text))
}

/// Runs a subcommand of `hay trash`.
pub async fn run(command: TrashCommand, context: Context) -> Result<Exit, CommandError> {
    use TrashCommand::{Empty, List, Period, Restore};
    let (Period { path, .. } | List { path } | Restore { path, .. } | Empty { path, .. }) = &command;
    let (path, context) = (&RemotePath::parse_argument(path)?, &context);
    match command {
        Period { period, .. } => set_period(path, period, context).await,
        List { .. } => list(path, context).await,
        Restore { id, since, until_id, grants, mut flags, .. } => {
            flags.grant_mode = if grants { GrantMode::Restore } else { GrantMode::Name };
            match since {
                Some(since) => restore_since(path, since, until_id, &flags, context).await,
                None => restore_newest(path, id, &flags, context).await,
            }
        }
        Empty { id, confirmation, .. } => empty(path, id, confirmation, context).await,
    }
}

async fn set_period(
    path: &RemotePath,
    period_s: Option<u64>,
    context: &Context,
) -> Result<Exit, CommandError> {
    if let Some(period_s) = period_s {
        context.client.set_trash(path, period_s).await?;
    } else if !path.is_root() && !exists(path, context).await? {
        // A misspelt namespace would show the period of the caller's own tree.
        return Err(not_found(format!(
            "{} does not exist; use /tenant:NAME or /shared/NAME",
            path.display()
        )));
    }
    let period_s = context.client.trash(path, "").await?.period_s;
    print(context.out, &json!({ "period_s": period_s }), |_| describe_period(period_s))
}

fn describe_period(period_s: u64) -> String {
    match period_s.saturating_mul(1000) {
        0 => "the trash is off; turn it on with `hay trash period 30d`".to_owned(),
        ms => format!("deleted and overwritten files are kept for {}", format_duration(ms)),
    }
}

/// Returns the items at, below or above `path`, newest first, or only the one with this id.
async fn items(
    path: &RemotePath,
    id: Option<u64>,
    context: &Context,
) -> Result<Vec<TrashItem>, CommandError> {
    let pages =
        all_pages(async |after| context.client.trash(path, after).await.map(|page| (page.items, page.next)));
    let mut items = pages.await?;
    items.retain(|item| id.is_none_or(|id| id == item.id));
    if let Some(id) = id.filter(|_| items.is_empty()) {
        return Err(not_found(format!(
            "the trash has no item {id} at {}; see `hay trash list`",
            path.display()
        )));
    }
    Ok(items)
}

fn summary(items: &[TrashItem]) -> String {
    let mut totals = EntryTotals::default();
    items.iter().for_each(|item| totals += item.totals);
    format!("{} ({})", pluralize(items.len() as u64, "item", "items"), describe(totals))
}

fn row(item: &TrashItem) -> [String; 7] {
    [
        text(item.id),
        text(if item.overwritten { "overwritten" } else { "deleted" }),
        text(&item.trashed),
        text(&item.expires),
        text(item.totals.files),
        format_bytes(item.totals.bytes),
        text(format_args!("/{}", item.path)),
    ]
}

fn table(items: &[TrashItem]) -> String {
    table_of(["ID", "REASON", "TIME", "EXPIRES", "FILES", "SIZE", "PATH"], items, row)
}

async fn list(path: &RemotePath, context: &Context) -> Result<Exit, CommandError> {
    let items =
        all_pages(async |after| context.client.trash(path, after).await.map(|page| (page.items, page.next)))
            .await?;
    let period_s = context.client.trash(path, "").await?.period_s;
    print(context.out, &json!({ "items": items, "period_s": period_s }), |_| {
        let table =
            table_of(["ID", "REASON", "TIME", "EXPIRES", "FILES", "SIZE", "BY", "PATH"], &items, |item| {
                let [id, reason, time, expires, files, size, path] = row(item);
                [
                    id,
                    reason,
                    time,
                    expires,
                    files,
                    size,
                    optional(item.actor.as_ref().map(describe_actor)),
                    path,
                ]
            });
        format!("{table}\n{}; {}", summary(&items), describe_period(period_s))
    })
}

/// The address of what `item` holds at or below `path`, if anything.
async fn part_of(
    item: &TrashItem,
    path: &RemotePath,
    context: &Context,
) -> Result<Option<RemotePath>, CommandError> {
    if is_within(&item.path, path) {
        return Ok(Some(RemotePath::parse(&item.address)?));
    }
    let address = path.in_source(&format!("trash={}", item.id))?;
    Ok(exists(&address, context).await?.then_some(address))
}

async fn restore_newest(
    path: &RemotePath,
    id: Option<u64>,
    flags: &RestoreFlags,
    context: &Context,
) -> Result<Exit, CommandError> {
    let directory = path.as_directory();
    let is_below =
        |item: &TrashItem| item.path.strip_prefix(directory.as_str()).is_some_and(|rest| !rest.is_empty());
    let (below, candidates): (Vec<_>, Vec<_>) =
        items(path, id, context).await?.into_iter().partition(|item| id.is_none() && is_below(item));
    if below.iter().any(|item| !item.overwritten) {
        let path = path.display();
        context.out.note(format_args!("entries below {path} were deleted separately; --since restores them"));
    }
    for item in &candidates {
        if let Some(address) = part_of(item, path, context).await? {
            let original = RemotePath::parse(address.original())?;
            return restore(&original, &[address], OnExisting::Refuse, flags, context).await;
        }
    }
    Err(not_found(format!("{} is not in the trash; see `hay trash list`", path.display())))
}

async fn restore_since(
    path: &RemotePath,
    since: TimeBound,
    until_id: Option<u64>,
    flags: &RestoreFlags,
    context: &Context,
) -> Result<Exit, CommandError> {
    let since_ms = since.unix_ms(context.clock.wall_ms());
    let mut items = items(path, None, context).await?;
    items.retain(|item| {
        parse_timestamp(&item.trashed.0).is_ok_and(|ms| ms >= since_ms)
            && until_id.is_none_or(|id| item.id <= id)
            && (flags.replace || !item.overwritten)
    });
    if let Some(TrashItem { id, .. }) = items.first().filter(|_| flags.replace && until_id.is_none()) {
        return Err(CommandError::usage(format!(
            "--since with --replace needs the last item to restore, or a repeated command would undo the \
             restore; add --until-id {id} for the newest one"
        )));
    }
    // With --replace, the oldest state comes last and wins. The later ones are restored too, because a repeated
    // command must find none of them.
    let mut addresses = Vec::new();
    for item in &items {
        addresses.extend(part_of(item, path, context).await?);
    }
    if addresses.is_empty() {
        let path = path.display();
        return Err(not_found(format!(
            "the trash has nothing at {path} from that time; see `hay trash list`"
        )));
    }
    restore(path, &addresses, OnExisting::Keep, flags, context).await
}

async fn empty(
    path: &RemotePath,
    id: Option<u64>,
    Confirmation { dry_run, yes }: Confirmation,
    context: &Context,
) -> Result<Exit, CommandError> {
    let (items, above): (Vec<_>, Vec<_>) =
        items(path, id, context).await?.into_iter().partition(|item| is_within(&item.path, path));
    for TrashItem { id, path, .. } in &above {
        context
            .out
            .note(format_args!("item {id} (/{}) stays: it can only be removed as a whole", text(path)));
    }
    if dry_run {
        return print(context.out, &json!({ "dry_run": true, "would_remove": items }), |_| {
            format!("{}\nwould remove {}", table(&items), summary(&items))
        });
    }
    let question = format!("Permanently remove {} from the trash?", summary(&items));
    let no_terminal = "emptying the trash is permanent, and there is no terminal to confirm on; add --yes";
    confirm(yes, &question, no_terminal, "nothing was removed")?;
    // The server empties directories. The items of a single file are removed by id, and so are
    // confirmed items, because others may have arrived during the question.
    let is_by_id = id.is_some() || !yes;
    let singles =
        items.iter().filter(|item| is_by_id || (!path.is_directory() && item.path == path.as_str()));
    let operations = singles.map(|item| UndoOperation::RemoveTrashItem(path, item.id));
    let operations = operations.chain((!is_by_id).then_some(UndoOperation::EmptyTrash(path)));
    let removed = run_steps("removing", operations, "run the command again", context).await?.totals;
    print(context.out, &json!({ "dry_run": false, "removed": removed }), |_| {
        format!("removed from the trash: {}", describe(removed))
    })
}
