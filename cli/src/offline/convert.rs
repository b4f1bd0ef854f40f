//! `hay filer convert`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_command::{CommandError, Exit, Output};
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_common::units::{format_bytes, pluralize};
use hay_filer::store::{self, RowsSummary, Step};
use hay_filer::{FilerConfig, PathIndexMode};
use hay_proto::rpc::credential::ClusterKey;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::errors::local_error;
use crate::flags::{ConvertArgs, SourceEngine};

/// The result of a conversion: both engines, the filer's new flags, and a summary of the rows (`None` if
/// there was nothing to convert).
struct Conversion {
    from: &'static str,
    to: &'static str,
    flags: &'static str,
    content: Option<RowsSummary>,
}

/// Converts a stopped filer's metadata to another engine.
pub fn convert(args: &ConvertArgs, out: Output) -> Result<Exit, CommandError> {
    let to = args.to.embedded().map(|engine| engine.with_layout(args.layout)).transpose();
    let to = to.map_err(|error| CommandError::usage(error.to_string()))?;
    // A server's or filer's `--dir` keeps the metadata in the `filer` subdirectory.
    let inner = args.dir.join("filer");
    let dir = if inner.is_dir() { inner } else { args.dir.clone() };
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}: {human_pos} rows, {per_sec}") {
        bar.set_style(style);
    }
    let spinner = bar.clone();
    let comparing = AtomicBool::new(false);
    let progress = move |step: Step| {
        let rows = match step {
            Step::Copied(rows) => rows,
            Step::Compared(rows) => {
                if !comparing.swap(true, Ordering::Relaxed) {
                    spinner.reset();
                }
                rows
            }
        };
        spinner.set_message(if comparing.load(Ordering::Relaxed) { "comparing" } else { "copying" });
        spinner.inc(rows);
    };
    let from = match args.from {
        Some(SourceEngine::Files(mode)) => Some(mode),
        Some(SourceEngine::Postgres) | None => None,
    };
    let result = match (args.from == Some(SourceEngine::Postgres), to) {
        (true, None) => Err(CommandError::usage(
            "--from and --to are both postgres; there is nothing to convert".to_owned(),
        )),
        (true, Some(to)) => from_database(args, dir, to, Arc::new(progress)),
        (false, None) => into_database(args, dir, from, Arc::new(progress)),
        (false, Some(to)) => between_files(from, to, &dir, progress),
    };
    bar.finish_and_clear();
    let Conversion { from, to, flags, content } = result?;
    match &content {
        _ if out.json() => out.value(&json!({
            "from": from,
            "to": to,
            "rows": content.as_ref().map(|content| content.rows),
            "bytes": content.as_ref().map(|content| content.bytes),
            "digest": content.as_ref().map(|content| hex::encode(content.digest)),
        }))?,
        None => out.line(format_args!("the metadata is already in {to}"))?,
        Some(content) => out.line(format_args!(
            "converted and verified {} ({}) from {from} to {to}. Start the filer with {flags}",
            pluralize(content.rows, "row", "rows"),
            format_bytes(content.bytes),
        ))?,
    }
    Ok(Exit::Ok)
}

fn between_files(
    from: Option<PathIndexMode>,
    to: PathIndexMode,
    dir: &Path,
    progress: impl Fn(Step),
) -> Result<Conversion, CommandError> {
    let result = store::convert(dir, from, to, &RealDisk::shared(), &mut |step| progress(step))
        .map_err(local_error)?;
    Ok(Conversion {
        from: result.from.as_str(),
        to: result.to.as_str(),
        flags: result.to.flags(),
        content: result.content,
    })
}

fn cluster(args: &ConvertArgs) -> Result<ClusterId, CommandError> {
    let path = args.cluster_key.clone().unwrap_or_else(|| args.dir.join("cluster.key"));
    let missing =
        || CommandError::usage(format!("cluster key file {} not found; set --cluster-key", path.display()));
    let key = ClusterKey::load(&RealDisk, &path).map_err(local_error)?;
    key.map(|key| key.cluster()).ok_or_else(missing)
}

fn from_database(
    args: &ConvertArgs,
    dir: PathBuf,
    to: PathIndexMode,
    progress: hay_filer::Progress,
) -> Result<Conversion, CommandError> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(local_error)?;
    let config = FilerConfig { path_index_mode: to, ..FilerConfig::new(dir, cluster(args)?) };
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let converted =
        runtime.block_on(hay_filer::from_postgres(&config, RealDisk::shared(), &database, progress));
    Ok(Conversion {
        from: "postgres",
        to: to.as_str(),
        flags: to.flags(),
        content: converted.map_err(local_error)?,
    })
}

fn into_database(
    args: &ConvertArgs,
    dir: PathBuf,
    expected: Option<PathIndexMode>,
    progress: hay_filer::Progress,
) -> Result<Conversion, CommandError> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(local_error)?;
    let (disk, cluster) = (RealDisk::shared(), cluster(args)?);
    let mode = store::mode_of(&dir, disk.as_ref()).map_err(local_error)?.unwrap_or_default();
    if let Some(expected) = expected.filter(|expected| *expected != mode) {
        return Err(CommandError::usage(format!(
            "the metadata in {} is in {mode}, but --from is {expected}",
            dir.display()
        )));
    }
    let config = FilerConfig { path_index_mode: mode, ..FilerConfig::new(dir, cluster) };
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let converted = runtime.block_on(hay_filer::into_postgres(&config, disk, &database, progress));
    let content = converted.map_err(local_error)?;
    Ok(Conversion { from: mode.as_str(), to: "postgres", flags: "--path-index-mode postgres", content })
}
