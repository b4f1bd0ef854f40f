//! Counts the open volumes by server and size class, for placement decisions.
//!
//! A volume is *ready* if it is writable or being created, has space, and is not being avoided after a failed
//! write. It is *active* as long as it is neither full nor being sealed and its servers are alive.
//!
//! An *open* volume is one that is writable or being created.

use std::collections::BTreeMap;

use hay_common::ids::NodeId;
use hay_common::model::{SizeClass, VolumeState};

use crate::plan::facts::eligibility::has_some_space;
use crate::plan::facts::replicas::must_close;
use crate::plan::view::{FillLevel, View};
use crate::state::Volume;

/// Numbers of ready volumes and of all active volumes, for one size class on one primary.
#[derive(Default, Clone, Copy)]
pub(crate) struct Count {
    pub ready: usize,
    pub active: usize,
}

/// Counts of the open volumes by server, including those still being created.
#[derive(Default)]
pub(crate) struct Census {
    counts: BTreeMap<(NodeId, SizeClass), Count>,
    /// The servers of each ready volume, primary first.
    pub ready: Vec<(SizeClass, Vec<NodeId>)>,
    /// For each server, the primaries of its ready volumes.
    primaries: BTreeMap<(NodeId, SizeClass), Vec<NodeId>>,
}

impl Census {
    /// Counts the open volumes. A volume is ready only if `is_available` accepts all of its servers. Volumes
    /// that must close are left out, so that they get successors.
    pub fn of(view: &View<'_>, is_available: impl Fn(NodeId) -> bool) -> Self {
        Self::of_selected(view, |volume| !must_close(view, volume), is_available)
    }

    /// Like [`Self::of`], but counts the open volumes that `is_selected` accepts.
    pub fn of_selected(
        view: &View<'_>,
        is_selected: impl Fn(&Volume) -> bool,
        is_available: impl Fn(NodeId) -> bool,
    ) -> Self {
        let mut census = Self::default();
        for (id, volume) in view.state.open_volumes().filter(|(_, volume)| is_selected(volume)) {
            let Some(primary) = volume.members.first() else { continue };
            let nodes: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
            let fullness = view.fill_level(id, volume);
            let all_alive = nodes.iter().all(|node| view.live.alive(*node, view.now));
            let all_available = nodes.iter().all(|node| is_available(*node));
            let is_usable = match volume.state {
                VolumeState::Creating => all_available,
                VolumeState::Writable | VolumeState::Sealed => view.writable(id, volume) && all_available,
            };
            // One full member makes appends fail, even if the others have space.
            let has_space = fullness == FillLevel::Normal && nodes.iter().all(|node| view.has_space(*node));
            let is_ready = is_usable && has_space && !view.live.is_avoided(id, view.now);
            let count = census.counts.entry((primary.node, volume.class.size)).or_default();
            count.ready += usize::from(is_ready);
            // A volume with a dead member may become writable again, but must not block the creation of
            // others meanwhile.
            count.active +=
                usize::from(fullness != FillLevel::Full && view.state.sealing(id).is_none() && all_alive);
            if is_ready {
                census.add_ready(volume.class.size, nodes);
            }
        }
        census
    }

    pub fn add(&mut self, size: SizeClass, nodes: &[NodeId]) {
        if let Some(primary) = nodes.first() {
            let count = self.counts.entry((*primary, size)).or_default();
            count.ready += 1;
            count.active += 1;
        }
        self.add_ready(size, nodes.to_vec());
    }

    fn add_ready(&mut self, size: SizeClass, nodes: Vec<NodeId>) {
        for node in &nodes {
            self.primaries.entry((*node, size)).or_default().extend(nodes.first());
        }
        self.ready.push((size, nodes));
    }

    pub fn count(&self, node: NodeId, size: SizeClass) -> Count {
        self.counts.get(&(node, size)).copied().unwrap_or_default()
    }

    /// Number of ready volumes of a class that have `primary` as their primary and `other` as a member.
    pub fn shared_volume_count(&self, primary: NodeId, other: NodeId, size: SizeClass) -> usize {
        self.primaries.get(&(other, size)).into_iter().flatten().filter(|node| **node == primary).count()
    }

    /// Number of ready volumes of a class on a server.
    pub fn load(&self, node: NodeId, size: SizeClass) -> usize {
        self.primaries.get(&(node, size)).map_or(0, Vec::len)
    }

    /// Whether some ready volume of the class does not involve `node`.
    pub fn has_volume_avoiding(&self, node: NodeId, size: SizeClass) -> bool {
        self.ready.iter().any(|(class, nodes)| *class == size && !nodes.contains(&node))
    }

    /// Whether some ready volume of the class has its primary among `servers`.
    pub fn has_ready_volume(&self, size: SizeClass, servers: &[NodeId]) -> bool {
        let is_usable = |nodes: &[NodeId]| nodes.first().is_some_and(|primary| servers.contains(primary));
        self.ready.iter().any(|(class, nodes)| *class == size && is_usable(nodes))
    }
}

/// Whether writers have a healthy volume of this size class that can stay open.
pub(crate) fn has_successor(view: &View<'_>, size: SizeClass) -> bool {
    view.state.open_volumes().any(|(id, volume)| {
        volume.class.size == size
            && !must_close(view, volume)
            && view.writable(id, volume)
            && view.fill_level(id, volume) != FillLevel::Full
            && volume
                .replicas()
                .all(|node| view.live.is_healthy(node, view.now) && has_some_space(view, node))
    })
}
