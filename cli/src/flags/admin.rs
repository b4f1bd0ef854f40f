//! Flags of the cluster and volume administration commands.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use hay_common::units::parse_duration;

use super::maintenance::{BalanceArgs, DrainArgs, SetReplicasArgs, WindowArgs};
use super::tiers::MoveArgs;

/// `hay cluster …`.
#[derive(Debug, Clone, Subcommand)]
pub enum ClusterCommand {
    /// Show whether the cluster is healthy, degraded or critical, and why; exit with 1 if it is critical
    #[command(after_help = "\
Examples:
  hay cluster status
  hay cluster status --json | jq .nodes

A degraded cluster serves all requests, but tolerates fewer failures than it should. In a critical one,
requests fail or some data is unreadable. `hay wait --healthy` waits for repairs to finish.")]
    Status,
    /// List the masters and filers with their roles: leader, voter or non-voter
    #[command(
        after_help = "Examples:\n  hay cluster members\n  hay cluster members --json | jq '.masters[] | select(.voter)'"
    )]
    Members,
    /// Promote a non-voting master to a voter
    #[command(after_help = "\
Examples:
  hay master --dir /srv/master --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.4:7001 --replicas 2 \\
      --peers 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001,10.0.0.4:7001
  hay cluster add-master 10.0.0.4:7001

First give all other processes the new list of masters. A master that starts with an empty directory
joins automatically as a non-voter, and does not count towards the quorum until it is added. It must
catch up first; `hay cluster members` shows its lag.")]
    AddMaster {
        /// Master id or address
        master: String,
        /// Only check whether the master can be added
        #[arg(long)]
        dry_run: bool,
    },
    /// Permanently remove a master from the cluster
    #[command(after_help = "\
Examples:
  hay cluster remove-master 10.0.0.2:7001 --dry-run
  hay cluster remove-master 5410963128433151716 --yes

Refused if the remaining masters would have no reachable quorum. Add the replacement first. Never restart
a removed master with its old directory; with an empty one it joins as a new master.")]
    RemoveMaster {
        /// Master id or address
        master: String,
        /// Only check whether the master can be removed
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Promote a non-voting filer to a voter
    #[command(after_help = "\
Examples:
  hay filer --dir /srv/filer --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.24:7003 \\
      --gateway http://10.0.0.31:8080 \\
      --masters 10.0.0.1:7001,10.0.0.2:7001,10.0.0.3:7001 \\
      --peers 10.0.0.21:7003,10.0.0.22:7003,10.0.0.23:7003,10.0.0.24:7003
  hay cluster add-filer 10.0.0.24:7003

First give the gateways the new list of filers. A filer that starts with an empty directory joins
automatically as a non-voter and receives the metadata. It does not count towards the quorum until it is
added. It must catch up first; `hay cluster members` shows its lag.")]
    AddFiler {
        /// Filer id or address
        filer: String,
        /// Only check whether the filer can be added
        #[arg(long)]
        dry_run: bool,
    },
    /// Permanently remove a filer from the cluster
    #[command(after_help = "\
Examples:
  hay cluster remove-filer 10.0.0.22:7003 --dry-run
  hay cluster remove-filer 5410963128433151716 --yes

Refused if the remaining filers would have no reachable quorum. Add the replacement first. Never restart
a removed filer with its old directory; with an empty one it joins as a new filer.")]
    RemoveFiler {
        /// Filer id or address
        filer: String,
        /// Only check whether the filer can be removed
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Move all replicas off a running volume server, without lowering redundancy
    Drain(DrainArgs),
    /// Hold back automatic repair during planned work, or show the progress of repair and drains
    Maintenance(WindowArgs),
    /// Unregister a volume server that is permanently gone and holds no replicas
    #[command(after_help = "\
Examples:
  hay cluster forget-server 10.0.0.9:7002 --dry-run
  hay cluster forget-server 10.0.0.9:7002 --yes

Refused while the server sends heartbeats or holds a replica of any volume. Empty a running server with
`hay cluster drain` first. A server that does come back is registered again.")]
    ForgetServer {
        // A field named `server` would clash with the global `--server` flag.
        /// Volume server id or address
        #[arg(value_name = "SERVER")]
        volume_server: String,
        /// Only check whether the server can be unregistered
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Rebuild the volume map from the volume servers after losing all masters
    #[command(after_help = "\
Examples:
  hay cluster adopt-volumes --dry-run
  hay cluster adopt-volumes --yes && hay cluster status
  hay cluster adopt-volumes --merge --dry-run

Use this after replacing all masters with empty ones, or after recovering from a single master with `hay
cluster force-recover`. Volumes that are missing from the map cannot be read, and `hay cluster status`
reports them. Start all volume servers first, and run the command again for any that arrive later.
Adopted volumes are sealed: they can be read, and writes go to new volumes.

If the new masters reused a volume id before they heard from the server with the original volume, two
volumes share that id, and the status reports one as left over. After adopting the other volumes, use
--merge to combine the two. Their contents become readable immediately, and the replicas copy missing
needles from each other. Repair replaces none of these replicas until they all match. --merge also
includes stale replica files left by repairs, which only costs disk space.

Never adopt volumes while the original masters still exist: start those instead of the new ones.")]
    AdoptVolumes {
        /// Only list the volumes that would be adopted
        #[arg(long)]
        dry_run: bool,
        /// Merge left-over volumes into the volumes that reused their ids
        #[arg(long)]
        merge: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Recover from a permanently lost quorum by making one stopped master or filer the only member
    #[command(after_help = "\
Examples:
  hay cluster force-recover --dir /srv/haystore/master --dry-run
  hay cluster force-recover --dir /srv/haystore/filer --yes

Use this only when a majority of the members is permanently lost. If several survive, choose the one
whose log ends last, as shown by --dry-run. It keeps all its data, but writes that only the lost members
had are gone. If the command is interrupted, run it again.

The command refuses if another member responds, because two groups would then accept writes.

The other members are removed from the group. Never restart one with its old directory; with an empty one
it joins as a new member. After recovering a master, see `hay cluster adopt-volumes`.")]
    #[command(alias = "go-on-alone")]
    ForceRecover(ForceRecoverArgs),
    /// Generate the key shared by all processes of a new cluster
    #[command(after_help = "\
Example:
  hay cluster new-key ./cluster.key

Anyone with this file can act as any server in the cluster. Keep its mode 0600 and store a backup in a
safe place.")]
    NewKey {
        /// File to create; it must not exist
        file: PathBuf,
    },
    /// Print the first administrator's token, which derives from the cluster key
    #[command(after_help = "\
Example:
  export HAY_TOKEN=$(hay cluster first-token ./cluster.key)

The filers register this token at their first start, and it is valid until it is revoked. `hay server`
generates a random token instead.")]
    FirstToken {
        /// Cluster key file
        file: PathBuf,
    },
}

/// `hay cluster force-recover`.
#[derive(Debug, Clone, Args)]
pub struct ForceRecoverArgs {
    /// Directory of a stopped master or filer
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Only show the member's state, the members that would be removed, and whether any responds
    #[arg(long)]
    pub dry_run: bool,
    /// Proceed even if an unrelated process responds at a lost member's address
    #[arg(long, alias = "although-others-answer")]
    pub ignore_reachable_members: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    pub yes: bool,
}

/// `hay volume …`.
#[derive(Debug, Clone, Subcommand)]
pub enum VolumeCommand {
    /// List volumes
    #[command(after_help = "Examples:\n  hay volume list\n  hay volume list --unhealthy")]
    List {
        /// List only volumes that are under-replicated or unreadable, or have divergent replicas
        #[arg(long, alias = "lacking")]
        unhealthy: bool,
    },
    /// Show a volume and its replicas
    #[command(after_help = "Example:\n  hay volume show 3")]
    Show {
        /// Volume id
        id: u32,
    },
    /// Restore a sealed volume's replicas by copying it to another server or completing a replica in place
    #[command(after_help = "\
Examples:
  hay volume repair 3 --dry-run
  hay volume repair 3 && hay volume show 3
  hay volume repair --all --yes
  hay volume repair 3 --cancel
  hay volume repair 3 --lost-server 10.0.0.12:7002 --dry-run

The masters repair volumes by themselves after --heal-after; this command starts a repair at once.

Repair runs in the background; `hay volume show` shows the target replica and anything that blocks it.
Running the command again reports repairs in progress, and moves a stalled repair to another server if
one is available. Repair never drops a replica that may hold the only copy of some content. --all starts
up to 1,000 repairs and prints the command for the rest.

After a loss of all masters, two volumes may have been merged under one id. Their replicas copy missing
needles from each other, and wait for absent servers, which may hold unique data. If such a server is
permanently lost, name it with --lost-server to abandon that data.")]
    Repair {
        /// Volume id
        #[arg(required_unless_present = "all", conflicts_with = "all")]
        id: Option<u32>,
        /// Repair all volumes that are under-replicated or have divergent replicas
        #[arg(long)]
        all: bool,
        /// With --all: start after this volume id
        #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
        after: u32,
        /// Cancel the repair in progress. Existing replicas are kept; a partial new replica stays on disk,
        /// unused
        #[arg(long, alias = "give-up", conflicts_with = "all")]
        cancel: bool,
        /// Id or address of a permanently lost volume server; data that only it held is abandoned
        #[arg(long, alias = "without", value_name = "SERVER", conflicts_with = "cancel")]
        lost_server: Option<String>,
        /// Only show what would be done
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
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
    Abandon {
        /// Volume ids
        #[arg(required_unless_present = "all", conflicts_with = "all", value_name = "ID")]
        ids: Vec<u32>,
        /// Abandon the volumes that cannot be read or repaired; repeat it if there are over 100
        #[arg(long)]
        all: bool,
        /// Only list the files that would be given up
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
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
    Seal {
        /// Volume ids
        #[arg(required = true, value_name = "ID")]
        ids: Vec<u32>,
        /// Only check whether the volumes can be sealed
        #[arg(long)]
        dry_run: bool,
        /// Do not ask for confirmation
        #[arg(long, short)]
        yes: bool,
    },
    /// Scrub volumes: read every replica in full and verify its checksums
    #[command(after_help = "\
Examples:
  hay volume verify 3 --wait
  hay volume verify --all --wait --json \\
      | jq '.volumes[].servers[] | select(.damaged > 0)'

The scrub runs in the background and is throttled to leave disk bandwidth for clients. Servers also scrub
periodically (--scrub-every). `hay volume show` shows when each replica was last scrubbed, and the
result. Corrupt data is repaired from other replicas.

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

A volume with garbage in the cold tier's bucket is moved to a faster tier, and demoted again later. --wait
also waits until the old objects are deleted. --all fails for volumes with a server that is down.

Compaction verifies all the data it reads, so the exit codes are those of `hay volume verify`.")]
    Compact(MaintenanceArgs),
    /// Move a volume to another tier, or one of its replicas to another server
    Move(MoveArgs),
    /// Even out the volume servers of each tier, and spread replicas over zones and racks
    Balance(BalanceArgs),
    /// Change the replica count of existing volumes
    SetReplicas(SetReplicasArgs),
}

/// Size class of the contents that a volume stores.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum SizeClassFlag {
    /// Contents of up to 256 KiB
    Small,
    /// Contents larger than 256 KiB
    Large,
}

/// `hay volume verify` and `hay volume compact`.
#[derive(Debug, Clone, Args)]
pub struct MaintenanceArgs {
    /// Volume ids
    #[arg(value_name = "ID", required_unless_present = "all", conflicts_with = "all")]
    pub ids: Vec<u32>,
    /// Process all eligible volumes, up to 1,000 per call
    #[arg(long)]
    pub all: bool,
    /// With --all: start after this volume id
    #[arg(long, value_name = "ID", requires = "all", default_value_t = 0)]
    pub after: u32,
    /// Wait for the result and show progress
    #[arg(long)]
    pub wait: bool,
}

/// `hay wait`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay server --dir ./data & hay wait --timeout 60s --pid $!

On the server's first start, this also waits for the credentials file.")]
pub struct WaitArgs {
    /// Maximum time to wait
    #[arg(long, default_value = "60s", value_parser = parse_duration, value_name = "TIME")]
    pub timeout: Duration,
    /// Fail immediately if this process exits
    #[arg(long, value_name = "PID")]
    pub pid: Option<u32>,
    /// Also wait until `hay cluster status` says healthy, as between the restarts of an upgrade. Needs an
    /// administrator's token
    #[arg(long)]
    pub healthy: bool,
}

/// `hay completions`.
#[derive(Debug, Clone, Args)]
#[command(after_help = "\
Example:
  hay completions bash > ~/.local/share/bash-completion/completions/hay")]
pub struct CompletionsArgs {
    /// Shell to generate the script for
    pub shell: clap_complete::Shell,
}
