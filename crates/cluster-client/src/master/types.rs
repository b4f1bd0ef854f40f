//! The masters' replies, as domain types.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{LeasedVolume, SizeClass, VolumeState};
use hay_common::tiers::{Tier, VolumeCoding};

use crate::addresses::ReplicaAddresses;

/// A volume to append to, and the token that authorises appends.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Writable {
    pub volume: Arc<LeasedVolume>,
    /// The write lease's token, to be sent with the append.
    pub token: Bytes,
}

/// A write lease, as granted by the masters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WriteLease {
    /// Volumes of both size classes.
    pub volumes: Vec<LeasedVolume>,
    /// Volumes of the next tier, for when those in `volumes` are full or failing.
    pub fallback: Vec<LeasedVolume>,
    /// A colder tier will provide space, so a write to full disks should wait.
    pub demoting: bool,
    /// The servers are evenly used, so a writer may prefer the volumes of its own machine.
    pub is_even: bool,
    /// Signed token that covers all the volumes and their epochs.
    pub token: Bytes,
    /// Time until the lease should be replaced.
    pub ttl_ms: u64,
}

/// One replica of a volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeMember {
    pub node: NodeId,
    pub address: String,
    /// The replica is still being copied, so it counts for neither reads nor redundancy.
    pub filling: bool,
    /// The server has sent a heartbeat recently.
    pub alive: bool,
    /// The replica may be missing needles.
    pub incomplete: bool,
    /// The replica is fetching its missing needles, or is being rebuilt in place. It still serves reads.
    pub completing: bool,
    /// Human-readable problem with the replica. Empty if it is healthy.
    pub problem: String,
    /// Number of damaged, undeleted needles in the replica.
    pub damaged: u32,
    /// When the replica was last fully scrubbed, in milliseconds since the Unix epoch. 0 if never.
    pub scrubbed_ms: u64,
    /// The replica's needles differ from those of the largest replica.
    pub differs: bool,
}

/// One volume in the masters' map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeInfo {
    pub id: VolumeId,
    pub epoch: Epoch,
    pub class: SizeClass,
    pub state: VolumeState,
    /// The replicas, primary first.
    pub members: Vec<VolumeMember>,
    /// Bytes in use, as last reported.
    pub size_bytes: u64,
    /// While no replica is reported: the size that a dead server last reported. Otherwise 0.
    pub offline_size_bytes: u64,
    /// Number of needles, as last reported.
    pub needles: u64,
    /// Bytes that compaction could reclaim, as last reported.
    pub garbage_bytes: u64,
    pub collection: String,
    pub tier: String,
    /// Why a server has made its replica read-only, if one has.
    pub read_only_reason: Option<String>,
    /// The shards of an erasure-coded volume, whose members hold only its index.
    pub coding: Option<VolumeCoding>,
}

impl VolumeInfo {
    /// Whether the data may be in a bucket or in shards rather than in the members' files.
    pub fn is_cold_or_coded(&self) -> bool {
        self.coding.is_some() || Tier::from_label(&self.tier) == Some(Tier::Cold)
    }

    /// Returns the addresses of the readable replicas, live servers first.
    pub fn addresses(&self) -> ReplicaAddresses {
        let readable = self.members.iter().filter(|member| !member.filling);
        let (live, dead): (Vec<_>, Vec<_>) = readable.partition(|member| member.alive);
        let addresses =
            |members: Vec<&VolumeMember>| members.into_iter().map(|member| member.address.clone()).collect();
        ReplicaAddresses::new(addresses(live), addresses(dead))
    }
}

/// A running or planned copy of a volume's needles to the server `target`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairStep {
    pub target: NodeId,
    pub address: String,
    /// The member that the target replaces.
    pub replaces: Option<NodeId>,
    /// The step was already running.
    pub running: bool,
    /// The target is already a member, and its replica gets its missing needles or is rebuilt.
    pub in_place: bool,
    /// Why the step has not finished. Empty if there was no error.
    pub problem: String,
}

/// A cancelled repair step.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairCancelled {
    pub target: NodeId,
    pub address: String,
    /// Human-readable reason.
    pub reason: String,
    /// The target remains a member of the volume.
    pub remains_member: bool,
}

/// The steps of a volume's repair.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RepairPlan {
    /// Empty if the volume needs no repair.
    pub steps: Vec<RepairStep>,
    /// Steps that are cancelled first.
    pub cancelled: Vec<RepairCancelled>,
    pub complete_replicas: u32,
    pub desired_replicas: u32,
    /// Every available replica may be missing needles. They copy from each other, but needles that all of
    /// them lost cannot be detected.
    pub may_be_incomplete: bool,
}

/// The result of adopting volumes that servers hold but the masters did not know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AdoptedVolumes {
    /// Number of volumes added to the map.
    pub volumes: u32,
    /// The first few of their ids.
    pub first_adopted: Vec<VolumeId>,
    /// Total number of needles in them.
    pub needles: u64,
    /// Their total size, counting one replica of each.
    pub size_bytes: u64,
    /// Number of adopted volumes that are under-replicated.
    pub under_replicated: u32,
    /// Number of skipped volumes.
    pub skipped: u32,
    /// The first few skipped volumes, each with the reason.
    pub first_skipped: Vec<(VolumeId, String)>,
    /// Another call would adopt more volumes.
    pub more: bool,
    /// Number of volume servers that have reported their volumes.
    pub servers: u32,
    /// Addresses of registered servers that are not reporting.
    pub unresponsive_servers: Vec<String>,
}

/// A volume in which the read of an acknowledged needle may fail.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumeFault {
    pub volume: VolumeId,
    /// No replica can serve reads now: its servers are down, its files are gone or the bucket is unreachable.
    /// Otherwise replicas answer, but all of them may have lost some needles.
    pub offline: bool,
    /// The cause, for operators.
    pub reason: String,
    /// Changes when the set of unreadable needles may have changed, but not with appends, deletes or a new
    /// leader of the masters.
    pub fingerprint: u64,
}

/// How the masters accept a volume's loss.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Abandonment {
    /// The volume leaves the map. Otherwise its readable needles stay.
    pub dropped: bool,
}

/// A page of the volume map, sorted by id.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VolumePage {
    pub volumes: Vec<VolumeInfo>,
    /// Whether more pages follow.
    pub more: bool,
    pub version: u64,
    /// The highest volume id ever assigned. 0 if the request named an id that the masters know nothing about.
    pub last_assigned: VolumeId,
}

/// A message of the masters' change stream.
pub(crate) struct MapChange {
    pub page: VolumePage,
    /// All servers that are presumed dead, if they have changed.
    pub dead_servers: Option<BTreeSet<NodeId>>,
}
