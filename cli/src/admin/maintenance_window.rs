//! `hay cluster maintenance`.

use hay_command::{CommandError, Context, Exit};
use hay_common::units::format_duration;

use super::display::print_unsorted;
use super::health::maintenance_lines;
use crate::flags::WindowArgs;

/// Opens or ends the maintenance window, or shows it with the work in progress.
pub async fn maintenance_window(args: WindowArgs, context: Context) -> Result<Exit, CommandError> {
    if args.length.is_none() && !args.end {
        let status = context.client.cluster_maintenance().await?;
        return print_unsorted(context.out, &status, |status| match maintenance_lines(status) {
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
