//! What an operator should look at, of all volumes. There may be a million of them, so those that lack copies are kept by
//! name, and only those are looked at again that something was heard of.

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

/// Volumes that are not as they should be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// Sealed ones with fewer good copies than they should have.
    pub lacking: usize,
    /// The first of them.
    pub lacking_first: Vec<VolumeId>,
    /// Those whose copies stand closer together than they need to, as far as the servers go that are there.
    pub crowded: usize,
    /// Sealed ones whose copies hold different needles though they should have completed each other.
    pub differing: usize,
    /// The first of them.
    pub differing_first: Vec<VolumeId>,
}

/// How all volumes are.
pub fn survey(view: &View<'_>, lacking: &Lacking) -> Survey {
    let places = places_by_tier(view);
    let crowd = |spread: &Spread| {
        let there = places.get(spread.tier.as_str());
        there.is_some_and(|there| there.crowd(spread.places, spread.servers))
    };
    Survey {
        lacking: lacking.volumes.len(),
        lacking_first: lacking.volumes.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        crowded: view.state.spreads().filter(|(spread, _)| crowd(spread)).map(|(_, count)| count).sum(),
        differing: lacking.differing(view).count(),
        differing_first: lacking.differing(view).take(STATUS_VOLUMES_MAX).collect(),
    }
}

/// Sealed volumes with fewer good copies than they should have.
#[derive(Debug, Default)]
pub struct Lacking {
    volumes: BTreeSet<VolumeId>,
    /// Those whose copies hold different needles, be it for a moment.
    uneven: BTreeSet<VolumeId>,
    /// The map's version of the last change that was looked at, …
    version: u64,
    /// … how many volumes had gone from it, …
    removed: usize,
    /// … and how its servers stood.
    standings: BTreeMap<NodeId, Standing>,
    /// Servers that came, went or began anew, each with the last of its volumes that was looked at since.
    turned: BTreeMap<NodeId, VolumeId>,
}

/// What a server's silence about a volume means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Standing {
    /// It has said all that it has, in this session.
    Speaks(u64),
    /// It lives and has not said all yet: it is given the benefit of the doubt.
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
    /// Looks at volumes that changed in the map since the last time, at those of which servers have reported `news`, and at those of each
    /// server that came, went or began anew. Beside the news these are at most `at_once`: the others are looked at the next time, so that
    /// nobody has to wait for a million. Gives how many they were.
    pub fn look(&mut self, view: &View<'_>, news: BTreeSet<VolumeId>, at_once: usize) -> usize {
        let (mut due, before) = (news, self.version);
        for node in view.state.nodes.keys() {
            let now = Standing::of(view, *node);
            // At first all volumes are new in the map.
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
        // One that was adopted makes up for one that has gone.
        if removed != self.removed || has_changed {
            // What has gone changes no more.
            self.removed = removed;
            self.volumes.retain(|id| view.state.volumes.contains_key(id));
            self.uneven.retain(|id| view.state.volumes.contains_key(id));
        }
        for id in &due {
            match view.state.volumes.get(id) {
                Some(volume) if lacks_copies(view, *id, volume) => drop(self.volumes.insert(*id)),
                _ => drop(self.volumes.remove(id)),
            }
            match view.state.volumes.get(id) {
                Some(volume) if differ_now(view, *id, volume) => drop(self.uneven.insert(*id)),
                _ => drop(self.uneven.remove(id)),
            }
        }
        due.len()
    }

    /// Whether nothing is left to be looked at.
    pub fn is_through(&self, view: &View<'_>) -> bool {
        self.turned.is_empty() && self.version == view.state.version
    }

    /// Those whose copies are to complete each other.
    pub fn uneven(&self, view: &View<'_>) -> Vec<VolumeId> {
        let is_due =
            |id: &VolumeId| view.state.volumes.get(id).is_some_and(|v| !uneven(view, *id, v).is_empty());
        self.uneven.iter().copied().filter(is_due).collect()
    }

    /// Those whose copies have held different needles for so long that people should know.
    fn differing(&self, view: &View<'_>) -> impl Iterator<Item = VolumeId> {
        self.uneven.iter().copied().filter(|id| differs(view, *id))
    }

    /// The first of those with ids above this one for which a repair would do something: they lack copies, or their copies differ or are mixed.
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
    // What one member of a mixed volume holds no other need have.
    let wanted = match view.state.mixed.contains(&id) {
        true => volume.members.len().max(volume.class.replicas.into()),
        false => volume.class.replicas.into(),
    };
    volume.state == VolumeState::Sealed && good.count() < wanted
}
