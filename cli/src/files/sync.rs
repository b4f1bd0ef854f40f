//! `hay sync`: lists both sides, plans the changes, and then makes them.

mod apply;
mod plan;
mod report;
mod scan;

use std::cmp::Reverse;
use std::path::{Path, PathBuf};

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use hay_command::{CommandError, Context, Exit, Progress};
use hay_common::error::ErrorCode;
use hay_common::text::escape_controls;
use hay_http_client::remote::RemotePath;

use self::apply::{Applier, Writer};
use self::plan::{Direction, Node, Options, Plan, Step, Tree};
use self::report::Report;
use super::filter::{Filter, parents};
use super::get::{open_root, sync_directories};
use super::lost;
use super::put::jobs;
use crate::flags::SyncArgs;

/// Marks the stored side, since both local and stored paths may begin with a slash.
const STORED_PREFIX: &str = "hay:";

/// Makes one directory equal to another, of which one is local and one is stored.
pub async fn sync(args: SyncArgs, context: Context) -> Result<Exit, CommandError> {
    let (direction, local, stored) = parse_sides(&args.source, &args.target)?;
    let context = context.with_bandwidth(args.bandwidth);
    let (started, jobs) = (context.clock.monotonic(), jobs(args.jobs, args.bandwidth));
    let filter = Filter { include: args.include, exclude: args.exclude };
    let options = Options {
        direction,
        filter,
        delete: args.delete,
        checksum: args.checksum,
        preserve: !args.no_preserve,
    };

    let (source, target) = list_sides(&context, &options, (&local, &stored), jobs).await?;
    let source = source.ok_or_else(|| missing_source(&args.source, direction))?;
    let writer = match direction {
        _ if args.dry_run => Writer::DryRun,
        Direction::Upload if target.is_some() => Writer::Stored,
        Direction::Upload => {
            let made = context.client.make_directory(&stored).await;
            made.map(|()| Writer::Stored)
                .map_err(|error| CommandError::from(error).about(&stored.display()))?
        }
        Direction::Download => {
            std::fs::create_dir_all(&local)
                .map_err(|error| CommandError::local(format!("{}: {error}", local.display())))?;
            Writer::Local(open_root(&local)?.replacing())
        }
    };
    let mut target = target.unwrap_or_default();
    if direction == Direction::Upload && !target.is_empty() {
        for path in lost::relative_paths(&context.client, &stored).await? {
            if let Some(Node::File(file)) = target.get_mut(&path) {
                file.is_lost = true;
            }
        }
    }

    let applier = Applier {
        context: &context,
        options: &options,
        local: &local,
        stored: &stored,
        source: &source,
        target: &target,
        writer,
        progress: Progress::new("synchronising"),
    };
    let report = Report {
        source: args.source.display().to_string(),
        target: args.target.display().to_string(),
        dry_run: args.dry_run,
        complete: true,
        ..Report::default()
    };
    let mut run = Run { applier: &applier, jobs, report };
    run.execute(plan::plan(&source, &target, &options)).await;
    applier.progress.finish();
    run.report.seconds = (context.clock.monotonic() - started).as_secs_f64();
    run.report.print(context.out)
}

/// Returns the direction, the local directory and the stored directory.
fn parse_sides(source: &Path, target: &Path) -> Result<(Direction, PathBuf, RemotePath), CommandError> {
    let is_stored = |path: &Path| path.as_os_str().as_encoded_bytes().starts_with(STORED_PREFIX.as_bytes());
    let (direction, local, stored) = match (is_stored(source), is_stored(target)) {
        (false, true) => (Direction::Upload, source, target),
        (true, false) => (Direction::Download, target, source),
        _ => {
            return Err(CommandError::usage(
                "exactly one path must start with `hay:`; upload with `hay sync ./docs hay:/docs`, or download \
                 with `hay sync hay:/docs ./docs`",
            ));
        }
    };
    // An empty path is more likely an unset shell variable than the root.
    let path =
        stored.to_str().and_then(|text| text.strip_prefix(STORED_PREFIX)).filter(|path| !path.is_empty());
    let path =
        path.ok_or_else(|| CommandError::usage("`hay:` must be followed by a UTF-8 path, as in hay:/docs"))?;
    Ok((direction, local.to_owned(), RemotePath::parse(path)?.as_directory()))
}

/// Lists the source and the target concurrently. A side that does not exist is `None`.
async fn list_sides(
    context: &Context,
    options: &Options,
    (local, stored): (&Path, &RemotePath),
    jobs: usize,
) -> Result<(Option<Tree>, Option<Tree>), CommandError> {
    let (root, filter) = (local.to_owned(), options.filter.clone());
    let local = tokio::task::spawn_blocking(move || scan::local(&root, &filter));
    let listed = scan::stored(&context.client, stored, &options.filter, jobs).await;
    let local = local.await.map_err(|panicked| CommandError::local(panicked.to_string()))??;
    let stored = listed.map_err(|error| error.about(&stored.display()))?;
    Ok(if options.direction == Direction::Upload { (local, stored) } else { (stored, local) })
}

fn missing_source(source: &Path, direction: Direction) -> CommandError {
    let source = escape_controls(&source.to_string_lossy());
    let error = CommandError::local(format!("{source}: no such directory; nothing was changed"));
    match direction {
        Direction::Upload => error,
        Direction::Download => {
            CommandError { exit: Exit::NotFound, code: ErrorCode::NotFound.as_str().into(), ..error }
        }
    }
}

/// Executes a plan in an order that deletes nothing after a failure.
struct Run<'a> {
    applier: &'a Applier<'a>,
    jobs: usize,
    report: Report<'a>,
}

impl<'a> Run<'a> {
    async fn execute(&mut self, plan: Plan<'a>) {
        let Applier { context, source, progress, .. } = self.applier;
        self.report.totals.skipped = plan.skipped;
        for (path, conflict) in &plan.conflicts {
            let error = CommandError { code: "conflict".into(), ..CommandError::local(conflict.to_string()) };
            self.report.totals.fail(path, &error, context.out, progress);
        }
        let transfers = plan.transfers.iter().chain(&plan.replacements);
        progress
            .expect(transfers.filter_map(|(path, _)| apply::file(source, path)).map(|file| file.size).sum());

        self.transfer(&plan.transfers).await;
        self.delete(plan.obstacles).await;
        if self.report.totals.failed == 0 {
            self.transfer(&plan.replacements).await;
        }
        self.delete(plan.deletions).await;
    }

    /// Runs transfers and makes them durable, so that a crash cannot keep only the deletion of a moved file.
    async fn transfer(&mut self, steps: &[Step<'a>]) {
        self.run_concurrently(steps).await;
        let Applier { writer, local, context, progress, .. } = self.applier;
        if let Writer::Local(root) = writer
            && let Err(error) = sync_directories(root, local).await
        {
            self.report.totals.fail(".", &error, context.out, progress);
        }
    }

    /// Deletes the deepest entries first, unless anything has failed.
    async fn delete(&mut self, mut steps: Vec<Step<'a>>) {
        let depth = |(path, _): &Step<'_>| parents(plan::name(path)).count();
        steps.sort_by_key(|step| Reverse(depth(step)));
        for level in steps.chunk_by(|one, other| depth(one) == depth(other)) {
            if self.report.totals.failed == 0 {
                self.run_concurrently(level).await;
            } else {
                self.report.not_deleted += level.len() as u64;
                self.report.complete = false;
            }
        }
    }

    async fn run_concurrently(&mut self, steps: &[Step<'a>]) {
        let applier = self.applier;
        let (mut waiting, mut running) = (steps.iter().copied(), FuturesUnordered::new());
        loop {
            let free = if self.report.fatal_error.is_some() { 0 } else { self.jobs - running.len() };
            running.extend(
                waiting.by_ref().take(free).map(|step| async move { (step.0, applier.apply(step).await) }),
            );
            let Some(result) = running.next().await else { break };
            self.report.record(result, applier.options.direction, applier.context.out, &applier.progress);
        }
        self.report.complete &= self.report.fatal_error.is_none();
    }
}
