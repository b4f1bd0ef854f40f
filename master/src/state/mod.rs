//! What the masters agree on. Pure: no clock, no randomness, no I/O; the same commands give the same state.
//!
//! Sizes, heat and liveness are not here: they come from heartbeats and live in the leader's memory.

mod adopt;
mod apply;
mod command;
mod index;
mod mixed;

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

/// What a volume is for.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Class {
    /// Which contents it takes.
    pub size: SizeClass,
    /// How many servers hold it.
    pub replicas: u8,
    /// How fast its disks are. Stands here only, never in the volume itself.
    pub tier: String,
    /// A set of volumes of its own; empty for the common one.
    pub collection: String,
}

/// What a member of a volume holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Part {
    /// All of it.
    Replica,
    /// It is being copied there: counts for neither reads nor redundancy.
    Filling,
    /// It was a replica, and lacks needles or can't be written to: it is completed, or written anew, where it is. It is still
    /// read from, for it may hold what nobody else has; it is no source of others before that has ended.
    Completing,
}

impl Part {
    /// Whether what is there is read from.
    pub fn is_copy(self) -> bool {
        matches!(self, Self::Replica | Self::Completing)
    }
}

/// One server of a volume. The first is the primary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// Which server.
    pub node: NodeId,
    /// What it holds.
    pub part: Part,
}

/// A server and where others reach it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    /// Which server.
    pub node: NodeId,
    /// Where.
    pub address: String,
}

/// A volume as the map knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    /// What it is for.
    pub class: Class,
    /// Whether it takes appends.
    pub state: VolumeState,
    /// The epoch that appends must carry.
    pub epoch: Epoch,
    /// Who holds it. Changes only while it is sealed.
    pub members: Vec<Member>,
    /// The map's version when this last changed.
    pub changed: u64,
}

/// A volume server as the registry knows it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// Where others reach it.
    pub address: String,
    /// What it shares its fate with.
    pub rack: String,
    /// The same, larger.
    pub zone: String,
    /// How fast its disks are.
    pub tier: String,
}

/// A step of maintenance that must be finished by whoever leads, whatever crashes in between.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Job {
    /// Fence a volume: its survivors durably take the higher epoch, then the map says so.
    Seal {
        /// Which volume.
        volume: VolumeId,
        /// The epoch that fences it.
        epoch: Epoch,
    },
    /// Fill a server of a sealed volume from its replicas: a new one, or a member that is completed where it is.
    Fill {
        /// Which volume.
        volume: VolumeId,
        /// Who is filled.
        target: NodeId,
        /// Who is no member any more once it is.
        replaces: Option<NodeId>,
    },
}

/// What operators may set.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Configuration {
    /// Servers that hold a new volume.
    pub replicas: u8,
}

impl Default for Configuration {
    fn default() -> Self {
        Self { replicas: 1 }
    }
}

/// The masters' state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    /// What operators may set.
    pub configuration: Configuration,
    /// Grows with every change of a volume.
    pub version: u64,
    /// The id given or left out last. No id is ever given twice.
    pub last_volume: u32,
    /// The volume map.
    pub volumes: BTreeMap<VolumeId, Volume>,
    /// The node registry.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The journal of maintenance, by number.
    pub jobs: BTreeMap<u64, Job>,
    /// The number of the last job.
    pub last_job: u64,
    /// Ids that masters before these may have given, who are lost or knew more: the first and the last of each range, in order. That such
    /// a volume is not in the map says nothing. This and what follows must stay the last, in this order: see [`crate::machine`].
    pub passed_over: Vec<(VolumeId, VolumeId)>,
    /// Of those the ones that were in the map and have gone from it.
    pub dropped: BTreeSet<VolumeId>,
    /// Volumes of which each member may hold what no other has: two volumes had one number, or nobody has compared yet what servers brought.
    /// No member of theirs gives way to another copy before all hold the same (docs/design/replication.md).
    pub mixed: BTreeSet<VolumeId>,
    /// Orders over the others.
    #[serde(skip)]
    index: Index,
}

impl State {
    /// Makes the orders that are not stored.
    pub fn index(&mut self) {
        self.index = Index::of(self);
    }

    /// Volumes that are being created or take appends.
    pub fn open_volumes(&self) -> impl Iterator<Item = (VolumeId, &Volume)> {
        self.index.open.iter().filter_map(|id| self.volumes.get(id).map(|volume| (*id, volume)))
    }

    /// The volumes that changed after `version`, in the order of their last changes.
    pub fn changed_after(&self, version: u64) -> impl Iterator<Item = (VolumeId, &Volume)> {
        let later = self.index.changes.range(version.saturating_add(1)..);
        later.filter_map(|(_, id)| self.volumes.get(id).map(|volume| (*id, volume)))
    }

    /// The volumes of which a server is a member.
    pub fn held(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.index.held.get(&node).into_iter().flatten().copied()
    }

    /// Those of them with higher ids than this one, in their order.
    pub fn held_after(&self, node: NodeId, after: VolumeId) -> impl Iterator<Item = VolumeId> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        self.index.held.get(&node).into_iter().flat_map(move |held| held.range(later)).copied()
    }

    /// How many these are.
    pub fn held_count(&self, node: NodeId) -> usize {
        self.index.held.get(&node).map_or(0, BTreeSet::len)
    }

    /// How volumes are spread, and how many are spread so.
    pub fn spreads(&self) -> impl Iterator<Item = (&Spread, usize)> {
        self.index.spreads.iter().map(|(spread, count)| (spread, *count))
    }

    /// Whether masters before these may have given an id.
    pub fn is_passed_over(&self, id: VolumeId) -> bool {
        let later = self.passed_over.partition_point(|(first, _)| *first <= id);
        later.checked_sub(1).and_then(|at| self.passed_over.get(at)).is_some_and(|(_, last)| id <= *last)
    }

    /// Whether a volume was dropped from the map: nothing is acknowledged in it. Of one that these masters never knew nobody can say so.
    pub fn is_gone(&self, id: VolumeId) -> bool {
        !self.volumes.contains_key(&id)
            && id.0 <= self.last_volume
            && (!self.is_passed_over(id) || self.dropped.contains(&id))
    }

    /// How many ids there are without a volume. Changes whenever a volume goes, unless another has come.
    pub fn removed(&self) -> usize {
        (self.last_volume as usize).saturating_sub(self.volumes.len())
    }

    /// What is being done to a volume, by its number.
    fn jobs_of(&self, volume: VolumeId) -> impl Iterator<Item = (u64, &Job)> {
        let own = self.index.jobs.range((volume, 0)..=(volume, u64::MAX));
        own.filter_map(|(_, number)| self.jobs.get(number).map(|job| (*number, job)))
    }

    /// The epoch to which a volume is being sealed.
    pub fn sealing(&self, volume: VolumeId) -> Option<Epoch> {
        self.jobs_of(volume).find_map(|(_, job)| match job {
            Job::Seal { epoch, .. } => Some(*epoch),
            Job::Fill { .. } => None,
        })
    }

    /// The servers that are being filled with a volume, each with the one whose place it takes.
    pub fn fills(&self, volume: VolumeId) -> impl Iterator<Item = (NodeId, Option<NodeId>)> {
        self.jobs_of(volume).filter_map(|(_, job)| match job {
            Job::Fill { target, replaces, .. } => Some((*target, *replaces)),
            Job::Seal { .. } => None,
        })
    }

    /// A server and where it is.
    pub fn peer(&self, node: NodeId) -> Peer {
        let address = self.nodes.get(&node).map(|info| info.address.clone()).unwrap_or_default();
        Peer { node, address }
    }

    /// The replicas of a volume, the primary first; those that are being completed last.
    pub fn peers(&self, volume: &Volume) -> Vec<Peer> {
        let of = |part| volume.members.iter().filter(move |member| member.part == part);
        of(Part::Replica).chain(of(Part::Completing)).map(|member| self.peer(member.node)).collect()
    }

    /// The addresses of a volume's replicas, in the same order.
    pub fn addresses(&self, volume: &Volume) -> Vec<String> {
        let is_known = |peer: &Peer| self.nodes.contains_key(&peer.node);
        self.peers(volume).into_iter().filter(is_known).map(|peer| peer.address).collect()
    }
}
