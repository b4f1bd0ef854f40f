//! Chooses the servers for a new volume.

use std::collections::BTreeMap;

use hay_common::ids::NodeId;
use hay_common::limits::GIB;
use hay_common::model::SizeClass;

use super::View;
use super::growth::Census;
use crate::state::{Node, Places};

/// Whether a server shares its zone, and whether it shares its rack, with any of `others`. Rack names are
/// scoped to a zone.
pub(super) fn shares<'a>(info: &Node, others: impl Iterator<Item = &'a Node> + Clone) -> (bool, bool) {
    let same_zone = |other: &&Node| other.zone == info.zone;
    (others.clone().any(|o| same_zone(&o)), others.clone().any(|o| same_zone(&o) && o.rack == info.rack))
}

/// The zones and racks that these servers occupy.
pub(super) fn places(view: &View<'_>, servers: &[NodeId]) -> Places {
    Places::of(servers.iter().filter_map(|node| view.state.nodes.get(node)))
}

/// The zones and racks that each tier's responsive servers occupy.
pub(super) fn places_by_tier<'a>(view: &View<'a>) -> BTreeMap<&'a str, Places> {
    let mut tiers: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    for (_, info) in view.state.nodes.iter().filter(|(node, _)| view.live.stands(**node, view.now)) {
        tiers.entry(&info.tier).or_default().push(info);
    }
    tiers.into_iter().map(|(tier, infos)| (tier, Places::of(infos.into_iter()))).collect()
}

/// Whether `nodes` share zones or racks more than necessary, given the available ones in `there`.
pub(super) fn are_crowded(view: &View<'_>, nodes: &[NodeId], there: Places) -> bool {
    !there.are_one() && there.crowd(places(view, nodes), nodes.len())
}

/// Chooses the servers for a volume, starting with `primary`. Returns `None` if there are too few. All are in
/// the same tier, and candidates are ranked by these criteria, in order:
///
/// - Fewest chosen servers that it must not be paired with.
/// - Least suspected.
/// - A separate zone, then a separate rack.
/// - Fewest volumes shared with this primary.
/// - Fewest ready volumes.
/// - Most free space.
pub(super) fn placement(
    view: &View<'_>,
    census: &Census,
    primary: NodeId,
    size: SizeClass,
    usable: &[NodeId],
) -> Option<Vec<NodeId>> {
    let nodes = &view.state.nodes;
    let tier = &nodes.get(&primary)?.tier;
    let mut placed = vec![primary];
    for _ in 1..view.state.configuration.replicas {
        let chosen = placed.iter().filter_map(|node| nodes.get(node));
        let candidates = usable.iter().filter(|node| !placed.contains(*node)).filter_map(|node| {
            let info = nodes.get(node).filter(|info| info.tier == *tier)?;
            let room = view.live.node(*node).map_or(0, |live| live.free_bytes / GIB);
            let shared = shares(info, chosen.clone());
            let (pairs, load) = (census.pairs(primary, *node, size), census.load(*node, size));
            let apart = placed.iter().filter(|chosen| view.live.are_apart(**chosen, *node, view.now)).count();
            let doubts = (apart, doubt(view, *node));
            Some((doubts, shared, pairs, load, std::cmp::Reverse(room), *node))
        });
        let (_, _, _, _, _, next) = candidates.min()?;
        placed.push(next);
    }
    Some(placed)
}

/// A server's suspicion score; lower is better. Reports against a server that still counts as healthy are
/// ignored.
fn doubt(view: &View<'_>, node: NodeId) -> usize {
    if view.live.is_well(node, view.now) { 0 } else { 1 + view.live.suspicion(node, view.now) }
}
