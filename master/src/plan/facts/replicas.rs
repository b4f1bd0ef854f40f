//! The reports of a volume's replicas, and the health that follows from them.

use std::time::Duration;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;

use crate::limits::COPY_START_TIMEOUT;
use crate::live::VolumeReport;
use crate::plan::view::View;
use crate::state::{Command, MemberRole, Peer, Volume};

/// A replica that a server holds or should hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ReplicaState {
    pub node: NodeId,
    pub health: ReplicaHealth,
    /// Whether its file is unwritable or corrupt, so that it must be rebuilt.
    pub needs_rebuild: bool,
    /// Its needle count.
    pub needles: u64,
    /// Whether it must not be replaced yet, whatever its health, and so counts as a replica.
    pub is_kept: bool,
}

/// The health of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReplicaHealth {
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
        Self {
            node,
            health,
            needs_rebuild,
            needles: report.map_or(0, |report| report.needles),
            is_kept: false,
        }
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
        self.is_kept || self.is_sound() || self.health == ReplicaHealth::Incomplete && !self.needs_rebuild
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
pub(crate) fn replica_states(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<ReplicaState> {
    let members = volume.members.iter().filter(|member| member.role.serves_reads());
    members.map(|member| ReplicaState::of(view, id, volume, member.node)).collect()
}

/// Whether `node` is an existing member that is being repaired in place.
pub(crate) fn is_repairing_in_place(volume: &Volume, node: NodeId) -> bool {
    volume.members.iter().any(|member| member.node == node && member.role == MemberRole::RepairingInPlace)
}

/// Whether a repair's target has long had the command and no other copy to make, but has not created the file.
pub(crate) fn has_not_started(view: &View<'_>, id: VolumeId, volume: &Volume, target: NodeId) -> bool {
    let is_idle = view.live.node(target).is_some_and(|live_node| !live_node.volumes.is_backfilling());
    let finished_at = view.live.repairs.finished_at.get(&target).copied().unwrap_or_default();
    let is_late = |at: Duration| view.now.saturating_sub(at.max(finished_at)) >= COPY_START_TIMEOUT;
    is_idle
        && !view.live.holds(target, id)
        && view.live.moves.copy_requested_at(id, volume.epoch).is_some_and(is_late)
}

pub(crate) fn reports<'a>(
    view: &View<'a>,
    id: VolumeId,
    volume: &'a Volume,
) -> impl Iterator<Item = &'a VolumeReport> {
    let (live, now) = (view.live, view.now);
    volume.members.iter().filter_map(move |member| live.report(member.node, id, now))
}

/// Whether a member has persisted the seal for `epoch`.
pub(crate) fn has_sealed(report: &VolumeReport, epoch: Epoch) -> bool {
    report.epoch >= epoch && report.state == VolumeState::Sealed && !report.backfilling
}

/// The reporting replicas from which `target` copies. A server that holds stubs prefers those with the same kind,
/// whose data is already in place. Any other target prefers full replicas.
pub(crate) fn sources(view: &View<'_>, id: VolumeId, volume: &Volume, target: NodeId) -> Vec<Peer> {
    let replicas =
        volume.members.iter().filter(|member| member.role == MemberRole::Replica).map(|member| member.node);
    let mut nodes: Vec<NodeId> =
        replicas.filter(|node| *node != target && view.live.report(*node, id, view.now).is_some()).collect();
    if view.state.is_index_server(target)
        && view.state.stripe(id).is_some()
        && !view.state.mixed.contains(&id)
    {
        // The shards hold every needle. From a full replica, an index would copy the data instead of the stubs.
        nodes.retain(|node| view.state.is_index_server(*node));
    }
    nodes.sort_by_key(|node| view.state.stub_label(*node) != view.state.stub_label(target));
    nodes.into_iter().map(|node| view.state.peer(node)).collect()
}

/// Whether an open volume must be sealed, because a member is draining or the members differ from its replica count.
pub(crate) fn must_close(view: &View<'_>, volume: &Volume) -> bool {
    volume.members.len() != usize::from(volume.class.replicas)
        || volume.members.iter().any(|member| view.is_draining(member.node))
}

/// Whether an open volume must close only because it has too few members, and has enough for `--replicas-min`.
pub(crate) fn is_reduced(view: &View<'_>, volume: &Volume) -> bool {
    (usize::from(view.replicas_min())..usize::from(volume.class.replicas)).contains(&volume.members.len())
        && !volume.members.iter().any(|member| view.is_draining(member.node))
}

pub(crate) fn seal(view: &View<'_>, id: VolumeId, volume: &Volume) -> Command {
    let fence = reports(view, id, volume).map(|report| report.epoch).max().unwrap_or(Epoch(0));
    Command::Seal { volume: id, epoch: volume.epoch, fence }
}
