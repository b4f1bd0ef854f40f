//! Flags of `hay tier`, `hay job` and `hay volume move`.

use clap::{Args, Subcommand};

/// `hay tier …`.
#[derive(Debug, Clone, Subcommand)]
pub enum TierCommand {
    /// Show each tier's capacity, use and share of reads, and any problems
    #[command(after_help = "\
Examples:
  hay tier status
  hay tier status --json | jq .tiers

Promoted copies are part of the hot tier's use, and their reads count as hot. Counters run from each
server's start. Administrators only. See docs/tiering.md for the settings.")]
    Status,
    /// Show the coldest tier that a read of a file would touch now
    #[command(after_help = "\
Examples:
  hay tier show /photos/cat.jpg
  hay tier show /tenant:acme/backup.tar --json | jq -r .tier

The chunks of a large file can be in different tiers. A chunk with a promoted copy is hot, whichever tier
its volume is in. This command does not count as a read. Administrators only.")]
    Show {
        /// Path of a stored file
        path: String,
    },
    /// List the volumes that would move now, and why
    #[command(after_help = "\
Examples:
  hay tier plan
  hay tier plan --json | jq '.jobs[].volume'

This changes nothing. `hay job list` shows the moves that have already started.")]
    Plan,
}

/// `hay volume move`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Examples:
  hay volume move 3 --to cold --dry-run
  hay volume move 3 --to warm --wait
  hay volume move 3 --to 10.0.0.12:7002

The move seals the volume and runs in the background; see `hay job list`. The volume stays readable, and an
old replica is deleted only after its copy has been verified. Afterwards the usual tiering rules apply to
the volume again.

With --wait, the exit code is 1 if the move ends without the volume arriving, for example because it was
cancelled. Interrupting the command does not stop the move. --json prints the job as it was started.")]
pub struct MoveArgs {
    /// Volume id
    pub id: u32,
    /// hot, warm or cold; or the id or address of the volume server that receives one replica
    #[arg(long, value_name = "TIER|SERVER")]
    pub to: String,
    /// Wait for the result and show progress
    #[arg(long, conflicts_with = "dry_run")]
    pub wait: bool,
    /// Only check whether the volume can be moved
    #[arg(long)]
    pub dry_run: bool,
}

/// `hay job …`.
#[derive(Debug, Clone, Subcommand)]
pub enum JobCommand {
    /// List the servers' background jobs and the volume moves in progress
    #[command(after_help = "\
Examples:
  hay job list
  hay job list --json | jq '.jobs[] | select(.problem)'
  hay job list --json | jq '.background[].jobs[] | select(.error)'

A move is listed until its old replicas are released, and can have one row for each of them.")]
    List,
    /// Pause a move
    #[command(after_help = "\
Example:
  hay job pause 12

The partial copy is discarded, and starts again after `hay job resume`.")]
    Pause(JobArgs),
    /// Resume a paused move
    #[command(after_help = "Example:\n  hay job resume 12")]
    Resume(JobArgs),
    /// Cancel a move
    #[command(after_help = "\
Examples:
  hay job cancel 12 --dry-run
  hay job cancel 12

The partial copy is discarded. The volume stays sealed, and is not moved automatically for an hour.")]
    Cancel(JobArgs),
}

/// `hay job pause`, `resume` and `cancel`.
#[derive(Debug, Clone, Args)]
pub struct JobArgs {
    /// Job id, as shown by `hay job list`
    pub id: u64,
    /// Only check whether the job can be changed
    #[arg(long)]
    pub dry_run: bool,
}
