//! The masters' replicated state. It is deterministic: no clock, randomness or I/O, so the same commands give
//! the same state.
//!
//! Sizes, load and liveness are not stored here. They come from heartbeats and exist only in the leader's
//! memory.

mod adopt;
mod apply;
mod command;
mod index;
mod mixed;
mod moves;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};
use serde::{Deserialize, Serialize};

pub(crate) use command::FORMAT as COMMAND_FORMAT;
pub use command::{Command, DecodeError, NewVolume, Outcome, Refusal};
use index::Index;
pub use index::{Places, Spread};
pub use moves::{Goal, Move, MoveStep, Moves, Pending, Transfer};

/// A volume's attributes. Only the tier changes, when all members have moved.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Class {
    /// The size class of the contents that it stores.
    pub size: SizeClass,
    /// Target number of replicas.
    pub replicas: u8,
    /// The storage tier of its disks. Stored only in the map, never in the volume file.
    pub tier: String,
    /// The collection (named set of volumes) that it belongs to. Empty for the default collection.
    pub collection: String,
}

/// A member's role in a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// An ordinary replica.
    Replica,
    /// A new repair target that is still copying. It serves no reads and does not count towards redundancy.
    Filling,
    /// An incomplete or unwritable replica that is catching up or being rebuilt in place. It still serves
    /// reads, because it may hold the last copy of a needle. It is not a repair source until it has finished.
    Completing,
}

impl Part {
    /// Whether a member in this role serves reads.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Replica | Self::Completing)
    }
}

/// One member of a volume. The first member is the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    pub node: NodeId,
    pub part: Part,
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
    pub changed: u64,
}

impl Volume {
    pub fn has_member(&self, node: NodeId) -> bool {
        self.members.iter().any(|member| member.node == node)
    }
}

/// A volume server's entry in the registry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The address at which other services reach it.
    pub address: String,
    /// Its rack, a failure domain within the zone.
    pub rack: String,
    /// Its zone, the larger failure domain.
    pub zone: String,
    /// The storage tier of its disks.
    pub tier: String,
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
    Fill {
        volume: VolumeId,
        /// The server that copies the needles.
        target: NodeId,
        /// The member that is removed once the target is complete.
        replaces: Option<NodeId>,
    },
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

/// The masters' replicated state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    pub configuration: Configuration,
    /// The map version. Increases with every change to a volume.
    pub version: u64,
    /// The last volume id assigned or skipped. Ids are never reused.
    pub last_volume: u32,
    /// The volume map.
    pub volumes: BTreeMap<VolumeId, Volume>,
    /// The node registry.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Maintenance jobs in progress, by job number.
    pub jobs: BTreeMap<u64, Job>,
    /// The last job number assigned.
    pub last_job: u64,
    /// Sorted, inclusive ranges of ids that earlier, lost masters may have assigned. A volume in these ranges
    /// may exist even if it is not in the map.
    ///
    /// This and the following fields must stay last, in this order; see [`crate::machine`].
    pub passed_over: Vec<(VolumeId, VolumeId)>,
    /// Ids in `passed_over` whose volumes were in the map and have been dropped.
    pub dropped: BTreeSet<VolumeId>,
    /// Mixed volumes, in which each member may hold needles that no other has. Either two volumes had the
    /// same id, or adopted replicas have not been compared yet. No member is replaced until all hold the same
    /// needles (docs/design/replication.md).
    pub mixed: BTreeSet<VolumeId>,
    pub moves: Moves,
    /// Indexes derived from the other fields.
    #[serde(skip)]
    index: Index,
}

impl State {
    /// Rebuilds the indexes, which are not persisted.
    pub fn index(&mut self) {
        self.index = Index::of(self);
    }

    /// Volumes that are being created or are writable.
    pub fn open_volumes(&self) -> impl Iterator<Item = (VolumeId, &Volume)> {
        self.index.open.iter().filter_map(|id| self.volumes.get(id).map(|volume| (*id, volume)))
    }

    /// The volumes that changed after `version`, ordered by their last change.
    pub fn changed_after(&self, version: u64) -> impl Iterator<Item = (VolumeId, &Volume)> {
        let later = self.index.changes.range(version.saturating_add(1)..);
        later.filter_map(|(_, id)| self.volumes.get(id).map(|volume| (*id, volume)))
    }

    /// The volumes of which a server is a member.
    pub fn held(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.index.held.get(&node).into_iter().flatten().copied()
    }

    /// The server's volumes with ids above `after`, in id order.
    pub fn held_after(&self, node: NodeId, after: VolumeId) -> impl Iterator<Item = VolumeId> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        self.index.held.get(&node).into_iter().flat_map(move |held| held.range(later)).copied()
    }

    /// Number of volumes of which a server is a member.
    pub fn held_count(&self, node: NodeId) -> usize {
        self.index.held.get(&node).map_or(0, BTreeSet::len)
    }

    /// Each distribution of members over zones and racks, with the number of volumes that have it.
    pub fn spreads(&self) -> impl Iterator<Item = (&Spread, usize)> {
        self.index.spreads.iter().map(|(spread, count)| (spread, *count))
    }

    /// Whether earlier masters may have assigned this id.
    pub fn is_passed_over(&self, id: VolumeId) -> bool {
        let later = self.passed_over.partition_point(|(first, _)| *first <= id);
        later.checked_sub(1).and_then(|at| self.passed_over.get(at)).is_some_and(|(_, last)| id <= *last)
    }

    /// Whether a volume was dropped from the map, and so has no acknowledged data. False for volumes that
    /// these masters never knew.
    pub fn is_gone(&self, id: VolumeId) -> bool {
        !self.volumes.contains_key(&id)
            && id.0 <= self.last_volume
            && (!self.is_passed_over(id) || self.dropped.contains(&id))
    }

    /// Number of assigned or skipped ids without a volume. It changes whenever a volume is dropped, unless
    /// another is adopted.
    pub fn removed(&self) -> usize {
        (self.last_volume as usize).saturating_sub(self.volumes.len())
    }

    /// A volume's jobs, with their numbers.
    fn jobs_of(&self, volume: VolumeId) -> impl Iterator<Item = (u64, &Job)> {
        let own = self.index.jobs.range((volume, 0)..=(volume, u64::MAX));
        own.filter_map(|(_, number)| self.jobs.get(number).map(|job| (*number, job)))
    }

    /// The fencing epoch, if the volume is being sealed.
    pub fn sealing(&self, volume: VolumeId) -> Option<Epoch> {
        self.jobs_of(volume).find_map(|(_, job)| match job {
            Job::Seal { epoch, .. } => Some(*epoch),
            Job::Fill { .. } => None,
        })
    }

    /// The targets of a volume's fills, each with the member that it replaces.
    pub fn fills(&self, volume: VolumeId) -> impl Iterator<Item = (NodeId, Option<NodeId>)> {
        self.jobs_of(volume).filter_map(|(_, job)| match job {
            Job::Fill { target, replaces, .. } => Some((*target, *replaces)),
            Job::Seal { .. } => None,
        })
    }

    /// A server's id and address. The address is empty if the server is not registered.
    pub fn peer(&self, node: NodeId) -> Peer {
        let address = self.nodes.get(&node).map(|info| info.address.clone()).unwrap_or_default();
        Peer { node, address }
    }

    /// A volume's readable replicas, primary first. Those being repaired in place come last.
    pub fn peers(&self, volume: &Volume) -> Vec<Peer> {
        let of = |part| volume.members.iter().filter(move |member| member.part == part);
        of(Part::Replica).chain(of(Part::Completing)).map(|member| self.peer(member.node)).collect()
    }

    /// The addresses of a volume's replicas, in the order of `peers`.
    pub fn addresses(&self, volume: &Volume) -> Vec<String> {
        let is_known = |peer: &Peer| self.nodes.contains_key(&peer.node);
        self.peers(volume).into_iter().filter(is_known).map(|peer| peer.address).collect()
    }
}
