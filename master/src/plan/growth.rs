//! Creates volumes ahead of demand and chooses their servers.

use std::collections::BTreeMap;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use crate::limits::NODE_FAILED_VOLUMES_MAX;

pub(super) use super::placement::shares;
use super::placement::{are_crowded, placement, places};
use super::{Fill, SIZES, View};
use crate::state::{Class, NewVolume, Volume};

/// Numbers of ready volumes and of all active volumes, for one size class on one primary.
#[derive(Default, Clone, Copy)]
pub(super) struct Count {
    pub ready: usize,
    pub all: usize,
}

/// Counts of the open volumes by server, including those still being created.
#[derive(Default)]
pub(super) struct Census {
    counts: BTreeMap<(NodeId, SizeClass), Count>,
    /// The servers of each ready volume, primary first.
    ready: Vec<(SizeClass, Vec<NodeId>)>,
}

impl Census {
    /// Counts the open volumes. A volume is ready only if `stands` accepts all of its servers.
    pub fn of(view: &View<'_>, stands: impl Fn(NodeId) -> bool) -> Self {
        let mut census = Self::default();
        for (id, volume) in view.state.open_volumes() {
            let Some(primary) = volume.members.first() else { continue };
            let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
            let fill = view.fill(id, volume);
            let are_alive = nodes.iter().all(|node| view.live.alive(*node, view.now));
            let are_there = nodes.iter().all(|node| stands(*node));
            let is_there = match volume.state {
                VolumeState::Creating => are_there,
                VolumeState::Writable | VolumeState::Sealed => view.writable(id, volume) && are_there,
            };
            // One full member makes appends fail, even if the others have space.
            let has_room = fill == Fill::Roomy && nodes.iter().all(|node| view.has_room(*node));
            let is_ready = is_there && has_room && !view.live.suspected(id, view.now);
            let count = census.counts.entry((primary.node, volume.class.size)).or_default();
            count.ready += usize::from(is_ready);
            // A volume with a dead member may become writable again, but must not block the creation of
            // others meanwhile.
            count.all += usize::from(fill != Fill::Full && view.state.sealing(id).is_none() && are_alive);
            if is_ready {
                census.ready.push((volume.class.size, nodes));
            }
        }
        census
    }

    pub fn add(&mut self, size: SizeClass, nodes: &[NodeId]) {
        if let Some(primary) = nodes.first() {
            let count = self.counts.entry((*primary, size)).or_default();
            count.ready += 1;
            count.all += 1;
        }
        self.ready.push((size, nodes.to_vec()));
    }

    pub fn count(&self, node: NodeId, size: SizeClass) -> Count {
        self.counts.get(&(node, size)).copied().unwrap_or_default()
    }

    /// Number of ready volumes of a class that have `primary` as their primary and `other` as a member.
    pub fn pairs(&self, primary: NodeId, other: NodeId, size: SizeClass) -> usize {
        let shared = |(_, nodes): &&(SizeClass, Vec<NodeId>)| {
            nodes.first() == Some(&primary) && nodes.contains(&other)
        };
        self.ready.iter().filter(|(class, _)| *class == size).filter(shared).count()
    }

    /// Number of ready volumes of a class on a server.
    pub fn load(&self, node: NodeId, size: SizeClass) -> usize {
        self.ready.iter().filter(|(class, nodes)| *class == size && nodes.contains(&node)).count()
    }

    /// Whether some ready volume of the class does not involve `node`.
    fn can_do_without(&self, node: NodeId, size: SizeClass) -> bool {
        self.ready.iter().any(|(class, nodes)| *class == size && !nodes.contains(&node))
    }

    /// Whether some ready volume of the class has its primary among `servers`.
    fn has_any(&self, size: SizeClass, servers: &[NodeId]) -> bool {
        let is_there = |nodes: &[NodeId]| nodes.first().is_some_and(|primary| servers.contains(primary));
        self.ready.iter().any(|(class, nodes)| *class == size && is_there(nodes))
    }
}

/// Plans new volumes ahead of demand, in each tier. Every server with free space gets ready volumes of each
/// class, including successors for those that are nearly full or unusable. Given enough servers, each class
/// has a volume that avoids any given server. Servers that blamed each other are not paired.
///
/// If too few servers are unsuspected, suspected ones are used, because a suspicion may be wrong and without
/// volumes all writes fail. Only the volumes that writers need are created then, with a growing backoff after
/// failures: if the servers really cannot work together, every new volume fails its first append.
pub(super) fn growth(view: &View<'_>) -> Vec<NewVolume> {
    tiers(view).iter().flat_map(|(tier, there)| in_tier(view, tier, there)).collect()
}

/// The servers that may get new volumes, by tier.
pub(super) fn tiers<'a>(view: &View<'a>) -> BTreeMap<&'a str, Vec<NodeId>> {
    let mut tiers: BTreeMap<&str, Vec<NodeId>> = BTreeMap::new();
    for node in candidates(view) {
        // Only moves put volumes into the bucket.
        if let Some(info) = view.state.nodes.get(&node).filter(|_| !view.state.is_bucket_server(node)) {
            tiers.entry(&info.tier).or_default().push(node);
        }
    }
    tiers
}

/// Empty volumes whose replicas share a zone or rack unnecessarily, now that better-placed volumes are ready.
/// `growth` would no longer create them.
pub(super) fn superseded<'a>(view: &View<'a>) -> Vec<(VolumeId, &'a Volume)> {
    let mut found = Vec::new();
    for (tier, there) in tiers(view) {
        let places = places(view, &there);
        if places.are_one() {
            continue;
        }
        let census = Census::of(view, |node| view.live.is_well(node, view.now));
        let has_better = |size: SizeClass| {
            let is_good = |nodes: &[NodeId]| {
                nodes.first().is_some_and(|primary| there.contains(primary))
                    && !are_crowded(view, nodes, places)
            };
            census.ready.iter().any(|(class, nodes)| *class == size && is_good(nodes))
        };
        found.extend(view.state.open_volumes().filter(|(id, volume)| {
            let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
            volume.class.tier == tier
                && view.writable(*id, volume)
                && view.is_blank(*id, volume)
                && are_crowded(view, &nodes, places)
                && has_better(volume.class.size)
        }));
    }
    found
}

fn in_tier(view: &View<'_>, tier: &str, there: &[NodeId]) -> Vec<NewVolume> {
    let well: Vec<NodeId> = there.iter().copied().filter(|node| view.live.is_well(*node, view.now)).collect();
    let is_enough = well.len() >= usize::from(view.state.configuration.replicas);
    let mut census = Census::of(view, |node| match is_enough {
        true => view.live.is_well(node, view.now),
        false => view.live.stands(node, view.now),
    });
    let mut new = Vec::new();
    for size in SIZES {
        if is_enough {
            grow(view, &mut census, size, (&well, there), &mut new);
        }
        tide_over(view, &mut census, (tier, size), there, &mut new);
    }
    in_turn(new)
}

/// Interleaves the size classes. Servers create volumes one at a time in this order, and a writer without a
/// lease waits for both classes.
fn in_turn(new: Vec<NewVolume>) -> Vec<NewVolume> {
    let mut counts: BTreeMap<SizeClass, usize> = BTreeMap::new();
    let numbered = new.into_iter().map(|volume| {
        let count = counts.entry(volume.class.size).or_default();
        *count += 1;
        (*count, volume)
    });
    let mut numbered: Vec<(usize, NewVolume)> = numbered.collect();
    numbered.sort_by_key(|(number, _)| *number);
    numbered.into_iter().map(|(_, volume)| volume).collect()
}

/// Plans volumes on the healthy servers, `well`, which are a subset of the candidates, `there`. A placement
/// that shares a zone or rack only because a server is suspected is used only if writers have no other
/// volume, since placement is permanent.
fn grow(
    view: &View<'_>,
    census: &mut Census,
    size: SizeClass,
    (well, there): (&[NodeId], &[NodeId]),
    new: &mut Vec<NewVolume>,
) {
    let places = places(view, there);
    let is_good = |nodes: &Vec<NodeId>| !view.live.any_apart(nodes, view.now);
    for node in well {
        let count = census.count(*node, size);
        let wanted = view.policy.active_per_class.saturating_sub(count.ready);
        let allowed = view.policy.active_per_class_max.saturating_sub(count.all);
        for _ in 0..wanted.min(allowed) {
            let Some(nodes) = placement(view, census, *node, size, well).filter(is_good) else { break };
            if are_crowded(view, &nodes, places) && census.has_any(size, there) {
                break;
            }
            census.add(size, &nodes);
            new.push(new_volume(view, size, nodes));
        }
    }
    for node in well {
        if census.can_do_without(*node, size) {
            continue;
        }
        let nodes = without(view, census, *node, size, well).filter(is_good);
        if let Some(nodes) = nodes.filter(|nodes| !are_crowded(view, nodes, places)) {
            census.add(size, &nodes);
            new.push(new_volume(view, size, nodes));
        }
    }
}

/// Chooses servers for a volume that avoids `node`.
fn without(
    view: &View<'_>,
    census: &Census,
    node: NodeId,
    size: SizeClass,
    usable: &[NodeId],
) -> Option<Vec<NodeId>> {
    let others: Vec<NodeId> = usable.iter().copied().filter(|other| *other != node).collect();
    let allowed = |primary: &&NodeId| census.count(**primary, size).all < view.policy.active_per_class_max;
    let primary = *others.iter().filter(allowed).min_by_key(|other| census.count(**other, size).ready)?;
    placement(view, census, primary, size, &others)
}

/// Fallback if writers have no volume of this class: plans one volume per candidate server, including
/// suspected ones, since some of them may work.
fn tide_over(
    view: &View<'_>,
    census: &mut Census,
    (tier, size): (&str, SizeClass),
    there: &[NodeId],
    new: &mut Vec<NewVolume>,
) {
    if census.has_any(size, there) {
        return;
    }
    let is_paused = view.live.growth_pause(tier, size, view.now).is_some();
    let may_be = |nodes: &Vec<NodeId>| !is_paused || !view.live.is_doubtful(nodes, view.now);
    for node in there {
        if census.count(*node, size).all < view.policy.active_per_class_max
            && let Some(nodes) = placement(view, census, *node, size, there).filter(may_be)
        {
            census.add(size, &nodes);
            new.push(new_volume(view, size, nodes));
        }
    }
}

pub(super) fn new_volume(view: &View<'_>, size: SizeClass, nodes: Vec<NodeId>) -> NewVolume {
    let tier = nodes.first().and_then(|primary| view.state.nodes.get(primary)).map(|info| info.tier.clone());
    let replicas = view.state.configuration.replicas;
    NewVolume {
        class: Class { size, replicas, tier: tier.unwrap_or_default(), collection: String::new() },
        nodes,
    }
}

/// Why a server gets no new volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Excluded {
    /// It is unresponsive or has not finished its full report.
    Silent,
    /// It is a retired directory that is being emptied.
    Draining,
    /// Its free space is at or near the reserve.
    NoRoom,
    /// This many of its volumes have failed because of local faults.
    Broken(usize),
    /// Other servers recently reported it as failing.
    Suspected,
}

/// Why a server gets no new volumes, or `None` if it is eligible.
pub fn excluded(view: &View<'_>, node: NodeId) -> Option<Excluded> {
    if !view.live.stands(node, view.now) {
        return Some(Excluded::Silent);
    }
    if view.live.is_draining(node) {
        return Some(Excluded::Draining);
    }
    // Do not count volumes that a repair has moved to another server.
    let is_member = |id: &VolumeId| {
        let volume = view.state.volumes.get(id);
        volume.is_some_and(|volume| volume.members.iter().any(|member| member.node == node))
    };
    let failed = view.live.failed_volumes(node).filter(is_member).count();
    if failed >= NODE_FAILED_VOLUMES_MAX {
        Some(Excluded::Broken(failed))
    } else if !view.has_room(node) {
        Some(Excluded::NoRoom)
    } else {
        view.live.failed(node, view.now).then_some(Excluded::Suspected)
    }
}

/// Whether a server may get new volumes: it is registered, responsive, fully reported, has free space and has
/// not failed recently.
pub(super) fn usable(view: &View<'_>, node: NodeId) -> bool {
    view.state.nodes.contains_key(&node) && excluded(view, node).is_none()
}

/// The servers that are usable, or that would be if they were not suspected.
pub(super) fn candidates(view: &View<'_>) -> impl Iterator<Item = NodeId> {
    let does = |node: &NodeId| matches!(excluded(view, *node), None | Some(Excluded::Suspected));
    view.state.nodes.keys().copied().filter(does)
}
