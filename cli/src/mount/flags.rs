//! The flags of `hay mount`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hay_common::units::{parse_duration, parse_size};

use super::prefetch::PrefetchArgs;

/// `hay mount`.
#[derive(Debug, Args)]
#[command(
    subcommand_negates_reqs = true,
    after_help = "Examples:
  hay mount /projects ~/projects --daemon
  hay mount /tenant:acme/reports ~/reports --read-only
  hay mount /tenant:/@run-7/datasets ~/run-7
  hay mount prefetch /datasets/images

A file is stored when it is closed. Unmount with `fusermount3 -u DIR`, or stop the process."
)]
pub struct MountArgs {
    #[command(subcommand)]
    pub command: Option<MountCommand>,
    /// The stored directory
    #[arg(required = true)]
    pub path: Option<String>,
    /// The local directory, or - to serve a mounted descriptor of /dev/fuse on stdin
    #[arg(required = true)]
    pub dir: Option<PathBuf>,
    /// Refuse all changes
    #[arg(long)]
    pub read_only: bool,
    /// Refuse to delete files behind a link to another tenant's tree
    #[arg(long)]
    pub no_delete_through_links: bool,
    /// Continue in the background once the directory is mounted
    #[arg(long)]
    pub daemon: bool,
    /// The log of --daemon; defaults to mount.log in the cache directory
    #[arg(long, requires = "daemon", value_name = "FILE")]
    pub log_file: Option<PathBuf>,
    /// Let other local users use your key through the mount, as far as the files' modes allow
    #[arg(long)]
    pub allow_other: bool,
    /// The owner of all files; defaults to you
    #[arg(long, value_name = "ID")]
    pub uid: Option<u32>,
    /// The group of all files; defaults to yours
    #[arg(long, value_name = "ID")]
    pub gid: Option<u32>,
    /// How long a request waits for the server before the call fails with EIO
    #[arg(long, default_value = "30s", value_parser = parse_duration, value_name = "TIME")]
    pub io_timeout: Duration,
    /// How long an access check covers later opens. Revocation is delayed by this time
    #[arg(long, default_value = "0s", value_parser = parse_duration, value_name = "TIME")]
    pub open_ttl: Duration,
    /// A file with the bearer token, which is read again every second
    #[arg(long, global = true, value_name = "FILE")]
    pub token_file: Option<PathBuf>,
    /// The directory for cached and uncommitted data; defaults to ~/.cache/hay
    #[arg(long, global = true, value_name = "DIR")]
    pub cache_dir: Option<PathBuf>,
    /// The most cached data to keep for a tenant
    #[arg(long, global = true, default_value = "10GiB", value_parser = parse_size, value_name = "SIZE")]
    pub cache_size: u64,
}

#[derive(Debug, Subcommand)]
pub enum MountCommand {
    /// Download files into the cache that mounts use
    #[command(after_help = "Examples:
  hay mount prefetch /datasets/images
  hay mount prefetch --from paths.txt --cache-size 200GiB")]
    Prefetch(PrefetchArgs),
    /// List the writes that mounts have kept on local disk because they could not be stored
    #[command(after_help = "Examples:
  hay mount pending
  hay mount pending --retry --cache-dir /var/cache/hay-projects

To give up a write, remove its data file.")]
    Pending {
        /// First try to store those of your key, even if they were refused
        #[arg(long)]
        retry: bool,
    },
}
