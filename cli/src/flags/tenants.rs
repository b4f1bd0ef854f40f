//! Flags of the commands about tenants and their keys.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use hay_common::limits::ISSUED_TOKEN_TTL_MAX;
use hay_common::units::{UnitError, parse_duration, parse_size};

/// `hay tenant …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TenantCommand {
    /// All tenants, and what they store
    #[command(after_help = "\
Examples:
  hay tenant list
  hay tenant list --json | jq -r '.tenants[] | select(.files > 100000) | .name'
  hay tenant list --deleted

With --deleted those that were deleted and of which something is left: it is being removed.")]
    List {
        /// Only deleted ones that are still being emptied
        #[arg(long)]
        deleted: bool,
    },
    /// Make a tenant with an empty tree
    #[command(after_help = "\
Example:
  hay tenant create acme
  hay key create acme laptop --save acme.toml
  hay --credentials acme.toml put report.pdf /reports/2026.pdf
  hay ls /tenant:acme/reports

Nobody can use its tree before it has a key, but an administrator, who names it in front of a path.")]
    Create {
        /// Its name
        name: String,
    },
    /// Show or set what a tenant may use
    #[command(after_help = "\
Examples:
  hay tenant quota acme
  hay tenant quota acme --bytes 500GB --soft-bytes 400GB
  hay tenant quota acme --objects 10000000 --soft-bytes none

Bytes are counted as its files are long, whatever they take on disk, with uploads that are under way. A file that is replaced by one of
more than 8 MiB counts until the new one is complete. Objects are files and directories.
What is stored already stays, also beyond a new limit.")]
    Quota {
        /// Its name
        name: String,
        /// The limits.
        #[command(flatten)]
        limits: QuotaArgs,
    },
    /// Close a tenant until it is resumed: its keys open nothing, and nothing of it is deleted
    #[command(after_help = "\
Example:
  hay tenant suspend acme
  hay ls /tenant:acme/                    # an administrator still sees its tree
  hay tenant resume acme

From that moment on the keys of the tenant and of its users are refused everywhere. Nobody else reads in its tree or imports by its references, whatever it
has let them do. What others have imported before stays theirs to read: `hay share revoke ID --tenant acme` takes that back.")]
    Suspend {
        /// Its name
        name: String,
    },
    /// Open a suspended tenant again, with all as it was
    #[command(after_help = "Example:\n  hay tenant resume acme")]
    Resume {
        /// Its name
        name: String,
    },
    /// Give a tenant another name
    #[command(after_help = "\
Example:
  hay tenant rename acme umbrella

Its keys, users and files stay, and so does what it shares and is granted. A new tenant of the old name has nothing of that.")]
    Rename {
        /// Its name
        name: String,
        /// The new one
        to: String,
    },
    /// Delete a tenant with its keys and all its files, for good
    #[command(after_help = "\
Examples:
  hay tenant delete acme --dry-run
  hay tenant delete acme --yes

Its keys open nothing from that moment on, and its name is free again. Its files are removed afterwards, which takes a while where there are
many; that goes on by itself when this command is ended.")]
    Delete {
        /// Its name
        name: String,
        /// Only say what would go
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
        /// Do not wait until all its files are removed
        #[arg(long)]
        no_wait: bool,
    },
}

/// A limit, or none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limit(pub Option<u64>);

fn parse_ttl(text: &str) -> Result<Duration, String> {
    let ttl = parse_duration(text).map_err(|error| error.to_string())?;
    if ttl.as_secs() == 0 || ttl > ISSUED_TOKEN_TTL_MAX {
        return Err("a token is good for 1s to 12h: what needs it for longer takes a key".to_owned());
    }
    Ok(ttl)
}

fn limit_of_bytes(text: &str) -> Result<Limit, UnitError> {
    if text == "none" { Ok(Limit(None)) } else { parse_size(text).map(|bytes| Limit(Some(bytes))) }
}

fn limit_of_objects(text: &str) -> Result<Limit, std::num::ParseIntError> {
    if text == "none" { Ok(Limit(None)) } else { text.parse().map(|objects| Limit(Some(objects))) }
}

/// The limits of `hay tenant quota`. Those that are not named stay.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Args)]
pub struct QuotaArgs {
    /// Bytes beyond which nothing is stored, as in 500GB or 2TiB; `none` takes the limit away
    #[arg(long, value_name = "SIZE", value_parser = limit_of_bytes)]
    pub bytes: Option<Limit>,
    /// Bytes beyond which it is said, in `hay usage` and `hay cluster status`
    #[arg(long, value_name = "SIZE", value_parser = limit_of_bytes)]
    pub soft_bytes: Option<Limit>,
    /// Files and directories beyond which no further one is made
    #[arg(long, value_name = "N", value_parser = limit_of_objects)]
    pub objects: Option<Limit>,
    /// Files and directories beyond which it is said
    #[arg(long, value_name = "N", value_parser = limit_of_objects)]
    pub soft_objects: Option<Limit>,
}

/// `hay key …`.
#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// The keys of a tenant
    #[command(after_help = "Example:\n  hay key list acme")]
    List {
        /// The tenant's name
        tenant: String,
    },
    /// Make a key, and print its token: it is shown this once
    #[command(after_help = "\
Examples:
  hay key create acme laptop --save acme.toml
  hay --credentials acme.toml ls /
  hay key create acme backup --read-only --expires 2026-12-31
  hay key create acme ann-laptop --user ann --save ann.toml
  HAY_TOKEN=$(hay key create acme job-17) hay put result.csv /results/17.csv

Nothing shows the token again: if it is lost, `hay key rotate` gives the key another. A key opens its own tenant's tree and what others share with
that tenant; one of a user what he was granted.")]
    Create {
        /// The tenant's name
        tenant: String,
        /// What to call the key
        name: String,
        /// The user whose it is; without it the key is the tenant's own, and all of its tree is open to it
        #[arg(long, value_name = "NAME")]
        user: Option<String>,
        /// It may read and list, and change nothing
        #[arg(long)]
        read_only: bool,
        /// It opens nothing after this day in UTC, or from a moment on as in 2026-12-31T18:00:00Z
        #[arg(long, value_name = "WHEN")]
        expires: Option<String>,
        /// Write server and token into a new file for --credentials instead of printing the token
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Give a key another secret, and print it: the one that it had is good for a while longer
    #[command(after_help = "\
Examples:
  hay key rotate acme backup --save new.toml
  hay key rotate acme backup --overlap 0s

Whoever uses the key has until then to change over. With an overlap of 0s all that it had before opens nothing from that moment on: for a secret that
somebody else knows.")]
    Rotate {
        /// The tenant's name
        tenant: String,
        /// The key's name
        name: String,
        /// How long its old secrets are still good, as in 12h; a day, unless you say
        #[arg(long, value_name = "TIME", value_parser = parse_duration)]
        overlap: Option<Duration>,
        /// Write server and token into a new file for --credentials instead of printing the token
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Print a token that stands for your key for an hour, or as long as you say
    #[command(after_help = "\
Examples:
  hay key token --ttl 15m
  HAY_TOKEN=$(hay key token) ./report.sh

It opens what your key does, and no longer than that: when the key is revoked it opens nothing either. So hand it to what needs it once, and keep the
key. No secrets are given for it: it makes no keys, and has no further token issued.")]
    Token {
        /// How long it is good, up to 12h
        #[arg(long, value_name = "TIME", value_parser = parse_ttl)]
        ttl: Option<Duration>,
    },
    /// Revoke a key: its token opens nothing from that moment on
    #[command(after_help = "\
Examples:
  hay key revoke acme laptop --dry-run
  hay key revoke acme laptop --yes")]
    Revoke {
        /// The tenant's name
        tenant: String,
        /// The key's name
        name: String,
        /// Only say which key would go
        #[arg(long)]
        dry_run: bool,
        /// Do not ask
        #[arg(long, short)]
        yes: bool,
    },
}
