//! The reports of a volume's replicas, and the health that follows from them.
//!
//! A *member* is a server that the volume map lists for a volume. A server is *reporting* if it is alive and
//! has sent the full list of its volumes. A *bucket server* is a volume server of the cold tier, whose data
//! is in an object store (the *bucket*). In a *backfill*, a target server copies the needles that it is
//! missing from other replicas.

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::view::View;
use crate::live::VolumeReport;
use crate::state::{MemberRole, Peer, Volume};

/// A replica that a server holds or should hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ReplicaState {
    pub node: NodeId,
    pub health: ReplicaHealth,
    /// Whether its file is unwritable or corrupt, so that it must be rebuilt.
    pub needs_rebuild: bool,
    /// Its needle count.
    pub needles: u64,
}

/// The health of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReplicaHealth {
    Complete,
    /// It missed a seal but no data. The seal is resent, and the replica is not a repair source until it has
    /// persisted it.
    MissedSeal,
    /// It knows every needle, but some are corrupt or the file is unwritable.
    Damaged,
    /// It is present but may be missing needles.
    Incomplete,
    /// Its server is reporting but does not have the volume.
    Missing,
    /// Its server is dead or has not sent a full report.
    Unreachable,
}

impl ReplicaState {
    fn of(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> Self {
        let report = view.live.report(node, id, view.now);
        let health = match report {
            None if view.live.is_reporting(node, view.now) => ReplicaHealth::Missing,
            None => ReplicaHealth::Unreachable,
            Some(report) if report.incomplete || report.backfilling => ReplicaHealth::Incomplete,
            Some(_) if view.is_rolled_back(node, id) => ReplicaHealth::Incomplete,
            Some(report) if report.needs_rebuild() => ReplicaHealth::Damaged,
            Some(report) if has_missed_seal(report, volume) => ReplicaHealth::MissedSeal,
            Some(_) => ReplicaHealth::Complete,
        };
        let needs_rebuild = report.is_some_and(VolumeReport::needs_rebuild);
        Self { node, health, needs_rebuild, needles: report.map_or(0, |report| report.needles) }
    }

    /// Whether every acknowledged needle is readable from it.
    pub fn is_sound(&self) -> bool {
        matches!(self.health, ReplicaHealth::Complete | ReplicaHealth::MissedSeal)
    }

    /// Whether it knows every needle of the volume, even if some are unreadable.
    pub fn has_full_index(&self) -> bool {
        self.is_sound() || self.health == ReplicaHealth::Damaged
    }

    /// Whether it is present, so that at least some needles are readable.
    pub fn is_present(&self) -> bool {
        !matches!(self.health, ReplicaHealth::Missing | ReplicaHealth::Unreachable)
    }

    /// Whether it counts towards the volume's replica count.
    pub fn counts_as_replica(&self) -> bool {
        self.is_sound() || self.health == ReplicaHealth::Incomplete && !self.needs_rebuild
    }

    /// Whether it must be replaced or rebuilt in place.
    pub fn needs_replacement(&self) -> bool {
        self.health == ReplicaHealth::Missing || self.is_present() && self.needs_rebuild
    }
}

fn has_missed_seal(report: &VolumeReport, volume: &Volume) -> bool {
    report.epoch < volume.epoch || report.state != VolumeState::Sealed
}

/// The replicas of a volume, excluding new repair targets.
pub(super) fn replica_states(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<ReplicaState> {
    let members = volume.members.iter().filter(|member| member.role.serves_reads());
    members.map(|member| ReplicaState::of(view, id, volume, member.node)).collect()
}

/// Whether `node` is an existing member that is being repaired in place.
pub(super) fn is_repairing_in_place(volume: &Volume, node: NodeId) -> bool {
    volume.members.iter().any(|member| member.node == node && member.role == MemberRole::RepairingInPlace)
}

pub(super) fn reports<'a>(
    view: &View<'a>,
    id: VolumeId,
    volume: &'a Volume,
) -> impl Iterator<Item = &'a VolumeReport> {
    let (live, now) = (view.live, view.now);
    volume.members.iter().filter_map(move |member| live.report(member.node, id, now))
}

/// Whether a member has persisted the seal for `epoch`.
pub(super) fn has_sealed(report: &VolumeReport, epoch: Epoch) -> bool {
    report.epoch >= epoch && report.state == VolumeState::Sealed && !report.backfilling
}

/// The reporting replicas from which `target` copies. A bucket server prefers other bucket servers, whose
/// data is already uploaded. Any other target prefers replicas on disk, which need no requests to the bucket.
pub(super) fn sources(view: &View<'_>, id: VolumeId, volume: &Volume, target: NodeId) -> Vec<Peer> {
    let replicas =
        volume.members.iter().filter(|member| member.role == MemberRole::Replica).map(|member| member.node);
    let mut nodes: Vec<NodeId> =
        replicas.filter(|node| *node != target && view.live.report(*node, id, view.now).is_some()).collect();
    let uses_bucket = |node: &NodeId| view.state.is_bucket_server(*node);
    nodes.sort_by_key(|node| uses_bucket(node) != uses_bucket(&target));
    nodes.into_iter().map(|node| view.state.peer(node)).collect()
}
