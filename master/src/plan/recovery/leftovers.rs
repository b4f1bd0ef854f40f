//! Finds leftovers: servers that are permanently gone, and stale replica files.

use hay_common::ids::{NodeId, VolumeId};

use crate::format::first_and_count;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::live::VolumeReport;
use crate::plan::facts::stray_files::{is_abandoned_file, is_unknown};
use crate::plan::facts::successors::Successors;
use crate::plan::view::View;
use crate::state::{Command, State};

/// Whether a server is dead and a member of no volume, so that removing it from the registry loses nothing.
fn is_dead_and_empty(view: &View<'_>, node: NodeId) -> bool {
    !view.state.holds_data(node) && !view.live.alive(node, view.now)
}

/// Forgets dead servers without volumes whose place a new server has taken. If the old server returns, it is
/// registered again.
pub(crate) fn forget_replaced(view: &View<'_>) -> Vec<Command> {
    let mut dead: Vec<NodeId> =
        view.state.nodes.keys().copied().filter(|node| is_dead_and_empty(view, *node)).collect();
    if !dead.is_empty() {
        let successors = Successors::of(view);
        dead.retain(|node| successors.has_replaced(view, *node));
    }
    dead.into_iter().map(|node| Command::Forget { node }).collect()
}

/// The addresses of dead servers without volumes. Only an operator knows whether they will return.
pub fn dead_empty_servers(view: &View<'_>) -> Vec<String> {
    let dead_empty_servers = view.state.nodes.iter().filter(|(node, _)| is_dead_and_empty(view, **node));
    first_and_count(dead_empty_servers.map(|(_, info)| info.address.clone()), "servers")
}

/// The stale replica files on one server, left by repairs that were cancelled or that replaced them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaleReplicas {
    pub node: NodeId,
    /// Number of stale replicas.
    pub count: usize,
    /// Their volume ids, up to `STATUS_VOLUMES_MAX`.
    pub first_ids: Vec<VolumeId>,
    /// Total size of their files.
    pub bytes: u64,
    /// Whether one of them may be another volume from lost masters, and so waits for an operator.
    pub may_predate_masters: bool,
}

/// The stale replicas on all reporting servers. Automatic repair releases or salvages them.
pub fn stale_replicas(view: &View<'_>) -> Vec<StaleReplicas> {
    let on_server = |node: NodeId| {
        let mut stale = stale_reports(view, node)?;
        // The server deletes the empty file of a dropped volume by itself.
        stale.retain(|report| !(report.is_empty() && view.state.is_dropped(report.id)));
        (!stale.is_empty()).then(|| StaleReplicas {
            node,
            count: stale.len(),
            may_predate_masters: stale
                .iter()
                .any(|report| view.state.may_predate_masters(report.id, report.epoch)),
            first_ids: stale.iter().map(|report| report.id).take(STATUS_VOLUMES_MAX).collect(),
            bytes: stale.iter().map(|report| report.size_bytes).sum(),
        })
    };
    view.live.nodes().filter_map(|(node, _)| on_server(node)).collect()
}

/// One server's stale replicas in id order, or `None` if it was not scanned.
pub(crate) fn stale_reports<'a>(view: &View<'a>, node: NodeId) -> Option<Vec<&'a VolumeReport>> {
    let live_node = view.live.node(node).filter(|_| view.live.is_reporting(node, view.now))?;
    // Scan only servers that hold more volumes than the map assigns them, because a server can have 100,000. A
    // lost volume can mask a stale one in this count until it is repaired.
    if live_node.volumes.count() <= view.state.volume_count_on(node) {
        return None;
    }
    let mut stale: Vec<_> =
        live_node.volumes.all().filter(|report| is_stale(view.state, node, report)).collect();
    stale.sort_unstable_by_key(|report| report.id);
    Some(stale)
}

/// Whether a file is no replica, and awaits neither its release nor an adoption.
pub(crate) fn is_stale(state: &State, node: NodeId, report: &VolumeReport) -> bool {
    !state.volumes.get(&report.id).is_some_and(|volume| volume.has_member(node))
        && !state.moves.releases.contains_key(&(report.id, node))
        && !is_unknown(state, report)
        && !is_abandoned_file(state, node, report)
}
