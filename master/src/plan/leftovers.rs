//! Finds leftovers: servers that are permanently gone, and stale replica files.

use hay_common::ids::{NodeId, VolumeId};

use super::View;
use super::adopt::is_unknown;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::live::VolumeReport;
use crate::state::Command;

/// Whether a server is dead and a member of no volume, so that removing it from the registry loses nothing.
fn is_gone(view: &View<'_>, node: NodeId) -> bool {
    view.state.held_count(node) == 0 && !view.live.alive(node, view.now)
}

/// Forgets dead servers without volumes whose address a new server now uses, as after a restart with an empty
/// directory. If the old server returns elsewhere, it is registered again.
pub(super) fn succeeded(view: &View<'_>) -> impl Iterator<Item = Command> {
    let is_taken = |own: NodeId, address: &str| {
        let mut others =
            view.state.nodes.iter().filter(|(node, info)| **node != own && info.address == address);
        others.any(|(node, _)| view.live.stands(*node, view.now))
    };
    let gone = view.state.nodes.iter().filter(|(node, _)| is_gone(view, **node));
    gone.filter(move |(node, info)| is_taken(**node, &info.address))
        .map(|(node, _)| Command::Forget { node: *node })
}

/// The addresses of dead servers without volumes. Only an operator knows whether they will return.
pub fn gone(view: &View<'_>) -> Vec<String> {
    let gone = view.state.nodes.iter().filter(|(node, _)| is_gone(view, **node));
    gone.map(|(_, info)| info.address.clone()).take(STATUS_VOLUMES_MAX).collect()
}

/// The stale replica files on one server, left by repairs that were cancelled or that replaced them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Strays {
    pub node: NodeId,
    /// Number of stale replicas.
    pub count: usize,
    /// Their volume ids, up to `STATUS_VOLUMES_MAX`.
    pub first: Vec<VolumeId>,
    /// Total size of their files.
    pub bytes: u64,
}

/// The stale replicas on all reporting servers. They are never deleted automatically, because they may hold
/// needles that every member has lost (docs/design/replication.md).
pub fn strays(view: &View<'_>) -> Vec<Strays> {
    let mut found = Vec::new();
    for (node, known) in view.live.nodes().filter(|(node, _)| view.live.speaks(*node, view.now)) {
        // Scan only servers that hold more volumes than the map assigns them, because a server can have
        // 100,000. A lost volume can mask a stale one in this count until it is repaired.
        if known.volumes.count() <= view.state.held_count(node) {
            continue;
        }
        let is_member = |id: VolumeId| {
            let volume = view.state.volumes.get(&id);
            volume.is_some_and(|volume| volume.members.iter().any(|member| member.node == node))
        };
        let is_stray = |report: &&VolumeReport| {
            let is_released = view.state.moves.releases.contains_key(&(report.id, node));
            !is_member(report.id) && !is_released && !is_unknown(view.state, report)
        };
        let mut strays: Vec<_> = known.volumes.all().filter(is_stray).collect();
        strays.sort_unstable_by_key(|report| report.id);
        if !strays.is_empty() {
            found.push(Strays {
                node,
                count: strays.len(),
                first: strays.iter().map(|report| report.id).take(STATUS_VOLUMES_MAX).collect(),
                bytes: strays.iter().map(|report| report.size_bytes).sum(),
            });
        }
    }
    found
}
