//! Flags of the commands for drains, maintenance windows, balancing and replica counts.

use std::time::Duration;

use clap::Args;
use hay_common::limits::{MAINTENANCE_WINDOW_MAX, REPLICA_CHANGE_VOLUMES_MAX, REPLICAS_MAX};
use hay_common::units::parse_duration;

/// `hay cluster drain`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay cluster drain 10.0.0.9:7002 --dry-run
  hay cluster drain 10.0.0.9:7002
  hay cluster drain 10.0.0.9:7002 --cancel

The server gets no new volumes. Each of its replicas is copied to another server and verified before it is
deleted, so redundancy never drops. Keep the server running until it is empty.

The command waits until then. The masters do the work, so it continues if the command is interrupted; run
the command again to see its progress.")]
pub struct DrainArgs {
    // A field named `server` would clash with the global `--server` flag.
    /// Volume server id or address
    #[arg(value_name = "SERVER")]
    pub volume_server: String,
    /// Stop the drain and let the server take volumes again; those that have moved stay where they are
    #[arg(long)]
    pub cancel: bool,
    /// Return once the drain has started
    #[arg(long, conflicts_with = "cancel")]
    pub no_wait: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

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

/// `hay volume balance`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay volume balance --dry-run
  hay volume balance --wait
  hay volume balance --cancel

Moves replicas from the fullest servers of each tier to the emptiest, and separates replicas that share a
zone or rack. No move makes a volume's placement worse. The masters also do this by themselves, unless they
run with --balance off. `hay job list` shows the moves in progress.")]
pub struct BalanceArgs {
    /// Wait until balancing has finished, and show progress
    #[arg(long, conflicts_with_all = ["cancel", "dry_run"])]
    pub wait: bool,
    /// Stop balancing, and pause automatic balancing for an hour
    #[arg(long)]
    pub cancel: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
}

/// `hay volume set-replicas`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay volume set-replicas 2 --all --dry-run
  hay volume set-replicas 2 --all --wait
  hay volume set-replicas 3 17 18

Writable volumes are sealed first. The masters then add or delete replicas in the background. Each replica
needs its own volume server. Lowering the count deletes replicas, and asks for confirmation.")]
pub struct SetReplicasArgs {
    /// The new replica count
    #[arg(value_name = "N", value_parser = clap::value_parser!(u8).range(1..=REPLICAS_MAX as i64))]
    pub replicas: u8,
    /// Volume ids, up to 1,000
    #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
    #[arg(num_args = 1..=REPLICA_CHANGE_VOLUMES_MAX)]
    pub ids: Vec<u32>,
    /// Change all volumes, and the count for new ones
    #[arg(long)]
    pub all: bool,
    /// Wait until every volume has that many replicas, and show progress
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Only show what would be done
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}
