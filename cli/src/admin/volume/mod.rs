//! `hay volume …`.

pub(super) mod abandon;
mod balance;
mod compaction_moves;
mod create;
mod list;
mod maintenance;
mod moves;
mod repair;
mod replicas;
mod seal;

use clap::Subcommand;
use hay_command::{CommandError, Context, Exit};
use hay_common::offsite::LossSite;
use hay_http_client::Maintenance;

use self::balance::BalanceArgs;
use self::create::SizeClassFlag;
use self::list::TierFilter;
use self::maintenance::{MaintenanceArgs, volume_maintenance};
use self::moves::MoveArgs;
use self::repair::RepairArgs;
use self::replicas::SetReplicasArgs;
use crate::support::prompt::{Confirmation, dry_run_help};

/// `hay volume …`.
#[derive(Debug, Clone, Subcommand)]
pub enum VolumeCommand {
    /// List volumes
    #[command(
        after_help = "Examples:\n  hay volume list\n  hay volume list --unhealthy\n  hay volume list --tier cold"
    )]
    List {
        /// List only volumes that are under-replicated or unreadable, or have divergent replicas
        #[arg(long)]
        unhealthy: bool,
        /// List only the volumes in this tier; coded volumes are also warm
        #[arg(long)]
        tier: Option<TierFilter>,
    },
    /// Show a volume and its replicas or shards
    #[command(after_help = "Example:\n  hay volume show 3")]
    Show {
        /// Volume id
        id: u32,
    },
    /// Restore a sealed volume's replicas by copying it to another server or completing a replica in place
    #[command(after_help = "\
Examples:
  hay volume repair 3 --dry-run
  hay volume repair 3 --wait
  hay volume repair --all --yes
  hay volume repair 3 --cancel
  hay volume repair 3 --lost-server 10.0.0.12:7002 --dry-run

The masters repair volumes by themselves after --heal-after; this command starts a repair at once. For an
erasure-coded volume, it rebuilds the lost shards.

Repair runs in the background; `hay volume show` shows the target replica and anything that blocks it.
Running the command again reports repairs in progress, and moves a stalled repair to another server if
one is available. Repair never drops a replica that may hold the only copy of some content. --all starts
up to 1,000 repairs and prints the command for the rest.

After a loss of all masters, two volumes may have been merged under one id. Their replicas copy missing
needles from each other, and wait for absent servers, which may hold unique data. If such a server is
permanently lost, name it with --lost-server to abandon that data.")]
    Repair(RepairArgs),
    /// Create additional writable volumes
    #[command(after_help = "\
Examples:
  hay volume create
  hay volume create --class small --count 4

The masters create volumes automatically before they are needed. Use this command to spread writes over
more volumes. To change existing ones, see `hay volume set-replicas` and `hay volume balance`.

Either all requested volumes are created or none. Each server has at most 8 unsealed volumes per class.")]
    Create {
        /// Content size class; by default, create --count volumes of each class
        #[arg(long)]
        class: Option<SizeClassFlag>,
        /// Number of volumes to create
        #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=64))]
        count: u32,
    },
    /// Give up the data in volumes that cannot be read any more
    #[command(after_help = "\
Examples:
  hay volume abandon --all --dry-run
  hay volume abandon 3 4 --yes

The command lists the affected files first. Afterwards the cluster's status is healthy again, deletions
continue, and reading one of the files fails with `data_lost` until it is uploaded again. Data that is
still readable stays. A volume without any replica leaves the volume map; if its disk does return,
`hay cluster adopt-volumes` brings it back.")]
    #[command(mut_args = dry_run_help("Only list the files that would be given up"))]
    Abandon {
        /// Volume ids, or `offsite` for what a restore could not get from the off-site copy
        #[arg(required_unless_present = "all", conflicts_with = "all", value_name = "ID")]
        ids: Vec<LossSite>,
        /// Abandon the volumes that cannot be read or repaired; repeat it if there are over 100
        #[arg(long)]
        all: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Permanently close volumes to writes
    #[command(after_help = "\
Examples:
  hay volume seal 3 --dry-run
  hay volume seal 3 4 --yes

A sealed volume stays readable but never accepts writes again. Only sealed volumes are compacted and
repaired. Writers switch to other volumes without errors, and the masters create new ones as needed. An
empty volume is removed from the map.

Volumes are sealed automatically when they are full or one of their servers fails.")]
    #[command(mut_args = dry_run_help("Only check whether the volumes can be sealed"))]
    Seal {
        /// Volume ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u32>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Scrub volumes: read every replica in full and verify its checksums
    #[command(after_help = "\
Examples:
  hay volume verify 3 --wait
  hay volume verify --all --wait --json \\
      | jq '.volumes[].servers[] | select(.damaged > 0)'

The scrub runs in the background and is throttled to leave disk bandwidth for clients. Servers also scrub
periodically (--scrub-every). `hay volume show` shows when each replica was last scrubbed, and the
result. Corrupt data is repaired from other replicas. For an erasure-coded volume, the scrub reads all shards
and checks their parity.

Exit codes with --wait:
  0  all replicas are intact, apart from deleted needles
  1  a needle, deletion journal or state file was corrupt, even if it was repaired; or the job failed on
     every server
  6  the job failed on some servers; the other replicas are intact")]
    Verify(MaintenanceArgs),
    /// Reclaim deleted space by rewriting every replica of volumes
    #[command(after_help = "\
Examples:
  hay volume compact 3 --wait
  hay volume compact --all

Servers compact volumes with much garbage automatically. Reads continue during compaction, which needs
enough free space for the new file alongside the old one. A writable volume with garbage is sealed first.
--all covers every volume with garbage. Contents removed by `hay rm` become garbage after the filer's
--gc-grace, one hour by default.

A cold or erasure-coded volume with garbage is moved to ordinary replicas, and demoted or coded again later.
--wait also waits until the old objects or shards are deleted. --all fails for volumes with a server that is
down.

Compaction verifies all the data it reads, so the exit codes are those of `hay volume verify`.")]
    Compact(MaintenanceArgs),
    /// Move a volume to another tier, or one of its replicas to another server
    Move(MoveArgs),
    /// Even out the volume servers of each tier, and spread replicas over zones, racks and hosts
    Balance(BalanceArgs),
    /// Change the replica count of existing volumes
    SetReplicas(SetReplicasArgs),
}

/// Runs a subcommand of `hay volume`.
pub async fn run(command: VolumeCommand, context: Context) -> Result<Exit, CommandError> {
    match command {
        VolumeCommand::List { unhealthy, tier } => list::volume_list(unhealthy, tier, context).await,
        VolumeCommand::Show { id } => list::volume_show(id, context).await,
        VolumeCommand::Repair(args) => repair::repair(&args, context).await,
        VolumeCommand::Create { class, count } => create::volume_create(class, count, context).await,
        VolumeCommand::Abandon { ids, all: _, confirmation } => {
            abandon::volume_abandon(&ids, confirmation, context).await
        }
        VolumeCommand::Seal { ids, confirmation } => seal::volume_seal(&ids, confirmation, context).await,
        VolumeCommand::Verify(args) => volume_maintenance(Maintenance::Verify, args, context).await,
        VolumeCommand::Compact(args) => volume_maintenance(Maintenance::Compact, args, context).await,
        VolumeCommand::Move(args) => moves::volume_move(args, context).await,
        VolumeCommand::Balance(args) => balance::balance(args, context).await,
        VolumeCommand::SetReplicas(args) => replicas::set_replicas(args, context).await,
    }
}
