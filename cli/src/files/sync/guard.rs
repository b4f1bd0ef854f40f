//! Stops a sync that would delete too much or take its target back in time, or asks first.

use hay_command::CommandError;
use hay_common::text::escape_controls;
use hay_common::units::pluralize;
use hay_transfer::plan::guard::{self, Refusal, Suspicion};
use hay_transfer::plan::sync::Plan;
use hay_transfer::store::history::Review;

use crate::flags::SyncArgs;
use crate::support::prompt::confirm;

pub const TOO_MANY_DELETIONS: &str = "too_many_deletions";

/// Enforces `--max-delete`. Without it, needs consent if the source looks incomplete.
pub fn check(args: &SyncArgs, plan: &Plan<'_>) -> Result<(), CommandError> {
    guard::check(plan, &args.include, args.max_delete).map_err(|refusal| refused(args, &refusal))?;
    let Some(suspicion) = guard::suspicion(plan.census) else { return Ok(()) };
    let [source, target] = labels(args);
    let cause = match suspicion {
        Suspicion::EmptySource => "has no files to copy",
        Suspicion::TargetHalved => "has far fewer files",
    };
    let before = pluralize(plan.census.target_before as u64, "file", "files");
    let finding =
        format!("{source} {cause}, so {target} would go from {before} to {}", plan.census.target_after);
    let no_terminal = format!(
        "{finding}; nothing was changed. Check that the source is mounted and complete, or add --yes or --max-delete"
    );
    let is_decided = args.yes || args.dry_run || args.max_delete.is_some();
    confirm(is_decided, &format!("{finding}. Continue?"), &no_terminal, "nothing was changed")
}

/// Stops a single run whose source has gone back in time. `--yes` does not count, because scripts always pass it.
pub fn check_history(args: &SyncArgs, review: &Review) -> Result<(), CommandError> {
    if args.accept_restored_source || !review.is_source_restored() {
        return Ok(());
    }
    let [source, target] = labels(args);
    let error = CommandError::local(format!(
        "{source} was restored to an earlier time, or replaced; nothing was changed. {target} may have newer files: \
         copy back those that you need, and then run once with --accept-restored-source"
    ));
    Err(CommandError { code: "source_restored".into(), ..error })
}

/// Words a refusal in terms of the flags.
pub fn refused(args: &SyncArgs, refusal: &Refusal) -> CommandError {
    match refusal {
        Refusal::TooManyDeletions { count, total } => {
            let [source, target] = labels(args);
            let files = pluralize(*total as u64, "file", "files");
            let window = if args.follow { " within an hour" } else { "" };
            let error = CommandError::local(format!(
                "{target}: {count} of {files} would be deleted{window}, more than --max-delete allows; nothing was \
                 changed. Check that {source} is complete, or raise the limit"
            ));
            CommandError { code: TOO_MANY_DELETIONS.into(), ..error }
        }
        Refusal::DoubtfulInclude { path } => CommandError::usage(format!(
            "{} would be deleted, but an --include may not be meant for it; nothing was changed. Write the \
             pattern from the top of the source, as in /logs/*.log, or for any depth, as in **/logs/*.log",
            escape_controls(path)
        )),
    }
}

fn labels(args: &SyncArgs) -> [String; 2] {
    [&args.source, &args.target].map(|path| escape_controls(&path.to_string_lossy()))
}
