//! The masters' replicated state. It is deterministic: no clock, randomness or I/O, so the same commands give
//! the same state.
//!
//! Sizes, load and liveness are not stored here. They come from heartbeats and exist only in the leader's
//! memory.

mod adopt;
mod apply;
mod coding;
mod command;
mod commit_marks;
mod index;
mod losses;
mod maintenance;
mod mixed;
mod model;
mod moves;
mod tier_label;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use serde::{Deserialize, Serialize};

pub use coding::{Coding, Domain, Rebuild, ShardStep, Stripe};
pub(crate) use command::FORMAT as COMMAND_FORMAT;
pub use command::{Command, DecodeError, NewVolume, Outcome, Rejection};
pub use commit_marks::CommitMark;
pub(crate) use commit_marks::merge_marks;
use index::Index;
pub use index::{FailureDomains, Spread};
pub use losses::{Abandonment, Losses};
pub use maintenance::Maintenance;
pub use model::{
    Class, Configuration, Goal, Job, Member, MemberRole, Move, MoveStep, Moves, Node, Peer, PendingDeletion,
    Transfer, Volume,
};
pub use tier_label::TierLabel;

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
    pub skipped_ids: Vec<(VolumeId, VolumeId)>,
    /// Ids in `skipped_ids` whose volumes were in the map and have been dropped.
    pub dropped: BTreeSet<VolumeId>,
    /// Mixed volumes, in which each member may hold needles that no other has. Either two volumes had the
    /// same id, or adopted replicas have not been compared yet. No member is replaced until all hold the same
    /// needles (docs/design/volumes.md).
    pub mixed: BTreeSet<VolumeId>,
    pub moves: Moves,
    pub maintenance: Maintenance,
    pub losses: Losses,
    /// The host of each server that has reported one.
    pub hosts: BTreeMap<NodeId, String>,
    pub coding: Coding,
    /// The leader's `--replicas-min`.
    pub replicas_min: Option<u8>,
    /// The latest commits of filers on PostgreSQL.
    pub commit_marks: Vec<CommitMark>,
    /// Indexes derived from the other fields.
    #[serde(skip)]
    index: Index,
}

impl State {
    /// Rebuilds the indexes, which are not persisted.
    pub fn rebuild_index(&mut self) {
        for (node, info) in &mut self.nodes {
            info.host = self.hosts.get(node).cloned().unwrap_or_default();
        }
        self.coding.rebuild_index();
        self.index = Index::of(&self.volumes, &self.nodes, &self.jobs);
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
    pub fn volumes_on(&self, node: NodeId) -> impl Iterator<Item = VolumeId> {
        self.index.by_server.get(&node).into_iter().flatten().copied()
    }

    /// The server's volumes with ids above `after`, in id order.
    pub fn volumes_on_after(&self, node: NodeId, after: VolumeId) -> impl Iterator<Item = VolumeId> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        self.index.by_server.get(&node).into_iter().flat_map(move |by_server| by_server.range(later)).copied()
    }

    /// Number of volumes of which a server is a member.
    pub fn volume_count_on(&self, node: NodeId) -> usize {
        self.index.by_server.get(&node).map_or(0, BTreeSet::len)
    }

    /// Whether a server is a member of a volume or holds a shard.
    pub fn holds_data(&self, node: NodeId) -> bool {
        self.volume_count_on(node) > 0 || !self.coding.volumes_on(node).is_empty()
    }

    /// The volumes with ids above `after` that have more replicas than their replica count, in id order.
    pub fn surplus_after(&self, after: VolumeId) -> impl Iterator<Item = VolumeId> {
        self.index.surplus.range((Bound::Excluded(after), Bound::Unbounded)).copied()
    }

    /// Number of volumes that have more replicas than their replica count.
    pub fn surplus_count(&self) -> usize {
        self.index.surplus.len()
    }

    /// Each distribution of members over zones and racks, with the number of volumes that have it.
    pub fn spreads(&self) -> impl Iterator<Item = (&Spread, usize)> {
        self.index.spreads.iter().map(|(spread, count)| (spread, *count))
    }

    /// Whether earlier masters may have assigned this id.
    pub fn is_skipped_id(&self, id: VolumeId) -> bool {
        let later = self.skipped_ids.partition_point(|(first, _)| *first <= id);
        later.checked_sub(1).and_then(|at| self.skipped_ids.get(at)).is_some_and(|(_, last)| id <= *last)
    }

    /// Whether a volume was dropped from the map, because it had no acknowledged data or was abandoned. False for
    /// volumes that these masters never knew.
    pub fn is_dropped(&self, id: VolumeId) -> bool {
        !self.volumes.contains_key(&id)
            && id.0 <= self.last_volume
            && (!self.is_skipped_id(id) || self.dropped.contains(&id))
    }

    /// Number of assigned or skipped ids without a volume. It changes whenever a volume is dropped, unless
    /// another is adopted.
    pub fn ids_without_volume(&self) -> usize {
        (self.last_volume as usize).saturating_sub(self.volumes.len())
    }

    /// A volume's jobs, with their numbers.
    fn jobs_of(&self, volume: VolumeId) -> impl Iterator<Item = (u64, &Job)> {
        let entries = self.index.jobs.range((volume, 0)..=(volume, u64::MAX));
        entries.filter_map(|(_, number)| self.jobs.get(number).map(|job| (*number, job)))
    }

    /// The fencing epoch, if the volume is being sealed.
    pub fn sealing(&self, volume: VolumeId) -> Option<Epoch> {
        self.jobs_of(volume).find_map(|(_, job)| match job {
            Job::Seal { epoch, .. } => Some(*epoch),
            Job::Backfill { .. } => None,
        })
    }

    /// The targets of a volume's backfills, each with the member that it replaces.
    pub fn backfills(&self, volume: VolumeId) -> impl Iterator<Item = (NodeId, Option<NodeId>)> {
        self.jobs_of(volume).filter_map(|(_, job)| match job {
            Job::Backfill { target, replaces, .. } => Some((*target, *replaces)),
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
        let with_role = |role| volume.members.iter().filter(move |member| member.role == role);
        with_role(MemberRole::Replica)
            .chain(with_role(MemberRole::RepairingInPlace))
            .map(|member| self.peer(member.node))
            .collect()
    }

    /// The addresses of a volume's replicas, in the order of `peers`.
    pub fn addresses(&self, volume: &Volume) -> Vec<String> {
        let is_known = |peer: &Peer| self.nodes.contains_key(&peer.node);
        self.peers(volume).into_iter().filter(is_known).map(|peer| peer.address).collect()
    }
}
