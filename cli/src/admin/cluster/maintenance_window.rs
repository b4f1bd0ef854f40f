//! `hay cluster maintenance`.

use std::time::Duration;

use clap::Args;
use hay_command::{CommandError, Context, Exit};
use hay_common::limits::MAINTENANCE_WINDOW_MAX;
use hay_common::units::{format_duration, parse_duration};

use super::drain::servers_for_notices;
use super::health::maintenance_lines;
use crate::support::display::print_unsorted;

/// `hay cluster maintenance`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster maintenance
  hay cluster maintenance --for 2h
  hay cluster maintenance --end

Open a window before you stop a volume server for longer than the masters' --heal-after. Until the window
ends, the masters neither replace the replicas of absent servers nor balance automatically. Corrupt
replicas are still repaired, and drains continue. Another --for replaces the window's end.")]
pub struct WindowArgs {
    /// Open a maintenance window that ends after this time, at most 24h
    #[arg(long = "for", value_name = "TIME", value_parser = window_length, group = "change")]
    pub length: Option<Duration>,
    /// End the maintenance window now
    #[arg(long, group = "change")]
    pub end: bool,
    /// Only show what would be done
    #[arg(long, requires = "change")]
    pub dry_run: bool,
}

fn window_length(text: &str) -> Result<Duration, String> {
    let length = parse_duration(text).map_err(|error| error.to_string())?;
    let is_valid = (Duration::from_secs(1)..=MAINTENANCE_WINDOW_MAX).contains(&length);
    is_valid.then_some(length).ok_or_else(|| "a maintenance window lasts from 1s to 24h".to_owned())
}

/// Opens or ends the maintenance window, or shows it with the work in progress.
pub async fn maintenance_window(args: WindowArgs, context: Context) -> Result<Exit, CommandError> {
    if args.length.is_none() && !args.end {
        let status = context.client.cluster_maintenance().await?;
        let servers = if status.drains.is_empty() { Vec::new() } else { servers_for_notices(&context).await };
        return print_unsorted(context.out, &status, |status| match maintenance_lines(status, &servers) {
            lines if lines.is_empty() => {
                "no maintenance window is open, and no repair or drain is in progress".into()
            }
            lines => lines.join("\n"),
        });
    }
    let seconds = args.length.map(|length| length.as_secs());
    let window = context.client.set_window(seconds, args.dry_run).await?;
    // The remaining time is already a little less than the length, and would be rounded down.
    print_unsorted(context.out, &window, |_| {
        match (seconds.map(|s| format_duration(s * 1_000)), args.dry_run) {
            (Some(length), true) => format!("would open a maintenance window for {length}"),
            (Some(length), false) => {
                format!("the maintenance window ends in {length}, or with `hay cluster maintenance --end`")
            }
            (None, true) => "would end the maintenance window".to_owned(),
            (None, false) => {
                "the maintenance window is closed; absent servers are replaced as usual".to_owned()
            }
        }
    })
}
