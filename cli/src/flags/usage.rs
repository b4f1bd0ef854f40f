//! Flags of `hay usage`.

use clap::{Args, Subcommand};
use hay_common::charging::Charging;
use hay_common::units::parse_date;

/// `hay usage`.
#[derive(Debug, Clone, Args)]
pub struct UsageArgs {
    /// Without a subcommand, the current usage is shown.
    #[command(subcommand)]
    pub command: Option<UsageCommand>,
}

/// `hay usage …`.
#[derive(Debug, Clone, Subcommand)]
pub enum UsageCommand {
    /// Show a tenant's usage per day and in total
    #[command(after_help = "\
Examples:
  hay usage report
  hay usage report acme --from 2026-12-01 --to 2026-12-31
  hay usage report acme --from 2026-12-01 --csv > acme.csv
  hay usage report --json | jq .total.stored_byte_hours

Storing 1 GiB for two hours counts as 2 GiB·h. Days are in UTC. Records are kept for 400 days by default
(the server's --usage-retention). Only administrators can report on other tenants.")]
    Report(UsageReportArgs),
    /// Show or set how tenants are charged for contents they have in common
    #[command(after_help = "\
Examples:
  hay usage charging
  hay usage charging split

  full         each tenant pays for the full size of its files
  first_owner  the tenant that has held a content longest pays for it
  split        all tenants that hold a content pay equal parts

With first_owner and split, a tenant's bill reveals when other tenants store or delete the same content.
Charges in these modes are recomputed hourly and whenever the mode is set. Quotas are not affected.")]
    Charging {
        /// Mode to set; omit it to show the current mode
        mode: Option<Charging>,
    },
    /// Show which tenants reference a content, how often, and who pays for it
    #[command(after_help = "\
Examples:
  hay usage content /tenant:acme/reports/2026.pdf
  hay usage content /tenant:acme/reports/2026.pdf --json | jq .tenant_refs

Each chunk of a file larger than 8 MiB is a separate content. You can give a content's SHA-256 instead of
a path. Administrators only.")]
    Content {
        /// A file, or the SHA-256 of a content
        #[arg(value_name = "PATH|SHA-256")]
        content: String,
    },
}

/// `hay usage report`.
#[derive(Debug, Clone, Args)]
pub struct UsageReportArgs {
    /// Tenant name or id; defaults to your own
    pub tenant: Option<String>,
    /// First day, e.g. 2026-12-01; defaults to the first of the month
    #[arg(long, value_name = "DAY", value_parser = parse_date)]
    pub from: Option<String>,
    /// Last day; defaults to today
    #[arg(long, value_name = "DAY", value_parser = parse_date)]
    pub to: Option<String>,
    /// Print CSV
    #[arg(long)]
    pub csv: bool,
}
