//! The command line as it is typed. Nothing here acts.

mod admin;
mod audit;
mod chunking;
mod copies;
mod encryption;
mod files;
mod links;
mod namespaces;
mod offline;
mod people;
mod permissions;
mod shares;
mod tenants;
mod uploads;
mod usage;

use std::path::PathBuf;

use clap::{Arg, Args, Parser, Subcommand};
use hay_bench::flags::{BenchArgs, FloorArgs};
use hay_server::{roles, standalone};

pub use admin::{AloneArgs, ChoreArgs, ClusterCommand, CompletionsArgs, Contents, VolumeCommand, WaitArgs};
pub use audit::{AuditCommand, AuditListArgs};
pub use chunking::ChunkingCommand;
pub use copies::{ConcatArgs, CpArgs};
pub use encryption::EncryptionCommand;
pub use files::{
    ArchiveArgs, ArchiveFormat, CatArgs, DiffArgs, GetArgs, LsArgs, MkdirArgs, MvArgs, PutArgs, RmArgs,
    StatArgs, WatchArgs,
};
pub use links::LinkArgs;
pub use namespaces::NamespaceCommand;
pub use offline::{
    BackupArgs, ConvertArgs, DatabaseArgs, FilerCommand, FindBackupArgs, FsckArgs, InspectArgs, NeedleName,
    Origin, RestoreArgs, RestoredArgs, SharedContentArgs, SharedContentStep,
};
pub use people::{GroupCommand, IdentityArgs, IdentityCommand, Role, UserCommand};
pub use permissions::{GranteeArgs, PermissionCommand};
pub use shares::{ImportArgs, ShareArgs, ShareCommand, SharedContentsArgs};
pub use tenants::{KeyCommand, Limit, QuotaArgs, TenantCommand};
pub use uploads::UploadCommand;
pub use usage::{UsageArgs, UsageCommand, UsageReportArgs};

const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (", env!("HAY_COMMIT"), ")");

const AFTER_HELP: &str = "\
Start a server, and use it from the same directory:
  hay server --dir ./data
  hay put README.md /docs/readme.md
  hay put -r ~/photos /photos
  hay ls -l /photos
  hay get -r /photos ./copy
  hay cluster status

Server and token come from --server and --token, from HAY_SERVER and HAY_TOKEN, or from the file that the first
start of `hay server --dir DIR` writes: DIR/credentials.toml, named by --credentials or HAY_CREDENTIALS; without
any of these ./data/credentials.toml is taken. Better not --token: others on the machine see command lines.

Exit codes:
  0  all was done
  1  it failed, a comparison found a difference, or damage was found
  2  the command line or the credentials can't be used
  3  nothing is at that path
  4  no token, a wrong one, or one that may not do this
  5  the server can't be reached, or the connection broke for good
  6  some of it was done, some failed";

/// Haystore: files and objects, each distinct content kept once.
#[derive(Debug, Parser)]
#[command(name = "hay", version = VERSION, about, after_help = AFTER_HELP, max_term_width = 110)]
pub struct Cli {
    /// Flags of all commands.
    #[command(flatten)]
    pub global: Global,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// Flags of all commands.
#[derive(Clone, Args)]
pub struct Global {
    /// The server, as in http://127.0.0.1:8080; several gateways of one cluster with commas: where one fails the next is asked
    #[arg(long, global = true, env = "HAY_SERVER", value_name = "URL", help_heading = "Connection")]
    pub server: Option<String>,
    /// The bearer token. Better in HAY_TOKEN or a credentials file: others see command lines
    #[arg(
        long,
        global = true,
        env = "HAY_TOKEN",
        hide_env_values = true,
        value_name = "TOKEN",
        help_heading = "Connection"
    )]
    pub token: Option<String>,
    /// The file with server and token that the first start of `hay server` wrote
    #[arg(long, global = true, env = "HAY_CREDENTIALS", value_name = "FILE", help_heading = "Connection")]
    pub credentials: Option<PathBuf>,
    /// Print JSON, and nothing else, on stdout
    #[arg(long, global = true)]
    pub json: bool,
}

impl std::fmt::Debug for Global {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Without the token.
        f.debug_struct("Global")
            .field("server", &self.server)
            .field("json", &self.json)
            .finish_non_exhaustive()
    }
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a whole Haystore in this process
    Server(standalone::Args),
    /// Run a master: the volume map and write leases of a cluster
    Master(roles::MasterArgs),
    /// Run a volume server: keeps the bytes
    VolumeServer(roles::VolumeServerArgs),
    /// Run a filer: keeps paths and references. Or back up, restore or convert what one keeps
    Filer(FilerCommand),
    /// Run a gateway: speaks HTTP with clients
    Gateway(roles::GatewayArgs),
    /// Store a file, or with -r a folder
    Put(PutArgs),
    /// Uploads of large files that are under way: look at them, go on with one, or give it up
    #[command(subcommand)]
    Upload(UploadCommand),
    /// Fetch a file, or with -r a folder, and verify it
    Get(GetArgs),
    /// Fetch a folder as one tar or zip file
    Archive(ArchiveArgs),
    /// Print a stored file on stdout, and verify it
    Cat(CatArgs),
    /// List a directory
    Ls(LsArgs),
    /// Show what is known of a path
    Stat(StatArgs),
    /// Remove a file, or with -r a directory with all that is in it
    Rm(RmArgs),
    /// Rename or move a file, or a directory with all that is in it
    Mv(MvArgs),
    /// Copy a file on the server, or with -r what is in a directory
    Cp(CpArgs),
    /// Make one file of several on the server
    Concat(ConcatArgs),
    /// Make a directory, and those above it
    Mkdir(MkdirArgs),
    /// Compare a local folder with a stored one, byte for byte
    Diff(DiffArgs),
    /// Follow what changes: files that come, go, or get another content or name
    Watch(WatchArgs),
    /// Show how much your tenant stores, and how much it may; or what tenants have used, and how they are charged
    #[command(
        after_help = "Examples:\n  hay usage\n  hay usage --json\n  hay usage report --from 2026-12-01"
    )]
    Usage(UsageArgs),
    /// Tenants: trees of files, each with keys of its own
    #[command(subcommand)]
    Tenant(TenantCommand),
    /// Keys: the tokens that open a tenant's tree
    #[command(subcommand)]
    Key(KeyCommand),
    /// Users: people of a tenant, who may do what they are granted
    #[command(subcommand)]
    User(UserCommand),
    /// Groups of users, to let many in at once
    #[command(subcommand)]
    Group(GroupCommand),
    /// Let other tenants import files by a reference, and take them back
    #[command(subcommand)]
    Share(ShareCommand),
    /// Import what another tenant shares: no byte is copied
    Import(ImportArgs),
    /// Make a link from one tenant's tree to something in another's
    Link(LinkArgs),
    /// Shared namespaces: trees that several tenants use together
    #[command(subcommand)]
    Namespace(NamespaceCommand),
    /// What was done and what was refused, in a log that shows when it was meddled with
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Permissions: what other tenants may do in this one's tree
    #[command(subcommand)]
    Permission(PermissionCommand),
    /// How contents are kept at rest: as they are, or encrypted
    #[command(subcommand)]
    Encryption(EncryptionCommand),
    /// How files are cut into chunks: every 8 MiB, or where their content says so
    #[command(subcommand)]
    Chunking(ChunkingCommand),
    /// See how the cluster is, and say which masters, filers and volume servers belong to it
    #[command(subcommand)]
    Cluster(ClusterCommand),
    /// Look at volumes; verify, compact, repair or seal them, or make further ones
    #[command(subcommand)]
    Volume(VolumeCommand),
    /// Wait until the server can do its work
    Wait(WaitArgs),
    /// Measure the server against what the machine can do
    Bench(BenchArgs),
    /// Show what a file of a volume server holds, without a server
    Inspect(InspectArgs),
    /// Check, and repair, the directory of a volume server that does not run; or with --cluster a cluster that runs
    Fsck(FsckArgs),
    /// Print a completion script for a shell
    Completions(CompletionsArgs),
    /// Print the OpenAPI document of the HTTP API, from which clients can be made
    #[command(after_help = "Examples:\n  hay openapi > openapi.json")]
    Openapi,
    /// Write a man page for every command into a directory
    #[command(hide = true)]
    ManPages {
        /// The directory; it is created if necessary
        dir: PathBuf,
    },
    /// One side of a benchmark's floor, in a process of its own
    #[command(hide = true)]
    BenchFloor(FloorArgs),
}

/// Whether a command asks a gateway. `path`: its names.
fn asks_a_gateway(path: &[&str]) -> bool {
    match path {
        ["inspect" | "completions" | "man-pages" | "openapi" | "bench-floor", ..]
        | ["cluster", "new-key"] => false,
        ["encryption", "new-master-key"] => false,
        ["filer", "convert" | "restore" | "restored" | "find-backup" | "shared-content"] => false,
        ["bench", "store" | "paths" | "auth"] => false,
        _ => !serves(path),
    }
}

/// Whether a command runs a part of Haystore until it is told to stop.
fn serves(path: &[&str]) -> bool {
    matches!(path, ["server" | "master" | "volume-server" | "filer" | "gateway"])
}

/// The command line as it is shown: the flags that all commands take are left out of the help of those that make nothing of them.
pub fn trimmed(command: clap::Command) -> clap::Command {
    let global: Vec<Arg> = command.get_arguments().filter(|flag| flag.is_global_set()).cloned().collect();
    trim_below(with_flowing_help(command), &[], &global)
}

/// Has each paragraph below the flags break where the terminal ends, and not where its source does as well.
fn with_flowing_help(command: clap::Command) -> clap::Command {
    let short = command.get_after_help().map(|text| flowing(&text.to_string()));
    let long = command.get_after_long_help().map(|text| flowing(&text.to_string()));
    let command = short.into_iter().fold(command, clap::Command::after_help);
    long.into_iter().fold(command, clap::Command::after_long_help)
}

/// The text with each paragraph on one line. Examples and lists, which are indented, stay as they are.
fn flowing(text: &str) -> String {
    let is_prose = |line: &str| !line.is_empty() && !line.starts_with(' ');
    let mut flowing = String::with_capacity(text.len());
    let mut before = None;
    for line in text.lines() {
        match before {
            Some(before) if is_prose(before) && is_prose(line) => flowing.push(' '),
            Some(_) => flowing.push('\n'),
            None => (),
        }
        flowing.push_str(line);
        before = Some(line);
    }
    flowing
}

fn trim_below(command: clap::Command, path: &[&str], global: &[Arg]) -> clap::Command {
    let names: Vec<String> = command.get_subcommands().map(|sub| sub.get_name().to_owned()).collect();
    names.iter().fold(command, |command, name| {
        let path = [path, &[name]].concat();
        let is_hidden = |flag: &Arg| match flag.get_id().as_str() {
            "json" => serves(&path),
            _ => !asks_a_gateway(&path),
        };
        // One that a command has is not handed down to it once more.
        let flags: Vec<Arg> = global.iter().map(|flag| flag.clone().hide(is_hidden(flag))).collect();
        command.mut_subcommand(name, |sub| trim_below(with_flowing_help(sub.args(flags)), &path, global))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{CommandFactory, FromArgMatches};

    #[test]
    fn the_flags_fit_together() {
        Cli::command().debug_assert();
        trimmed(Cli::command()).debug_assert();
    }

    #[test]
    fn every_visible_command_teaches_by_example() {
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

    /// The calls of `hay` in a help text, without what stands behind them for people or for a shell.
    fn calls(text: &str) -> Vec<Vec<String>> {
        let mut lines = String::new();
        for piece in text.split("\\\n") {
            lines = format!("{} {}", lines.trim_end_matches(' '), piece.trim_start_matches(' '));
        }
        for ends in [" | ", " && ", " & ", " > "] {
            lines = lines.replace(ends, "\n  ");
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
    fn every_example_can_be_typed_as_it_stands() {
        fn check(command: &clap::Command) -> usize {
            let texts = [command.get_after_help(), command.get_after_long_help()];
            let mut tried = 0;
            for text in texts.into_iter().flatten().map(ToString::to_string) {
                // On a terminal of 80 columns a longer one is broken where no shell expects it.
                let is_call = |line: &&str| line.starts_with("  hay ") || line.starts_with("      -");
                for line in text.lines().filter(is_call).filter(|line| !line.trim().contains("  ")) {
                    assert!(line.len() < 80, "{line}");
                }
                for mut call in calls(&text) {
                    if text.contains("export HAY_CLUSTER_KEY=") {
                        call.push("--cluster-key=x".to_owned());
                    }
                    let parsed = trimmed(Cli::command()).try_get_matches_from(&call);
                    let parsed = parsed.and_then(|matches| Cli::from_arg_matches(&matches));
                    assert!(parsed.is_ok(), "{}: {}", call.join(" "), parsed.unwrap_err());
                    tried += 1;
                }
            }
            tried + command.get_subcommands().map(check).sum::<usize>()
        }
        assert!(check(&Cli::command()) > 100);
    }

    #[test]
    fn paragraphs_of_a_help_text_flow_and_examples_do_not() {
        let text = "Examples:\n  hay a\n  hay b\n\nOne sentence\ngoes on.\n\n  full  a list\n  split stays\nAnother.";
        let flows =
            "Examples:\n  hay a\n  hay b\n\nOne sentence goes on.\n\n  full  a list\n  split stays\nAnother.";
        assert_eq!(flowing(text), flows);
    }

    #[test]
    fn help_shows_only_flags_that_a_command_makes_something_of() {
        let mut command = trimmed(Cli::command());
        command.build();
        let shown = |path: &[&str]| {
            let found = path.iter().fold(&command, |command, name| command.find_subcommand(name).unwrap());
            let help = found.clone().render_long_help().to_string();
            ["--server <URL>", "--token <TOKEN>", "--json"].map(|flag| help.contains(flag))
        };
        for path in [&["server"][..], &["master"], &["volume-server"], &["filer"], &["gateway"]] {
            assert_eq!(shown(path), [false; 3], "{path:?}");
        }
        for path in [&["inspect"][..], &["cluster", "new-key"], &["filer", "convert"], &["bench", "paths"]] {
            assert_eq!(shown(path), [false, false, true], "{path:?}");
        }
        for path in [&["ls"][..], &["cluster", "status"], &["filer", "backup"], &["bench"], &["fsck"]] {
            assert_eq!(shown(path), [true; 3], "{path:?}");
        }
        // They are taken wherever they stand, as before.
        for call in ["hay --server a ls", "hay ls --server a", "hay filer backup --list --server a"] {
            let matches = trimmed(Cli::command()).try_get_matches_from(call.split(' ')).unwrap();
            let cli = Cli::from_arg_matches(&matches).unwrap();
            assert_eq!(cli.global.server.as_deref(), Some("a"), "{call}");
        }
    }

    #[test]
    fn only_engines_that_keep_files_are_offered_where_files_are_made() {
        let parsed =
            |call: &str| Cli::try_parse_from(call.split(' ')).map(drop).map_err(|error| error.to_string());
        for call in ["hay filer restore --from a --dir b --path-index-mode", "hay bench paths --dir a --mode"]
        {
            parsed(&format!("{call} leveldb")).unwrap();
            let refused = parsed(&format!("{call} postgres")).unwrap_err();
            assert!(refused.contains("[possible values: memory, leveldb, rocksdb]"), "{refused}");
        }
        parsed("hay server --path-index-mode postgres").unwrap();
    }

    #[test]
    fn what_the_server_would_refuse_is_no_flag() {
        for (call, why) in [
            ("hay usage report --from yesterday", "write 2026-01-31"),
            ("hay usage report --to 2026-02-30", "write 2026-01-31"),
            ("hay namespace create a --default-permission owner", "[possible values: viewer, editor]"),
        ] {
            let refused = Cli::try_parse_from(call.split(' ')).unwrap_err();
            assert_eq!((refused.exit_code(), refused.to_string().contains(why)), (2, true), "{refused}");
        }
        Cli::try_parse_from("hay usage report --from 2026-01-31".split(' ')).unwrap();
    }

    #[test]
    fn a_parsed_token_is_not_shown() {
        let cli = Cli::parse_from(["hay", "usage", "--token", "hay_secret"]);
        assert_eq!(cli.global.token.as_deref(), Some("hay_secret"));
        assert!(!format!("{cli:?}").contains("hay_secret"));
    }
}
