//! `hay filer convert`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_command::{Exit, Output, Stop};
use hay_common::disk::RealDisk;
use hay_common::ids::ClusterId;
use hay_common::units::{counted, show_bytes};
use hay_filer::store::{self, Content, Step};
use hay_filer::{FilerConfig, PathIndexMode};
use hay_proto::rpc::credential::ClusterKey;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use crate::flags::{ConvertArgs, Origin};

/// The result of a conversion: both engines, the filer's new flags, and a summary of the rows (`None` if
/// there was nothing to convert).
struct Done {
    from: &'static str,
    to: &'static str,
    flags: &'static str,
    content: Option<Content>,
}

/// Converts a stopped filer's metadata to another engine.
pub fn convert(args: &ConvertArgs, out: Output) -> Result<Exit, Stop> {
    let to = args.to.in_files().map(|engine| engine.laid_out(args.layout)).transpose();
    let to = to.map_err(|error| Stop::usage(error.to_string()))?;
    // A server's or filer's `--dir` keeps the metadata in the `filer` subdirectory.
    let inner = args.dir.join("filer");
    let dir = if inner.is_dir() { inner } else { args.dir.clone() };
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}: {human_pos} rows, {per_sec}") {
        bar.set_style(style);
    }
    let shown = bar.clone();
    let comparing = AtomicBool::new(false);
    let progress = move |step: Step| {
        let rows = match step {
            Step::Copied(rows) => rows,
            Step::Compared(rows) => {
                if !comparing.swap(true, Ordering::Relaxed) {
                    shown.reset();
                }
                rows
            }
        };
        shown.set_message(if comparing.load(Ordering::Relaxed) { "comparing" } else { "copying" });
        shown.inc(rows);
    };
    let from = match args.from {
        Some(Origin::Files(mode)) => Some(mode),
        Some(Origin::Postgres) | None => None,
    };
    let done = match (args.from == Some(Origin::Postgres), to) {
        (true, None) => Err(Stop::usage("the metadata is in postgres already, as you say".to_owned())),
        (true, Some(to)) => out_of_database(args, dir, to, Arc::new(progress)),
        (false, None) => into_database(args, dir, from, Arc::new(progress)),
        (false, Some(to)) => between_files(from, to, &dir, progress),
    };
    bar.finish_and_clear();
    let Done { from, to, flags, content } = done?;
    match &content {
        _ if out.json() => out.value(&json!({
            "from": from,
            "to": to,
            "rows": content.as_ref().map(|content| content.rows),
            "bytes": content.as_ref().map(|content| content.bytes),
            "digest": content.as_ref().map(|content| hex::encode(content.digest)),
        }))?,
        None => out.line(format_args!("the metadata is in {to} already"))?,
        Some(content) => out.line(format_args!(
            "{} with {}, the same in {from} and {to}. Start the filer with {flags}",
            counted(content.rows, "row", "rows"),
            show_bytes(content.bytes),
        ))?,
    }
    Ok(Exit::Ok)
}

fn failed(error: impl Into<anyhow::Error>) -> Stop {
    Stop::local(format!("{:#}", error.into()))
}

fn between_files(
    from: Option<PathIndexMode>,
    to: PathIndexMode,
    dir: &Path,
    progress: impl Fn(Step),
) -> Result<Done, Stop> {
    let done =
        store::convert(dir, from, to, &RealDisk::shared(), &mut |step| progress(step)).map_err(failed)?;
    Ok(Done { from: done.from.as_str(), to: done.to.as_str(), flags: done.to.flags(), content: done.content })
}

fn cluster(args: &ConvertArgs) -> Result<ClusterId, Stop> {
    let path = args.cluster_key.clone().unwrap_or_else(|| args.dir.join("cluster.key"));
    let missing =
        || Stop::usage(format!("there is no cluster key {}: name it with --cluster-key", path.display()));
    let key = ClusterKey::load(&RealDisk, &path).map_err(failed)?;
    key.map(|key| key.cluster()).ok_or_else(missing)
}

fn out_of_database(
    args: &ConvertArgs,
    dir: PathBuf,
    to: PathIndexMode,
    progress: hay_filer::Progress,
) -> Result<Done, Stop> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(failed)?;
    let config = FilerConfig { path_index_mode: to, ..FilerConfig::new(dir, cluster(args)?) };
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let brought =
        runtime.block_on(hay_filer::from_postgres(&config, RealDisk::shared(), &database, progress));
    Ok(Done { from: "postgres", to: to.as_str(), flags: to.flags(), content: brought.map_err(failed)? })
}

fn into_database(
    args: &ConvertArgs,
    dir: PathBuf,
    named: Option<PathIndexMode>,
    progress: hay_filer::Progress,
) -> Result<Done, Stop> {
    let database = args.postgres.address(args.insecure_no_tls).map_err(failed)?;
    let (disk, cluster) = (RealDisk::shared(), cluster(args)?);
    let mode = store::mode_of(&dir, disk.as_ref()).map_err(failed)?.unwrap_or_default();
    if let Some(named) = named.filter(|named| *named != mode) {
        return Err(Stop::usage(format!("the metadata in {} is in {mode}, not in {named}", dir.display())));
    }
    let config = FilerConfig { path_index_mode: mode, ..FilerConfig::new(dir, cluster) };
    let runtime = tokio::runtime::Runtime::new().map_err(failed)?;
    let brought = runtime.block_on(hay_filer::into_postgres(&config, disk, &database, progress));
    let content = brought.map_err(failed)?;
    Ok(Done { from: mode.as_str(), to: "postgres", flags: "--path-index-mode postgres", content })
}
