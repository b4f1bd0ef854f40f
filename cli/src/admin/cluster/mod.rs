//! `hay cluster …`.

mod adopt;
mod drain;
#[cfg(feature = "servers")]
mod first_token;
mod health;
#[cfg(feature = "servers")]
mod machines;
mod maintenance_window;
mod members;
#[cfg(feature = "servers")]
mod new_key;
#[cfg(feature = "servers")]
mod rotate_key;
mod servers;
mod space;
mod status;
#[cfg(feature = "servers")]
mod take_over_bucket;

#[cfg(feature = "servers")]
use std::path::PathBuf;

use clap::Subcommand;
use hay_command::{CommandError, Exit};
#[cfg(feature = "servers")]
use hay_common::clock::SystemClock;
use hay_http_client::MemberKind;

use self::adopt::AdoptArgs;
use self::drain::DrainArgs;
#[cfg(feature = "servers")]
use self::machines::{GrowArgs, RemoveMachineArgs, ReplaceMachineArgs};
use self::maintenance_window::WindowArgs;
use self::members::{add_member, cluster_members, move_leader, remove_member};
#[cfg(feature = "servers")]
use self::rotate_key::RotateKeyArgs;
pub use self::status::status_or_readiness;
#[cfg(feature = "servers")]
use crate::offline::{ForceRecoverArgs, RejoinArgs, force_recover, rejoin};
use crate::support::environment::Global;
#[cfg(feature = "servers")]
use crate::support::environment::random;
use crate::support::prompt::{Confirmation, dry_run_help};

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
    /// Give the machines that have joined their votes, and spread all data over machines
    #[cfg(feature = "servers")]
    Grow(GrowArgs),
    /// Put a new or wiped machine in the place of another
    #[cfg(feature = "servers")]
    ReplaceMachine(ReplaceMachineArgs),
    /// Move all data off a machine, and remove it from the cluster
    #[cfg(feature = "servers")]
    RemoveMachine(RemoveMachineArgs),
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
    #[command(mut_args = dry_run_help("Only check whether the master can be removed"))]
    RemoveMaster {
        /// Master id or address
        master: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Promote a non-voting filer to a voter
    #[command(after_help = "\
Examples:
  hay filer --dir /srv/filer --cluster-key /etc/haystore/cluster.key \\
      --listen 10.0.0.24:7003 \\
      --gateway https://10.0.0.31:8443 \\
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
    #[command(mut_args = dry_run_help("Only check whether the filer can be removed"))]
    RemoveFiler {
        /// Filer id or address
        filer: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Have another master or filer elected as the leader
    #[command(after_help = "\
Examples:
  hay cluster move-leader filer
  hay cluster move-leader master --from 10.0.0.2:7001

The leader stands down and the other voters elect one of themselves, which delays requests by about two
seconds. Refused unless they are a quorum. A leader with a slow disk or a faulty link stands down by itself.")]
    MoveLeader {
        /// The group whose leader moves
        #[arg(value_enum)]
        group: GroupName,
        /// Do nothing unless the member with this id or address is the leader
        #[arg(long, value_name = "MEMBER")]
        from: Option<String>,
        /// Only check whether the leadership can move
        #[arg(long)]
        dry_run: bool,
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
    #[command(mut_args = dry_run_help("Only check whether the server can be unregistered"))]
    ForgetServer {
        // A field named `server` would clash with the global `--server` flag.
        /// Volume server id or address
        #[arg(value_name = "SERVER")]
        volume_server: String,
        #[command(flatten)]
        confirmation: Confirmation,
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
includes the stale replica files that the masters do not remove by themselves.

Also use this when a disk returns after `hay volume abandon`. Data in returned shards is copied in the
background. The shards are then deleted, unless some are missing or corrupt; see --delete-damaged.

Never adopt volumes while the original masters still exist: start those instead of the new ones.")]
    AdoptVolumes(AdoptArgs),
    /// Recover from a permanently lost quorum by making one stopped master or filer the only member
    #[command(after_help = "\
Examples:
  hay cluster force-recover --dir /srv/haystore/master --dry-run
  hay cluster force-recover --dir /srv/haystore/filer --yes

Use this only when a majority of the members is permanently lost. If several survive, choose the one
whose log ends last, as shown by --dry-run. It keeps all its data, but writes that only the lost members
had are gone. If the command is interrupted, run it again.

The command refuses if another member responds, because two groups would then accept writes.

The other members are removed from the group. One that returns stops serving when it meets this one; see
`hay cluster rejoin`. After recovering a master, see `hay cluster adopt-volumes`.")]
    #[cfg(feature = "servers")]
    ForceRecover(ForceRecoverArgs),
    /// Let a copied or restored data directory write to the cold tier's bucket
    #[command(after_help = "\
Example:
  hay cluster take-over-bucket --dir ./data

A copy of a store only reads the bucket, because its deletes would destroy the original's objects. Use this
only if the original is gone for good. Run it for each server with a cold tier, as that server's user. The
server may be running. It stays read-only if it finds that the original still runs.")]
    #[cfg(feature = "servers")]
    TakeOverBucket {
        /// Directory of `hay server` or of a volume server
        #[arg(long, value_name = "DIR")]
        dir: std::path::PathBuf,
    },
    /// Make a stopped master or filer that a forced recovery has superseded join the recovered group
    #[command(after_help = "\
Examples:
  hay cluster rejoin --dir /srv/haystore --dry-run
  hay cluster rejoin --dir /srv/haystore --yes

A member that returns after `hay cluster force-recover` stops voting and serving metadata. This command
moves its files into a directory superseded-TIME, which is never deleted automatically. At its next start,
the member joins as a non-voter. Volumes are not changed.

To keep this member's history instead, run `hay cluster force-recover` on it.")]
    #[cfg(feature = "servers")]
    Rejoin(RejoinArgs),
    /// Generate the key shared by all processes of a new cluster
    #[command(after_help = "\
Example:
  hay cluster new-key ./cluster.key

Anyone with this file can act as any server in the cluster. Keep its mode 0600 and store a backup in a
safe place.")]
    #[cfg(feature = "servers")]
    NewKey {
        /// File to create; it must not exist
        file: PathBuf,
    },
    /// Replace the cluster key, in three steps with a rolling restart after each
    #[command(after_help = "\
Examples:
  hay cluster rotate-key add ./cluster.key
  hay cluster rotate-key activate ./cluster.key
  hay cluster rotate-key retire ./cluster.key

Run each step on one copy of the file, then install that copy everywhere. The file keeps retired keys, to
read older backups and off-site points.")]
    #[cfg(feature = "servers")]
    RotateKey(RotateKeyArgs),
    /// Print the first administrator's token, which derives from the cluster key
    #[command(after_help = "\
Example:
  export HAY_TOKEN=$(hay cluster first-token ./cluster.key)

The filers register this token at their first start, and it is valid until it is revoked. It changes
when the key is rotated. A store that began as a single `hay server` has a random token instead.")]
    #[cfg(feature = "servers")]
    FirstToken {
        /// Cluster key file
        file: PathBuf,
    },
}

/// A Raft group.
#[derive(Debug, Clone, Copy, clap::ValueEnum)]
pub enum GroupName {
    #[value(alias = "masters")]
    Master,
    #[value(alias = "filers")]
    Filer,
}

/// Runs a subcommand of `hay cluster`. Some of them need no server, and so no credentials.
pub async fn run(command: ClusterCommand, global: &Global) -> Result<Exit, CommandError> {
    let context = || global.context();
    match command {
        ClusterCommand::Status => status::cluster_status(context()?).await,
        ClusterCommand::Members => cluster_members(context()?).await,
        #[cfg(feature = "servers")]
        ClusterCommand::Grow(args) => machines::grow(args, context()?).await,
        #[cfg(feature = "servers")]
        ClusterCommand::ReplaceMachine(args) => machines::replace(args, context()?).await,
        #[cfg(feature = "servers")]
        ClusterCommand::RemoveMachine(args) => machines::remove(args, context()?).await,
        ClusterCommand::AddMaster { master, dry_run } => {
            add_member(MemberKind::Master, &master, dry_run, context()?).await
        }
        ClusterCommand::RemoveMaster { master, confirmation } => {
            remove_member(MemberKind::Master, &master, confirmation, context()?).await
        }
        ClusterCommand::AddFiler { filer, dry_run } => {
            add_member(MemberKind::Filer, &filer, dry_run, context()?).await
        }
        ClusterCommand::RemoveFiler { filer, confirmation } => {
            remove_member(MemberKind::Filer, &filer, confirmation, context()?).await
        }
        ClusterCommand::MoveLeader { group, from, dry_run } => {
            let kind = match group {
                GroupName::Master => MemberKind::Master,
                GroupName::Filer => MemberKind::Filer,
            };
            move_leader(kind, from, dry_run, context()?).await
        }
        ClusterCommand::Drain(args) => drain::drain(args, context()?).await,
        ClusterCommand::Maintenance(args) => maintenance_window::maintenance_window(args, context()?).await,
        ClusterCommand::ForgetServer { volume_server, confirmation } => {
            servers::forget_server(&volume_server, confirmation, context()?).await
        }
        ClusterCommand::AdoptVolumes(args) => adopt::adopt_volumes(args, context()?).await,
        #[cfg(feature = "servers")]
        ClusterCommand::ForceRecover(args) => {
            force_recover(args, global.output(), random()?, SystemClock::shared()).await
        }
        #[cfg(feature = "servers")]
        ClusterCommand::TakeOverBucket { dir } => take_over_bucket::take_over_bucket(&dir, global.output()),
        #[cfg(feature = "servers")]
        ClusterCommand::Rejoin(args) => rejoin(&args, global.output(), &SystemClock::shared()),
        #[cfg(feature = "servers")]
        ClusterCommand::NewKey { file } => new_key::new_cluster_key(&file, global.output()),
        #[cfg(feature = "servers")]
        ClusterCommand::RotateKey(args) => rotate_key::rotate_key(&args, global.output()),
        #[cfg(feature = "servers")]
        ClusterCommand::FirstToken { file } => first_token::first_token(&file, global.output()),
    }
}
