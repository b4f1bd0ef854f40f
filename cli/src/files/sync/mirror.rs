//! `hay sync` between two stores: its flags, output and exit codes.

mod printer;

use std::net::SocketAddr;
use std::path::Path;

use hay_command::{CommandError, Exit, Output, Progress};
use hay_common::clock::SharedClock;
use hay_common::error::ErrorCode;
use hay_common::shell;
use hay_common::text::escape_controls;
use hay_transfer::mirror::{Follow, Mirror, Refusal, Round, Settings, Site, StateFile, Stop};
use hay_transfer::plan::patterns;
use hay_transfer::plan::sync::Direction;
use hay_transfer::tree::jobs::jobs;
use hay_transfer_types::{Error, ErrorKind, Traffic};

use self::printer::Printer;
use super::guard;
use super::report::Report;
use crate::files::gaps::{note_gap_counts, note_gaps};
use crate::flags::SyncArgs;
use crate::support::environment::Global;
use crate::support::sides::StoredSide;

/// The resolved command line.
struct Command {
    args: SyncArgs,
    source: Site,
    target: Site,
    settings: Settings,
    out: Output,
    clock: SharedClock,
}

pub async fn run(
    args: SyncArgs,
    source: &StoredSide,
    target: &StoredSide,
    global: &Global,
) -> Result<Exit, CommandError> {
    if args.no_preserve {
        return Err(CommandError::usage(
            "a sync between stores always copies the metadata; omit --no-preserve",
        ));
    }
    // Each byte crosses both connections, so each has the whole limit.
    let from = source.context(global)?.with_bandwidth(args.bandwidth);
    let to = target.context(global)?.with_bandwidth(args.bandwidth);
    let prefixes = patterns::prefixes(&args.source, source.path.as_directory().as_str(), false);
    let label = |argument: &Path| escape_controls(&argument.to_string_lossy());
    let command = Command {
        source: Site::new(from.client, &source.path, label(&args.source)),
        target: Site::new(to.client, &target.path, label(&args.target)),
        settings: Settings {
            filter: patterns::filter(&args.include, &args.exclude, &prefixes)?,
            delete: args.delete,
            jobs: jobs(args.jobs, args.bandwidth),
            bandwidth: args.bandwidth,
            is_dry_run: args.dry_run,
        },
        args,
        out: from.out,
        clock: from.clock,
    };
    match command.args.state.clone() {
        Some(state) => Box::pin(follow(command, &state)).await,
        None => Box::pin(run_once(command)).await,
    }
}

async fn run_once(command: Command) -> Result<Exit, CommandError> {
    let Command { args, source, target, settings, out, clock } = command;
    let started = clock.monotonic();
    let mirror = Mirror::connect(source, target, settings, clock.clone()).await.map_err(command_error)?;
    if let Some(refusal) = mirror.single_run_refusal() {
        let labels = [mirror.source.label.clone(), mirror.target.label.clone()];
        return Err(stop_error(Stop::Refused(refusal), &labels));
    }
    let listings = mirror.list().await.map_err(command_error)?;
    let review = mirror.review_source().await.map_err(command_error)?;
    guard::check_history(&args, &review)?;
    let mut plan = mirror.plan(&listings);
    let progress = Progress::new("synchronising");
    let round = Round::new(&mirror, &listings, &mut plan, &progress);
    let mut guarded = Ok(());
    progress.suspend(|| guarded = guard::check(&args, &plan));
    guarded?;
    mirror.claim_fence(&plan).await.map_err(command_error)?;
    mirror.save_position(&review, &plan).await.map_err(command_error)?;

    let mut report = Report::new(&args);
    report.totals.skipped = plan.skipped;
    let mut traffic = Traffic::default();
    let executed = round
        .run(plan, &mut |path, result| {
            let outcome = result.map(|applied| {
                traffic += applied.traffic;
                if !applied.gaps.is_empty() {
                    progress.suspend(|| note_gaps(&mut report.totals.not_copied, path, applied.gaps, out));
                }
                applied.outcome
            });
            report.record(path, outcome, Direction::Mirror, out, &progress);
        })
        .await;
    progress.finish();
    note_gap_counts(&report.totals.not_copied, out);
    report.complete = executed.is_ok();
    report.fatal_error = executed.err().map(command_error);
    report.totals.traffic = (!args.dry_run).then_some(traffic);
    report.seconds = (clock.monotonic() - started).as_secs_f64();
    report.print(out)
}

/// Returns only with an error that needs an operator.
async fn follow(command: Command, state: &Path) -> Result<Exit, CommandError> {
    let Command { args, source, target, settings, out, clock } = command;
    if source.is_saved() {
        return Err(
            CommandError::usage("a snapshot never changes; omit --follow and --state").about(&source.label)
        );
    }
    let file = StateFile::open(state)?;
    if let Some(address) = args.metrics {
        serve_metrics(address).await?;
    }
    let accepts_restored_source = args.accept_restored_source;
    let labels = [source.label.clone(), target.label.clone()];
    let mut printer = Printer::start(args, out, clock.clone());
    let follow = Follow { source, target, settings, clock, file, accepts_restored_source };
    Err(stop_error(follow.run(&mut printer).await, &labels))
}

fn stop_error(stop: Stop<CommandError>, [source, target]: &[String; 2]) -> CommandError {
    let directories = format!("{} --source {}", shell::word(target), shell::word(source));
    let protect = format!(
        "Run `hay failover protect {directories}` with a manager's profile, and the mirror's user and patterns"
    );
    let (code, message) = match stop {
        Stop::Failed(error) => return command_error(error),
        Stop::Observer(error) => return error,
        Stop::SourceRestored => (
            "source_restored",
            format!(
                "{source} was restored to an earlier time, or replaced; nothing was deleted. {target} may have newer \
                 files: copy back those that you need, and then start once with --accept-restored-source"
            ),
        ),
        Stop::PositionUnverified => (
            "source_unverified",
            format!(
                "{target} was mirrored long ago or from another source, and without its state file the mirror \
                 cannot tell whether {source} is older; nothing was changed. Check with `hay diff -r`, and then \
                 start once with --accept-restored-source"
            ),
        ),
        Stop::Refused(Refusal::NotFenced) => (
            "target_not_fenced",
            format!("{target} is not fenced, so a mirror could delete what others write there. {protect}"),
        ),
        Stop::Refused(Refusal::OtherUser(user)) => (
            "fence_mismatch",
            format!("the fence of {target} admits only the user {user:?}; use a key of that user"),
        ),
        Stop::Refused(Refusal::OtherSource) => (
            "fence_mismatch",
            format!("{target} is fenced for another source than {source}; check both paths. {protect}"),
        ),
        Stop::Refused(Refusal::OtherPatterns) => (
            "fence_mismatch",
            format!("the mirror selects paths that the fence of {target} leaves writable. {protect}"),
        ),
        Stop::Refused(Refusal::Displaced) => (
            "fence_lost",
            format!(
                "another `hay sync` has taken over {target}, or its fence was changed; make sure that no other \
                 mirror writes it, and start this one again"
            ),
        ),
        Stop::Refused(Refusal::Demoted) => (
            "target_demoted",
            format!("{target} is the source in a failover; finish that with `hay failover return` first"),
        ),
        Stop::Refused(Refusal::Promoted) => (
            "target_promoted",
            format!(
                "{target} was promoted; nothing was changed. First run `hay failover return {directories}`, with a \
                 manager's profile for each store"
            ),
        ),
    };
    CommandError { code: code.into(), ..CommandError::local(message) }
}

/// A directory behind a broken link counts as denied or missing.
fn command_error(error: Error) -> CommandError {
    let exit = match error.kind {
        ErrorKind::Server(ErrorCode::LinkRevoked) => Exit::Denied,
        ErrorKind::Server(ErrorCode::LinkDangling) => Exit::NotFound,
        kind => kind.into(),
    };
    CommandError { exit, ..error.into() }
}

#[cfg(feature = "servers")]
async fn serve_metrics(address: SocketAddr) -> Result<(), CommandError> {
    crate::support::environment::server_exit(hay_server::roles::serve_metrics(address, "mirror").await)
        .map(drop)
}

#[cfg(not(feature = "servers"))]
fn serve_metrics(_: SocketAddr) -> impl Future<Output = Result<(), CommandError>> {
    std::future::ready(Err(CommandError::usage(
        "this is the client-only build of hay, which serves no metrics; omit --metrics, or use the full build",
    )))
}
