//! `hay audit list`.

use std::io::{self, Write};
use std::num::NonZeroUsize;

use clap::Args;
use console::{Alignment, measure_text_width, pad_str};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::error::ErrorCode;
use hay_common::limits::AUDIT_PAGE_DEFAULT;
use hay_http_client::AuditFilter;
use serde_json::json;

use crate::flags::{TimeBound, parse_time_bound};
use crate::support::display::{optional, text};

/// `hay audit list`.
#[derive(Debug, Clone, Default, Args)]
pub struct AuditListArgs {
    /// List only this tenant's records, or `cluster` for the cluster's own
    #[arg(long, value_name = "NAME")]
    pub tenant: Option<String>,
    /// List only actions by this principal id
    #[arg(long, value_name = "ID")]
    pub principal: Option<String>,
    /// Start of the time range, e.g. 1d, yesterday, 2026-01-31 or 2026-01-31T08:15:30Z
    #[arg(long, value_name = "TIME", value_parser = parse_time_bound)]
    pub since: Option<TimeBound>,
    /// End of the time range
    #[arg(long, value_name = "TIME", value_parser = parse_time_bound)]
    pub until: Option<TimeBound>,
    /// List only records whose path or object name starts with this prefix
    #[arg(long, value_name = "PREFIX")]
    pub path: Option<String>,
    /// `oldest` first (the default), `newest` first, or `chain` to group by tenant and stream
    #[arg(long, value_name = "ORDER", value_parser = parse_order)]
    pub order: Option<api::AuditOrder>,
    /// Stop after this many records
    #[arg(long, value_name = "N")]
    pub limit: Option<NonZeroUsize>,
}

fn parse_order(name: &str) -> Result<api::AuditOrder, &'static str> {
    api::AuditOrder::from_name(name).ok_or("use oldest, newest or chain")
}

const HEADER: [&str; 7] = ["TIME", "TENANT", "ACTOR", "OTHER TENANT", "ACTION", "OUTCOME", "OBJECT"];

/// Prints the matching audit records, one page at a time.
pub async fn audit_list(args: AuditListArgs, context: Context) -> Result<Exit, CommandError> {
    let AuditListArgs { tenant, principal, since, until, path, order, limit } = args;
    let [since, until] =
        [since, until].map(|bound| bound.map(|bound| bound.unix_ms(context.clock.wall_ms())));
    // Records have paths without a leading slash.
    let path = path.map(|path| match path.strip_prefix(hay_http_client::remote::STORED_PREFIX) {
        Some(stored) => stored.trim_start_matches('/').to_owned(),
        None => path,
    });
    let first_order = order.unwrap_or(api::AuditOrder::Oldest);
    let mut filter = AuditFilter { tenant, principal, since, until, path, order: first_order, limit: None };
    let (mut after, mut remaining) = (None, limit.map_or(usize::MAX, usize::from));
    let mut table = Table::default();
    loop {
        filter.limit = Some(remaining.min(AUDIT_PAGE_DEFAULT));
        let page = match context.client.audit(&filter, false, after.as_deref()).await {
            Err(error) if error.code() == Some(ErrorCode::TooLarge) && order.is_none() && after.is_none() => {
                let by_chain = AuditFilter { order: api::AuditOrder::Chain, ..filter.clone() };
                context.client.audit(&by_chain, false, None).await?
            }
            result => result?,
        };
        if page.order != filter.order {
            let problem = "the server cannot sort these records by time, because it has too many tenants";
            if order.is_some() {
                return Err(CommandError::local(format!("{problem}; use --order chain")));
            }
            context.out.note(format_args!("hay: {problem}; they are grouped by tenant and stream"));
            filter.order = page.order;
        }
        let lines: String = match context.out.json() {
            true => page.records.iter().map(|record| json!(record).to_string() + "\n").collect(),
            false => table.format(page.records.iter().map(row).collect()),
        };
        io::stdout().lock().write_all(lines.as_bytes())?;
        remaining = remaining.saturating_sub(page.records.len());
        after = page.next;
        if after.is_none() || remaining == 0 {
            return Ok(Exit::Ok);
        }
    }
}

/// A table that is printed in pieces, so that memory does not grow with the log. Columns only widen.
#[derive(Default)]
struct Table {
    widths: [usize; HEADER.len()],
    has_header: bool,
}

impl Table {
    fn format(&mut self, mut rows: Vec<[String; HEADER.len()]>) -> String {
        if !self.has_header && !rows.is_empty() {
            self.has_header = true;
            rows.insert(0, HEADER.map(str::to_owned));
        }
        for row in &rows {
            for (width, cell) in self.widths.iter_mut().zip(row) {
                *width = measure_text_width(cell).max(*width);
            }
        }
        let line = |row: &[String; HEADER.len()]| {
            let cells =
                row.iter().zip(self.widths).map(|(cell, width)| pad_str(cell, width, Alignment::Left, None));
            cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
        };
        rows.iter().map(line).collect()
    }
}

fn name_or_id(name: Option<&String>, id: Option<impl std::fmt::Display>) -> String {
    name.map_or_else(|| optional(id), text)
}

/// Presigned URLs and public links are stored under the action of shares, and told apart by their detail.
fn action_name(event: &api::AuditEvent) -> &str {
    match (event.action.as_str(), event.detail.split(' ').next()) {
        ("create_share", Some("presigned")) => "presign",
        ("create_share", Some("public")) => "create_public_link",
        ("revoke_share", Some("public")) => "revoke_public_link",
        ("configure_bucket", Some("link")) => "set_link_policy",
        ("configure_bucket", Some("fence")) => "set_fence",
        (action, _) => action,
    }
}

fn row(record: &api::AuditRecord) -> [String; HEADER.len()] {
    let tenant = match record.tenant {
        None => "cluster".to_owned(),
        id => name_or_id(record.tenant_name.as_ref(), id),
    };
    let Some(event) = &record.event else {
        let problem = format!("{}: see `hay audit verify`", optional(record.problem.as_ref()));
        return [text(""), tenant, text(""), text(""), text(""), text(""), problem];
    };
    let count = if event.count == 1 { String::new() } else { format!(" ×{}", event.count) };
    let detail = if event.detail.is_empty() { String::new() } else { format!("  ({})", text(&event.detail)) };
    [
        text(&event.time),
        tenant,
        name_or_id(event.principal_name.as_ref(), event.principal),
        name_or_id(event.other_tenant_name.as_ref(), event.other_tenant),
        text(action_name(event)),
        format!("{}{count}", text(&event.outcome)),
        format!("{}{detail}", text(&event.object)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin::testing::parse;

    #[test]
    fn table_has_one_header_and_escapes_text() {
        let record: api::AuditRecord = parse(json!({
            "tenant": null, "stream": "denials", "number": 1, "time": "2026-01-31T08:15:30.123Z", "principal": null,
            "action": "read", "object": "a\u{1b}b", "outcome": "forbidden", "count": 300, "detail": "",
        }));
        let header =
            "TIME                      TENANT   ACTOR  OTHER TENANT  ACTION  OUTCOME         OBJECT\n";
        let line =
            "2026-01-31T08:15:30.123Z  cluster  -      -             read    forbidden ×300  a\\u{1b}b\n";
        let mut table = Table::default();
        assert_eq!(table.format(Vec::new()), "");
        assert_eq!(table.format(vec![row(&record)]), format!("{header}{line}"));
        assert_eq!(table.format(vec![row(&record)]), line);
    }
}
