//! What the three `restore` commands have in common.

use clap::Args;
use hay_api::{OnExisting, RestoreRequest};
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::model::EntryKind;
use hay_common::units::pluralize;
use hay_http_client::UndoOperation;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::grants::{FormerGrants, GrantMode};
use super::steps::{describe, run_steps};
use crate::support::display::{print, text};
use crate::support::lookup::{exists, not_found};

#[derive(Debug, Clone, Args)]
pub struct RestoreFlags {
    /// Restore to this path instead of the original one; after a final slash, a file keeps its name
    #[arg(long, value_name = "PATH")]
    pub to: Option<String>,
    /// If the target exists, restore only the files that are missing
    #[arg(long, conflicts_with = "replace")]
    pub skip_existing: bool,
    /// If the target exists, overwrite the files that have the same path
    #[arg(long)]
    pub replace: bool,
    /// Only show what would be restored
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    #[arg(skip = GrantMode::Ignore)]
    pub(super) grant_mode: GrantMode,
}

/// Restores `path` from `addresses`, whose original paths are at or below it. `default` applies if no flag
/// says what to do with an existing target.
pub async fn restore(
    path: &RemotePath,
    addresses: &[RemotePath],
    default: OnExisting,
    flags: &RestoreFlags,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut target = flags.to.as_deref().map_or_else(|| Ok(path.clone()), RemotePath::parse_argument)?;
    if let [address] = addresses
        && target.is_directory()
        && address.original() == path.as_str()
        && context.client.stat(address).await.is_ok_and(|stat| stat.kind == EntryKind::File)
    {
        target = target.join(path.name()?)?;
    }
    let existing = match (flags.replace, flags.skip_existing) {
        (true, _) => OnExisting::Replace,
        (_, true) => OnExisting::Keep,
        _ => default,
    };
    let mut requests = Vec::new();
    for address in addresses {
        let below = address.original().strip_prefix(path.as_directory().as_str());
        let to = below.map_or_else(|| Ok(target.clone()), |below| target.join(below))?;
        requests.push(RestoreRequest { from: address.absolute(), to: Some(to.absolute()), existing });
    }
    let mut grants = FormerGrants::plan(&requests, flags.grant_mode, context).await?;
    if flags.dry_run {
        return dry_run(&requests, &grants, context).await;
    }
    grants.announce(flags.grant_mode, context);
    if let Some(request) = requests.first_mut() {
        // Another writer may create the target meanwhile, and its files must not get the grants.
        let to = request.to.as_deref().unwrap_or_default();
        if grants.reaches(to) && !exists(&RemotePath::parse(to)?, context).await? {
            request.existing = OnExisting::Refuse;
        }
    }
    let advice =
        if flags.replace { "check the rest with --dry-run" } else { "run it again with --skip-existing" };
    let outcome = match run_steps("restoring", requests.iter().map(UndoOperation::Restore), advice, context)
        .await
    {
        Err(error) if error.code == ErrorCode::AlreadyExists.as_str() => return Err(target_exists(&target)),
        outcome => outcome?,
    };
    grants.restore(context).await?;
    let mut lines = vec![format!("restored {} ({})", target.display(), describe(outcome.totals))];
    lines.extend(grants.lines("restored"));
    let result = json!({ "dry_run": false, "to": target.absolute(), "restored": outcome, "grants": grants });
    print(context.out, &result, |_| lines.join("\n"))?;
    if outcome.skipped > 0 {
        let count = pluralize(outcome.skipped, "entry", "entries");
        let lost = if flags.replace { ", or whose data is lost; see `hay lost --all`" } else { "" };
        context
            .out
            .note(format_args!("skipped {count} whose path is taken, or denied by a bucket's policy{lost}"));
    }
    let lacks_grants = flags.grant_mode == GrantMode::Restore && !grants.are_all_restored();
    Ok(if outcome.skipped > 0 && !flags.skip_existing || lacks_grants { Exit::Partial } else { Exit::Ok })
}

async fn dry_run(
    requests: &[RestoreRequest],
    grants: &FormerGrants,
    context: &Context,
) -> Result<Exit, CommandError> {
    let mut lines = Vec::new();
    for RestoreRequest { from, to, existing } in requests {
        if !exists(&RemotePath::parse(from)?, context).await? {
            return Err(not_found(format!("{} does not exist; check the path with `hay ls`", text(from))));
        }
        let to = RemotePath::parse(to.as_deref().unwrap_or_default())?;
        let effect = match exists(&to, context).await?.then_some(existing) {
            None => "",
            Some(OnExisting::Refuse) => return Err(target_exists(&to)),
            Some(OnExisting::Keep) => ", keeping existing files",
            Some(OnExisting::Replace) => ", overwriting existing files",
        };
        lines.push(format!("would restore {} to {}{effect}", text(from), to.display()));
    }
    lines.extend(grants.lines("would restore"));
    print(context.out, &json!({ "dry_run": true, "would_restore": requests, "grants": grants }), |_| {
        lines.join("\n")
    })
}

fn target_exists(target: &RemotePath) -> CommandError {
    let message = format!("{} already exists; use --to, --skip-existing or --replace", target.display());
    CommandError { code: ErrorCode::AlreadyExists.as_str().into(), ..CommandError::local(message) }
}
