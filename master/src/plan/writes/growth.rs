//! Creates volumes ahead of demand and chooses their servers.
//!
//! A server on which an append failed is suspected, and the masters avoid it for new volumes. That lasts 30 s, doubling
//! with each recurrence up to 30 minutes. After 16 failed volumes, it gets no more until it restarts or they are
//! repaired. The reports of failures come from other servers, and can be wrong. The following rules allow for that, and
//! affect only availability:
//!
//! - A partitioned server blames all its peers, so reports from the time of a disconnection are discarded. Of two
//!   servers that blame each other, the one with more accusers is suspected.
//! - Two servers whose common volume never accepted an append share no new one while either is suspected. Each side
//!   of a partition thus gets its own volumes.
//! - If too few other servers remain, suspected ones get the volumes that writers are waiting for. If those fail
//!   too, creation backs off from 1 s to 5 minutes, so a firewall cannot cause endless volumes.
//! - If avoidance would put replicas in one zone or rack, only one such volume is created for small contents and
//!   one for large ones, because the placement outlasts the failure.
//!
//! Volumes are created ahead of demand, so some stay empty. The masters drop a volume from the map only if it did
//! not become writable within ten minutes, or if it is sealed and all members are healthy and empty, since one disk
//! can lose writes. Each server checks again before deleting. Ids are not reused, and masters report only ids that
//! they assigned as dropped.

use std::collections::BTreeMap;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::Erasure;

use crate::limits::GROWTH_STEP_WORK;
use crate::plan::facts::eligibility::{Excluded, excluded};
use crate::plan::placement::census::Census;
use crate::plan::placement::new_volumes::{domains, is_poorly_spread, placement};
use crate::plan::view::{SIZE_CLASSES, View};
use crate::state::{Class, NewVolume, TierLabel, Volume};

/// Plans new volumes ahead of demand, in each tier. Every server with free space gets ready volumes of each
/// class, including successors for those that are nearly full or unusable. Given enough servers, each class
/// has a volume that avoids any given server. Servers that blamed each other are not paired.
///
/// If too few servers are unsuspected, suspected ones are used, because a suspicion may be wrong and without
/// volumes all writes fail. Only the volumes that writers need are created then, with a growing backoff after
/// failures: if the servers really cannot work together, every new volume fails its first append.
pub(crate) fn growth(view: &View<'_>) -> Vec<NewVolume> {
    let mut tiers = candidates_by_tier(view);
    // An idle writable volume on a disk of shards would tolerate fewer failures than they do.
    let is_enough = |hot: &Vec<NodeId>| {
        let is_usable =
            |node: &NodeId| !view.live.moves.pressured.contains(node) && !view.live.is_disk_hung(*node);
        view.live.count_independent(hot.iter().copied().filter(is_usable))
            >= usize::from(view.state.configuration.replicas)
    };
    if has_erasure_coding(view) && tiers.get(&TierLabel::Hot).is_some_and(is_enough) {
        tiers.remove(&TierLabel::Warm);
    }
    tiers.iter().flat_map(|(tier, servers)| grow_tier(view, tier, servers)).collect()
}

/// Whether the warm tier has space for volumes that `growth` creates only once the hot tier is under pressure.
pub(crate) fn has_deferred_space(view: &View<'_>) -> bool {
    let is_enough = |warm: &Vec<NodeId>| {
        let healthy = warm.iter().copied().filter(|node| excluded(view, *node).is_none());
        view.live.count_independent(healthy) >= usize::from(view.state.configuration.replicas)
    };
    has_erasure_coding(view) && candidates_by_tier(view).get(&TierLabel::Warm).is_some_and(is_enough)
}

fn has_erasure_coding(view: &View<'_>) -> bool {
    view.policy.tiering.is_some_and(|policy| policy.erasure != Erasure::Off)
}

/// The servers that may get new volumes, by tier.
pub(crate) fn candidates_by_tier<'a>(view: &View<'a>) -> BTreeMap<&'a TierLabel, Vec<NodeId>> {
    let mut tiers: BTreeMap<&TierLabel, Vec<NodeId>> = BTreeMap::new();
    for node in candidates(view) {
        // Only moves create cold and coded volumes.
        if let Some(info) = view.state.nodes.get(&node).filter(|_| !view.state.holds_stubs(node)) {
            tiers.entry(&info.tier).or_default().push(node);
        }
    }
    tiers
}

/// Empty volumes whose replicas share a zone or rack unnecessarily, now that better-placed volumes are ready.
/// `growth` would no longer create them.
pub(crate) fn superseded<'a>(view: &View<'a>) -> Vec<(VolumeId, &'a Volume)> {
    let mut found = Vec::new();
    for (tier, servers) in candidates_by_tier(view) {
        let domains = domains(view, &servers);
        if domains.is_single() {
            continue;
        }
        let census = Census::of(view, |node| view.live.is_healthy(node, view.now));
        let has_better = |size: SizeClass| {
            let is_well_spread = |nodes: &[NodeId]| {
                nodes.first().is_some_and(|primary| servers.contains(primary))
                    && !is_poorly_spread(view, nodes, domains)
            };
            census.ready.iter().any(|(class, nodes)| *class == size && is_well_spread(nodes))
        };
        found.extend(view.state.open_volumes().filter(|(id, volume)| {
            let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
            volume.class.tier == *tier
                && view.writable(*id, volume)
                && view.is_empty(*id, volume)
                && is_poorly_spread(view, &nodes, domains)
                && has_better(volume.class.size)
        }));
    }
    found
}

fn grow_tier(view: &View<'_>, tier: &TierLabel, servers: &[NodeId]) -> Vec<NewVolume> {
    let healthy: Vec<NodeId> =
        servers.iter().copied().filter(|node| view.live.is_healthy(*node, view.now)).collect();
    let has_enough_healthy = healthy.len() >= usize::from(view.state.configuration.replicas);
    let mut census = Census::of(view, |node| match has_enough_healthy {
        true => view.live.is_healthy(node, view.now),
        false => view.live.is_responsive(node, view.now),
    });
    // A volume does not count as ready while a member's report is in the queue, but needs no successor.
    let has_queued_reports = view
        .live
        .nodes()
        .any(|(node, live)| !live.has_full_report && view.live.is_report_due(node, view.now));
    let mut new_volumes = Vec::new();
    for size in SIZE_CLASSES {
        if has_enough_healthy && !(has_queued_reports && census.has_ready_volume(size, servers)) {
            grow(view, &mut census, size, &healthy, servers, &mut new_volumes);
        }
        grow_fallback(view, &mut census, tier, size, servers, &mut new_volumes);
    }
    interleave_classes(new_volumes)
}

/// Interleaves the size classes. Servers create volumes one at a time in this order, and a writer without a
/// lease waits for both classes.
fn interleave_classes(new_volumes: Vec<NewVolume>) -> Vec<NewVolume> {
    let mut counts: BTreeMap<SizeClass, usize> = BTreeMap::new();
    let numbered = new_volumes.into_iter().map(|volume| {
        let count = counts.entry(volume.class.size).or_default();
        *count += 1;
        (*count, volume)
    });
    let mut numbered: Vec<(usize, NewVolume)> = numbered.collect();
    numbered.sort_by_key(|(number, _)| *number);
    numbered.into_iter().map(|(_, volume)| volume).collect()
}

/// Plans volumes on the healthy servers, `healthy`, which are a subset of the candidates, `servers`. A
/// placement that shares a zone or rack only because a server is suspected is used only if writers have no
/// other volume, since placement is permanent.
fn grow(
    view: &View<'_>,
    census: &mut Census,
    size: SizeClass,
    healthy: &[NodeId],
    servers: &[NodeId],
    new_volumes: &mut Vec<NewVolume>,
) {
    let domains = domains(view, servers);
    let can_replicate_to_each_other = |nodes: &Vec<NodeId>| !view.live.has_failing_link(nodes, view.now);
    let count_max = new_volumes.len() + GROWTH_STEP_WORK / healthy.len().max(1);
    for node in healthy {
        if new_volumes.len() >= count_max {
            break;
        }
        let count = census.count(*node, size);
        let missing = view.policy.active_per_class.saturating_sub(count.ready);
        let allowed = view.policy.active_per_class_max.saturating_sub(count.active);
        for _ in 0..missing.min(allowed) {
            let Some(nodes) =
                placement(view, census, *node, size, healthy).filter(can_replicate_to_each_other)
            else {
                break;
            };
            if is_poorly_spread(view, &nodes, domains) && census.has_ready_volume(size, servers) {
                break;
            }
            census.add(size, &nodes);
            new_volumes.push(new_volume(view, size, nodes));
        }
    }
    for node in healthy {
        if census.has_volume_avoiding(*node, size) {
            continue;
        }
        let nodes =
            placement_avoiding(view, census, *node, size, healthy).filter(can_replicate_to_each_other);
        if let Some(nodes) = nodes.filter(|nodes| !is_poorly_spread(view, nodes, domains)) {
            census.add(size, &nodes);
            new_volumes.push(new_volume(view, size, nodes));
        }
    }
}

/// Chooses servers for a volume that avoids `node`.
fn placement_avoiding(
    view: &View<'_>,
    census: &Census,
    node: NodeId,
    size: SizeClass,
    usable: &[NodeId],
) -> Option<Vec<NodeId>> {
    let others: Vec<NodeId> = usable.iter().copied().filter(|other| *other != node).collect();
    let allowed = |primary: &&NodeId| census.count(**primary, size).active < view.policy.active_per_class_max;
    let primary = *others.iter().filter(allowed).min_by_key(|other| census.count(**other, size).ready)?;
    placement(view, census, primary, size, &others)
}

/// Fallback if writers have no volume of this class: plans one volume per candidate server, including
/// suspected ones, since some of them may work.
fn grow_fallback(
    view: &View<'_>,
    census: &mut Census,
    tier: &TierLabel,
    size: SizeClass,
    servers: &[NodeId],
    new_volumes: &mut Vec<NewVolume>,
) {
    if census.has_ready_volume(size, servers) {
        return;
    }
    let is_paused = view.live.growth_backoff(tier, size, view.now).is_some();
    let is_allowed = |nodes: &Vec<NodeId>| !is_paused || !view.live.is_at_risk(nodes, view.now);
    for node in servers {
        if census.count(*node, size).active < view.policy.active_per_class_max
            && let Some(nodes) = placement(view, census, *node, size, servers).filter(is_allowed)
        {
            census.add(size, &nodes);
            new_volumes.push(new_volume(view, size, nodes));
        }
    }
}

pub(crate) fn new_volume(view: &View<'_>, size: SizeClass, nodes: Vec<NodeId>) -> NewVolume {
    let tier = nodes.first().and_then(|primary| view.state.nodes.get(primary)).map(|info| info.tier.clone());
    let replicas = view.state.configuration.replicas;
    NewVolume {
        class: Class { size, replicas, tier: tier.unwrap_or_default(), collection: String::new() },
        nodes,
    }
}

/// The servers that are usable, or that would be if they were not suspected.
pub(crate) fn candidates(view: &View<'_>) -> impl Iterator<Item = NodeId> {
    let is_candidate = |node: &NodeId| matches!(excluded(view, *node), None | Some(Excluded::Suspected));
    view.state.nodes.keys().copied().filter(is_candidate)
}
