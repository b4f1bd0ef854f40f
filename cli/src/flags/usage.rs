//! Flags of the commands about what tenants use and pay.

use clap::{Args, Subcommand};
use hay_common::charging::Charging;
use hay_common::units::parse_day;

/// `hay usage`.
#[derive(Debug, Clone, Args)]
pub struct UsageArgs {
    /// What else to show, or to say.
    #[command(subcommand)]
    pub command: Option<UsageCommand>,
}

/// `hay usage …`.
#[derive(Debug, Clone, Subcommand)]
pub enum UsageCommand {
    /// Show what a tenant has used, day by day and in total
    #[command(after_help = "\
Examples:
  hay usage report
  hay usage report acme --from 2026-12-01 --to 2026-12-31
  hay usage report acme --from 2026-12-01 --csv > acme.csv
  hay usage report --json | jq .total.stored_byte_hours

A file of 1 GiB that is there for two hours makes 2 GiB·h. Days are those of UTC, and are kept for 400, or as long as the server's --usage-kept says.
Other tenants than your own are for administrators.")]
    Report(UsageReportArgs),
    /// Show or say how tenants are charged for what several of them have
    #[command(after_help = "\
Examples:
  hay usage charging
  hay usage charging split

  full         each tenant pays for its own files, as long as they are
  first_owner  who had a content first pays for it; when he lets it go, the next one does
  split        all who have a content pay the same part of it

With first_owner and split a tenant can tell by its bill that others have what it has, and when they come and go. Quotas stay as they are. What they come
to is reckoned once an hour, and at once when this is said.")]
    Charging {
        /// How; without it, what is said now
        mode: Option<Charging>,
    },
    /// Show which tenants refer to a content, how often, and who pays for it
    #[command(after_help = "\
Examples:
  hay usage content /tenant:acme/reports/2026.pdf
  hay usage content /tenant:acme/reports/2026.pdf --json | jq .tenant_refs

A file of more than 8 MiB has a content for each of its chunks. In the place of a path the SHA-256 of a content may stand. For administrators.")]
    Content {
        /// A file, or the SHA-256 of a content
        what: String,
    },
}

/// `hay usage report`.
#[derive(Debug, Clone, Args)]
pub struct UsageReportArgs {
    /// The tenant, by its name or id, where it is not your own
    pub tenant: Option<String>,
    /// The first day, as in 2026-12-01; the first of the month unless you say
    #[arg(long, value_name = "DAY", value_parser = parse_day)]
    pub from: Option<String>,
    /// The last day; today unless you say
    #[arg(long, value_name = "DAY", value_parser = parse_day)]
    pub to: Option<String>,
    /// Print a table with commas, for a spreadsheet
    #[arg(long)]
    pub csv: bool,
}
