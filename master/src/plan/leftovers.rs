//! What is left over: volume servers that will not come back, and files that are no copies of their volumes any more.

use hay_common::ids::{NodeId, VolumeId};

use super::View;
use super::adopt::is_unknown;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::live::VolumeReport;
use crate::state::Command;

/// Whether a server is dead and has no part of any volume: nothing would be lost without it in the registry.
fn is_gone(view: &View<'_>, node: NodeId) -> bool {
    view.state.held_count(node) == 0 && !view.live.alive(node, view.now)
}

/// A server that came back with an empty directory is a new one at the address of the old one, which nobody will look for there any
/// more. Should it come back elsewhere after all, it is registered anew.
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

/// The addresses of servers that are dead and have no part of any volume: an operator knows whether they come back.
pub fn gone(view: &View<'_>) -> Vec<String> {
    let gone = view.state.nodes.iter().filter(|(node, _)| is_gone(view, **node));
    gone.map(|(_, info)| info.address.clone()).take(STATUS_VOLUMES_MAX).collect()
}

/// Files of a server that are no copies of their volumes: what a repair has given up, or what another copy has taken the place of.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Strays {
    /// Which server.
    pub node: NodeId,
    /// How many volumes.
    pub count: usize,
    /// The first of them.
    pub first: Vec<VolumeId>,
    /// Bytes of their files.
    pub bytes: u64,
}

/// Those of all servers that speak. They stay, for they may hold what all copies have lost (docs/design/replication.md).
pub fn strays(view: &View<'_>) -> Vec<Strays> {
    let mut found = Vec::new();
    for (node, known) in view.live.nodes().filter(|(node, _)| view.live.speaks(*node, view.now)) {
        // Only who has more than it should is looked at: a server may have a hundred thousand volumes. What hides behind a volume that
        // the server has lost shows when that is repaired.
        if known.volumes.count() <= view.state.held_count(node) {
            continue;
        }
        let is_member = |id: VolumeId| {
            let volume = view.state.volumes.get(&id);
            volume.is_some_and(|volume| volume.members.iter().any(|member| member.node == node))
        };
        let is_stray = |report: &&VolumeReport| !is_member(report.id) && !is_unknown(view.state, report);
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
