//! Flags of the subcommands of `hay filer`, `hay inspect` and `hay fsck`, which mostly work directly on a server's files.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use hay_common::ids::{BackupId, Cookie, NeedleKey, TenantId};
use hay_common::units::parse_duration;
use hay_filer::PathIndexMode;
use hay_server::flags::{EngineFlag, FileEngineFlag, LayoutFlag, list_address};
use hay_server::roles::{InternalTlsFlags, MasterKeyFlags, PostgresFlags};

/// The source engine of a conversion.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceEngine {
    /// Local files of an embedded engine.
    Files(PathIndexMode),
    /// A PostgreSQL database.
    Postgres,
    /// A database in the distributed mode.
    Distributed,
}

fn parse_engine(text: &str) -> Result<SourceEngine, String> {
    match text {
        "postgres" => return Ok(SourceEngine::Postgres),
        "distributed" => return Ok(SourceEngine::Distributed),
        _ => {}
    }
    let all = PathIndexMode::ALL.map(PathIndexMode::as_str).join(", ");
    PathIndexMode::parse(text)
        .map(SourceEngine::Files)
        .ok_or_else(|| format!("unknown engine {text:?}; expected {all}, postgres or distributed"))
}

/// `hay filer convert`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer convert --dir ./data --to leveldb
  hay filer convert --dir ./filer --from leveldb --to rocksdb
  hay filer convert --dir ./filer --to postgres --cluster-key ./cluster.key \\
      --postgres-url-file ./postgres.url
  hay filer convert --dir ./filer --from postgres --to rocksdb \\
      --cluster-key ./cluster.key --postgres-url-file ./postgres.url
  hay filer convert --dir ./data --to distributed --preload ./backup \\
      --postgres-url-file ./cockroach.url
  hay filer convert --dir ./data --from postgres --to distributed \\
      --postgres-url-file ./postgres.url --to-url-file ./cockroach.url

DIR is the --dir of `hay server` or `hay filer`. Stop the filer first, and restart it with the new
--path-index-mode afterwards. The new database is read back and compared before it replaces the old one,
so the disk needs space for both. If the command is interrupted, run it again to resume.

Converting to PostgreSQL requires a filer that is the only member of its group, and an empty database.
The old files are kept but not used. Before converting back, stop all filers that use the database. The
files and the database are never active together: after an interruption, filers may refuse to start on
either until you run the command again.

The same holds for the distributed mode. To shorten the downtime, first run the command with --preload
while the filers serve. Then stop them and run it without --preload, which writes only the differences.")]
pub struct ConvertArgs {
    /// Directory of a stopped filer
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Current engine: memory, leveldb, rocksdb, rocksdb-per-tenant, postgres or distributed. Detected
    /// automatically, except for the last two
    #[arg(long, value_name = "ENGINE", value_parser = parse_engine)]
    pub from: Option<SourceEngine>,
    /// Engine to convert to
    #[arg(long, value_enum)]
    pub to: EngineFlag,
    /// Whether tenants share database files or each have their own
    #[arg(long, value_enum, default_value = "shared")]
    pub layout: LayoutFlag,
    /// With distributed: only copy this backup to the target, while the filers keep running
    #[arg(long, value_name = "BACKUP_DIR")]
    pub preload: Option<PathBuf>,
    /// Between postgres and distributed: file with the URL of the target database
    #[arg(long, value_name = "FILE")]
    pub to_url_file: Option<PathBuf>,
    /// With a database: the cluster key file; defaults to DIR/cluster.key
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: Option<PathBuf>,
    /// PostgreSQL connection settings.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// With a database: allow connecting to a remote database without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
}

/// Flags for commands that access the filers' PostgreSQL database directly.
#[derive(Debug, Clone, Args)]
pub struct DatabaseArgs {
    /// Cluster key file
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: PathBuf,
    /// PostgreSQL connection settings.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// Allow connecting to a remote database without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
}

/// `hay filer restored`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer restored --cluster-key ./cluster.key \\
      --postgres-url-file ./postgres.url

For --path-index-mode postgres and distributed. For every restore: stop all filers, restore the dump, run
this command, and start the filers. If filers report lost commits after a failover, run it while they are
running; they resume within seconds.

The command names the period whose changes are lost. Revoke again what was revoked in it. Change feed
clients list their trees again, and contents stored in that period stay in the volumes until you run
`hay filer backup --release` with the id that this command prints.")]
pub struct RestoredArgs {
    /// The restored database.
    #[command(flatten)]
    pub database: DatabaseArgs,
}

/// `hay filer shared-content`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples, in this order:
  export HAY_CLUSTER_KEY=./cluster.key HAY_POSTGRES_URL_FILE=./postgres.url
  hay filer shared-content deploy
  hay filer shared-content fill
  hay filer shared-content write
  hay filer shared-content read
  hay filer shared-content list --tenant 0198c0de-0000-4000-8000-000000000001

The filers keep running throughout. Each step can be repeated, and resumes if it was interrupted. The
index lists who has been given access to each content by a permission, a share or a shared namespace.")]
pub struct SharedContentArgs {
    /// Step to run
    #[arg(value_enum)]
    pub step: SharedContentStep,
    /// With list: the tenant whose contents to list
    #[arg(long, value_name = "ID", required_if_eq("step", "list"))]
    pub tenant: Option<TenantId>,
    /// With list: start after this content hash
    #[arg(long, value_name = "HASH", default_value = "")]
    pub after: String,
    /// With list: maximum number of contents
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub limit: u32,
    /// The database that holds the index.
    #[command(flatten)]
    pub database: DatabaseArgs,
}

/// A step in building the shared-content index, or a query of it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SharedContentStep {
    /// Show the state of the index
    Status,
    /// Create the empty index
    Deploy,
    /// Backfill the index from existing files
    Fill,
    /// Make the filers maintain the index on writes
    Write,
    /// Use the index for queries
    Read,
    /// List the contents that a tenant shares, or that are shared with it by name
    List,
}

/// `hay filer backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer backup --to ./backup-monday
  hay filer backup --to /mnt/backups/2026-01-31 --keep 30d
  hay filer backup --into-volumes --keep 2d
  hay filer backup --list
  hay filer backup --release 0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40 --dry-run
  hay filer backup --release 0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40 --yes

Takes a consistent snapshot of all tenants' metadata while the cluster runs. Administrators only. File
contents are not copied: they stay in the volumes, protected from garbage collection until the backup
expires (--keep). This delays reclaiming the space of deleted files. The backup lists every file, so
protect it as you do the cluster key.

--into-volumes stores the backup in the cluster's own volumes, with the usual replication, until it
expires. This covers the loss of all filers' disks, but not the loss of the volumes. Retrieve it with
`hay filer find-backup`. If the cluster uses encryption, such a backup is encrypted too, so keep the
current master key.

Restore a backup with `hay filer restore`.")]
pub struct BackupArgs {
    /// New directory to write the backup to
    #[arg(long, value_name = "DIR", required_unless_present_any = ["into_volumes", "list", "release"])]
    pub to: Option<PathBuf>,
    /// Store the backup in the cluster's own volumes
    #[arg(long, conflicts_with_all = ["to", "list", "release"])]
    pub into_volumes: bool,
    /// How long to protect the backup's contents from garbage collection
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration, conflicts_with_all = ["list", "release"])]
    pub keep: Duration,
    /// List the retained backups
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Release this backup, so that its contents can be garbage collected
    #[arg(long, value_name = "ID", conflicts_with_all = ["to", "list"])]
    pub release: Option<BackupId>,
    /// With --release: only show what would be released
    #[arg(long, conflicts_with_all = ["to", "into_volumes", "list"])]
    pub dry_run: bool,
    /// With --release: do not ask for confirmation
    #[arg(long, short, conflicts_with_all = ["to", "into_volumes", "list"])]
    pub yes: bool,
}

/// `hay filer find-backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer find-backup --masters 10.0.0.1:7001,10.0.0.2:7001 \\
      --cluster-key ./cluster.key --to ./found
  hay filer restore --from ./found --dir ./filer-new

For a standalone server (`hay server --dir ./data`), stop it first:
  hay filer find-backup --dir ./data --to ./found

An encrypted backup needs the master key that was current when it was taken:
  hay filer find-backup --dir ./data --to ./found \\
      --master-key-file ./master.key

Use this when all filers have lost their data but the masters and volume servers are running. The command
scans the needle keys of the volumes for large contents, at one disk read per needle, which can take
hours. To shorten the scan, pass the volumes that `hay filer backup --into-volumes` printed to --volumes.
The newest backup is downloaded and its SHA-256 verified. Nothing in the cluster is modified.")]
pub struct FindBackupArgs {
    /// New directory to write the backup to, as with `hay filer backup --to`
    #[arg(long, value_name = "DIR", required_unless_present = "list")]
    pub to: Option<PathBuf>,
    /// Only list the backups found
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Download this backup instead of the newest
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Scan only these volumes
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',')]
    pub volumes: Vec<u32>,
    /// Addresses of the masters
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        required_unless_present = "dir",
        env = "HAY_MASTERS"
    )]
    #[arg(value_parser = list_address)]
    pub masters: Vec<String>,
    /// With --masters: the cluster key file
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: Option<PathBuf>,
    /// With --masters: allow connecting to other machines without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
    /// Directory of a stopped standalone server, instead of --masters
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// The master key for an encrypted backup.
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
    /// TLS for --masters. The command acts as a filer.
    #[command(flatten)]
    pub tls: InternalTlsFlags,
}

/// `hay filer restore`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer restore --from ./backup-monday --dir ./filer-new
  hay filer --dir ./filer-new --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001

For a standalone server (`hay server --dir ./data`), stop it first:
  mv ./data/filer ./filer-lost
  hay filer restore --from ./backup-monday --dir ./data

The restored filer starts a new Raft group, which other filers join with empty directories. Never restart
a member of the old group. Unfinished uploads must start over, and change feed clients must list their
trees again. Files stored after the backup are no longer listed, but their contents stay in the volumes
until the backup is released.

An expired backup (see --keep) is refused, because the contents of files deleted since then may be gone.")]
pub struct RestoreArgs {
    /// Backup directory written by `hay filer backup --to`
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
    /// New filer directory, or a standalone server's directory without its `filer` subdirectory
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Storage engine for the restored metadata
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub path_index_mode: FileEngineFlag,
    /// Whether tenants share database files or each have their own
    #[arg(long, value_enum, default_value = "shared")]
    pub path_index_layout: LayoutFlag,
    /// Restore an expired backup, although some of its files may have lost their contents
    #[arg(long)]
    pub allow_expired: bool,
}

/// `hay inspect`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "\
Examples:
  hay inspect data/volume/00000007.vol
  hay inspect data/volume/00000007.vol --records --from 4096 --limit 20
  hay inspect data/volume/00000007.vol \\
      --needle a0a1a2a3a4a5a6a7a8a9aaabacadaeaf/cafe1234 --extract needle.bin

See `hay inspect --help` for the file types and terms.",
    after_long_help = "\
Examples:
  hay inspect data/volume/00000007.vol
  hay inspect data/volume/00000007.vol --json | jq .records.needles
  hay inspect data/volume/00000007.state
  hay inspect data/volume/00000007.vol --records --from 4096 --limit 20
  hay inspect data/volume/00000007.vol \\
      --needle a0a1a2a3a4a5a6a7a8a9aaabacadaeaf
  hay inspect data/volume/00000007.vol \\
      --needle a0a1a2a3a4a5a6a7a8a9aaabacadaeaf/cafe1234 --extract needle.bin

File types:
  NUMBER.vol          a volume: a superblock of 4 KiB, then records
  NUMBER.state        its epoch, sealed and read-only flags, and other replicas
  NUMBER.checkpoint   its needle index, up to some offset
  NUMBER.tombstones   needles deleted after it was sealed
  NUMBER.torn-OFFSET  a torn tail that recovery quarantined
  NUMBER.replaced-ID  the old file, kept because its rewrite may lack needles

A needle is the stored form of a small file or of one chunk of a large file. It is identified by a key
(the first half of the content's SHA-256) and a random cookie. --extract writes the stored bytes: the
content itself for codec 0, or input for `zstd -d` for codec 1. Codec 255 is a stub, which locates a
needle in the cold tier's bucket. Needles are written and synced in batches. A tombstone deletes a needle,
whose bytes remain as garbage until compaction. See docs/formats/volumes.md for the format.

The command modifies nothing and can be used while the server runs, although a write in progress may look
like a torn tail. Reading a tombstone journal or a torn tail requires the volume's .vol or .state file in
the same directory.

Exit codes:
  0  everything examined is intact
  1  corruption was found
  2  the file cannot be read
  3  the needle was not found"
)]
pub struct InspectArgs {
    /// A .vol, .state, .checkpoint, .tombstones, .torn-… or .replaced-… file
    pub file: PathBuf,
    /// List and verify the file's records
    #[arg(long)]
    pub records: bool,
    /// With --records: start at this offset
    #[arg(long, default_value_t = 0, value_name = "OFFSET", requires = "records")]
    pub from: u64,
    /// With --records: maximum number of records
    #[arg(long, default_value_t = 100, value_name = "N", requires = "records")]
    pub limit: usize,
    /// Find a needle by its key (32 hex digits) and, if that is ambiguous, its cookie (8 hex digits)
    #[arg(long, value_name = "KEY[/COOKIE]", conflicts_with = "records")]
    pub needle: Option<NeedleName>,
    /// With --needle: write the stored bytes to this new file, if they are intact
    #[arg(long, value_name = "FILE", requires = "needle")]
    pub extract: Option<PathBuf>,
}

/// `hay fsck`.
#[derive(Debug, Clone, Args)]
#[command(
    after_help = "\
Examples:
  hay fsck ./data
  hay fsck ./data --repair --dry-run
  hay fsck ./data --repair
  hay fsck --cluster

See `hay fsck --help` for what is checked and what --repair changes.",
    after_long_help = "\
Examples:
  hay fsck ./data
  hay fsck ./data --json | jq '.volumes[].findings[] | select(.wrong)'
  hay fsck ./data --repair --dry-run
  hay fsck ./data --repair

DIR is the --dir of `hay server`, a volume server, a master or a filer, or its `volume` subdirectory. The
server must be stopped. If it has tiers, every directory in DIR/tiers.toml is checked, and --json also lists
them one by one under `directories`. Of the cold tier, only the index is checked; `hay volume verify` reads
the bucket.

Checks:
  - All checksums of every volume and shard. Shards are never changed.
  - Each checkpoint indexes exactly the needles in its volume.
  - The state file, tombstone journal and data of each volume match.
  - Every volume in the inventory exists.
  - All checksums of a master's or filer's Raft log, state, snapshot and
    recovery copy. Each finding says whether the next start repairs it.
Files left by interrupted operations are explained.

Corrupt needles are not repaired here. After a restart, the server repairs them from other replicas
automatically; run `hay volume verify` to trigger that immediately.

With --repair:
  - An incorrect or missing checkpoint is rebuilt from the data.
  - A torn tail (the remains of an unacknowledged write) is saved to
    NUMBER.torn-OFFSET and truncated, and the volume is marked as possibly
    missing needles. The server would do the same at startup.
  - An interrupted rewrite replaces the old file if it is complete, and is
    deleted otherwise, as at startup.
  - A missing inventory is rebuilt from the volumes present, after
    confirmation. Volumes that were already lost then go undetected.
  - If the only master or filer has lost log entries, its log is cut there,
    after confirmation. All later writes are lost too. The cut bytes are kept.
Repair never truncates or overwrites a volume's synced data or a read-only volume.

With --cluster, a running cluster is checked instead of a directory:
  - Every master and filer verifies its metadata, and repairs what it can.
    If one is damaged, the other checks are skipped.
  - Sealed volumes are compared with the metadata to find orphan needles,
    which interrupted uploads leave behind. --repair deletes those older than
    two days, after confirmation. It refuses if the metadata was restored or
    is newer than the orphans, or if the gateway's filers form two groups:
    the orphans may then be all that remains of other files.
  - The first byte of every referenced content is read. Contents that no
    server can return are reported.

Exit codes:
  0  no problems remain
  1  problems remain
  2  the check could not run"
)]
pub struct FsckArgs {
    /// Directory of a stopped server
    #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
    pub dir: Option<PathBuf>,
    /// Check that a running cluster's volumes and metadata are consistent
    #[arg(long)]
    pub cluster: bool,
    /// Repair problems where possible
    #[arg(long)]
    pub repair: bool,
    /// With --repair: only show what would be done
    #[arg(long, requires = "repair")]
    pub dry_run: bool,
    /// With --repair: do not ask for confirmation
    #[arg(long, short, requires = "repair")]
    pub yes: bool,
    /// With --cluster --repair: also delete orphans that are older than the metadata
    #[arg(long, requires = "repair", conflicts_with = "dir")]
    pub delete_older: bool,
}

/// A needle as named on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleName {
    /// The needle's key.
    pub key: NeedleKey,
    /// The needle's cookie. `None` matches any.
    pub cookie: Option<Cookie>,
}

impl FromStr for NeedleName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (key, cookie) = text.split_once('/').map_or((text, None), |(key, cookie)| (key, Some(cookie)));
        let is_hex = |text: &str, digits| text.len() == digits && text.bytes().all(|b| b.is_ascii_hexdigit());
        if !is_hex(key, 32) || !cookie.is_none_or(|cookie| is_hex(cookie, 8)) {
            return Err("expected KEY (32 hexadecimal digits) or KEY/COOKIE (8 more)".to_owned());
        }
        let key = u128::from_str_radix(key, 16).map_err(|error| error.to_string())?;
        let cookie = cookie.map(|cookie| u32::from_str_radix(cookie, 16)).transpose();
        Ok(Self { key: NeedleKey(key), cookie: cookie.map_err(|error| error.to_string())?.map(Cookie) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dry_run_and_yes_require_release() {
        let is_accepted = |flags: &str| {
            let command = BackupArgs::augment_args(clap::Command::new("backup").no_binary_name(true));
            command.try_get_matches_from(flags.split(' ')).is_ok()
        };
        let id = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";
        for flag in ["--dry-run", "--yes"] {
            assert!(is_accepted(&format!("--release {id} {flag}")), "{flag}");
            for other in ["--to a", "--into-volumes", "--list", "--keep 1d"] {
                assert!(!is_accepted(&format!("{other} {flag}")), "{other} {flag}");
            }
        }
        assert!(!is_accepted("--release monday --yes"));
    }

    #[test]
    fn needle_name_parses_key_and_cookie() {
        let key = "a0a1a2a3a4a5a6a7a8a9aaabacadaeaf";
        let key_only: NeedleName = key.parse().unwrap();
        assert_eq!((key_only.key.to_string().as_str(), key_only.cookie), (key, None));
        let with_cookie: NeedleName = format!("{key}/CAFE1234").parse().unwrap();
        assert_eq!(with_cookie, NeedleName { cookie: Some(Cookie(0xcafe_1234)), ..key_only });
        for invalid in
            ["", "a0", &key[1..], &format!("{key}/"), &format!("{key}/123"), &format!("+{}", &key[1..])]
        {
            assert!(invalid.parse::<NeedleName>().is_err(), "{invalid}");
        }
    }
}
