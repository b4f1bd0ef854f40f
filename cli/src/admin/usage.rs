//! `hay usage …`.

use std::io::Write;

use clap::{Args, Subcommand};
use hay_api as api;
use hay_command::{CommandError, Context, Exit, Output};
use hay_common::charging::Charging;
use hay_common::text::escape_controls;
use hay_common::units::{format_bytes, parse_date};
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::quota::format_like_limit;
use crate::support::display::{optional_size, print, table, text};
use crate::support::paging::all_pages;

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
    /// Export the usage of all tenants and shared namespaces, including deleted ones
    #[command(after_help = "\
Examples:
  hay usage export
  hay usage export --from 2026-12-01 --to 2026-12-31 --csv > december.csv
  hay usage export --json | jq '[.name, .total.sent_bytes]'

The table has each tenant's totals. CSV and JSON also have each day, and JSON is one line for each tenant.
For administrators, and for provisioners, who get their own tenants.")]
    Export(PeriodArgs),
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
    #[command(flatten)]
    pub period: PeriodArgs,
}

/// The days and the format of a report or an export.
#[derive(Debug, Clone, Args)]
pub struct PeriodArgs {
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

impl PeriodArgs {
    fn check_format(&self, out: Output) -> Result<(), CommandError> {
        match self.csv && out.json() {
            true => Err(CommandError::usage("--csv and --json cannot be used together")),
            false => Ok(()),
        }
    }
}

/// Runs a subcommand of `hay usage`.
pub async fn run(command: Option<UsageCommand>, context: Context) -> Result<Exit, CommandError> {
    match command {
        None => show(context).await,
        Some(UsageCommand::Report(args)) => report(args, context).await,
        Some(UsageCommand::Export(period)) => export(period, context).await,
        Some(UsageCommand::Charging { mode }) => charging(mode, context).await,
        Some(UsageCommand::Content { content }) => show_content(&content, context).await,
    }
}

/// Prints the usage and quota of the caller's tenant.
async fn show(context: Context) -> Result<Exit, CommandError> {
    let tenant = context.client.usage().await?;
    match context.out.json() {
        true => context.out.value(&json!(tenant))?,
        false => print_usage("tenant", &tenant.usage, tenant.distinct_bytes, context.out)?,
    }
    Ok(Exit::Ok)
}

/// Prints usage and quota as text. `label` is "tenant" or "namespace".
pub fn print_usage(
    label: &str,
    usage: &api::TreeUsage,
    distinct_bytes: Option<u64>,
    out: Output,
) -> std::io::Result<()> {
    let limits = |format: fn(u64) -> String, hard: Option<u64>, soft: Option<u64>| {
        let hard = hard.map(|limit| format!(" of {}", format(limit))).unwrap_or_default();
        let soft = soft.map(|limit| format!(" with a soft limit of {}", format(limit))).unwrap_or_default();
        format!("{hard}{soft}")
    };
    let quota = usage.quota;
    out.line(format_args!("{label:<14}{}", text(&usage.name)))?;
    let byte_limits = limits(|limit| format_like_limit(limit, limit), quota.hard_bytes, quota.soft_bytes);
    let size = |bytes| format_like_limit(bytes, quota.hard_bytes.or(quota.soft_bytes).unwrap_or(0));
    if let Some(bytes) = distinct_bytes {
        out.line(format_args!("distinct size {}{byte_limits}", size(bytes)))?;
        out.line(format_args!("logical size  {}", size(usage.logical_bytes)))?;
    } else {
        out.line(format_args!("logical size  {}{byte_limits}", size(usage.logical_bytes)))?;
    }
    if usage.uploading_bytes > 0 {
        out.line(format_args!("uploading     {}", size(usage.uploading_bytes)))?;
    }
    let object_limits = limits(text, quota.hard_objects, quota.soft_objects);
    out.line(format_args!("objects       {}{object_limits}", usage.files.saturating_add(usage.directories)))?;
    out.line(format_args!("files         {}", usage.files))?;
    out.line(format_args!("directories   {}", usage.directories))?;
    for warning in &usage.warnings {
        out.note(format_args!("hay: warning: {}", escape_controls(warning)));
    }
    Ok(())
}

/// Prints a tenant's usage report.
async fn report(args: UsageReportArgs, context: Context) -> Result<Exit, CommandError> {
    let period = args.period;
    period.check_format(context.out)?;
    let (tenant, from, to) = (args.tenant.as_deref(), period.from.as_deref(), period.to.as_deref());
    if period.csv {
        let csv = context.client.usage_report_csv(tenant, from, to).await?;
        std::io::stdout().lock().write_all(csv.as_bytes())?;
        return Ok(Exit::Ok);
    }
    let report = context.client.usage_report(tenant, from, to).await?;
    if context.out.json() {
        // Not through `print`: byte-hours can exceed the 64 bits of a `serde_json::Value`.
        context.out.value(&report)?;
        return Ok(Exit::Ok);
    }
    let mut rows = usage_table("DAY");
    rows.add_rows(report.days.iter().map(|day| row(&day.day, &day.usage)));
    rows.add_row(row("total", &report.total));
    print_usage_table(&rows, context.out)
}

/// Prints the usage of all tenants. CSV and JSON appear page by page.
async fn export(period: PeriodArgs, context: Context) -> Result<Exit, CommandError> {
    period.check_format(context.out)?;
    let mut page = context.client.export_usage(period.from.as_deref(), period.to.as_deref(), None).await?;
    if period.csv {
        std::io::stdout().lock().write_all(api::ExportedUsage::csv_header().as_bytes())?;
    }
    let mut rows = usage_table("TENANT");
    loop {
        for tenant in &page.tenants {
            if period.csv {
                std::io::stdout().lock().write_all(tenant.csv_rows().as_bytes())?;
            } else if context.out.json() {
                let line = serde_json::to_string(tenant).map_err(std::io::Error::from)?;
                writeln!(std::io::stdout().lock(), "{line}")?;
            } else {
                let name = tenant.name.as_deref().map_or_else(|| tenant.tenant.to_string(), escape_controls);
                let label = if tenant.deleted { format!("{name} (deleted)") } else { name };
                rows.add_row(row(&label, &tenant.total));
            }
        }
        let Some(next) = &page.next else { break };
        page = context.client.export_usage(Some(&page.from), Some(&page.to), Some(next)).await?;
    }
    if period.csv || context.out.json() { Ok(Exit::Ok) } else { print_usage_table(&rows, context.out) }
}

fn usage_table(first_column: &str) -> comfy_table::Table {
    let storage = ["STORED", "CHARGED", "SIZE", "FILES", "IMPORTED", "IMPORTED BY OTHERS"];
    table(&[&[first_column][..], &storage, &["REQUESTS", "SENT", "RECEIVED", "MODE"]].concat())
}

fn print_usage_table(rows: &comfy_table::Table, out: Output) -> Result<Exit, CommandError> {
    out.line(rows.trim_fmt())?;
    out.note("\nSTORED and CHARGED are byte-hours, which grow with time: 1 GiB kept for a day is 24 GiB·h.");
    Ok(Exit::Ok)
}

fn row(label: &str, usage: &api::PeriodUsage) -> [String; 11] {
    let byte_hours = |hours| format!("{}·h", format_bytes(u64::try_from(hours).unwrap_or(u64::MAX)));
    [
        label.to_owned(),
        byte_hours(usage.stored_byte_hours),
        byte_hours(usage.charged_byte_hours),
        format_bytes(usage.bytes),
        usage.files.to_string(),
        format_bytes(usage.shared_in_bytes),
        format_bytes(usage.shared_out_bytes),
        usage.requests.to_string(),
        format_bytes(usage.sent_bytes),
        format_bytes(usage.received_bytes),
        escape_controls(&usage.charging),
    ]
}

/// Prints the charging mode, after setting it if `mode` is given.
async fn charging(mode: Option<Charging>, context: Context) -> Result<Exit, CommandError> {
    let status = match mode {
        Some(mode) => context.client.set_charging(mode).await?,
        None => context.client.charging().await?,
    };
    print(context.out, &status, |status| status.charging.to_string())?;
    if status.charging != status.in_force && !context.out.json() {
        context
            .out
            .note(format_args!("hay: {} stays in force until the charges are recalculated", status.in_force));
    }
    Ok(Exit::Ok)
}

/// Shows which tenants reference a content (the data of one chunk). Given a path, does so for each chunk of
/// the file.
async fn show_content(hash_or_path: &str, context: Context) -> Result<Exit, CommandError> {
    let hashes = match hash_or_path.len() == 64 && hash_or_path.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => vec![hash_or_path.to_owned()],
        false => file_contents(hash_or_path, &context).await?,
    };
    let mut rows = table(&["CONTENT", "SIZE", "TENANT", "REFERENCES", "CHARGED"]);
    for hash in hashes {
        let content = context.client.content(&hash).await?;
        if context.out.json() {
            // Stream one line per content: a large file has many, and the reader may stop early.
            writeln!(std::io::stdout().lock(), "{}", json!(content))?;
            continue;
        }
        for (name, references) in &content.tenant_refs {
            let charged = optional_size(content.charged_bytes.get(name).copied());
            let tenant = escape_controls(name.trim_start_matches("tenant:"));
            rows.add_row([
                hash.clone(),
                format_bytes(content.size.into()),
                tenant,
                references.to_string(),
                charged,
            ]);
        }
    }
    if !context.out.json() {
        context.out.line(rows.trim_fmt())?;
    }
    Ok(Exit::Ok)
}

async fn file_contents(path: &str, context: &Context) -> Result<Vec<String>, CommandError> {
    let path = RemotePath::parse_argument(path)?;
    let hashes = all_pages(async |after| {
        context.client.file_contents(path.as_str(), after).await.map(|page| (page.contents, page.next))
    });
    hashes.await.map_err(|error| CommandError::from(error).about(&path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_hours_beyond_64_bits_are_parsed() {
        let total = r#"{"stored_byte_hours":36893488147419103232,"charged_byte_hours":2048,
            "bytes":1024,"files":2,"shared_in_bytes":0,"shared_out_bytes":5,
            "charging":"full","requests":3,"sent_bytes":4,"received_bytes":6,"tier_bytes":null}"#;
        let total: api::PeriodUsage = serde_json::from_str(total).unwrap();
        assert_eq!(total.stored_byte_hours, 1 << 65);
        let row = row("total", &total);
        assert_eq!(row[0], "total");
        assert_eq!(row[2..], ["2.0 KiB·h", "1.0 KiB", "2", "0 B", "5 B", "3", "4 B", "6 B", "full"]);
    }
}
