//! `hay usage report`, `hay usage charging`, `hay usage content` and `hay share contents`.

use std::io::Write;

use hay_command::{Context, Exit, Stop};
use hay_common::units::show_bytes;
use hay_http_client::remote::RemotePath;
use serde::Deserialize;
use serde_json::{Value, json};

use super::fields::{list, size, table, text};
use crate::flags::{SharedContentsArgs, UsageReportArgs};

/// One day of a usage report, or its total. Byte-hours can exceed 64 bits, which generic JSON parsers would
/// round.
#[derive(Debug, Deserialize)]
struct Used {
    day: Option<String>,
    stored_byte_hours: u128,
    charged_byte_hours: u128,
    bytes: u64,
    files: u64,
    shared_in_bytes: u64,
    shared_out_bytes: u64,
}

#[derive(Debug, Deserialize)]
struct Report {
    days: Vec<Used>,
    total: Used,
}

/// Prints a tenant's usage report.
pub async fn usage_report(args: UsageReportArgs, context: Context) -> Result<Exit, Stop> {
    if args.csv && context.out.json() {
        return Err(Stop::usage("a report is either a table with commas or JSON: leave out --csv or --json"));
    }
    let format = if args.csv { "csv" } else { "json" };
    let days = (args.from.as_deref(), args.to.as_deref());
    let written = context.client.usage_report(args.tenant.as_deref(), days, format).await?;
    if args.csv || context.out.json() {
        // Pass the response through unparsed, so that no number is rounded.
        let mut out = std::io::stdout().lock();
        out.write_all(written.strip_suffix(b"\n").unwrap_or(&written))?;
        out.write_all(b"\n")?;
        return Ok(Exit::Ok);
    }
    let wrong = |error| Stop::local(format!("the server's report can't be read: {error}"));
    let report: Report = serde_json::from_slice(&written).map_err(wrong)?;
    let mut rows = table(&["DAY", "STORED", "CHARGED", "SIZE", "FILES", "IMPORTED", "BY OTHERS"]);
    for used in report.days.iter().chain([&report.total]) {
        rows.add_row(row(used));
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

fn row(used: &Used) -> [String; 7] {
    let hours = |hours| format!("{}·h", show_bytes(u64::try_from(hours).unwrap_or(u64::MAX)));
    [
        used.day.clone().unwrap_or_else(|| "total".to_owned()),
        hours(used.stored_byte_hours),
        hours(used.charged_byte_hours),
        show_bytes(used.bytes),
        used.files.to_string(),
        show_bytes(used.shared_in_bytes),
        show_bytes(used.shared_out_bytes),
    ]
}

/// Prints the charging mode, after setting it if `mode` is given.
pub async fn usage_charging(mode: Option<&str>, context: Context) -> Result<Exit, Stop> {
    let state = context.client.charging(mode).await?;
    if context.out.json() {
        context.out.value(&state)?;
        return Ok(Exit::Ok);
    }
    context.out.line(text(&state, "charging"))?;
    if state.get("charging") != state.get("in_force") {
        let before = text(&state, "in_force");
        context.out.note(format_args!("hay: until that is reckoned tenants are charged as before: {before}"));
    }
    Ok(Exit::Ok)
}

/// Shows which tenants reference a content, or each content of a file.
pub async fn usage_content(what: &str, context: Context) -> Result<Exit, Stop> {
    let hashes = match what.len() == 64 && what.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        true => vec![what.to_owned()],
        false => contents_of(what, &context).await?,
    };
    let mut rows = table(&["CONTENT", "SIZE", "TENANT", "REFERENCES", "PAYS FOR"]);
    for hash in hashes {
        let content = context.client.content(&hash).await?;
        if context.out.json() {
            // Stream one line per content: a large file has many, and the reader may stop early.
            writeln!(std::io::stdout().lock(), "{content}")?;
            continue;
        }
        for (name, references) in content.get("tenant_refs").and_then(Value::as_object).into_iter().flatten()
        {
            let pays = content.get("charged_bytes").map_or_else(|| "-".to_owned(), |paid| size(paid, name));
            let tenant = hay_common::text::shown(name.trim_start_matches("tenant:"));
            rows.add_row([hash.clone(), size(&content, "size"), tenant, references.to_string(), pays]);
        }
    }
    if !context.out.json() {
        context.out.line(format_args!("{}", rows.trim_fmt()))?;
    }
    Ok(Exit::Ok)
}

async fn contents_of(path: &str, context: &Context) -> Result<Vec<String>, Stop> {
    let path = RemotePath::parse(path)?;
    let (mut hashes, mut after) = (Vec::new(), String::new());
    loop {
        let page = context.client.contents_of(path.as_str(), &after).await;
        let page = page.map_err(|error| Stop::from(error).about(&path.shown()))?;
        hashes.extend(list(&page, &["contents"]).iter().filter_map(Value::as_str).map(str::to_owned));
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => return Ok(hashes),
        }
    }
}

/// Lists the contents that a tenant imported, or that others imported from it.
pub async fn share_contents(args: SharedContentsArgs, context: Context) -> Result<Exit, Stop> {
    let tenant = args.tenant.as_deref().unwrap_or_default();
    let wanted = (args.to_others, args.hash.as_deref().unwrap_or_default());
    let (mut contents, mut after) = (Vec::new(), String::new());
    loop {
        let page = context.client.shared_contents(tenant, wanted, &after).await?;
        contents.extend(list(&page, &["contents"]).iter().cloned());
        match page.get("next").and_then(Value::as_str) {
            Some(next) => after = next.to_owned(),
            None => break,
        }
    }
    if context.out.json() {
        context.out.value(&json!({ "contents": contents }))?;
        return Ok(Exit::Ok);
    }
    let other = if args.to_others { "TO TENANT" } else { "FROM TENANT" };
    let mut rows = table(&["CONTENT", "SIZE", other, "SHARE", "SINCE"]);
    for content in &contents {
        let fields = ["tenant", "share_type", "since"].map(|name| text(content, name));
        rows.add_row([vec![text(content, "content_hash"), size(content, "size")], fields.to_vec()].concat());
    }
    context.out.line(format_args!("{}", rows.trim_fmt()))?;
    Ok(Exit::Ok)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_numbers_are_read_to_the_end() {
        let report = r#"{"tenant":"x","days":[],"total":{"stored_byte_hours":36893488147419103232,"charged_byte_hours":2048,
            "bytes":1024,"files":2,"shared_in_bytes":0,"shared_out_bytes":5}}"#;
        let report: Report = serde_json::from_str(report).unwrap();
        assert_eq!(report.total.stored_byte_hours, 1 << 65);
        let row = row(&report.total);
        assert_eq!(row[0], "total");
        assert_eq!(row[2..], ["2.0 KiB·h", "1.0 KiB", "2", "0 B", "5 B"]);
    }
}
