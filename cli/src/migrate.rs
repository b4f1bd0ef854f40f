//! `hay migrate` (docs/guides/from-minio.md). The work is done by `hay-migrate`.

use std::io::IsTerminal;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::LocalBoxFuture;
use hay_command::{CommandError, Context, Exit};
use hay_common::text::escape_controls;
use hay_common::text_file;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::{Client, config};
use hay_migrate::{
    AccountSource, Applier, ApplyMode, Endpoint, Environment, Error, Event, Migration, Mode, Note, Options,
    Report,
};
use hay_s3::key_file::{self, Ambiguous, KeyPair};
use hay_s3::limits::KEY_FILE_BYTES_MAX;
use indicatif::{ProgressBar, ProgressStyle};
use parking_lot::Mutex;

use crate::admin::apply;
use crate::support::display::print;

const DEFAULT_REGION: &str = "us-east-1";
/// How often a retry is reported, and progress where there is no terminal.
const NOTE_INTERVAL: Duration = Duration::from_secs(30);

/// Flags of `hay migrate`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay migrate https://old:9000 --to https://new:9000 --tenant acme --dry-run
  hay migrate https://old:9000 --to https://new:9000 --tenant acme
  hay migrate https://old:9000 --to https://new:9000 --tenant acme --finish

Administrators only. The source's key comes from HAY_SOURCE_ACCESS_KEY_ID and HAY_SOURCE_SECRET_ACCESS_KEY, or from
--source-key-file. The source is only read, and can stay in use until --finish. If a run is interrupted, run it
again. The exit code is 6 if anything failed, is left out or is unverified, or if --finish did not finish.
See docs/guides/from-minio.md.")]
pub struct MigrateArgs {
    /// URL of the old store's S3 API
    source: String,
    /// URL of this server's S3 port
    #[arg(long, value_name = "URL")]
    to: String,
    /// Tenant that receives the buckets; it is created if necessary
    #[arg(long, value_name = "NAME")]
    tenant: String,
    /// Migrate only this bucket; can be repeated
    #[arg(long = "bucket", value_name = "NAME")]
    buckets: Vec<String>,
    /// Only list what will be left out, fail or behave differently
    #[arg(long)]
    dry_run: bool,
    /// Copy the last changes, then add locks, bucket settings and keys. No run can follow, so stop the source's
    /// writers first
    #[arg(long)]
    finish: bool,
    /// Finish although objects, settings or keys are left out, or copies are unverified
    #[arg(long, requires = "finish")]
    allow_incomplete: bool,
    /// Delete the copies in a bucket that has become empty in the source
    #[arg(long)]
    allow_empty: bool,
    /// Continue with a new state directory or a new URL of the source, and stop any other run
    #[arg(long)]
    take_over: bool,
    /// Directory for the version maps, which every run needs [default: hay-migrate-TENANT]
    #[arg(long, value_name = "DIR")]
    state_dir: Option<PathBuf>,
    /// Take MinIO's accounts from this file of `mc admin cluster iam export`, and not from the source
    #[arg(long, value_name = "FILE", conflicts_with = "no_accounts")]
    iam_export: Option<PathBuf>,
    /// Leave out MinIO's users, keys and policies
    #[arg(long)]
    no_accounts: bool,
    /// File with the source's key, in a form that `hay key import` reads
    #[arg(long, value_name = "FILE")]
    source_key_file: Option<PathBuf>,
    /// Region of the source
    #[arg(long, default_value = DEFAULT_REGION, value_name = "REGION")]
    source_region: String,
    /// PEM certificates to trust for the source besides the system's
    #[arg(long, value_name = "FILE")]
    source_ca_file: Option<PathBuf>,
    /// Number of objects to copy concurrently
    #[arg(short, long, default_value = "16", value_name = "N")]
    jobs: NonZeroUsize,
}

impl MigrateArgs {
    fn into_options(self) -> Options {
        Options {
            mode: match (self.dry_run, self.finish) {
                (true, _) => Mode::DryRun,
                (false, true) => Mode::Finish,
                (false, false) => Mode::Copy,
            },
            accounts: match self.iam_export {
                Some(path) => AccountSource::Export(path),
                None if self.no_accounts => AccountSource::None,
                None => AccountSource::Source,
            },
            state_dir: self.state_dir.unwrap_or_else(|| format!("hay-migrate-{}", self.tenant).into()),
            tenant: self.tenant,
            buckets: self.buckets,
            jobs: self.jobs,
            allows_incomplete: self.allow_incomplete,
            allows_empty: self.allow_empty,
            takes_over: self.take_over,
        }
    }
}

/// Makes one run of a migration.
pub async fn run(args: MigrateArgs, context: Context) -> Result<Exit, CommandError> {
    // The URL is not quoted, because it may contain a secret.
    let invalid = |name| {
        CommandError::usage(format!("{name} must be http[s]://HOST[:PORT], without a key or a bucket"))
    };
    let source = Endpoint::parse(&args.source, &args.source_region, args.source_ca_file.clone())
        .ok_or_else(|| invalid("the source"))?;
    let target = Endpoint::parse(&args.to, DEFAULT_REGION, context.client.target().ca_file.clone())
        .ok_or_else(|| invalid("--to"))?;
    let source_key = read_source_key(args.source_key_file.as_deref()).map_err(CommandError::usage)?;
    if config::is_exposed(target.url()) && !args.dry_run {
        context.out.note(format_args!(
            "hay: warning: the token is sent to {} without TLS, if that server allows it",
            target.url()
        ));
    }
    let bar = spinner();
    let environment = Environment {
        clock: context.clock.clone(),
        random: context.client.random().clone(),
        notify: Arc::new(show_events(bar.clone(), &context)),
    };
    let applier = &Apply(context.client.clone());
    let migration =
        Migration { options: args.into_options(), environment, client: context.client, target, applier };
    let result = Box::pin(migration.run(source, source_key)).await;
    bar.finish_and_clear();
    let report = result.map_err(command_error)?;
    print(context.out, &report, summary)?;
    let counts = report.counts;
    let is_partial =
        report.not_finished_because.is_some() || counts.failed + counts.left_out + counts.unverified > 0;
    Ok(if is_partial && !report.finished { Exit::Partial } else { Exit::Ok })
}

fn read_source_key(file: Option<&Path>) -> Result<KeyPair, String> {
    let Some(path) = file else {
        let variable = |name| {
            let value = std::env::var(name).ok().filter(|value| !value.is_empty());
            value.ok_or_else(|| format!("the source's key is missing; set {name}, or use --source-key-file"))
        };
        return Ok(KeyPair {
            id: variable("HAY_SOURCE_ACCESS_KEY_ID")?,
            secret: variable("HAY_SOURCE_SECRET_ACCESS_KEY")?,
        });
    };
    let unusable = |cause: String| format!("cannot use {}: {cause}", path.display());
    let text = text_file::read_path(path, KEY_FILE_BYTES_MAX).map_err(|error| unusable(error.to_string()))?;
    let mut keys = key_file::parse(text.as_bytes(), Ambiguous::Refuse).map_err(unusable)?;
    keys.pop().filter(|_| keys.is_empty()).ok_or_else(|| unusable("it has several keys; keep one".to_owned()))
}

struct Apply(Client);

impl Applier for Apply {
    fn check_key(&self, id: &str, secret: &str) -> Result<(), String> {
        apply::check_key(id, secret)
    }

    fn apply<'a>(
        &'a self,
        document: &'a Path,
        mode: ApplyMode,
    ) -> LocalBoxFuture<'a, Result<Vec<String>, String>> {
        let applied = Box::pin(apply::apply_file(document, &self.0, mode == ApplyMode::Check));
        Box::pin(async { applied.await.map_err(|error| error.message) })
    }
}

fn spinner() -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    if let Ok(style) =
        ProgressStyle::with_template("{spinner} {bytes} copied, {binary_bytes_per_sec}; {wide_msg}")
    {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

fn show_events(bar: ProgressBar, context: &Context) -> impl Fn(Event<'_>) + Send + Sync + use<> {
    let out = context.out;
    let clock = context.clock.clone();
    let logs_progress = !std::io::stderr().is_terminal();
    let next_progress = Mutex::new(clock.monotonic() + NOTE_INTERVAL);
    let next_retry = Mutex::new(Duration::ZERO);
    let is_due = move |next: &Mutex<Duration>| {
        let mut next = next.lock();
        let is_due = clock.monotonic() >= *next;
        if is_due {
            *next = clock.monotonic() + NOTE_INTERVAL;
        }
        is_due
    };
    move |event| {
        let show = |text: String| bar.suspend(|| out.note(format_args!("hay: {text}")));
        match event {
            Event::Step(step) => bar.set_message(step.to_owned()),
            Event::Copied(bytes) => bar.inc(bytes),
            Event::LeftOut(note) => show(format!("left out {}", note_text(note))),
            Event::Unverified(note) => show(format!("cannot verify {}", note_text(note))),
            Event::Failed(note) => show(format!("cannot copy {}", note_text(note))),
            Event::Retrying(cause) if is_due(&next_retry) => {
                show(format!("{}; retrying", escape_controls(cause)))
            }
            Event::Retrying(_) => {}
        }
        if logs_progress && is_due(&next_progress) {
            show(format!("{} copied; {}", format_bytes(bar.position()), bar.message()));
        }
    }
}

fn note_text(note: &Note) -> String {
    let others = if note.others > 0 { format!(" (and {} more)", note.others) } else { String::new() };
    escape_controls(&format!("{}{others}: {}", note.subject, note.text))
}

fn summary(report: &Report) -> String {
    let counts = report.counts;
    let versions =
        |count, bytes| format!("{} ({})", pluralize(count, "version", "versions"), format_bytes(bytes));
    let mut lines = vec!["What differs from the source:".to_owned()];
    lines.extend(report.differences.iter().map(|note| format!("  {}", note_text(note))));
    let buckets = pluralize(report.buckets.len() as u64, "bucket", "buckets");
    let mut totals =
        vec![format!("listed {} in {buckets}", versions(counts.source_versions, counts.source_bytes))];
    if !report.dry_run {
        totals.push(format!("copied {}", versions(counts.copied_versions, counts.copied_bytes)));
    }
    let others = [
        ("removed", counts.removed_versions),
        ("retagged", counts.retagged_versions),
        ("locked", counts.locked_versions),
        ("left out", counts.left_out),
        ("unverified", counts.unverified),
        ("failed", counts.failed),
    ];
    totals
        .extend(others.iter().filter(|(_, count)| *count > 0).map(|(verb, count)| format!("{verb} {count}")));
    lines.push(totals.join(", "));
    lines.push(match report.not_finished_because {
        Some(cause) => format!("not finished: {cause}"),
        None if report.finished && counts.left_out + counts.unverified > 0 => {
            "finished with the gaps named above; keep the old store until they are settled".to_owned()
        }
        None if report.finished => "finished: point the applications at the new store".to_owned(),
        None if report.dry_run => "dry run: nothing was changed".to_owned(),
        None => "next: run this again to catch up, or stop the source's writers and add --finish".to_owned(),
    });
    lines.join("\n")
}

fn command_error(error: Error) -> CommandError {
    if let Error::Api(error) = error {
        return error.into();
    }
    let (exit, code) = match error.root() {
        Error::Usage(_) => (Exit::Usage, "usage"),
        Error::Refused(_) => (Exit::Failed, "precondition_failed"),
        Error::Unreachable { .. } | Error::Interrupted { .. } => (Exit::Unreachable, "unreachable"),
        Error::Response { status: 401 | 403, .. } => (Exit::Denied, "forbidden"),
        Error::State { .. } => (Exit::Failed, "local"),
        _ => (Exit::Failed, "migration_failed"),
    };
    CommandError {
        exit,
        code: code.to_owned(),
        message: escape_controls(&error.to_string().replace('\n', "; ")),
    }
}
