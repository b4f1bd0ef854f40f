//! `hay audit …`.

mod list;
mod verify;

use clap::Subcommand;
use hay_command::{CommandError, Context, Exit};
use hay_common::audit::Head;
use hay_http_client::remote::RemotePath;

use self::list::AuditListArgs;
use crate::support::display::{print, table_of, text};

/// `hay audit …`.
#[derive(Debug, Clone, Subcommand)]
pub enum AuditCommand {
    /// List audit records of actions and denials, oldest first
    #[command(after_help = "\
Examples:
  hay audit list --since 2026-01-31
  hay audit list --order newest --limit 20
  hay audit list --tenant acme --path lap
  hay audit list --tenant cluster --json | jq 'select(.outcome != \"done\")'

Administrators see all records; other callers see their own tenant's. Denials appear up to a minute late,
with a count. With --json, each record is one line, with both ids and names.

TENANT is the tenant whose log has the record. OTHER TENANT is the actor's tenant if it differs, or the
other party to an import. An id replaces the name of a deleted tenant, and any name that you
may not know.")]
    List(AuditListArgs),
    /// Record the tenant's own reads, overwrites, deletes and renames below a directory
    #[command(after_help = "\
Examples:
  hay audit enable /hr
  hay audit list --path /hr --since yesterday

Access by other tenants is always recorded. Repeated reads of a file by one
caller are recorded once an hour. The setting follows a renamed directory, and
stays on the path of a deleted one.")]
    Enable {
        /// Directory, or / for the entire tree
        path: String,
    },
    /// End the auditing of a directory
    #[command(after_help = "Example:\n  hay audit disable /hr")]
    Disable {
        /// An audited directory
        path: String,
    },
    /// List the audited directories
    #[command(after_help = "Example:\n  hay audit directories /tenant:acme")]
    Directories {
        /// Another tree: /tenant:NAME
        #[arg(default_value = "/")]
        path: String,
    },
    /// Check that no records were modified, removed, reordered or truncated
    #[command(after_help = "\
Examples:
  hay audit verify
  hay audit verify --tenant acme \\
      --head 7:97c2009747bdd0884bbc0e1affff88b6c10508c1ca3489ea41a9891a93142c7c

Records form hash chains. An attacker who can write to the filers' disks could still rewrite or truncate
the end of a chain. To detect that, filers write the chain heads to their server logs every ten minutes
(`the audit log ends here`, field `head`). Store those logs elsewhere and pass heads from them with
--head. The exit code is 1 if verification fails.")]
    Verify {
        /// Verify only this tenant's log, or `cluster` for the cluster's own
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// A saved chain head that must be in the log, with all earlier records unchanged; can be repeated
        #[arg(long = "head", value_name = "NUMBER:HASH")]
        heads: Vec<Head>,
    },
}

/// Runs a subcommand of `hay audit`.
pub async fn run(command: AuditCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        AuditCommand::List(args) => list::audit_list(args, context).await,
        AuditCommand::Enable { path } => directories(&path, Some(true), context).await,
        AuditCommand::Disable { path } => directories(&path, Some(false), context).await,
        AuditCommand::Directories { path } => directories(&path, None, context).await,
        AuditCommand::Verify { tenant, heads } => verify::audit_verify(tenant, heads, context).await,
    }
}

/// Lists the audited directories, after turning the auditing of `path` on or off.
async fn directories(path: &str, is_on: Option<bool>, context: Context) -> Result<Exit, CommandError> {
    let path = RemotePath::parse_argument(path)?;
    let audited = match is_on {
        Some(is_on) => context.client.set_audited(&path, is_on).await?,
        None => context.client.audited_directories(&path).await?,
    };
    print(context.out, &audited, |audited| match audited.directories.as_slice() {
        [] => "no directory is audited".to_owned(),
        all => table_of(["AUDITED DIRECTORY", "SINCE"], all, |directory| {
            [text(&directory.path), text(&directory.since)]
        }),
    })
}
