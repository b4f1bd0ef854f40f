//! `hay failover …`: prints the steps of [`hay_transfer::failover`], and asks its questions.

use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::clock::SystemClock;
use hay_common::text::escape_controls;
use hay_common::units::pluralize;
use hay_transfer::failover::{self, Change, Operator, Options, Question, Step, Write};
use hay_transfer::mirror::Site;
use hay_transfer::plan::filter::Filter;
use hay_transfer::plan::labels::{Gap, GapCount};
use hay_transfer::plan::patterns;
use serde::Serialize;

use crate::flags::{FailoverCommand, MirrorPatterns};
use crate::support::environment::Global;
use crate::support::prompt::{Confirmation, confirm};
use crate::support::sides::Side;

/// Runs a failover subcommand.
pub async fn failover(command: FailoverCommand, global: &Global) -> Result<Exit, CommandError> {
    let confirmation = match &command {
        FailoverCommand::Protect { confirmation, .. }
        | FailoverCommand::Promote { confirmation, .. }
        | FailoverCommand::Return { confirmation, .. }
        | FailoverCommand::Release { confirmation, .. } => *confirmation,
    };
    let terminal = &mut Terminal { out: Output::new(global.json), confirmation, progress: None };
    let defaults = Options {
        mirror_user: None,
        filter: Filter::default(),
        jobs: 1,
        bandwidth: None,
        is_dry_run: confirmation.dry_run,
        clock: SystemClock::shared(),
    };
    let open = |argument: &Path| site(argument, None, global);
    let finished = match command {
        FailoverCommand::Protect { target, source, patterns, .. } => {
            let source = source.as_deref().map(open).transpose()?;
            let filter = filter(&patterns, source.as_ref())?;
            let options = Options { mirror_user: target.mirror_user, filter, ..defaults };
            Box::pin(failover::protect(open(&target.target)?, source, &options, terminal)).await
        }
        FailoverCommand::Release { directory, .. } => {
            Box::pin(failover::release(open(&directory)?, &defaults, terminal)).await
        }
        FailoverCommand::Promote { target, source, patterns, .. } => {
            let source = source.as_deref().map(open).transpose()?;
            let filter = filter(&patterns, source.as_ref())?;
            let options = Options { mirror_user: target.mirror_user, filter, ..defaults };
            Box::pin(failover::promote(open(&target.target)?, source, &options, terminal)).await
        }
        FailoverCommand::Return { target, source, patterns, jobs, bandwidth, .. } => {
            let source = open(&source)?;
            let options = Options {
                mirror_user: target.mirror_user,
                filter: filter(&patterns, Some(&source))?,
                jobs: hay_transfer::tree::jobs::jobs(jobs, bandwidth),
                bandwidth,
                ..defaults
            };
            // Every byte that is written has been read from the target, so one limit suffices.
            let target = site(&target.target, bandwidth, global)?;
            Box::pin(failover::fail_back(target, source, &options, terminal)).await
        }
    };
    terminal.end_progress();
    finished.map(|()| Exit::Ok)
}

fn site(argument: &Path, bandwidth: Option<u64>, global: &Global) -> Result<Site, CommandError> {
    let label = escape_controls(&argument.to_string_lossy());
    let Side::Stored(side) = Side::parse(argument)? else {
        return Err(CommandError::usage("name the store too, as in berlin:/datasets").about(&label));
    };
    Ok(Site::new(side.context(global)?.with_bandwidth(bandwidth).client, &side.path, label))
}

/// Interprets the patterns as the mirror does.
fn filter(given: &MirrorPatterns, source: Option<&Site>) -> Result<Filter, CommandError> {
    let prefixes =
        source.map(|source| patterns::prefixes(Path::new(&source.label), source.root.as_str(), false));
    Ok(patterns::filter(&given.include, &given.exclude, &prefixes.unwrap_or_default())?)
}

struct Terminal {
    out: Output,
    confirmation: Confirmation,
    progress: Option<Progress>,
}

impl Terminal {
    fn end_progress(&mut self) {
        if let Some(progress) = self.progress.take() {
            progress.finish();
        }
    }
}

/// One line of `--json`.
#[derive(Serialize)]
struct StepReport<'a> {
    #[serde(flatten)]
    step: &'a Step<'a>,
    dry_run: bool,
}

impl Operator for Terminal {
    type Error = CommandError;

    fn report(&mut self, step: &Step<'_>) -> Result<(), CommandError> {
        self.end_progress();
        let dry_run = self.confirmation.dry_run;
        let printed = match self.out.json() {
            true => self.out.value(&StepReport { step, dry_run }),
            false => {
                let prefix = if dry_run { "(dry run) " } else { "" };
                describe(step)
                    .iter()
                    .try_for_each(|line| self.out.line(escape_controls(&format!("{prefix}{line}"))))
            }
        };
        // Other commands succeed if their reader stops early. This one has steps left.
        printed.map_err(|error| {
            CommandError::local(format!("cannot print a step ({error}); repeat the command"))
        })
    }

    fn confirm(&mut self, question: Question) -> Result<(), CommandError> {
        let (doubt, action, next_step) = match question {
            Question::Protect => (
                "the mirror can overwrite or delete these files",
                "Fence it",
                "nothing was changed: copy the files that you need to the source, or leave them out with --exclude",
            ),
            Question::PromoteWithoutSource => {
                ("the target may lack the source's last writes", "Promote it", "the target was not promoted")
            }
            Question::PromoteIncomplete => (
                "the target lacks these writes",
                "Promote it",
                "the source stays read-only: repeat the command once the mirror is current, or give up with \
                 `hay failover release SOURCE`",
            ),
            Question::Overwrite => (
                "these writes will remain only in the snapshot",
                "Overwrite the source",
                "the source stays read-only: copy the files that you need into the target, and repeat the command",
            ),
            Question::Release => (
                "its mirror or failover cannot continue without the fence",
                "Release it",
                "nothing was changed",
            ),
        };
        let no_terminal = format!("{doubt}; add --yes to accept that. For now, {next_step}");
        confirm(self.confirmation.yes, &format!("{action}, although {doubt}?"), &no_terminal, next_step)
    }

    fn start_progress(&mut self) -> hay_transfer_types::Progress {
        self.progress.insert(Progress::new("copying back")).counts()
    }
}

fn describe(step: &Step<'_>) -> Vec<String> {
    let line = match step {
        Step::ReadOnly { directory } => format!("{directory} is read-only"),
        Step::Differing { directory, paths } => {
            let files = pluralize(paths.len() as u64, "file", "files");
            let heading = format!("{directory} has {files} that the source may lack:");
            return [heading].into_iter().chain(paths.iter().map(|path| format!("  {path}"))).collect();
        }
        Step::Protected { directory, user: None } => {
            format!("{directory} accepts writes only from its mirror")
        }
        Step::Protected { directory, user: Some(user) } => {
            format!("{directory} accepts writes only from its mirror, as the user {user}")
        }
        Step::Promoted { directory, .. } => format!("{directory} accepts writes, except from its mirror"),
        Step::Released { directory } => format!("{directory} accepts writes"),
        Step::Snapshot { directory, name } => format!("{directory} is saved in the snapshot {name}"),
        Step::NoSnapshot { cause, .. } => {
            format!("{cause}. Without the snapshot, a return lists the changes of both sites")
        }
        Step::SourceUnavailable { cause } => {
            format!("{cause}. The source may still accept writes; repeat this command when it is back")
        }
        Step::Unmirrored { writes, exact } => return describe_writes(writes, *exact),
        Step::CopiedBack { copied, deleted } => {
            format!("copied back {}, and deleted {deleted}", pluralize(*copied, "file", "files"))
        }
        Step::NotCopied { path, error } => format!("not copied back: {path}: {error}"),
        Step::Gaps { gaps } => return gaps.iter().map(|(gap, count)| describe_gap(gap, count)).collect(),
        Step::LeftBehind { paths } => {
            return paths.iter().map(|path| format!("excluded, and not copied back: {path}")).collect();
        }
    };
    vec![line]
}

/// A gap's own text calls the two sides of a copy source and target, which a return swaps.
fn describe_gap(gap: Gap, count: &GapCount) -> String {
    let files = pluralize(count.files, "file", "files");
    format!("copied back with source and target swapped ({files}, first {}): {gap}", count.first_path)
}

fn describe_writes(writes: &[Write], is_exact: bool) -> Vec<String> {
    let count = writes.len() as u64;
    let heading = match (count, is_exact) {
        (0, _) => "the target has all of the source's writes".to_owned(),
        (_, true) => format!("{} never mirrored:", pluralize(count, "write was", "writes were")),
        (_, false) => format!(
            "{} from the target. Without a promotion's snapshot, that includes the target's own changes:",
            pluralize(count, "path differs", "paths differ")
        ),
    };
    let lines = writes.iter().map(|Write { path, change }| match change {
        Change::Created => format!("  created {path}"),
        Change::Changed => format!("  changed {path}"),
        Change::Deleted => format!("  deleted {path}"),
    });
    [heading].into_iter().chain(lines).collect()
}
