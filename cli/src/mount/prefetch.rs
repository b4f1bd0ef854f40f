//! `hay mount prefetch`: fills the cache of a mount.

use std::path::{Path, PathBuf};

use clap::Args;
use hay_command::{CommandError, Context, Exit};
use hay_common::text_file;
use hay_common::units::{format_bytes, pluralize};
use hay_http_client::ApiError;
use hay_http_client::remote::RemotePath;
use hay_mount::data::{DataConfig, Prefetched};
use serde_json::json;

const LIST_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, Clone, Args)]
pub struct PrefetchArgs {
    /// Stored files, or directories to fetch with everything below them
    #[arg(value_name = "PATH", required_unless_present = "from")]
    paths: Vec<String>,
    /// Read stored paths from a file, one on each line; `-` is stdin
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
}

pub async fn run(context: &Context, args: PrefetchArgs, config: DataConfig) -> Result<Exit, CommandError> {
    let list = args.from.as_deref().map(read_list).transpose()?.unwrap_or_default();
    let names = args.paths.iter().map(String::as_str).chain(list.lines().filter(|line| !line.is_empty()));
    let paths = names.map(RemotePath::parse_argument).collect::<Result<Vec<_>, _>>()?;
    let data = super::open_cache(&context.client, config).await?;
    let out = context.out;
    let report = |path: &RemotePath, error: &ApiError| out.note(format!("{}: {error}", path.display()));
    let Prefetched { files, bytes, failed, is_cache_full } = Box::pin(data.prefetch(&paths, report)).await;
    if out.json() {
        out.value(&json!({ "files": files, "bytes": bytes, "failed": failed, "cache_full": is_cache_full }))?;
    } else {
        out.line(format!("prefetched {} ({})", pluralize(files, "file", "files"), format_bytes(bytes)))?;
    }
    if is_cache_full {
        out.note("the cache cannot hold all the files; raise --cache-size, or check the disk of --cache-dir");
    }
    Ok(match (failed > 0 || is_cache_full, files) {
        (false, _) => Exit::Ok,
        (true, 0) => Exit::Failed,
        (true, _) => Exit::Partial,
    })
}

fn read_list(path: &Path) -> Result<String, CommandError> {
    let text = match path.to_str() {
        Some("-") => text_file::read(std::io::stdin(), LIST_BYTES_MAX),
        _ => text_file::read_path(path, LIST_BYTES_MAX),
    };
    text.map_err(|error| CommandError::usage(format!("cannot read the list {}: {error}", path.display())))
}
