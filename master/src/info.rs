//! Domain types for the master's replies.

use std::time::Duration;

use bytes::Bytes;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{LeasedVolume, SizeClass, VolumeState};
use hay_common::tiers::VolumeCoding;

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
    /// If all these volumes are full, demotion or new warm volumes will provide space.
    pub demoting: bool,
    /// Whether the holder may prefer the volumes of its own machine.
    pub is_even: bool,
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
    /// While no replica is reported: the size that a dead server last reported. Otherwise 0.
    pub offline_size_bytes: u64,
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
    /// Its shards. Only the leader knows their state, so other masters omit them.
    pub coding: Option<VolumeCoding>,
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
