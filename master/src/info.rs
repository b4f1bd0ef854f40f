//! Domain types for the master's replies.
//!
//! A *write lease* lets a gateway append to a few volumes for a limited time. A *member* of a volume is a
//! server that holds, or is receiving, one of its replicas. *Demotion* moves volumes to a slower tier.

use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::{ClusterId, Epoch, NodeId, VolumeId};
use hay_common::jobs::BackgroundJob;
use hay_common::model::{Durability, LeasedVolume, SizeClass, VolumeState};
use hay_consensus::GroupStatus;

use crate::plan::Survey;
use crate::state::Node;

/// A granted write lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteLease {
    /// The volumes that the holder may write to.
    pub volumes: Vec<LeasedVolume>,
    /// Signed token that covers the volumes, their epochs and the expiry time.
    pub token: Bytes,
    /// Time after which the lease should be renewed.
    pub ttl: Duration,
    /// Volumes of the next tier, which the token covers too.
    pub fallback: Vec<LeasedVolume>,
    /// Whether moves to a slower tier will free space if all these volumes are full.
    pub demoting: bool,
}

/// The status of one replica of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MemberInfo {
    pub node: NodeId,
    /// The server's address.
    pub address: String,
    /// Whether it is a new repair target that is still being copied.
    pub backfilling: bool,
    /// Whether the server has sent a heartbeat recently.
    pub alive: bool,
    /// Whether the replica may be missing needles.
    pub incomplete: bool,
    /// Whether it is an existing member that is catching up or being rebuilt. It keeps serving reads
    /// meanwhile.
    pub repairing_in_place: bool,
    /// Human-readable description of the replica's problem.
    pub problem: Option<String>,
    /// Number of corrupt needles, excluding deleted ones.
    pub damaged: u32,
    /// Time of the last complete scrub, in Unix milliseconds. 0 if never or unknown.
    pub scrubbed_ms: u64,
    /// Whether its needles have differed from the largest replica's for longer than deletes in progress can
    /// explain.
    pub diverges: bool,
}

/// The status of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeInfo {
    pub id: VolumeId,
    /// The epoch that appends must carry.
    pub epoch: Epoch,
    /// The size class of the contents that it stores.
    pub size: SizeClass,
    /// Whether it is being created, writable or sealed.
    pub state: VolumeState,
    /// Its replicas, primary first.
    pub members: Vec<MemberInfo>,
    /// The largest file size that a replica last reported. 0 if unknown.
    pub size_bytes: u64,
    /// The highest needle count that a replica last reported.
    pub needles: u64,
    /// The most reclaimable bytes that a replica last reported.
    pub garbage_bytes: u64,
    /// The collection (named set of volumes) that it belongs to.
    pub collection: String,
    /// The storage tier of its disks.
    pub tier: String,
    /// Why it rejects appends although it is not sealed.
    pub read_only_reason: String,
}

/// One page of the volume map.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MapPage {
    pub volumes: Vec<VolumeInfo>,
    /// The map version that this page reflects.
    pub version: u64,
    /// Whether another page follows.
    pub more: bool,
    /// The highest volume id ever assigned. 0 if a lookup by id included a volume that is unknown to these
    /// masters.
    pub last_assigned: VolumeId,
}

/// The status of a volume server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeInfo {
    pub id: NodeId,
    /// The address, location and tier that it registered.
    pub info: Node,
    /// Whether it has sent a heartbeat recently.
    pub alive: bool,
    /// Time since its last heartbeat. `None` if there has been none in this term.
    pub since_last_contact: Option<Duration>,
    /// Free disk space, including the reserve.
    pub free_bytes: u64,
    /// The free-space reserve.
    pub reserve_bytes: u64,
    /// Total disk capacity.
    pub total_bytes: u64,
    /// How many volumes it has reported.
    pub volumes: usize,
    /// Human-readable reason why it gets no new volumes.
    pub no_new_volumes: Option<String>,
}

/// The cluster's status, as seen by this master.
#[derive(Debug, Clone)]
pub struct ClusterStatus {
    pub cluster: ClusterId,
    /// Status of the masters' Raft group.
    pub group: GroupStatus,
    /// The volume servers.
    pub nodes: Vec<NodeInfo>,
    /// Volumes by state: being created, writable, sealed.
    pub volumes: (u32, u32, u32),
    /// The configured durability mode.
    pub durability: Durability,
    /// Why the cluster is not ready, or `None` if it is.
    pub not_ready: Option<String>,
    /// Set if this master is not the leader and therefore receives no heartbeats.
    pub servers_unknown: bool,
    /// Number of replicas for new volumes.
    pub replicas: u8,
    /// Summary of the volumes that need attention.
    pub survey: Survey,
    /// Human-readable warnings for operators.
    pub warnings: Vec<String>,
    /// Some stored data is unreadable. `warnings` gives the causes.
    pub degraded: bool,
    /// Volume servers hold needles in volumes that are not in the map.
    pub unmapped_data: bool,
    /// Why the volume servers refuse writes for lack of space, if they do.
    pub storage_full: Option<String>,
    pub background_jobs: Vec<BackgroundJob>,
}
