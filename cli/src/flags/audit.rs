//! Flags of the commands about the audit log.

use clap::{Args, Subcommand};
use hay_common::audit::Head;
use hay_common::units::parse_moment;

/// `hay audit …`.
#[derive(Debug, Clone, Subcommand)]
pub enum AuditCommand {
    /// What was done and what was refused, the oldest first
    #[command(after_help = "\
Examples:
  hay audit list --since 2026-01-31
  hay audit list --tenant acme --path lap
  hay audit list --tenant cluster --json | jq 'select(.outcome != \"done\")'

An administrator sees all, others what concerns their own tenant. First come the cluster's own records, then tenant by tenant what was done and
what was refused. With --json each record is a line. What was refused comes up to a minute later, with how often.

A line says when, in whose tree, who, what was done to what, and how it ended. Tenants, users and keys stand there by their ids, which `hay tenant list`,
`hay user list` and `hay key list` show.")]
    List(AuditListArgs),
    /// Find out whether records were changed, removed, reordered or cut off
    #[command(after_help = "\
Examples:
  hay audit verify
  hay audit verify --tenant acme \\
      --head 7:97c2009747bdd0884bbc0e1affff88b6c10508c1ca3489ea41a9891a93142c7c

Each record is linked to the one before it. Whoever can write into the filers' disks can still write all records anew from some point on, or cut
off the last ones. So filers write into their own logs every ten minutes where the audit logs end (`the audit log ends here`, with `head`): keep these
elsewhere, and name some here. The exit code is 1 where something is wrong.")]
    Verify {
        /// Only that of this tenant; `cluster`: of the cluster itself
        #[arg(long, value_name = "NAME")]
        tenant: Option<String>,
        /// An end that was noted: it has to be in the log, with all before it as it was. Several times for several
        #[arg(long = "head", value_name = "NUMBER:HASH")]
        heads: Vec<Head>,
    },
}

/// `hay audit list`.
#[derive(Debug, Clone, Default, Args)]
pub struct AuditListArgs {
    /// Only of this tenant; `cluster`: of the cluster itself
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    /// Only what this principal did, by its id
    #[arg(long, value_name = "ID")]
    pub principal: Option<String>,
    /// Only from then on, as in 2026-01-31 or 2026-01-31T08:15:30Z
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub since: Option<u64>,
    /// Only up to then
    #[arg(long, value_name = "TIME", value_parser = parse_moment)]
    pub until: Option<u64>,
    /// Only what was done to something whose path or name begins so
    #[arg(long, value_name = "PREFIX")]
    pub path: Option<String>,
}
