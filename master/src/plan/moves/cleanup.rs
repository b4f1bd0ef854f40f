//! Deletes the old data of moved volumes. A release deletes the replica on a former member. A purge deletes a
//! volume's objects from the bucket, after its releases.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{Cleanup, CleanupKind};

use crate::live::ServerCommand;
use crate::plan::actions::Plan;
use crate::plan::facts::faults::unhealthy_member_blocker;
use crate::plan::facts::tiers::{has_lost_claim, is_in_tier, is_store_copy};
use crate::plan::view::View;
use crate::state::{Command, MoveStep, PendingDeletion, TierLabel};

pub(crate) fn advance(view: &View<'_>, plan: &mut Plan) {
    for (&(id, node), &PendingDeletion { epoch, .. }) in &view.state.moves.releases {
        let volume = view.state.volumes.get(&id);
        let has_rejoined = volume.is_some_and(|volume| volume.has_member(node));
        if has_rejoined
            || view.live.has_finished_cleanup(node, Cleanup { kind: CleanupKind::Release, volume: id, epoch })
        {
            plan.commands.push(Command::Move { volume: id, step: MoveStep::Released { node, epoch } });
        } else if release_blocker(view, id, node).is_none()
            && view.live.is_command_due(node, id, epoch, view.now)
        {
            let members = volume.map(|volume| view.state.peers(volume));
            plan.server_commands.push((node, ServerCommand::Release { volume: id, epoch, members }));
        }
    }
    for (&id, &PendingDeletion { epoch, .. }) in &view.state.moves.purges {
        let done = Cleanup { kind: CleanupKind::Purge, volume: id, epoch };
        if view.live.nodes().any(|(node, _)| view.live.has_finished_cleanup(node, done)) {
            plan.commands.push(Command::Move { volume: id, step: MoveStep::Purged { epoch } });
        } else if let Ok(node) = purge_server(view, id)
            && view.live.is_purge_due(node, id, view.now)
        {
            plan.server_commands.push((node, ServerCommand::Purge { volume: id, epoch }));
        }
    }
}

/// Why a former member must keep its replica for now.
pub(crate) fn release_blocker(view: &View<'_>, id: VolumeId, node: NodeId) -> Option<&'static str> {
    if !view.live.is_reporting(node, view.now) {
        return Some("the server does not respond; start it, or run `hay cluster forget-server`");
    }
    let is_incomplete = |node| view.live.report(node, id, view.now).map(|report| report.incomplete);
    let mut members = view.state.volumes.get(&id).into_iter().flat_map(|volume| &volume.members);
    if is_incomplete(node) == Some(false)
        && members.any(|m| m.role.serves_reads() && is_incomplete(m.node) == Some(true))
    {
        return Some(
            "a replica may lack needles that this old one has; see `hay cluster status` and `hay cluster adopt-volumes`",
        );
    }
    unhealthy_member_blocker(view, id)
}

/// The server that deletes a volume's objects, or why they must stay for now.
pub(crate) fn purge_server(view: &View<'_>, id: VolumeId) -> Result<NodeId, &'static str> {
    let mut servers =
        view.state.nodes.keys().copied().filter(|node| is_in_tier(view, *node, &TierLabel::Bucket));
    let is_pending = |node: NodeId| view.state.moves.releases.contains_key(&(id, node));
    // After a loss of the masters, a file that is not in the map may be another volume with this id.
    let is_unknown = |node: NodeId| !view.state.skipped_ids.is_empty() && view.live.holds(node, id);
    if servers.clone().any(|node| is_pending(node) || is_unknown(node)) {
        return Err("objects are kept while a server still has their index");
    }
    if let Some(blocker) = unhealthy_member_blocker(view, id) {
        return Err(blocker);
    }
    if is_store_copy(view) {
        return Err("this store is a copy, and leaves the objects to the original; see `hay tier status`");
    }
    let can_reach_bucket = |node: &NodeId| {
        view.live.is_responsive(*node, view.now)
            && view.live.tiering(*node).is_some_and(|t| t.bucket_problem.is_none())
            && !has_lost_claim(view, *node)
    };
    servers.find(can_reach_bucket).ok_or("no server can reach the bucket; see `hay tier status`")
}
