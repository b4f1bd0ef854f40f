//! `hay sync`: decides where the two sides are, runs the sync, and prints what it changes.

mod guard;
mod mirror;
mod report;

use std::path::{Path, PathBuf};

use hay_command::{CommandError, Context, Exit, Output, Progress};
use hay_common::error::ErrorCode;
use hay_common::hashing::content_hash;
use hay_common::text::escape_controls;
use hay_http_client::remote::RemotePath;
use hay_transfer::plan::patterns;
use hay_transfer::plan::sync::{Direction, Options, Tree, plan};
use hay_transfer::tree::sync::DirectorySync;
use hay_transfer_types::Traffic;

use self::report::Report;
use crate::flags::SyncArgs;
use crate::support::environment::Global;
use crate::support::sides::Side;
use hay_transfer::tree::jobs::jobs;

/// Makes one directory equal to another. At least one of them is stored.
pub async fn sync(args: SyncArgs, global: &Global) -> Result<Exit, CommandError> {
    let (direction, local, stored) = match (Side::parse(&args.source)?, Side::parse(&args.target)?) {
        (Side::Stored(source), Side::Stored(target)) => {
            return mirror::run(args, &source, &target, global).await;
        }
        _ if args.follow => {
            return Err(CommandError::usage(
                "--follow needs two stored directories, as in hay:/docs PROFILE:/docs",
            ));
        }
        (Side::Local(local), Side::Stored(stored)) => (Direction::Upload, local, stored),
        (Side::Stored(stored), Side::Local(local)) => (Direction::Download, local, stored),
        (Side::Local(_), Side::Local(_)) => {
            return Err(CommandError::usage(
                "at least one path must start with `hay:`; upload with `hay sync ./docs hay:/docs`, or download \
                 with `hay sync hay:/docs ./docs`",
            ));
        }
    };
    sync_local(args, stored.context(global)?, direction, local, stored.path.as_directory()).await
}

async fn sync_local(
    args: SyncArgs,
    context: Context,
    direction: Direction,
    local: PathBuf,
    stored: RemotePath,
) -> Result<Exit, CommandError> {
    let Context { client, out, clock } = context.with_bandwidth(args.bandwidth);
    let started = clock.monotonic();
    let prefixes = patterns::prefixes(&local, stored.as_str(), direction == Direction::Upload);
    let filter = patterns::filter(&args.include, &args.exclude, &prefixes)?;
    let sync = DirectorySync {
        cache_file: cache_file(&args, &local, &stored),
        client,
        clock,
        local,
        stored,
        options: Options {
            direction,
            filter,
            delete: args.delete,
            checksum: args.checksum,
            preserve: !args.no_preserve,
        },
        jobs: jobs(args.jobs, args.bandwidth),
        bandwidth: args.bandwidth,
        is_dry_run: args.dry_run,
    };

    let listings = sync.list().await?.ok_or_else(|| missing_source(&args.source, direction))?;
    note_ambiguous_patterns(&args, &prefixes, &listings.source, out);
    let plan = plan(&listings.source, &listings.target, &sync.options);
    guard::check_history(&args, &listings.review)?;
    guard::check(&args, &plan)?;

    let progress = Progress::new("synchronising");
    let mut report = Report::new(&args);
    report.totals.skipped = plan.skipped;
    let mut record = |path, result| report.record(path, result, direction, out, &progress);
    let ending = sync.run(&listings, plan, &progress, &mut record).await;
    progress.finish();
    let ending = ending?;
    report.complete = ending.is_complete();
    report.not_deleted = ending.not_deleted;
    report.totals.traffic = (!args.dry_run).then(|| Traffic::of(report.totals.bytes, &progress));
    report.seconds = (sync.clock.monotonic() - started).as_secs_f64();
    report.print(out)
}

/// Where this command remembers the files that it found equal.
fn cache_file(args: &SyncArgs, local: &Path, stored: &RemotePath) -> Option<PathBuf> {
    let variable = |name| std::env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    let identity =
        format!("{:?}", (local.canonicalize().ok(), stored.as_str(), &args.include, &args.exclude));
    Some(cache.join(format!("hay/sync/{}", content_hash(identity.as_bytes()))))
}

/// Points out a pattern that begins with the directory's own path, if a subdirectory has that name too.
fn note_ambiguous_patterns(args: &SyncArgs, prefixes: &[String], source: &Tree, out: Output) {
    for text in args.include.iter().chain(&args.exclude) {
        let path = patterns::normalise(text);
        if let Some(rest) = patterns::without_prefix(text, prefixes)
            && path.split_inclusive('/').next().is_some_and(|first| source.contains_key(first))
        {
            out.note(format_args!("hay: the pattern '{text}' matches both /{path} and {rest}"));
        }
    }
}

fn missing_source(source: &Path, direction: Direction) -> CommandError {
    let source = escape_controls(&source.to_string_lossy());
    let error = CommandError::local(format!("{source}: no such directory; nothing was changed"));
    match direction {
        Direction::Upload => error,
        Direction::Download | Direction::Mirror => {
            CommandError { exit: Exit::NotFound, code: ErrorCode::NotFound.as_str().into(), ..error }
        }
    }
}
