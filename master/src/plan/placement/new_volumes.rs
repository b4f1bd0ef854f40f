//! Chooses the servers for a new volume.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::NodeId;
use hay_common::limits::GIB;
use hay_common::model::SizeClass;

use super::census::Census;
use crate::plan::view::View;
use crate::state::{Command, FailureDomains, Node, TierLabel};

/// The commands that record the hosts which servers have reported.
pub fn host_changes(view: &View<'_>) -> Vec<Command> {
    if view.state.hosts.is_empty() && !needs_hosts(view) {
        return Vec::new();
    }
    let changed = view.live.nodes().filter(|(node, live)| {
        !live.host.is_empty() && view.state.nodes.get(node).is_some_and(|info| info.host != live.host)
    });
    changed.map(|(node, live)| Command::SetHost { node, host: live.host.clone() }).collect()
}

/// Whether hosts would change any placement. Recording them prevents a downgrade of the masters.
fn needs_hosts(view: &View<'_>) -> bool {
    let (mut hosts, mut directories, mut is_shared) = (BTreeSet::new(), BTreeSet::new(), false);
    for (node, live) in
        view.live.nodes().filter(|(node, live)| !live.host.is_empty() && view.live.is_connected(*node))
    {
        if live.tiering.as_ref().is_some_and(|tiering| tiering.accepts_shards)
            || !live.shards.files.is_empty()
        {
            return true;
        }
        hosts.insert(&live.host);
        is_shared |= !directories.insert((&live.host, view.state.nodes.get(&node).map(|info| &info.tier)));
    }
    is_shared && hosts.len() > 1
}

/// Whether a server shares its zone, its rack and its host with any of `others`. Each name is scoped to the larger
/// domain.
pub(crate) fn shared_domains<'a>(
    info: &Node,
    others: impl Iterator<Item = &'a Node> + Clone,
) -> (bool, bool, bool) {
    let in_zone = || others.clone().filter(|other| other.zone == info.zone);
    let in_rack = || in_zone().filter(|other| other.rack == info.rack);
    let shares_host = !info.host.is_empty() && in_rack().any(|other| other.host == info.host);
    (in_zone().next().is_some(), in_rack().next().is_some(), shares_host)
}

/// Whether the servers have several hosts. Otherwise the cluster runs on one machine on purpose, or predates hosts.
pub(crate) fn has_several_hosts(view: &View<'_>) -> bool {
    let mut hosts = view.state.hosts.values();
    hosts.next().is_some_and(|first| hosts.any(|host| host != first))
}

/// The zones and racks that these servers occupy.
pub(crate) fn domains(view: &View<'_>, servers: &[NodeId]) -> FailureDomains {
    FailureDomains::of(servers.iter().filter_map(|node| view.state.nodes.get(node)))
}

/// The zones and racks that each tier's responsive servers occupy.
pub(crate) fn domains_by_tier<'a>(view: &View<'a>) -> BTreeMap<&'a TierLabel, FailureDomains> {
    let mut tiers: BTreeMap<&TierLabel, Vec<&Node>> = BTreeMap::new();
    for (_, info) in view.state.nodes.iter().filter(|(node, _)| view.live.is_responsive(**node, view.now)) {
        tiers.entry(&info.tier).or_default().push(info);
    }
    tiers.into_iter().map(|(tier, infos)| (tier, FailureDomains::of(infos.into_iter()))).collect()
}

/// Whether `nodes` share zones or racks more than necessary, given the available ones in `available`.
pub(crate) fn is_poorly_spread(view: &View<'_>, nodes: &[NodeId], available: FailureDomains) -> bool {
    !available.is_single() && available.allows_better_spread(domains(view, nodes), nodes.len())
}

/// Chooses the servers for a volume, starting with `primary`. Returns `None` if there are too few. All are in
/// the same tier, and candidates are ranked by these criteria, in order:
///
/// - Fewest chosen servers that it must not be paired with.
/// - Least suspected.
/// - A separate zone, then a separate rack, then a separate host.
/// - Fewest volumes shared with this primary.
/// - Fewest ready volumes.
/// - Most free space.
pub(crate) fn placement(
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
        let is_independent =
            |node: &&NodeId| !placed.iter().any(|other| view.live.fail_together(*other, **node));
        let candidates = usable.iter().filter(is_independent).filter_map(|node| {
            let info = nodes.get(node).filter(|info| info.tier == *tier)?;
            let free_gib = view.live.node(*node).map_or(0, |live| live.free_bytes / GIB);
            let shared = shared_domains(info, chosen.clone());
            let (shared_volumes, load) =
                (census.shared_volume_count(primary, *node, size), census.load(*node, size));
            let blocked_pairs =
                placed.iter().filter(|chosen| view.live.is_pair_blocked(**chosen, *node, view.now)).count();
            let risk = (blocked_pairs, suspicion_score(view, *node));
            Some((risk, shared, shared_volumes, load, std::cmp::Reverse(free_gib), *node))
        });
        let (_, _, _, _, _, next) = candidates.min()?;
        placed.push(next);
    }
    Some(placed)
}

/// A server's suspicion score; lower is better. Reports against a server that still counts as healthy are
/// ignored.
fn suspicion_score(view: &View<'_>, node: NodeId) -> usize {
    if view.live.is_healthy(node, view.now) { 0 } else { 1 + view.live.accuser_count(node, view.now) }
}
