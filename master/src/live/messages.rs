//! The messages of a heartbeat stream: reports from a volume server, and commands to it.

use std::time::Duration;

use hay_common::ids::{Epoch, Incarnation, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::{
    Cleanup, HeatSettings, IndexSource, MoveOptions, SalvageSource, ServerTiering, ShardCommand,
    StripeLayout, VolumeTiering,
};

use super::ShardChanges;
use crate::state::{MemberRole, Node, Peer};

/// One server's report of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeReport {
    pub id: VolumeId,
    /// The highest epoch that the server has seen for it.
    pub epoch: Epoch,
    /// The size class of the contents that it stores.
    pub class: SizeClass,
    /// Whether this replica is writable or sealed.
    pub state: VolumeState,
    /// Why it rejects appends although it is not sealed.
    pub read_only_reason: Option<String>,
    /// Size of the volume file.
    pub size_bytes: u64,
    /// Number of needles.
    pub needles: u64,
    /// Bytes that compaction would free.
    pub garbage_bytes: u64,
    /// Whether a repair is still copying needles to this replica.
    pub backfilling: bool,
    /// Whether this replica may have lost needles.
    pub incomplete: bool,
    /// What is blocking the repair, or which needles it could not fetch.
    pub backfill_problem: Option<String>,
    /// Consecutive repair attempts that failed because of this server.
    pub backfill_failures: u32,
    /// The replica that failed an append.
    pub failed_replica: Option<NodeId>,
    /// The random id of the volume file, which changes when the file is rewritten.
    pub incarnation: Option<Incarnation>,
    /// Whether the file had corrupt ranges when it was opened, which `damaged` does not count.
    pub opened_corrupt: bool,
    /// Number of corrupt needles, excluding deleted ones.
    pub damaged: u32,
    /// File offset of the first corrupt needle.
    pub first_damaged: u64,
    /// Time of the last complete scrub, in Unix milliseconds. 0 if never.
    pub scrubbed_ms: u64,
    /// Order-independent digest of the needles' keys and cookies. Only for sealed volumes.
    pub names_digest: Option<u64>,
    /// When `names_digest` last changed, on the leader's clock. The leader sets this on receiving the report.
    pub digest_since: Duration,
    pub tiering: VolumeTiering,
}

/// One heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    /// Whether this starts a full report, which lists all of the server's volumes.
    pub full: bool,
    pub node: NodeId,
    /// The server's address, location and tier.
    pub info: Node,
    /// The volumes that changed, or all volumes in a full report.
    pub volumes: Vec<VolumeReport>,
    /// Volumes that the server no longer has.
    pub removed: Vec<VolumeId>,
    pub shards: ShardChanges,
    /// Free disk space, including the reserve.
    pub free_bytes: u64,
    /// The free-space reserve.
    pub reserve_bytes: u64,
    /// Total disk capacity.
    pub total_bytes: u64,
    /// Digest over all of the server's volumes.
    pub digest: u64,
    /// Increases with each report.
    pub sequence: u64,
    /// Whether more parts of the same full report follow.
    pub partial: bool,
    /// Identifies this run of the server process. `None` if the server does not send it.
    pub instance: Option<u128>,
    /// `None` if the server has sent no report about its tier.
    pub tiering: Option<ServerTiering>,
    /// Release and purge commands that the server has finished.
    pub finished_cleanups: Vec<Cleanup>,
}

/// The map's entry for a volume, sent to a server that reported it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Confirmed {
    pub volume: VolumeId,
    pub epoch: Epoch,
    /// Whether the volume is being created, writable or sealed.
    pub state: VolumeState,
    /// The server's role in the volume, or `None` if it is not a member.
    pub role: Option<MemberRole>,
    /// Whether the volume was dropped from the map. A dropped volume was empty, or has been abandoned.
    pub dropped: bool,
    /// The complete replicas, primary first.
    pub members: Vec<Peer>,
    /// The map version of this entry.
    pub changed_version: u64,
    /// Set for an index server.
    pub stripe: Option<Box<StripeLayout>>,
}

/// A command from the master to a volume server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ServerCommand {
    /// Create a volume durably, then report it.
    Create {
        volume: VolumeId,
        epoch: Epoch,
        /// The size class of the contents that it stores.
        class: SizeClass,
        /// The servers that will hold it, primary first.
        members: Vec<Peer>,
    },
    /// The map's entries for volumes that the server holds.
    Confirm(Vec<Confirmed>),
    /// Durably copy the missing needles of a sealed volume, then report it.
    Backfill {
        volume: VolumeId,
        epoch: Epoch,
        /// The size class of the contents that it stores.
        class: SizeClass,
        /// The replicas to copy from.
        sources: Vec<Peer>,
        /// The volume's members after the repair.
        members: Vec<Peer>,
        /// Expected size of the finished replica.
        size_bytes: u64,
        /// Whether the volume is mixed, so that each replica may hold needles that no other has.
        mixed: bool,
        /// Whether the replica counts as complete without the needles that no source can supply.
        accept_loss: bool,
        move_options: Option<MoveOptions>,
        /// The rate limit of a repair. A move has its own in `move_options`.
        bytes_per_s: u64,
        /// Set for an index server.
        stripe: Option<(StripeLayout, IndexSource)>,
        /// Old data from which to copy after the sources.
        salvage: Option<Box<SalvageSource>>,
    },
    /// Rebuild or delete a shard.
    Shard(ShardCommand),
    /// Delete the replica on a server that has left the volume, once the current members have their replicas.
    Release {
        volume: VolumeId,
        /// The epoch in which the server left.
        epoch: Epoch,
        /// `None` if the volume has been dropped, or the replica points only to purged objects.
        members: Option<Vec<Peer>>,
    },
    /// Delete the volume's objects in the cold-tier bucket, up to this epoch.
    Purge { volume: VolumeId, epoch: Epoch },
    /// Persist the higher epoch and stop accepting appends.
    Seal {
        volume: VolumeId,
        /// The new epoch.
        epoch: Epoch,
    },
    /// Read the replica back from the disk, and report the time and any damage.
    Scrub { volume: VolumeId },
    /// Send a full report.
    FullReport,
    /// Acknowledges a report.
    Acknowledge { sequence: u64, heat_settings: Option<HeatSettings>, is_store_copy: bool },
}
