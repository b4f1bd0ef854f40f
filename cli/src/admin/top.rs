//! `hay top`.

use std::time::Duration;

use clap::Args;
use console::{Term, measure_text_width, truncate_str};
use hay_api as api;
use hay_command::{CommandError, Context, Exit};
use hay_common::units::{format_bytes, pluralize};

use crate::support::display::{print, table_of, text};

/// Gateways report no more often.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

/// `hay top`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay top
  hay top --once --limit 50
  hay top --json | jq '.callers[0]'

On a terminal, the display refreshes until you press Ctrl-C. Administrators see
all tenants. A tenant's managers and its own keys see that tenant.

4XX counts the client's errors and 5XX the server's. THROTTLED counts requests
that a limit refused or delayed. MEAN and MAX are durations without the time
spent waiting for the client.")]
pub struct TopArgs {
    /// Show this many tenants and callers
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=500))]
    pub limit: u16,
    /// Print once and exit, as with --json or without a terminal
    #[arg(long)]
    pub once: bool,
}

/// Shows the busiest tenants and callers.
pub async fn top(args: TopArgs, context: Context) -> Result<Exit, CommandError> {
    let terminal = Term::buffered_stdout();
    if args.once || context.out.json() || !terminal.is_term() {
        return print(context.out, &context.client.activity(args.limit.into()).await?, |activity| {
            describe(activity, usize::MAX)
        });
    }
    loop {
        let (height, width) = terminal.size();
        let screen = match context.client.activity(args.limit.into()).await {
            Err(error) if error.is_transient() => format!("hay: {error}; retrying"),
            activity => describe(&activity?, width.into()),
        };

        terminal.clear_screen()?;
        for line in screen.lines().take(height.saturating_sub(1).into()) {
            terminal.write_line(&truncate_str(line, width.into(), "…"))?;
        }
        terminal.flush()?;
        tokio::time::sleep(REFRESH_INTERVAL).await;
    }
}

/// If the table is wider than `width`, each name gets a line of its own.
fn table(title: &str, rows: &[api::ActivityRow], width: usize) -> String {
    let header = |title| [title, "REQUESTS", "IN", "OUT", "4XX", "5XX", "THROTTLED", "MEAN", "MAX"];
    let whole = table_of(header(title), rows, cells);
    if whole.lines().all(|line| measure_text_width(line) <= width) {
        return whole;
    }
    let figures = table_of(header(""), rows, |row| {
        let mut cells = cells(row);
        cells[0].clear();
        cells
    });
    let names = [title.to_owned()].into_iter().chain(rows.iter().map(|row| cells(row)[0].clone()));
    names.zip(figures.lines()).map(|(name, line)| format!(" {name}\n{line}")).collect::<Vec<_>>().join("\n")
}

fn describe(activity: &api::Activity, width: usize) -> String {
    if activity.tenants.is_empty() {
        return format!("no requests in the last {} s", activity.window_s);
    }
    format!(
        "the last {} s, on {}\n\n{}\n\n{}",
        activity.window_s,
        pluralize(activity.gateways.into(), "gateway", "gateways"),
        table("TENANT", &activity.tenants, width),
        table("CALLER", &activity.callers, width)
    )
}

fn cells(row: &api::ActivityRow) -> [String; 9] {
    let tenant = row.tenant_name.clone().or(row.tenant.map(|id| id.to_string()));
    let tenant = tenant.unwrap_or_else(|| "(not authenticated)".to_owned());
    let latency = |us| format!("{:.1?}", Duration::from_micros(us));
    [
        text(row.caller.as_ref().map(|caller| format!("{tenant}/{caller}")).unwrap_or(tenant)),
        text(row.requests),
        format_bytes(row.received_bytes),
        format_bytes(row.sent_bytes),
        text(row.client_errors),
        text(row.server_errors),
        text(row.throttled),
        latency(row.latency_mean_us),
        latency(row.latency_max_us),
    ]
}
