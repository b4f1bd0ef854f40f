//! The records that make up the replicated state. They are encoded by position, so fields and variants must
//! keep their order.

use std::collections::BTreeMap;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use hay_common::tiers::MoveReason;
use serde::{Deserialize, Serialize};

use crate::state::TierLabel;

/// A volume's attributes. The tier changes when all members have moved, and an operator can change the
/// replica count.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Class {
    /// The size class of the contents that it stores.
    pub size: SizeClass,
    /// Target number of replicas.
    pub replicas: u8,
    /// The storage tier of its disks. Stored only in the map, never in the volume file.
    pub tier: TierLabel,
    /// The collection (named set of volumes) that it belongs to. Empty for the default collection.
    pub collection: String,
}

/// A member's role in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberRole {
    /// An ordinary replica.
    Replica,
    /// A new repair target that is still copying. It serves no reads and does not count towards redundancy.
    Backfilling,
    /// An incomplete or unwritable replica that is catching up or being rebuilt in place. It still serves
    /// reads, because it may hold the last copy of a needle. It is not a repair source until it has finished.
    RepairingInPlace,
}

impl MemberRole {
    /// Whether a member in this role serves reads.
    pub fn serves_reads(self) -> bool {
        matches!(self, Self::Replica | Self::RepairingInPlace)
    }
}

/// One member of a volume. The first member is the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    pub role: MemberRole,
}

/// A server's id and address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub node: NodeId,
    pub address: String,
}

/// A volume's entry in the map.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub class: Class,
    /// Whether it is being created, writable or sealed.
    pub state: VolumeState,
    /// The epoch that appends must carry.
    pub epoch: Epoch,
    /// Its members. They change only while the volume is sealed.
    pub members: Vec<Member>,
    /// The map version of this entry's last change.
    pub changed_version: u64,
}

impl Volume {
    pub fn has_member(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.node == node)
    }

    /// The members that serve reads, whether or not they are healthy.
    pub fn replicas(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|member| member.role.serves_reads()).map(|member| member.node)
    }

    /// Whether it has more replicas than its replica count.
    pub fn has_surplus(&self) -> bool {
        self.replicas().count() > usize::from(self.class.replicas)
    }
}

/// A volume server's entry in the registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The address at which other services reach it.
    pub address: String,
    /// The machine or disk that it fails with, or empty if unknown. It is stored in [`super::State::hosts`], because
    /// the encoding of this record is fixed.
    #[serde(skip)]
    pub host: String,
    /// Its rack, a failure domain within the zone.
    pub rack: String,
    /// Its zone, the larger failure domain.
    pub zone: String,
    /// The storage tier of its disks.
    pub tier: TierLabel,
}

/// A maintenance job. Jobs are replicated, so that any later leader can finish them after a crash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Fences a volume. The surviving members persist the higher epoch, and then the map marks it as sealed.
    Seal {
        volume: VolumeId,
        /// The fencing epoch.
        epoch: Epoch,
    },
    /// Copies a sealed volume's needles from its replicas to a target, which is a new server or a member
    /// being repaired in place.
    Backfill {
        volume: VolumeId,
        /// The server that copies the needles.
        target: NodeId,
        /// The member that is removed once the target is complete.
        replaces: Option<NodeId>,
    },
}

impl Job {
    /// The volume that the job affects.
    pub fn volume(&self) -> VolumeId {
        match self {
            Self::Seal { volume, .. } | Self::Backfill { volume, .. } => *volume,
        }
    }
}

/// Cluster settings that operators can change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Number of replicas for new volumes.
    pub replicas: u8,
}

impl Default for Configuration {
    fn default() -> Self {
        Self { replicas: 1 }
    }
}

/// All moves in progress, and the old data that moves have yet to delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves {
    /// Set by the first move.
    pub in_use: bool,
    pub jobs: BTreeMap<VolumeId, Move>,
    /// Former members that must delete their replica.
    pub releases: BTreeMap<(VolumeId, NodeId), PendingDeletion>,
    /// Volumes that have left the bucket, and whose objects must be deleted.
    pub purges: BTreeMap<VolumeId, PendingDeletion>,
}

/// The move of one volume, which replaces its members one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub job: u64,
    pub goal: Goal,
    pub paused: bool,
    /// The copy in progress. Its target is a backfilling member.
    pub transfer: Option<Transfer>,
}

/// Where a volume must be when its move ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goal {
    /// The tier label of all members.
    pub tier: TierLabel,
    /// A member that the move must remove, if it names one.
    pub source: Option<NodeId>,
    /// A server that the move must add, if it names one.
    pub target: Option<NodeId>,
    pub reason: MoveReason,
}

/// The replacement of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub source: NodeId,
    pub target: NodeId,
}

/// A deletion that a volume server has not acknowledged yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingDeletion {
    pub job: u64,
    /// The epoch in which the data stopped belonging to the volume.
    pub epoch: Epoch,
}

/// A step of a volume's move. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveStep {
    Begin(Goal),
    /// Adds the target as a backfilling member, if the volume is still in `epoch`.
    Copy {
        epoch: Epoch,
        transfer: Transfer,
    },
    /// Replaces the source with the target, which has verified its copy in `epoch`.
    Commit {
        epoch: Epoch,
    },
    /// Discards the copy that was running in `epoch`.
    Abort {
        epoch: Epoch,
    },
    /// Pauses or resumes. Pausing discards the running copy.
    Pause {
        job: u64,
        paused: bool,
    },
    /// Removes the job, finished or not, and discards the running copy.
    End {
        job: u64,
    },
    /// A former member has deleted its replica.
    Released {
        node: NodeId,
        epoch: Epoch,
    },
    /// The volume's objects have been deleted from the bucket.
    Purged {
        epoch: Epoch,
    },
    /// Like `Commit`, but the target replaces all members, and the replica count becomes 1.
    CommitSole {
        epoch: Epoch,
    },
}
