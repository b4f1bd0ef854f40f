//! Plans for operator commands: creating extra volumes and sealing a healthy one.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use super::growth::{candidates_by_tier, new_volume};
use crate::plan::facts::replicas::{reports, seal};
use crate::plan::placement::census::Census;
use crate::plan::placement::new_volumes::{domains, is_poorly_spread, placement};
use crate::plan::recovery::adopt::may_assign_ids;
use crate::plan::view::View;
use crate::state::{Command, NewVolume};

/// Plans up to `count` extra volumes of a class, each on the primary with the fewest. Uses only healthy
/// servers with space for all planned volumes, and never shares a zone or rack unnecessarily. Returns fewer
/// if no server may take more.
pub fn extra_volumes(view: &View<'_>, size: SizeClass, count: usize) -> Vec<NewVolume> {
    if !may_assign_ids(view) {
        // Collision-free ids will be available shortly.
        return Vec::new();
    }
    let mut census = Census::of(view, |node| view.live.is_healthy(node, view.now));
    let tiers: Vec<Vec<NodeId>> = candidates_by_tier(view).into_values().collect();
    let mut new_volumes = Vec::new();
    while new_volumes.len() < count {
        let Some(nodes) = next_placement(view, &census, size, &tiers, &new_volumes) else { break };
        census.add(size, &nodes);
        new_volumes.push(new_volume(view, size, nodes));
    }
    new_volumes
}

/// Chooses the servers for the next volume.
fn next_placement(
    view: &View<'_>,
    census: &Census,
    size: SizeClass,
    tiers: &[Vec<NodeId>],
    new_volumes: &[NewVolume],
) -> Option<Vec<NodeId>> {
    let is_eligible = |node: &NodeId| {
        view.live.is_healthy(*node, view.now) && has_space_for_another(view, new_volumes, *node)
    };
    let mut primaries = Vec::new();
    for servers in tiers {
        let healthy: Vec<NodeId> = servers.iter().copied().filter(is_eligible).collect();
        let allowed = healthy
            .iter()
            .filter(|node| census.count(**node, size).active < view.policy.active_per_class_max);
        primaries.extend(allowed.map(|node| (census.count(*node, size).ready, *node, servers)));
    }
    primaries.sort_unstable_by_key(|(ready, node, _)| (*ready, *node));
    primaries.into_iter().find_map(|(_, primary, servers)| {
        let healthy: Vec<NodeId> = servers.iter().copied().filter(is_eligible).collect();
        let is_good = |nodes: &Vec<NodeId>| {
            !view.live.has_failing_link(nodes, view.now)
                && !is_poorly_spread(view, nodes, domains(view, servers))
        };
        placement(view, census, primary, size, &healthy).filter(is_good)
    })
}

/// Whether a server has space for one volume more than those already planned for it.
fn has_space_for_another(view: &View<'_>, new_volumes: &[NewVolume], node: NodeId) -> bool {
    let planned = new_volumes.iter().filter(|volume| volume.nodes.contains(&node)).count() as u64;
    view.live
        .node(node)
        .is_some_and(|live| live.free_bytes >= view.headroom_bytes(live).saturating_mul(planned + 1))
}

/// Why a volume cannot be sealed now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Unsealable {
    /// There is no such volume.
    #[error("there is no such volume")]
    Unknown,
    /// Some members have not created it yet.
    #[error("the volume is still being created and holds no data")]
    NotOpened,
    /// No member is available to fence it.
    #[error("no server that holds the volume is available to seal it; restart one first")]
    NoServer,
}

/// The command that starts sealing a volume, or `None` if it is already sealed or being sealed.
///
/// # Errors
/// See [`Unsealable`].
pub fn seal_now(view: &View<'_>, id: VolumeId) -> Result<Option<Command>, Unsealable> {
    let volume = view.state.volumes.get(&id).ok_or(Unsealable::Unknown)?;
    match volume.state {
        VolumeState::Creating => Err(Unsealable::NotOpened),
        VolumeState::Sealed => Ok(None),
        VolumeState::Writable if view.state.sealing(id).is_some() => Ok(None),
        VolumeState::Writable => match reports(view, id, volume).next() {
            Some(_) => Ok(Some(seal(view, id, volume))),
            None => Err(Unsealable::NoServer),
        },
    }
}
