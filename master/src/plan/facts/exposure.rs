//! Finds *exposed* volumes: those that the failure of one machine would make unreadable.

use hay_common::ids::{NodeId, VolumeId};

use super::shards;
use crate::plan::view::View;
use crate::state::Volume;

/// The machine that a server runs on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Machine<'a> {
    /// The machine of `hay server`.
    Own,
    Named(&'a str),
    /// The server has reported no host, and counts as a machine of its own.
    Unknown(NodeId),
}

impl<'a> Machine<'a> {
    pub fn of(view: &View<'a>, node: NodeId) -> Self {
        match view.live.node(node).map(|live_node| live_node.host.as_str()) {
            _ if view.policy.is_standalone => Self::Own,
            None | Some("") => Self::Unknown(node),
            // A host that is a disk has the form `MACHINE:PATH`.
            Some(host) => Self::Named(host.split_once(":/").map_or(host, |(machine, _)| machine)),
        }
    }
}

/// Why a volume is exposed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Exposure {
    /// It is meant to have one replica.
    OneReplica,
    /// One machine has all of its replicas, or more of its shards than it can lose.
    OneMachine,
    /// It is placed well, but has lost replicas or shards.
    Degraded,
}

/// Whether, and why, a readable volume is exposed. `complete` lists the members that can serve all of it.
pub(crate) fn exposure(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    complete: &[NodeId],
) -> Option<Exposure> {
    let stripe = view.state.stripe(id);
    // The members of a coded volume that is being moved may include full replicas.
    let survives = |members: &[NodeId], holders: &[NodeId]| {
        members.iter().chain(holders).all(|failed| {
            let is_left = |node: &&NodeId| Machine::of(view, **node) != Machine::of(view, *failed);
            let has_shards = || {
                stripe.is_some_and(|stripe| holders.iter().filter(is_left).count() >= stripe.scheme.data())
            };
            members.iter().filter(is_left).any(|node| !view.state.is_index_server(*node) || has_shards())
        })
    };
    let all_shards = || stripe.into_iter().flat_map(|stripe| stripe.shards(id));
    let intact_shards = all_shards().filter(|(shard, node)| {
        shards::problem(view, *shard, *node).is_none() && !view.live.is_disk_hung(*node)
    });
    if !complete.is_empty() && survives(complete, &intact_shards.map(|(_, node)| node).collect::<Vec<_>>()) {
        return None;
    }
    let members: Vec<NodeId> = volume.replicas().collect();
    let holders: Vec<NodeId> = all_shards().map(|(_, node)| node).collect();
    Some(if stripe.is_none() && volume.class.replicas == 1 {
        Exposure::OneReplica
    } else if members.len() < usize::from(volume.class.replicas) || survives(&members, &holders) {
        Exposure::Degraded
    } else {
        Exposure::OneMachine
    })
}
