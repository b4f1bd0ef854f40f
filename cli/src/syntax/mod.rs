//! The whole command line, assembled from the flags of the commands, and its help text.

pub(crate) mod fallback;
pub(crate) mod overview;
#[cfg(feature = "servers")]
pub(crate) mod reference;
mod summary;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Arg, Args, Parser, Subcommand};
#[cfg(feature = "servers")]
use hay_bench::flags::{BaselineArgs, BenchArgs};
#[cfg(feature = "servers")]
use hay_server::{roles, standalone};

use crate::flags::{
    ArchiveArgs, CatArgs, ConcatArgs, CpArgs, DiffArgs, DuArgs, FindArgs, GetArgs, LoginArgs, LogoutArgs,
    LostArgs, LsArgs, MkdirArgs, MvArgs, PresignArgs, ProfileCommand, PutArgs, RmArgs, StatArgs, SyncArgs,
    TreeArgs, UploadCommand, WatchArgs,
};
#[cfg(feature = "servers")]
use crate::flags::{FsckArgs, InspectArgs};
use crate::support::environment::Global;
use crate::{admin, undo};

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("HAY_COMMIT"), ")");

const AFTER_HELP: &str = "\
Start a server and use it from the same directory:
  hay server --dir ./data
  hay put README.md /docs/readme.md
  hay put -r ~/photos /photos
  hay ls -l /photos
  hay get -r /photos ./copy
  hay status
  hay login      use this server from any directory

The server URL and token come from the first of these that has them:
  1. --server and --token, or HAY_SERVER and HAY_TOKEN
  2. the file in --credentials or HAY_CREDENTIALS
  3. the profile in --profile or HAY_PROFILE
  4. credentials.toml in HAY_DIR or else in ./data, which `hay server` writes
  5. the current profile, which `hay login` saves

--profile overrides HAY_SERVER, HAY_TOKEN and HAY_CREDENTIALS. Avoid --token, because other users of the
machine can see command lines.

A stored path written as PROFILE:/PATH is in the store of that profile, whatever the flags select.

Exit codes:
  0  success
  1  the command failed, or found a difference or corruption
  2  invalid command line or unusable credentials
  3  not found
  4  missing or invalid token, or permission denied
  5  server unreachable, or connection lost
  6  partial success
  7  `hay apply --dry-run` found changes";

/// Haystore: a distributed, content-addressed, multi-tenant file store.
#[derive(Debug, Parser)]
#[command(name = "hay", version = VERSION, about, after_help = AFTER_HELP)]
pub struct Cli {
    /// Flags accepted by every command.
    #[command(flatten)]
    pub global: Global,
    /// The command to run.
    #[command(subcommand)]
    pub command: Command,
}

/// The top-level commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run all Haystore services in one process
    #[cfg(feature = "servers")]
    Server(standalone::Args),
    /// Run a master, which manages the volume map and write leases
    #[cfg(feature = "servers")]
    Master(roles::MasterArgs),
    /// Run a volume server, which stores file contents
    #[cfg(feature = "servers")]
    VolumeServer(roles::VolumeServerArgs),
    /// Run a filer, which stores metadata; or back up, restore or convert that metadata
    #[cfg(feature = "servers")]
    Filer(admin::filer::FilerCommand),
    /// Run a gateway, which serves the HTTP API
    #[cfg(feature = "servers")]
    Gateway(roles::GatewayArgs),
    /// Save a server and token, for use from any directory
    Login(LoginArgs),
    /// Delete a saved server and token
    Logout(LogoutArgs),
    /// List, choose and remove saved servers
    #[command(subcommand)]
    Profile(ProfileCommand),
    /// Show the server in use, and your tenant, user, role and access
    #[command(after_help = "\
Examples:
  hay whoami
  hay --credentials acme.toml whoami --json

The role is `administrator` (of the cluster), `tenant` (a key of the tenant itself), or a user's role:
`manager` or `member`. The access is `read` for a read-only key, and otherwise `write`.")]
    Whoami,
    /// Show whether the server or cluster is healthy
    #[command(after_help = "\
Examples:
  hay status
  hay status --json

For an administrator, this is `hay cluster status`. Other users see whether the server is ready.")]
    Status,
    /// Upload a file or directory
    Put(PutArgs),
    /// List, resume or abort unfinished uploads
    #[command(subcommand)]
    Upload(UploadCommand),
    /// Download and verify a file or directory
    Get(GetArgs),
    /// Copy what is new or changed between a local and a stored directory, or two stores
    Sync(SyncArgs),
    /// Move the writers of a mirrored directory to the second store, and back
    #[command(subcommand)]
    Failover(crate::flags::FailoverCommand),
    /// Mount a stored directory as a local file system
    #[cfg(feature = "servers")]
    Mount(crate::mount::MountArgs),
    /// Run a part of the driver that gives directories to Kubernetes pods
    #[command(subcommand)]
    #[cfg(feature = "servers")]
    Csi(crate::csi::CsiCommand),
    /// Download a directory as a tar or zip archive
    Archive(ArchiveArgs),
    /// Print files to stdout and verify them
    Cat(CatArgs),
    /// List a directory
    Ls(LsArgs),
    /// Show a directory and its descendants as a tree
    Tree(TreeArgs),
    /// Search for files and directories by name, type, size or time
    Find(FindArgs),
    /// Show the total size of a directory and of its subdirectories
    Du(DuArgs),
    /// List the files whose stored data cannot be read
    Lost(LostArgs),
    /// Show the metadata of a file or directory
    Stat(StatArgs),
    /// Remove files or directories
    Rm(RmArgs),
    /// List and restore deleted and overwritten files
    #[command(subcommand)]
    Trash(undo::trash::TrashCommand),
    /// List, download and restore the versions of a file in a versioned bucket
    #[command(subcommand)]
    Versions(undo::versions::VersionsCommand),
    /// Create, list, restore and delete read-only snapshots of directories
    #[command(subcommand)]
    Snapshot(undo::snapshots::SnapshotCommand),
    /// Move or rename a file or directory
    Mv(MvArgs),
    /// Copy a file or directory on the server
    Cp(CpArgs),
    /// Concatenate files on the server
    Concat(ConcatArgs),
    /// Create directories, including missing parents
    Mkdir(MkdirArgs),
    /// Compare files, directories or snapshots
    Diff(DiffArgs),
    /// Create a download or upload URL for someone without an account
    Presign(PresignArgs),
    /// Create, list and revoke links that work without an account
    #[command(subcommand)]
    PublicLink(admin::public_links::PublicLinkCommand),
    /// Stream changes to files and directories
    Watch(WatchArgs),
    /// Show who created, changed, moved or deleted a file
    History(admin::history::HistoryArgs),
    /// Show the busiest tenants, users and keys
    Top(admin::top::TopArgs),
    /// Send events about changed files to HTTP receivers
    #[command(subcommand)]
    Webhook(admin::webhooks::WebhookCommand),
    /// Show storage usage, quotas and charges
    #[command(
        after_help = "Examples:\n  hay usage\n  hay usage --json\n  hay usage report --from 2026-12-01"
    )]
    Usage(admin::usage::UsageArgs),
    /// Manage tenants, each with its own directory tree and keys
    #[command(subcommand)]
    Tenant(admin::tenants::TenantCommand),
    /// Manage keys (bearer tokens)
    #[command(subcommand)]
    Key(admin::keys::KeyCommand),
    /// Manage a tenant's users
    #[command(subcommand)]
    User(admin::users::UserCommand),
    /// Manage groups of users
    #[command(subcommand)]
    Group(admin::users::GroupCommand),
    /// Share files for other tenants to import, and revoke shares
    #[command(subcommand)]
    Share(admin::shares::ShareCommand),
    /// Import another tenant's share without copying data
    Import(admin::shares::ImportArgs),
    /// List what is shared with you: grants, shares, links, namespaces and invitations
    Shared(admin::shared_with_me::SharedArgs),
    /// Create a link from one tenant's tree into another's
    Link(admin::links::LinkArgs),
    /// Manage shared namespaces: trees that several tenants use together
    #[command(subcommand)]
    Namespace(admin::namespaces::NamespaceCommand),
    /// List and verify the tamper-evident audit log
    #[command(subcommand)]
    Audit(admin::audit::AuditCommand),
    /// Grant, revoke and check permissions
    #[command(subcommand)]
    Permission(admin::permissions::PermissionCommand),
    /// Manage encryption at rest
    #[command(subcommand)]
    Encryption(admin::encryption::EncryptionCommand),
    /// Choose fixed-size or content-defined chunking
    #[command(subcommand)]
    Chunking(admin::chunking::ChunkingCommand),
    /// Create, list and delete buckets, and set their quotas
    #[command(subcommand)]
    Bucket(admin::buckets::BucketCommand),
    /// Manage the S3 settings for all tenants
    #[command(subcommand)]
    S3(admin::s3::S3Command),
    /// Show cluster status and manage masters, filers and volume servers
    #[command(subcommand)]
    Cluster(admin::cluster::ClusterCommand),
    /// List, create, seal, verify, compact, repair and move volumes
    #[command(subcommand)]
    Volume(admin::volume::VolumeCommand),
    /// Show the hot, warm and cold storage tiers, and what will move between them
    #[command(subcommand)]
    Tier(admin::tiers::TierCommand),
    /// Check, restore, browse and prune the off-site copy
    #[command(subcommand)]
    #[cfg(feature = "servers")]
    Offsite(crate::offsite::OffsiteCommand),
    /// List background jobs, and pause, resume or cancel volume moves
    #[command(subcommand)]
    Job(admin::jobs::JobCommand),
    /// Set up tenants, users, keys and buckets from a file
    Apply(admin::apply::ApplyArgs),
    /// Copy buckets and accounts from MinIO or another S3 store
    Migrate(crate::migrate::MigrateArgs),
    /// Wait until the server is ready
    Wait(admin::wait::WaitArgs),
    /// Benchmark the server against the machine's raw performance
    #[cfg(feature = "servers")]
    Bench(BenchArgs),
    /// Examine a volume server's file offline
    #[cfg(feature = "servers")]
    Inspect(InspectArgs),
    /// Check and repair a stopped server's volumes and metadata, or a running cluster
    #[cfg(feature = "servers")]
    Fsck(FsckArgs),
    /// Print a shell completion script
    Completions(CompletionsArgs),
    /// Print the OpenAPI document of the HTTP API
    #[command(after_help = "Examples:\n  hay openapi > openapi.json")]
    #[cfg(feature = "servers")]
    Openapi,
    /// Write a man page for every command into a directory
    #[command(hide = true)]
    ManPages {
        /// Output directory; created if it does not exist
        dir: PathBuf,
    },
    /// Write the manual's reference of commands and settings into a directory
    #[command(hide = true)]
    #[cfg(feature = "servers")]
    ReferencePages {
        /// Output directory; created if it does not exist
        dir: PathBuf,
    },
    /// Run a benchmark's baseline as a child process
    #[command(hide = true)]
    #[cfg(feature = "servers")]
    BenchBaseline(BaselineArgs),
}

/// `hay completions`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay completions bash > ~/.local/share/bash-completion/completions/hay")]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: clap_complete::Shell,
}

/// Whether a command connects to a gateway. `path` holds the command and subcommand names.
fn connects_to_gateway(path: &[&str]) -> bool {
    match path {
        ["inspect" | "completions" | "man-pages" | "reference-pages" | "openapi" | "bench-baseline", ..]
        | ["cluster", "new-key" | "rotate-key" | "first-token"] => false,
        ["encryption", "new-master-key"] | ["logout" | "profile", ..] => false,
        ["filer", "convert" | "restore" | "restored" | "find-backup" | "shared-content"] => false,
        ["filer", "check-database"] => false,
        ["csi", "node"] => false,
        _ => !is_server(path),
    }
}

/// Whether a command runs a long-lived server.
fn is_server(path: &[&str]) -> bool {
    matches!(path, ["server" | "master" | "volume-server" | "filer" | "gateway"])
}

/// Prepares the help output: groups the commands, reflows paragraphs, and hides global flags from commands that
/// ignore them.
pub fn with_tidy_help(command: clap::Command) -> clap::Command {
    let global = global_flags(&command);
    overview::with_grouped_commands(tidy_subcommands(with_reflowed_help(command), &[], &global))
}

/// Like [`with_tidy_help`], but if `arguments` start with a command, saves the time for all others. It also
/// selects the short help.
pub fn with_tidy_help_for(command: clap::Command, arguments: &[OsString]) -> clap::Command {
    let command = summary::with_summaries(command, arguments);
    let Some(called) = arguments.get(1).and_then(|word| command.find_subcommand(word)) else {
        return with_tidy_help(command);
    };
    let name = called.get_name().to_owned();
    let global = global_flags(&command);
    tidy_subcommand(command.max_term_width(overview::WIDTH_MAX), &[], &name, &global)
}

fn global_flags(command: &clap::Command) -> Vec<Arg> {
    command.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect()
}

/// Removes source line breaks from the text after the flags, so that clap wraps it to the terminal width.
fn with_reflowed_help(command: clap::Command) -> clap::Command {
    let short = command.get_after_help().map(|text| reflow(&text.to_string()));
    let long = command.get_after_long_help().map(|text| reflow(&text.to_string()));
    let command = short.into_iter().fold(command, clap::Command::after_help);
    long.into_iter().fold(command, clap::Command::after_long_help)
}

/// Joins each paragraph into one line. Indented lines (examples and lists) are left unchanged.
fn reflow(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let mut output = String::with_capacity(text.len());
    let mut previous = None;
    for line in text.lines() {
        match previous {
            Some(previous) if is_prose(previous) && is_prose(line) => output.push(' '),
            Some(_) => output.push('\n'),
            None => (),
        }
        output.push_str(line);
        previous = Some(line);
    }
    output
}

fn tidy_subcommands(command: clap::Command, path: &[&str], global: &[Arg]) -> clap::Command {
    let names: Vec<String> = command.get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
    names.iter().fold(command, |command, name| tidy_subcommand(command, path, name, global))
}

fn tidy_subcommand(command: clap::Command, path: &[&str], name: &str, global: &[Arg]) -> clap::Command {
    let path = [path, &[name]].concat();
    let is_hidden = |flag: &Arg| match flag.get_id().as_str() {
        "json" => is_server(&path),
        "profile" if path == ["logout"] => false,
        _ => !connects_to_gateway(&path),
    };
    // clap does not propagate a global flag to a subcommand that already defines it.
    let flags: Vec<Arg> = global.iter().map(|flag| flag.clone().hide(is_hidden(flag))).collect();
    command.mut_subcommand(name, |sub| {
        let sub = fallback::with_optional_tenant(sub.args(flags), &path);
        tidy_subcommands(with_reflowed_help(sub), &path, global)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::syntax::fallback::parse_arguments;
    use clap::{CommandFactory, FromArgMatches};

    #[test]
    fn command_definition_is_consistent() {
        Cli::command().debug_assert();
        with_tidy_help(Cli::command()).debug_assert();
    }

    #[test]
    fn every_visible_command_has_an_example() {
        fn check(command: &clap::Command) {
            for sub in command.get_subcommands().filter(|c| !c.is_hide_set() && c.get_name() != "help") {
                if sub.has_subcommands() {
                    check(sub);
                } else {
                    let examples = sub.get_after_help().map(ToString::to_string).unwrap_or_default();
                    assert!(examples.contains("hay "), "{} has no example", sub.get_name());
                }
            }
        }
        check(&Cli::command());
    }

    /// Extracts the `hay` invocations from a help text, without descriptions, pipes or redirections.
    fn calls(text: &str) -> Vec<Vec<String>> {
        let mut lines = String::new();
        for piece in text.split("\\\n") {
            lines = format!("{} {}", lines.trim_end_matches(' '), piece.trim_start_matches(' '));
        }
        for separator in [" | ", " && ", " & ", " > "] {
            lines = lines.replace(separator, "\n  ");
        }
        let mut calls = Vec::new();
        for line in lines.lines().filter_map(|line| line.strip_prefix("  ")) {
            let call = line.split("  ").next().unwrap_or_default();
            if call.starts_with("hay ") {
                calls.push(call.split(' ').map(|word| word.replace("$!", "1")).collect());
            }
        }
        calls
    }

    #[test]
    fn every_example_parses() {
        fn check(command: &clap::Command) -> usize {
            let texts = [command.get_after_help(), command.get_after_long_help()];
            let mut checked = 0;
            for text in texts.into_iter().flatten().map(ToString::to_string) {
                // A longer line would wrap on an 80-column terminal and could not be pasted into a shell.
                let is_call = |line: &&str| line.starts_with("  hay ") || line.starts_with("      -");
                for line in text.lines().filter(is_call).filter(|line| !line.trim().contains("  ")) {
                    assert!(line.len() < 80, "{line}");
                }
                for mut call in calls(&text) {
                    if text.contains("export HAY_CLUSTER_KEY=") {
                        call.push("--cluster-key=x".to_owned());
                    }
                    let arguments: Vec<_> = call.iter().map(Into::into).collect();
                    let parsed = parse_arguments(with_tidy_help(Cli::command()), &arguments);
                    let parsed = parsed.and_then(|matches| Cli::from_arg_matches(&matches));
                    assert!(parsed.is_ok(), "{}: {}", call.join(" "), parsed.unwrap_err());
                    checked += 1;
                }
            }
            checked + command.get_subcommands().map(check).sum::<usize>()
        }
        assert!(check(&Cli::command()) > 100);
    }

    #[test]
    fn reflow_joins_paragraphs_but_not_examples() {
        let text = "Examples:\n  hay a\n  hay b\n\nOne sentence\ncontinues.\n\n  full  a list\n  split stays\nAnother.";
        let expected = "Examples:\n  hay a\n  hay b\n\nOne sentence continues.\n\n  full  a list\n  split stays\nAnother.";
        assert_eq!(reflow(text), expected);
    }

    #[test]
    fn help_hides_unused_global_flags() {
        let mut command = with_tidy_help(Cli::command());
        command.build();
        let shown = |path: &[&str]| {
            let found = path.iter().fold(&command, |command, name| command.find_subcommand(name).unwrap());
            let help = found.clone().render_long_help().to_string();
            ["--server <URL>", "--token <TOKEN>", "--json"].map(|flag| help.contains(flag))
        };
        for path in [&["server"][..], &["master"], &["volume-server"], &["filer"], &["gateway"]] {
            assert_eq!(shown(path), [false; 3], "{path:?}");
        }
        for path in [&["inspect"][..], &["cluster", "new-key"], &["filer", "convert"]] {
            assert_eq!(shown(path), [false, false, true], "{path:?}");
        }
        for path in [&["ls"][..], &["cluster", "status"], &["filer", "backup"], &["bench"], &["fsck"]] {
            assert_eq!(shown(path), [true; 3], "{path:?}");
        }
        // Global flags are still accepted in any position.
        for call in ["hay --server a ls", "hay ls --server a", "hay filer backup --list --server a"] {
            let matches = with_tidy_help(Cli::command()).try_get_matches_from(call.split(' ')).unwrap();
            let cli = Cli::from_arg_matches(&matches).unwrap();
            assert_eq!(cli.global.server.as_deref(), Some("a"), "{call}");
        }
    }

    #[test]
    fn offline_commands_accept_only_embedded_engines() {
        let parsed =
            |call: &str| Cli::try_parse_from(call.split(' ')).map(drop).map_err(|error| error.to_string());
        let call = "hay filer restore --from a --dir b --path-index-mode";
        parsed(&format!("{call} leveldb")).unwrap();
        let error = parsed(&format!("{call} postgres")).unwrap_err();
        assert!(error.contains("[possible values: memory, leveldb, rocksdb]"), "{error}");
        parsed("hay server --path-index-mode postgres").unwrap();
    }

    #[test]
    fn invalid_values_are_usage_errors() {
        for (call, cause) in [
            ("hay usage report --from yesterday", "write 2026-01-31"),
            ("hay usage report --to 2026-02-30", "write 2026-01-31"),
            ("hay namespace create a --default-permission owner", "[possible values: viewer, editor]"),
        ] {
            let error = Cli::try_parse_from(call.split(' ')).unwrap_err();
            assert_eq!((error.exit_code(), error.to_string().contains(cause)), (2, true), "{error}");
        }
        Cli::try_parse_from("hay usage report --from 2026-01-31".split(' ')).unwrap();
    }

    #[test]
    fn replica_counts_have_one_range() {
        for call in ["hay master --dir d --cluster-key k --replicas", "hay volume set-replicas --all"] {
            let is_accepted = |count: &u8| Cli::try_parse_from(format!("{call} {count}").split(' ')).is_ok();
            let accepted: Vec<u8> = (0..=17).filter(is_accepted).collect();
            assert_eq!(accepted, Vec::from_iter(1..=16), "{call}");
        }
    }

    #[test]
    fn debug_output_omits_token() {
        let cli = Cli::parse_from(["hay", "usage", "--token", "hay_secret"]);
        assert_eq!(cli.global.token.as_deref(), Some("hay_secret"));
        assert!(!format!("{cli:?}").contains("hay_secret"));
    }
}
