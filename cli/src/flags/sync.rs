//! Flags of `hay sync`.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;
use hay_transfer::plan::guard::DeleteLimit;

use super::files::{JOBS, parse_bandwidth};

/// `hay sync`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay sync ./docs hay:/docs                      upload what is new or changed
  hay sync hay:/docs ./docs                      download what is new or changed
  hay sync --delete --dry-run ./docs hay:/docs   show what making an exact copy would change
  hay sync --delete --max-delete 10% ./docs hay:/backup/docs
  hay sync --exclude .git/ --exclude '*.tmp' . hay:/work
  hay sync --delete --follow --state mirror.json hay:/datasets berlin:/datasets

The contents of SOURCE go into TARGET, with or without a trailing slash. Files are compared by content.
Symlinks, special files, stored links and shared namespaces are skipped on both sides.

A pattern matches at any depth, unless it starts with a slash, `./` or the path of SOURCE. A trailing slash
matches only directories. `*` stays within a name; `**` spans directories. --exclude always wins.

--delete removes nothing if a listing or a transfer failed, and never removes excluded files.
Between two stores, a failed transfer holds back only the deletion of a file with the same content.")]
#[expect(clippy::struct_excessive_bools, reason = "each is an independent flag")]
pub struct SyncArgs {
    /// Directory to copy from: a local path, or a stored one written as hay:/PATH or PROFILE:/PATH
    pub source: PathBuf,
    /// Directory to update; it is created if it does not exist
    pub target: PathBuf,
    /// Delete files and directories in TARGET that SOURCE does not have
    #[arg(long)]
    pub delete: bool,
    /// Change nothing if more files would be deleted than this number or percentage, e.g. 100 or 10%; with --follow, within an hour, not counting files created in it
    #[arg(long, value_name = "LIMIT", requires = "delete")]
    pub max_delete: Option<DeleteLimit>,
    /// Do not ask if SOURCE is empty, or if a TARGET of over 20 files would shrink to less than half
    #[arg(short, long)]
    pub yes: bool,
    /// Show what would change, and change nothing
    #[arg(short = 'n', long)]
    pub dry_run: bool,
    /// Consider only paths that match this pattern; repeatable
    #[arg(long, value_name = "PATTERN")]
    pub include: Vec<String>,
    /// Ignore paths that match this pattern, even if they are included; repeatable
    #[arg(long, value_name = "PATTERN")]
    pub exclude: Vec<String>,
    /// Read every local file, even if an earlier run found it equal and it has not changed since
    #[arg(short, long)]
    pub checksum: bool,
    /// Do not copy modes and modification times
    #[arg(long)]
    pub no_preserve: bool,
    /// Number of files, or batches of small files, to transfer concurrently
    #[arg(short, long, default_value = JOBS, value_name = "N")]
    pub jobs: NonZeroUsize,
    /// Maximum bytes per second, e.g. 10MiB
    #[arg(long, value_name = "RATE", value_parser = parse_bandwidth)]
    pub bandwidth: Option<u64>,
    /// Keep running, and apply each change of a stored SOURCE to a stored TARGET that `hay failover protect` has fenced
    #[arg(long, requires = "state", conflicts_with = "dry_run")]
    pub follow: bool,
    /// File in which --follow keeps its position, so that it notices a restored SOURCE
    #[arg(long, value_name = "FILE", requires = "follow", conflicts_with = "dry_run")]
    pub state: Option<PathBuf>,
    /// Run although a stored SOURCE may be older than TARGET; use it once, after a restore
    #[arg(long)]
    pub accept_restored_source: bool,
    /// Serve /metrics, /healthz and /readyz for --follow on this address, without authentication
    #[arg(long, value_name = "ADDR", requires = "follow")]
    pub metrics: Option<SocketAddr>,
}
