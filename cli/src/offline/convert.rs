//! `hay filer convert`.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use hay_command::{CommandError, Exit, Output};
use hay_common::clock::SystemClock;
use hay_common::disk::{Disk, RealDisk};
use hay_common::ids::ClusterId;
use hay_common::units::{format_bytes, pluralize};
use hay_filer::server::Move;
use hay_filer::store::{self, RowsSummary, Step};
use hay_filer::{FilerConfig, FilerDeps, PathIndexMode};
use hay_rpc::credential::ClusterKey;
use hay_server::directory::DataDirectory;
use hay_server::roles::PostgresFlags;
use indicatif::{ProgressBar, ProgressStyle};
use serde_json::json;

use super::backup_directory::ROWS;
use super::errors::local_error;
use super::restore::read_backup;
use crate::flags::{ConvertArgs, SourceEngine};
use crate::support::environment::random;

/// The result of a conversion: both engines, the filer's new flags, and a summary of the rows (`None` if
/// there was nothing to convert).
struct Conversion {
    from: &'static str,
    to: &'static str,
    flags: &'static str,
    content: Option<RowsSummary>,
    /// For a batched move, the rows that this run wrote or deleted.
    written: Option<u64>,
}

/// Converts a stopped filer's metadata to another engine.
pub fn convert(args: &ConvertArgs, out: Output) -> Result<Exit, CommandError> {
    let to = args.to.embedded().map(|engine| engine.with_layout(args.layout)).transpose();
    let to = to.map_err(|error| CommandError::usage(error.to_string()))?;
    let is_from_database = matches!(args.from, Some(SourceEngine::Postgres | SourceEngine::Distributed));
    let dir = metadata_dir(&args.dir, is_from_database && to.is_some())?;
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = ProgressStyle::with_template("{spinner} {msg}: {human_pos} rows, {per_sec}") {
        bar.set_style(style);
    }
    let spinner = bar.clone();
    let comparing = AtomicBool::new(false);
    let progress = move |step: Step| {
        let (Step::Copied(rows) | Step::Compared(rows)) = step;
        let is_comparing = matches!(step, Step::Compared(_));
        if comparing.swap(is_comparing, Ordering::Relaxed) != is_comparing {
            spinner.reset();
        }
        spinner.set_message(if is_comparing { "comparing" } else { "copying" });
        spinner.inc(rows);
    };
    let from = match args.from {
        Some(SourceEngine::Files(mode)) => Some(mode),
        Some(SourceEngine::Postgres | SourceEngine::Distributed) | None => None,
    };
    let result = match (args.from == Some(SourceEngine::Postgres), to) {
        _ if args.to.is_distributed() || args.from == Some(SourceEngine::Distributed) => {
            in_batches(args, dir, to, Arc::new(progress))
        }
        _ if args.preload.is_some() || args.to_url_file.is_some() => Err(CommandError::usage(
            "--preload and --to-url-file need --from distributed or --to distributed",
        )),
        (true, None) => Err(CommandError::usage(
            "--from and --to are both postgres; there is nothing to convert".to_owned(),
        )),
        (true, Some(to)) => from_database(args, dir, to, Arc::new(progress)),
        (false, None) => into_database(args, dir, from, Arc::new(progress)),
        (false, Some(to)) => between_files(from, to, &dir, progress),
    };
    bar.finish_and_clear();
    let Conversion { from, to, flags, content, written } = result?;
    match &content {
        _ if out.json() => out.value(&json!({
            "from": from,
            "to": to,
            "rows": content.as_ref().map(|content| content.rows),
            "bytes": content.as_ref().map(|content| content.bytes),
            "digest": content.as_ref().map(|content| hex::encode(content.digest)),
            "written": written,
            "active": if args.preload.is_some() { from } else { to },
        }))?,
        None => out.line(format_args!("the metadata is already in {to}"))?,
        Some(content) if args.preload.is_some() => out.line(format_args!(
            "preloaded and verified {} ({}). The metadata is still in {from}; to move it, stop the filers and \
             repeat the command without --preload",
            pluralize(content.rows, "row", "rows"),
            format_bytes(content.bytes),
        ))?,
        Some(content) => out.line(format_args!(
            "converted and verified {} ({}) from {from} to {to}. Start the filer with {flags}",
            pluralize(content.rows, "row", "rows"),
            format_bytes(content.bytes),
        ))?,
    }
    Ok(Exit::Ok)
}

/// Returns the `filer` subdirectory of a server's or filer's `--dir`, or `dir` if it is that subdirectory. A new
/// target becomes a data directory, because a filer on a database may have had no disk.
fn metadata_dir(dir: &Path, is_target: bool) -> Result<PathBuf, CommandError> {
    let inner = dir.join("filer");
    if inner.is_dir() {
        return Ok(inner);
    }
    let is_inner = ["current", "in-postgres"].iter().any(|name| dir.join(name).exists())
        || (dir.ends_with("filer") && dir.with_file_name("format").exists());
    if is_inner || !is_target {
        return Ok(dir.to_owned());
    }
    DataDirectory::open(&RealDisk, dir).map_err(local_error)?;
    let created = RealDisk.create_dir_all(&inner).and_then(|()| RealDisk.sync_dir(dir));
    created.map_err(|error| CommandError::local(format!("cannot create {}: {error}", inner.display())))?;
    Ok(inner)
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
        written: None,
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
        written: None,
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
    let mode = source_mode(&dir, expected)?;
    let config = FilerConfig { path_index_mode: mode, ..FilerConfig::new(dir, cluster) };
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let converted = runtime.block_on(hay_filer::into_postgres(&config, disk, &database, progress));
    let content = converted.map_err(local_error)?;
    Ok(Conversion {
        from: mode.as_str(),
        to: "postgres",
        flags: "--path-index-mode postgres",
        content,
        written: None,
    })
}

fn source_mode(dir: &Path, expected: Option<PathIndexMode>) -> Result<PathIndexMode, CommandError> {
    let mode = store::mode_of(dir, &RealDisk).map_err(local_error)?.unwrap_or_default();
    if let Some(expected) = expected.filter(|expected| *expected != mode) {
        return Err(CommandError::usage(format!(
            "the metadata in {} is in {mode}, but --from is {expected}",
            dir.display()
        )));
    }
    Ok(mode)
}

fn backup_rows(backup: &Path, cluster: ClusterId) -> Result<PathBuf, CommandError> {
    match read_backup(backup)?.2 {
        found if found == cluster => Ok(backup.join(ROWS)),
        found => Err(CommandError::local(format!(
            "{} is a backup of cluster {found}, not {cluster}; take one with `hay filer backup --to DIR`",
            backup.display()
        ))),
    }
}

/// Moves the metadata to or from the distributed mode. `to_mode` is the target if that is an embedded engine.
fn in_batches(
    args: &ConvertArgs,
    dir: PathBuf,
    to_mode: Option<PathIndexMode>,
    progress: hay_filer::Progress,
) -> Result<Conversion, CommandError> {
    let from_mode = match args.from {
        Some(SourceEngine::Distributed) if args.to.is_distributed() => {
            return Err(CommandError::usage(
                "--from and --to are both distributed; there is nothing to convert",
            ));
        }
        Some(SourceEngine::Postgres | SourceEngine::Distributed) => None,
        Some(SourceEngine::Files(mode)) => Some(source_mode(&dir, Some(mode))?),
        None => Some(source_mode(&dir, None)?),
    };
    let (mode, is_import) = (from_mode.or(to_mode), args.to.is_distributed());
    let target = match (mode, args.to_url_file.clone()) {
        (Some(_), None) => args.postgres.clone(),
        (None, file @ Some(_)) => PostgresFlags { postgres_url_file: file, ..args.postgres.clone() },
        (None, None) => return Err(CommandError::usage("name the target database with --to-url-file")),
        (Some(_), Some(_)) => {
            let text =
                "--to-url-file is for a move between two databases; set --from, or use --postgres-url-file";
            return Err(CommandError::usage(text));
        }
    };
    let address = |flags: &PostgresFlags, is_distributed| {
        flags
            .address(args.insecure_no_tls)
            .map(|address| address.distributed(is_distributed))
            .map_err(local_error)
    };
    let cluster = cluster(args)?;
    let request = Move {
        config: FilerConfig { path_index_mode: mode.unwrap_or_default(), ..FilerConfig::new(dir, cluster) },
        deps: FilerDeps { disk: RealDisk::shared(), clock: SystemClock::shared(), random: random()? },
        from: from_mode.is_none().then(|| address(&args.postgres, !is_import)).transpose()?,
        to: to_mode.is_none().then(|| address(&target, is_import)).transpose()?,
        preload: args.preload.as_ref().map(|backup| backup_rows(backup, cluster)).transpose()?,
        progress,
    };
    let runtime = tokio::runtime::Runtime::new().map_err(local_error)?;
    let moved = runtime.block_on(request.run()).map_err(local_error)?;
    let (content, written) = moved.map(|moved| (moved.content, moved.written)).unzip();
    let other = mode.map_or("postgres", PathIndexMode::as_str);
    let (from, to, flags) = match is_import {
        true => (other, "distributed", "--path-index-mode distributed"),
        false => ("distributed", other, mode.map_or("--path-index-mode postgres", PathIndexMode::flags)),
    };
    Ok(Conversion { from, to, flags, content, written })
}
