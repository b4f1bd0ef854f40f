//! Flags of the commands that look at a server's files without a server.

use std::path::PathBuf;
use std::str::FromStr;
use std::time::Duration;

use clap::{ArgMatches, Args, Command, FromArgMatches};
use hay_common::ids::{BackupId, Cookie, NeedleKey, TenantId};
use hay_common::units::parse_duration;
use hay_filer::PathIndexMode;
use hay_server::roles::{FilerArgs, MasterKeyFlags, PostgresFlags};
use hay_server::standalone::{EngineFlag, FileEngineFlag, LayoutFlag};

/// `hay filer`: runs one, or does something with its files.
#[derive(Debug)]
pub enum FilerCommand {
    /// Run a filer.
    Run(Box<FilerArgs>),
    /// `hay filer convert`.
    Convert(ConvertArgs),
    /// `hay filer backup`.
    Backup(BackupArgs),
    /// `hay filer restore`.
    Restore(RestoreArgs),
    /// `hay filer find-backup`.
    FindBackup(FindBackupArgs),
    /// `hay filer restored`.
    Restored(RestoredArgs),
    /// `hay filer shared-content`.
    SharedContent(SharedContentArgs),
}

// By hand, because a filer has flags that must be given, and its subcommands have not.
impl FromArgMatches for FilerCommand {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        match matches.subcommand() {
            Some(("convert", flags)) => ConvertArgs::from_arg_matches(flags).map(Self::Convert),
            Some(("backup", flags)) => BackupArgs::from_arg_matches(flags).map(Self::Backup),
            Some(("restore", flags)) => RestoreArgs::from_arg_matches(flags).map(Self::Restore),
            Some(("find-backup", flags)) => FindBackupArgs::from_arg_matches(flags).map(Self::FindBackup),
            Some(("restored", flags)) => RestoredArgs::from_arg_matches(flags).map(Self::Restored),
            Some(("shared-content", flags)) => {
                SharedContentArgs::from_arg_matches(flags).map(Self::SharedContent)
            }
            _ => FilerArgs::from_arg_matches(matches).map(|args| Self::Run(Box::new(args))),
        }
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for FilerCommand {
    fn augment_args(command: Command) -> Command {
        let convert = ConvertArgs::augment_args(Command::new("convert"))
            .about("Bring the metadata of a filer that does not run into another engine");
        let backup = BackupArgs::augment_args(Command::new("backup")).about(
            "Bring the metadata of a running filer into a directory or the volumes, or release such a backup",
        );
        let restore =
            RestoreArgs::augment_args(Command::new("restore")).about("Make a filer's directory of a backup");
        let find = FindBackupArgs::augment_args(Command::new("find-backup"))
            .about("Bring a backup out of the volumes, where no filer knows any more where it is");
        let restored = RestoredArgs::augment_args(Command::new("restored"))
            .about("Say in a filer's PostgreSQL that it came back from a dump: before the filers start");
        let shared = SharedContentArgs::augment_args(Command::new("shared-content"))
            .about("Bring the index of contents that tenants have in common into a filer's PostgreSQL");
        FilerArgs::augment_args(command)
            .subcommand(convert)
            .subcommand(backup)
            .subcommand(restore)
            .subcommand(find)
            .subcommand(restored)
            .subcommand(shared)
            .subcommand_negates_reqs(true)
            .args_conflicts_with_subcommands(true)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

/// Where metadata comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Files in the engine that is named.
    Files(PathIndexMode),
    /// A database.
    Postgres,
}

fn parse_engine(text: &str) -> Result<Origin, String> {
    if text == "postgres" {
        return Ok(Origin::Postgres);
    }
    let all = PathIndexMode::ALL.map(PathIndexMode::as_str).join(", ");
    PathIndexMode::parse(text)
        .map(Origin::Files)
        .ok_or_else(|| format!("{text:?} is none of {all}, postgres"))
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

DIR is what `hay server --dir` or `hay filer --dir` was given. The filer must not run; start it with the new --path-index-mode
afterwards. The rows are copied beside the old ones, read again and compared, and take their place only if they are the same. For
that long there must be room for both. Where it was cut off, the same command goes on.

Into PostgreSQL goes the metadata of a filer that is the only one of its group, and into an empty database. The files stay, unused. On the
way back all filers of the database have to be stopped. Never are both used. Where it was cut off, run the same command again: until then filers
may refuse to start on either side.")]
pub struct ConvertArgs {
    /// The directory of a filer that does not run
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The engine it is in, if you want to be sure: memory, leveldb, rocksdb or rocksdb-per-tenant. It has to be said for postgres
    #[arg(long, value_name = "ENGINE", value_parser = parse_engine)]
    pub from: Option<Origin>,
    /// The engine it is to be in
    #[arg(long, value_enum)]
    pub to: EngineFlag,
    /// Whether each tenant is to have files of its own
    #[arg(long, value_enum, default_value = "shared")]
    pub layout: LayoutFlag,
    /// With postgres: the cluster's key. DIR/cluster.key unless told otherwise
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: Option<PathBuf>,
    /// Where the metadata's database is.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// With postgres: speak to a database on another machine without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
}

/// A database that filers share, for who works on it without them.
#[derive(Debug, Clone, Args)]
pub struct DatabaseArgs {
    /// The cluster's key
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: PathBuf,
    /// Where the metadata's database is.
    #[command(flatten)]
    pub postgres: PostgresFlags,
    /// Speak to a database on another machine without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
}

/// `hay filer restored`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer restored --cluster-key ./cluster.key \\
      --postgres-url-file ./postgres.url

For filers with --path-index-mode postgres. Stop all of them, restore the dump, run this, and start them again; so after each restore. Else
nobody knows that the metadata are older than what is stored: `hay fsck --cluster --repair` would delete what came after the dump, and those who
follow changes would miss some.

What came after the dump stays in the volumes until `hay filer backup --release`, with the id that this says.")]
pub struct RestoredArgs {
    /// Which database.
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

Filers go on working meanwhile. Each step may be repeated, and goes on where it was cut off. Tenants have a content in common once their
copies of it were joined.")]
pub struct SharedContentArgs {
    /// What is to be done
    #[arg(value_enum)]
    pub step: SharedContentStep,
    /// With list: whose contents
    #[arg(long, value_name = "ID", required_if_eq("step", "list"))]
    pub tenant: Option<TenantId>,
    /// With list: those after this one
    #[arg(long, value_name = "HASH", default_value = "")]
    pub after: String,
    /// With list: at most so many
    #[arg(long, value_name = "N", default_value_t = 1_000)]
    pub limit: u32,
    /// Which database.
    #[command(flatten)]
    pub database: DatabaseArgs,
}

/// A step towards the index, or a look at it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum SharedContentStep {
    /// Say how far it is
    Status,
    /// Make the index, empty
    Deploy,
    /// Fill it with what there is
    Fill,
    /// Have filers write to it what comes
    Write,
    /// Answer from it
    Read,
    /// List what a tenant has in common with others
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

The metadata of one moment, all tenants', while everything goes on; for administrators. Not the contents: those stay in the volumes, and as
long as the backup is kept (--keep) none that it refers to is deleted there, whoever removes the files. Room that they take comes back
later for that. Keep the directory as safe as the cluster's key: it names every file.

With --into-volumes it stands in the cluster's own volumes, with as many replicas as everything there, until it is not kept any more. That
helps where all filers lose their disks, and not where the volumes are lost too. `hay filer find-backup` brings it out of them.
Where contents are encrypted, so is it: keep the master key of that time.

`hay filer restore` makes a filer of it.")]
pub struct BackupArgs {
    /// The new directory to put the backup in
    #[arg(long, value_name = "DIR", required_unless_present_any = ["into_volumes", "list", "release"])]
    pub to: Option<PathBuf>,
    /// Put the backup into the volumes of the cluster itself
    #[arg(long, conflicts_with_all = ["to", "list", "release"])]
    pub into_volumes: bool,
    /// Keep what the backup refers to for so long
    #[arg(long, value_name = "TIME", default_value = "7d", value_parser = parse_duration, conflicts_with_all = ["list", "release"])]
    pub keep: Duration,
    /// List the backups that are kept
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Keep nothing more for the backup of this id
    #[arg(long, value_name = "ID", conflicts_with_all = ["to", "list"])]
    pub release: Option<BackupId>,
    /// With --release: only say what would go
    #[arg(long, conflicts_with_all = ["to", "into_volumes", "list"])]
    pub dry_run: bool,
    /// With --release: do not ask
    #[arg(long, short, conflicts_with_all = ["to", "into_volumes", "list"])]
    pub yes: bool,
}

/// `hay filer find-backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer find-backup --masters 10.0.0.1:7001,10.0.0.2:7001 \\
      --cluster-key ./cluster.key --insecure-no-tls --to ./found
  hay filer restore --from ./found --dir ./filer-anew

Of a whole server (`hay server --dir ./data`), which is stopped first:
  hay filer find-backup --dir ./data --to ./found

Where contents are encrypted, so is the backup; it opens with the master key of that time:
  hay filer find-backup --dir ./data --to ./found \\
      --master-key-file ./master.key

For when all filers have lost what they had; masters and volume servers run. The names of what the volumes of large contents hold are looked
through, a read of the disk for each. That may take hours where there is much: `hay filer backup --into-volumes` says in which volumes a backup
is, and with --volumes only those are looked at. The newest is taken, and its SHA-256 compared. Nothing is changed.")]
pub struct FindBackupArgs {
    /// The new directory to put the backup in, as `hay filer backup --to` does
    #[arg(long, value_name = "DIR", required_unless_present = "list")]
    pub to: Option<PathBuf>,
    /// Only say which backups are there
    #[arg(long, conflicts_with = "to")]
    pub list: bool,
    /// Take the one of this id, and not the newest
    #[arg(long, value_name = "ID")]
    pub backup: Option<String>,
    /// Look only in these volumes
    #[arg(long, value_name = "NUMBER,…", value_delimiter = ',')]
    pub volumes: Vec<u32>,
    /// The masters of the cluster
    #[arg(
        long,
        value_name = "HOST:PORT,…",
        value_delimiter = ',',
        required_unless_present = "dir",
        env = "HAY_MASTERS"
    )]
    pub masters: Vec<String>,
    /// With --masters: the cluster's key
    #[arg(long, value_name = "FILE", env = "HAY_CLUSTER_KEY")]
    pub cluster_key: Option<PathBuf>,
    /// With --masters: speak to other machines without TLS
    #[arg(long, env = "HAY_INSECURE_NO_TLS")]
    pub insecure_no_tls: bool,
    /// Instead of a cluster: the directory of a whole server that does not run
    #[arg(long, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// What opens a backup that is encrypted.
    #[command(flatten)]
    pub master_key: MasterKeyFlags,
}

/// `hay filer restore`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay filer restore --from ./backup-monday --dir ./filer-anew
  hay filer --dir ./filer-anew --cluster-key ./cluster.key \\
      --masters 127.0.0.1:7001

Of a whole server (`hay server --dir ./data`), which is stopped first:
  mv ./data/filer ./filer-lost
  hay filer restore --from ./backup-monday --dir ./data

The filer begins a group of its own: never start one of the old group again. Others join it with empty directories. Uploads that were under way
begin anew, and those who follow changes list their trees anew. What was stored after the backup is in no directory any more, but its contents
stay in the volumes until the backup is released.

A backup that is older than it was kept (--keep) is refused: the contents of files that were removed since may be gone.")]
pub struct RestoreArgs {
    /// What `hay filer backup --to` has made
    #[arg(long, value_name = "DIR")]
    pub from: PathBuf,
    /// The directory of the filer: a new one, or that of a server without its folder `filer`
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// The engine that the metadata is to be in
    #[arg(long, value_enum, default_value = "rocksdb")]
    pub path_index_mode: FileEngineFlag,
    /// Whether each tenant is to have files of its own
    #[arg(long, value_enum, default_value = "shared")]
    pub path_index_layout: LayoutFlag,
    /// Also restore a backup that was not kept for so long: some of its files may have no content any more
    #[arg(long)]
    pub even_if_contents_may_be_gone: bool,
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

`hay inspect --help` says what the words mean.",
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

What it reads:
  NUMBER.vol          a volume: a superblock of 4 KiB, then records
  NUMBER.state        its epoch, whether it is sealed or read-only, and who else has it
  NUMBER.checkpoint   its index, as of some length of the file
  NUMBER.tombstones   needles that were deleted after it was sealed
  NUMBER.torn-OFFSET  what recovery cut off behind the last synced write
  NUMBER.replaced-ID  a volume as it was before it was written anew, where the new one may lack needles

A needle is the content of a small file, or a chunk of a large one, as it was stored: under a key (the first half of the
content's SHA-256) and a random cookie. What --extract writes is the content where the codec is 0; where it is 1, `zstd -d`
makes the content of it. Needles are written in batches, each synced as one; a tombstone deletes a needle, whose bytes are
garbage until compaction. `docs/formats/volume.md` describes every byte.

Nothing is changed, and a server may be running: of what it writes meanwhile the end can look torn. Journals and tails are
read by what the .vol or .state file beside them says.

Exit codes: 0 all that was looked at is whole, 1 something is damaged, 2 it can't be read, 3 there is no such needle."
)]
pub struct InspectArgs {
    /// A .vol, .state, .checkpoint, .tombstones, .torn-… or .replaced-… file
    pub file: PathBuf,
    /// List its records, each verified
    #[arg(long)]
    pub records: bool,
    /// With --records: from this offset on
    #[arg(long, default_value_t = 0, value_name = "OFFSET", requires = "records")]
    pub from: u64,
    /// With --records: at most so many
    #[arg(long, default_value_t = 100, value_name = "N", requires = "records")]
    pub limit: usize,
    /// Look for a needle: 32 hexadecimal digits, and the cookie's 8 behind a slash where there may be several
    #[arg(long, value_name = "KEY[/COOKIE]", conflicts_with = "records")]
    pub needle: Option<NeedleName>,
    /// With --needle: write its data, as they are stored, to this new file, if they are whole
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

`hay fsck --help` says what is checked, and what a repair does and never does.",
    after_long_help = "\
Examples:
  hay fsck ./data
  hay fsck ./data --json | jq '.volumes[].findings[] | select(.wrong)'
  hay fsck ./data --repair --dry-run
  hay fsck ./data --repair

DIR is what `hay server --dir` or `hay volume-server --dir` was given, or the folder `volume` in it. The server must not run.

What is checked: every byte of every volume by its checksums; that the index of each checkpoint names exactly the needles that
the data hold; that state, journal of deletions and data belong together; that every volume of the inventory is there. What
interrupted work has left is explained.

A needle that is damaged stays as it is. Where other servers have the volume, the server that runs again brings it from there by
itself, at once when it is told to look: `hay volume verify`.

With --repair:
  - A checkpoint that is wrong or missing is written anew from the data.
  - A torn tail, the rest of a last write that was acknowledged to nobody, is set aside in NUMBER.torn-OFFSET, then cut off.
    The volume is marked: it may lack needles. The next start of the server would do the same.
  - A copy that was being written anew takes the old one's place if it is whole, and is removed if it is not, as at a start.
  - A missing inventory is made of the volumes that are there, after you were asked: what else was there is not missed then.
Never cut or written over are data below the last synced length, and a volume that is read-only.

With --cluster a running cluster is asked, in place of a directory:
  - Sealed volumes are compared with the records. Uploads that were cut off leave contents that nothing names. Those that are older
    than two days none will name any more; --repair deletes them, after you were asked. Do that only where the filer has the records
    that it should have: after they were lost, what nothing names is all that is left.
  - Every content that a file needs is tried at its first byte. One that no server can give is named.

Exit codes: 0 nothing is wrong (any more), 1 something is wrong, 2 it could not look."
)]
pub struct FsckArgs {
    /// The directory of a server that does not run
    #[arg(required_unless_present = "cluster", conflicts_with = "cluster")]
    pub dir: Option<PathBuf>,
    /// Ask a running cluster whether its volumes and records fit
    #[arg(long)]
    pub cluster: bool,
    /// Put right what can be
    #[arg(long)]
    pub repair: bool,
    /// With --repair: only say what would be done
    #[arg(long, requires = "repair")]
    pub dry_run: bool,
    /// With --repair: do not ask
    #[arg(long, short, requires = "repair")]
    pub yes: bool,
}

/// A needle as it is asked for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NeedleName {
    /// First half of its identity.
    pub key: NeedleKey,
    /// Second half; any where it is not given.
    pub cookie: Option<Cookie>,
}

impl FromStr for NeedleName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (key, cookie) = text.split_once('/').map_or((text, None), |(key, cookie)| (key, Some(cookie)));
        let is_hex = |text: &str, digits| text.len() == digits && text.bytes().all(|b| b.is_ascii_hexdigit());
        if !is_hex(key, 32) || !cookie.is_none_or(|cookie| is_hex(cookie, 8)) {
            return Err("write the key's 32 hexadecimal digits, or KEY/COOKIE with 8 more".to_owned());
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
    fn only_the_release_of_a_backup_is_tried_or_confirmed() {
        let is_taken = |flags: &str| {
            let command = BackupArgs::augment_args(Command::new("backup").no_binary_name(true));
            command.try_get_matches_from(flags.split(' ')).is_ok()
        };
        let id = "0b7c2f1e-5a7d-4c1b-9e0f-3a6d2c8b1f40";
        for flag in ["--dry-run", "--yes"] {
            assert!(is_taken(&format!("--release {id} {flag}")), "{flag}");
            for other in ["--to a", "--into-volumes", "--list", "--keep 1d"] {
                assert!(!is_taken(&format!("{other} {flag}")), "{other} {flag}");
            }
        }
        assert!(!is_taken("--release monday --yes"));
    }

    #[test]
    fn needles_are_named_as_they_are_shown() {
        let key = "a0a1a2a3a4a5a6a7a8a9aaabacadaeaf";
        let alone: NeedleName = key.parse().unwrap();
        assert_eq!((alone.key.to_string().as_str(), alone.cookie), (key, None));
        let whole: NeedleName = format!("{key}/CAFE1234").parse().unwrap();
        assert_eq!(whole, NeedleName { cookie: Some(Cookie(0xcafe_1234)), ..alone });
        for wrong in
            ["", "a0", &key[1..], &format!("{key}/"), &format!("{key}/123"), &format!("+{}", &key[1..])]
        {
            assert!(wrong.parse::<NeedleName>().is_err(), "{wrong}");
        }
    }
}
