//! Tracks the volumes that need an operator's attention. There may be a million volumes, so the
//! under-replicated set is maintained incrementally, and only volumes with changes are rechecked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::View;
use super::compare::{differ_now, differing, uneven};
use super::placement::places_by_tier;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::live::VolumeReport;
use crate::state::{Part, Spread, Volume};

/// Summary of the volumes that need attention.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// Number of volumes, sealed or not, that have no intact replica on a live server.
    pub unreadable: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub unreadable_first: Vec<VolumeId>,
    /// Number of under-replicated sealed volumes, and of unreadable ones.
    pub lacking: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub lacking_first: Vec<VolumeId>,
    /// Number of volumes whose replicas share zones or racks unnecessarily, given the available servers.
    pub crowded: usize,
    /// Number of sealed volumes whose replicas still differ after catch-up repairs should have run.
    pub differing: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub differing_first: Vec<VolumeId>,
}

/// Summarizes the health of all volumes.
pub fn survey(view: &View<'_>, lacking: &Lacking) -> Survey {
    let places = places_by_tier(view);
    let crowd = |spread: &Spread| {
        let there = places.get(spread.tier.as_str());
        there.is_some_and(|there| there.crowd(spread.places, spread.servers))
    };
    Survey {
        unreadable: lacking.unreadable.len(),
        unreadable_first: lacking.unreadable.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        lacking: lacking.volumes.len(),
        lacking_first: lacking.volumes.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        crowded: view.state.spreads().filter(|(spread, _)| crowd(spread)).map(|(_, count)| count).sum(),
        differing: lacking.differing(view).count(),
        differing_first: lacking.differing(view).take(STATUS_VOLUMES_MAX).collect(),
    }
}

/// Incrementally maintained sets of the under-replicated, unreadable and divergent volumes.
#[derive(Debug, Default)]
pub struct Lacking {
    volumes: BTreeSet<VolumeId>,
    /// The subset of `volumes` that has no intact replica on a live server.
    unreadable: BTreeSet<VolumeId>,
    /// The number of unreadable volumes that the log last reported.
    pub(crate) unreadable_logged: usize,
    /// Volumes whose replicas currently differ, however briefly.
    uneven: BTreeSet<VolumeId>,
    /// The map version of the last change examined.
    version: u64,
    /// The map's count of removed volumes at the last scan.
    removed: usize,
    /// Each server's status at the last scan.
    standings: BTreeMap<NodeId, Standing>,
    /// Servers that connected, died or reconnected, each with a cursor to the last of its volumes rechecked
    /// since.
    turned: BTreeMap<NodeId, VolumeId>,
}

/// A server's reporting status, which determines what a missing volume report means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It has sent a full report in this session.
    Speaks(u64),
    /// It is alive but has not finished its full report. Its replicas are assumed healthy.
    Quiet,
    Dead,
}

impl Standing {
    fn of(view: &View<'_>, node: NodeId) -> Self {
        match view.live.node(node) {
            Some(known) if view.live.speaks(node, view.now) => Self::Speaks(known.session),
            _ if view.live.alive(node, view.now) => Self::Quiet,
            _ => Self::Dead,
        }
    }
}

impl Lacking {
    /// Rechecks the volumes in `news`, those changed in the map since the last call, and those on servers
    /// whose status changed. Apart from `news`, it checks at most `at_once` and leaves the rest for later
    /// calls, so that a large map does not block other work. Returns the number checked.
    pub fn look(&mut self, view: &View<'_>, news: BTreeSet<VolumeId>, at_once: usize) -> usize {
        let (mut due, before) = (news, self.version);
        for node in view.state.nodes.keys() {
            let now = Standing::of(view, *node);
            // On the first call, all volumes count as changed anyway.
            if self.standings.insert(*node, now) != Some(now) && before > 0 {
                self.turned.insert(*node, VolumeId(0));
            }
        }
        let changed = view.state.changed_after(before).take(at_once);
        let changed: Vec<_> = changed.map(|(id, volume)| (id, volume.changed)).collect();
        self.version = match changed.last() {
            Some((_, last)) if changed.len() == at_once => *last,
            _ => view.state.version,
        };
        let mut room = at_once - changed.len();
        due.extend(changed.into_iter().map(|(id, _)| id));
        self.turned.retain(|node, upto| {
            let mut held = view.state.held_after(*node, *upto);
            for id in held.by_ref().take(room) {
                *upto = id;
                room -= 1;
                due.insert(id);
            }
            held.next().is_some()
        });
        let has_changed = self.version != before;
        let removed = view.state.removed();
        // An adoption can cancel out a removal in the count, so also check after any change.
        if removed != self.removed || has_changed {
            // Removed volumes do not appear among the changes, so drop them here.
            self.removed = removed;
            self.volumes.retain(|id| view.state.volumes.contains_key(id));
            self.unreadable.retain(|id| view.state.volumes.contains_key(id));
            self.uneven.retain(|id| view.state.volumes.contains_key(id));
        }
        for id in &due {
            match view.state.volumes.get(id) {
                Some(volume) if is_unreadable(view, *id, volume) => drop(self.unreadable.insert(*id)),
                _ => drop(self.unreadable.remove(id)),
            }
            match view.state.volumes.get(id) {
                Some(volume) if self.unreadable.contains(id) || lacks_copies(view, *id, volume) => {
                    self.volumes.insert(*id);
                }
                _ => drop(self.volumes.remove(id)),
            }
            match view.state.volumes.get(id) {
                Some(volume) if differ_now(view, *id, volume) => drop(self.uneven.insert(*id)),
                _ => drop(self.uneven.remove(id)),
            }
        }
        due.len()
    }

    /// Whether no volumes remain to be rechecked.
    pub fn is_through(&self, view: &View<'_>) -> bool {
        self.turned.is_empty() && self.version == view.state.version
    }

    /// The volumes that are due for a catch-up repair.
    pub fn uneven(&self, view: &View<'_>) -> Vec<VolumeId> {
        let is_due =
            |id: &VolumeId| view.state.volumes.get(id).is_some_and(|v| !uneven(view, *id, v).is_empty());
        self.uneven.iter().copied().filter(is_due).collect()
    }

    /// The volumes whose replicas have differed for long enough to warn operators.
    fn differing(&self, view: &View<'_>) -> impl Iterator<Item = VolumeId> {
        self.uneven.iter().copied().filter(|id| differs(view, *id))
    }

    /// Up to `count_max` volumes with ids above `after` that a repair would change: under-replicated,
    /// divergent or mixed ones.
    pub fn repairable(&self, view: &View<'_>, after: VolumeId, count_max: usize) -> Vec<VolumeId> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let differing = self.uneven.range(later).copied().filter(|id| differs(view, *id));
        let mut found: Vec<_> = self.volumes.range(later).copied().take(count_max).collect();
        found.extend(differing.take(count_max));
        found.extend(view.state.mixed.range(later).copied().take(count_max));
        found.sort_unstable();
        found.dedup();
        found.truncate(count_max);
        found
    }
}

fn differs(view: &View<'_>, id: VolumeId) -> bool {
    view.state.volumes.get(&id).is_some_and(|volume| !differing(view, id, volume).is_empty())
}

/// Whether every replica is on a dead server, is missing, was rolled back or has corrupt needles. This includes
/// writable volumes, because a volume without a surviving replica is never sealed.
fn is_unreadable(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_intact = |node: NodeId| match Standing::of(view, node) {
        Standing::Speaks(_) => {
            let report = view.live.report(node, id, view.now);
            report.is_some_and(|report| !report.has_corrupt_needles()) && !view.is_set_back(node, id)
        }
        Standing::Quiet => true,
        Standing::Dead => false,
    };
    volume.state != VolumeState::Creating
        && !volume.members.iter().any(|member| member.part.is_copy() && is_intact(member.node))
}

fn lacks_copies(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_good = |node: NodeId| match Standing::of(view, node) {
        Standing::Speaks(_) => {
            let is_well = view.live.report(node, id, view.now).is_some_and(VolumeReport::is_well);
            is_well && !view.is_set_back(node, id)
        }
        Standing::Quiet => true,
        Standing::Dead => false,
    };
    let good = volume.members.iter().filter(|member| member.part == Part::Replica && is_good(member.node));
    // Every member of a mixed volume is needed, because each may hold needles that no other has.
    let wanted = match view.state.mixed.contains(&id) {
        true => volume.members.len().max(volume.class.replicas.into()),
        false => volume.class.replicas.into(),
    };
    volume.state == VolumeState::Sealed && good.count() < wanted
}
