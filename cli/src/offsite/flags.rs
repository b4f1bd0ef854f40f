//! The syntax of `hay offsite`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hay_common::address::parse_listen_address;
use hay_common::units::{has_unit, parse_duration};
use hay_server::flags::{FileEngineFlag, LayoutFlag, list_address};
use hay_server::roles::{InternalTlsFlags, MasterKeyFlags, OffsiteAccessFlags};

use crate::flags::{TimeBound, parse_time_bound};
use crate::support::prompt::Confirmation;

#[derive(Debug, Subcommand)]
pub enum OffsiteCommand {
    /// Show the running store's recovery point, or with --from, the points in a bucket
    #[command(after_help = "\
Examples:
  hay offsite status
  hay offsite status --from s3://backup/hay --cluster-key cluster.key

Without --from, the exit code is 1 if the recovery point is overdue or incomplete, if the copy has
stopped, or if the cluster key is not confirmed as saved.", mut_arg("from", |from| from.env(None)))]
    Status(Source),
    /// Have the running store publish a recovery point with all writes so far, and wait for it
    #[command(after_help = "\
Example:
  hay offsite wait --timeout 10m

Run this after the last write, before you move a store by restoring it elsewhere.")]
    Wait(WaitArgs),
    /// Make lost files readable again, with contents from the off-site copy
    #[command(after_help = "\
Example:
  hay offsite heal

It heals what `hay lost --all` lists, and changes no readable file. The exit code is 1 if some contents stay lost.")]
    Heal,
    /// Have the running store read its entire off-site copy now, and ship again what is damaged
    #[command(after_help = "\
Example:
  hay offsite audit

The store does the same in the background, at a limited rate. `hay job list` shows the progress.")]
    Audit,
    /// End the running store's off-site copy, after offsite.url has been removed
    #[command(after_help = "\
Example:
  hay offsite end

A store that has lost the setting is degraded until you run this. The bucket is not changed.")]
    End,
    /// Create a store's directory from the bucket. The contents follow once it runs
    #[command(after_help = "\
Examples:
  hay offsite restore --from s3://backup/hay \\
      --cluster-key cluster.key --dir ./data --take-over
  hay offsite restore --from s3://backup/hay \\
      --cluster-key cluster.key --dir ./data --at 2h

Then start `hay server` there, or the first filer of a new cluster. Repeat the command if it is interrupted.")]
    Restore(RestoreArgs),
    /// Serve a past state read-only, to copy files out of it
    #[command(after_help = "\
Examples:
  hay offsite open --from s3://backup/hay \\
      --cluster-key cluster.key --at 2026-01-31T08:15:00Z
  hay offsite open --backup /mnt/backups/monday \\
      --cluster-key cluster.key --masters 10.0.0.1:7001

Keys and permissions are those of that time. Stop the server with Ctrl-C.")]
    Open(Box<OpenArgs>),
    /// Keep a standby directory current, so that a restore into it is quick
    #[command(after_help = "\
Example:
  hay offsite follow --from s3://backup/hay \\
      --cluster-key cluster.key --dir /srv/standby

To use the standby, stop this command and run `hay offsite restore` with the same --dir.")]
    Follow(FollowArgs),
    /// Check that a recovery point can be restored
    #[command(after_help = "\
Example:
  hay offsite verify --from s3://backup/hay --cluster-key cluster.key --data

Use the key that you keep outside the site. If the server has generated its key, this confirms that it is saved, by
adding one small object to the bucket. The store is degraded until then.")]
    Verify(VerifyArgs),
    /// Delete old recovery points, and the objects that only they need
    #[command(after_help = "\
Example:
  hay offsite prune --from s3://backup/hay \\
      --cluster-key cluster.key --keep 30d --yes

Only this command needs the right to delete. It spares the points that a restore holds.")]
    Prune(PruneArgs),
}

/// The bucket and the key.
#[derive(Debug, Args)]
pub struct Source {
    /// The store's offsite.url: s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or file://DIRECTORY
    #[arg(long, value_name = "URL", env = "HAY_OFFSITE_URL", hide_env_values = true)]
    pub from: Option<String>,
    /// The store's cluster key; `hay server` keeps it in DIR/cluster.key
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: Option<PathBuf>,
    #[command(flatten)]
    pub access: OffsiteAccessFlags,
}

/// How long a job waits for its bucket.
#[derive(Debug, Args)]
pub struct Retries {
    /// Give up once the bucket has been throttling requests or unavailable for this long
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = parse_duration)]
    pub retry_for: Duration,
}

/// A recovery point in a bucket.
#[derive(Debug, Args)]
pub struct Selection {
    #[command(flatten)]
    pub source: Source,
    #[command(flatten)]
    pub retries: Retries,
    /// Use the newest point up to this time (2026-01-31T08:15:00Z) or of at least this age (2h) [default: the newest]
    #[arg(long, value_name = "TIME", value_parser = parse_time_bound)]
    pub at: Option<TimeBound>,
}

#[derive(Debug, Args)]
pub struct WaitArgs {
    /// Maximum time to wait
    #[arg(long, value_name = "TIME", default_value = "10m", value_parser = parse_duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    #[command(flatten)]
    pub point: Selection,
    /// A new or empty directory, or that of `hay offsite follow`
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Storage engine for the restored metadata
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub path_index_mode: FileEngineFlag,
    /// Whether tenants share database files or each have their own
    #[arg(long, value_enum, default_value = "shared")]
    pub path_index_layout: LayoutFlag,
    /// Restore even if the bucket lacks some contents. `hay lost` then lists their files
    #[arg(long)]
    pub allow_missing: bool,
    /// The original store is gone for good: let this one continue its off-site copy, without uploading everything
    /// again. Omit this in a drill
    #[arg(long)]
    pub take_over: bool,
}

#[derive(Debug, Args)]
pub struct OpenArgs {
    #[command(flatten)]
    pub point: Selection,
    /// Serve this metadata backup instead, with the contents in the running store's volumes
    #[arg(long, value_name = "DIR", requires = "masters", conflicts_with = "at")]
    pub backup: Option<PathBuf>,
    /// For --backup: the masters, or the --listen address of `hay server`
    #[arg(long, value_name = "HOST:PORT,…", value_delimiter = ',', requires = "backup")]
    #[arg(value_parser = list_address)]
    pub masters: Vec<String>,
    /// Address to listen on for the HTTP API. It has no TLS, so it must be a loopback address
    #[arg(long, value_name = "ADDR", value_parser = parse_listen_address, default_value = "127.0.0.1:8090")]
    pub http: SocketAddr,
    /// Where to keep a temporary copy of the metadata
    #[arg(long, value_name = "DIR", env = "TMPDIR", default_value = "/var/tmp")]
    pub temp_dir: PathBuf,
    /// For --backup: the cluster runs with this flag
    #[arg(long, requires = "backup")]
    pub insecure_no_tls: bool,
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
    #[command(flatten)]
    pub tls: InternalTlsFlags,
}

#[derive(Debug, Args)]
pub struct FollowArgs {
    #[command(flatten)]
    pub source: Source,
    /// The standby directory; created if it does not exist
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// How often to look for new points
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_duration)]
    pub every: Duration,
    /// Catch up once, and exit
    #[arg(long)]
    pub once: bool,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    #[command(flatten)]
    pub point: Selection,
    /// Also download and authenticate all contents
    #[arg(long)]
    pub data: bool,
    /// Where to keep a temporary copy of the metadata
    #[arg(long, value_name = "DIR", env = "TMPDIR", default_value = "/var/tmp")]
    pub temp_dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct PruneArgs {
    #[command(flatten)]
    pub source: Source,
    /// Keep every state of this period restorable, such as 30d. The newest point always stays
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    pub keep: Duration,
    #[command(flatten)]
    pub retries: Retries,
    #[command(flatten)]
    pub confirmation: Confirmation,
}

/// A forgotten unit would mean seconds, and delete the history.
fn parse_period(text: &str) -> anyhow::Result<Duration> {
    anyhow::ensure!(has_unit(text), "add a unit, as in 30d");
    Ok(parse_duration(text)?)
}
