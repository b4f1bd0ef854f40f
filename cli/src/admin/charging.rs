//! `hay usage report`, `hay usage charging`, `hay usage content` and `hay share contents`.

use std::io::Write;

use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::charging::Charging;
use hay_common::text::escape_controls;
use hay_common::units::format_bytes;
use hay_http_client::remote::RemotePath;
use serde_json::json;

use super::display::{optional_size, print, table, table_of, text};
use super::paging::all_pages;
use crate::flags::{SharedContentsArgs, UsageReportArgs};

/// Prints a tenant's usage report.
pub async fn usage_report(args: UsageReportArgs, context: Context) -> Result<Exit, CommandError> {
    if args.csv && context.out.json() {
        return Err(CommandError::usage("--csv and --json cannot be used together"));
    }
    let (tenant, from, to) = (args.tenant.as_deref(), args.from.as_deref(), args.to.as_deref());
    if args.csv {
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
    let mut rows = table(&["DAY", "STORED", "CHARGED", "SIZE", "FILES", "IMPORTED", "IMPORTED BY OTHERS"]);
    rows.add_rows(report.days.iter().map(|day| row(&day.day, &day.usage)));
    rows.add_row(row("total", &report.total));
    context.out.line(rows.trim_fmt())?;
    Ok(Exit::Ok)
}

fn row(label: &str, usage: &api::PeriodUsage) -> [String; 7] {
    let byte_hours = |hours| format!("{}·h", format_bytes(u64::try_from(hours).unwrap_or(u64::MAX)));
    [
        label.to_owned(),
        byte_hours(usage.stored_byte_hours),
        byte_hours(usage.charged_byte_hours),
        format_bytes(usage.bytes),
        usage.files.to_string(),
        format_bytes(usage.shared_in_bytes),
        format_bytes(usage.shared_out_bytes),
    ]
}

/// Prints the charging mode, after setting it if `mode` is given.
pub async fn usage_charging(mode: Option<Charging>, context: Context) -> Result<Exit, CommandError> {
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
pub async fn usage_content(hash_or_path: &str, context: Context) -> Result<Exit, CommandError> {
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

/// Lists the contents that a tenant imported, or that others imported from it.
pub async fn share_contents(args: SharedContentsArgs, context: Context) -> Result<Exit, CommandError> {
    let (tenant, hash) =
        (args.tenant.as_deref().unwrap_or_default(), args.hash.as_deref().unwrap_or_default());
    let contents = all_pages(async |after| {
        let page = context.client.shared_contents(tenant, args.to_others, hash, after).await?;
        Ok((page.contents, page.next))
    })
    .await?;
    let direction = if args.to_others { "TO TENANT" } else { "FROM TENANT" };
    print(context.out, &json!({ "contents": contents }), |_| {
        table_of(["CONTENT", "SIZE", direction, "SHARE", "SINCE"], &contents, |content| {
            let size = format_bytes(content.size.into());
            [
                text(&content.content_hash),
                size,
                text(content.tenant),
                text(&content.share_type),
                text(&content.since),
            ]
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_hours_beyond_64_bits_are_parsed() {
        let total = r#"{"stored_byte_hours":36893488147419103232,"charged_byte_hours":2048,
            "bytes":1024,"files":2,"shared_in_bytes":0,"shared_out_bytes":5}"#;
        let total: api::PeriodUsage = serde_json::from_str(total).unwrap();
        assert_eq!(total.stored_byte_hours, 1 << 65);
        let row = row("total", &total);
        assert_eq!(row[0], "total");
        assert_eq!(row[2..], ["2.0 KiB·h", "1.0 KiB", "2", "0 B", "5 B"]);
    }
}
