//! The survey tracks the volumes that need an operator's attention. There may be a million volumes, so the
//! under-replicated set is maintained incrementally, and only volumes with changes are rechecked.
//!
//! A volume is *mixed* if each of its servers may hold needles that no other has. A *catch-up* is a repair in
//! which an existing replica copies the needles that it is missing. A replica is *rolled back* if it is
//! shorter than previously reported, as after a restore of an old disk image.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::compare::{divergent, due_for_catch_up, is_divergent_now};
use super::placement::domains_by_tier;
use super::view::View;
use crate::limits::STATUS_VOLUMES_MAX;
use crate::live::VolumeReport;
use crate::state::{MemberRole, Spread, Volume};

/// Summary of the volumes that need attention.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Survey {
    /// Number of volumes, sealed or not, that have no intact replica on a live server.
    pub unreadable: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub first_unreadable: Vec<VolumeId>,
    /// Number of under-replicated sealed volumes, and of unreadable ones.
    pub under_replicated: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub first_under_replicated: Vec<VolumeId>,
    /// Number of volumes whose replicas share zones or racks unnecessarily, given the available servers.
    pub poorly_spread: usize,
    /// Number of sealed volumes whose replicas still differ after catch-up repairs should have run.
    pub divergent: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub first_divergent: Vec<VolumeId>,
}

/// Summarizes the health of all volumes.
pub fn survey(view: &View<'_>, health: &HealthTracker) -> Survey {
    let domains = domains_by_tier(view);
    let is_poor = |spread: &Spread| {
        let available = domains.get(spread.tier.as_str());
        available.is_some_and(|available| available.allows_better_spread(spread.domains, spread.servers))
    };
    Survey {
        unreadable: health.unreadable.len(),
        first_unreadable: health.unreadable.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        under_replicated: health.under_replicated.len(),
        first_under_replicated: health.under_replicated.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        poorly_spread: view
            .state
            .spreads()
            .filter(|(spread, _)| is_poor(spread))
            .map(|(_, count)| count)
            .sum(),
        divergent: health.divergent(view).count(),
        first_divergent: health.divergent(view).take(STATUS_VOLUMES_MAX).collect(),
    }
}

/// Incrementally maintained sets of the under-replicated, unreadable and divergent volumes.
#[derive(Debug, Default)]
pub struct HealthTracker {
    under_replicated: BTreeSet<VolumeId>,
    /// The subset of `under_replicated` that has no intact replica on a live server.
    unreadable: BTreeSet<VolumeId>,
    /// The number of unreadable volumes that the log last reported.
    pub(crate) unreadable_logged: usize,
    /// Volumes whose replicas currently differ, however briefly.
    diverging: BTreeSet<VolumeId>,
    /// The map version of the last change examined.
    version: u64,
    /// The map's number of ids without a volume at the last scan. It changes when a volume is removed.
    ids_without_volume: usize,
    /// Each server's status at the last scan.
    statuses: BTreeMap<NodeId, ServerStatus>,
    /// Servers that connected, died or reconnected, each with a cursor to the last of its volumes rechecked
    /// since.
    recheck_cursors: BTreeMap<NodeId, VolumeId>,
}

/// A server's reporting status, which determines what a missing volume report means.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ServerStatus {
    /// It has sent a full report in this session.
    Reporting(u64),
    /// It is alive but has not finished its full report. Its replicas are assumed healthy.
    AwaitingReport,
    Dead,
}

impl ServerStatus {
    fn of(view: &View<'_>, node: NodeId) -> Self {
        match view.live.node(node) {
            Some(live_node) if view.live.is_reporting(node, view.now) => Self::Reporting(live_node.session),
            _ if view.live.alive(node, view.now) => Self::AwaitingReport,
            _ => Self::Dead,
        }
    }
}

impl HealthTracker {
    /// Rechecks the volumes in `changed_reports`, those changed in the map since the last call, and those on
    /// servers whose status changed. Apart from `changed_reports`, it checks at most `limit` and leaves the
    /// rest for later calls, so that a large map does not block other work. Returns the number checked.
    pub fn update(&mut self, view: &View<'_>, changed_reports: BTreeSet<VolumeId>, limit: usize) -> usize {
        let (mut due, previous_version) = (changed_reports, self.version);
        for node in view.state.nodes.keys() {
            let status = ServerStatus::of(view, *node);
            // On the first call, all volumes count as changed anyway.
            if self.statuses.insert(*node, status) != Some(status) && previous_version > 0 {
                self.recheck_cursors.insert(*node, VolumeId(0));
            }
        }
        let changed = view.state.changed_after(previous_version).take(limit);
        let changed: Vec<_> = changed.map(|(id, volume)| (id, volume.changed_version)).collect();
        self.version = match changed.last() {
            Some((_, last)) if changed.len() == limit => *last,
            _ => view.state.version,
        };
        let mut budget = limit - changed.len();
        due.extend(changed.into_iter().map(|(id, _)| id));
        self.recheck_cursors.retain(|node, cursor| {
            let mut volume_ids = view.state.volumes_on_after(*node, *cursor);
            for id in volume_ids.by_ref().take(budget) {
                *cursor = id;
                budget -= 1;
                due.insert(id);
            }
            volume_ids.next().is_some()
        });
        let has_changed = self.version != previous_version;
        let ids_without_volume = view.state.ids_without_volume();
        // An adoption can cancel out a removal in the count, so also check after any change.
        if ids_without_volume != self.ids_without_volume || has_changed {
            // Removed volumes do not appear among the changes, so drop them here.
            self.ids_without_volume = ids_without_volume;
            self.under_replicated.retain(|id| view.state.volumes.contains_key(id));
            self.unreadable.retain(|id| view.state.volumes.contains_key(id));
            self.diverging.retain(|id| view.state.volumes.contains_key(id));
        }
        for id in &due {
            match view.state.volumes.get(id) {
                Some(volume) if is_unreadable(view, *id, volume) => drop(self.unreadable.insert(*id)),
                _ => drop(self.unreadable.remove(id)),
            }
            match view.state.volumes.get(id) {
                Some(volume) if self.unreadable.contains(id) || is_under_replicated(view, *id, volume) => {
                    self.under_replicated.insert(*id);
                }
                _ => drop(self.under_replicated.remove(id)),
            }
            match view.state.volumes.get(id) {
                Some(volume) if is_divergent_now(view, *id, volume) => drop(self.diverging.insert(*id)),
                _ => drop(self.diverging.remove(id)),
            }
        }
        due.len()
    }

    /// Whether no volumes remain to be rechecked.
    pub fn is_complete(&self, view: &View<'_>) -> bool {
        self.recheck_cursors.is_empty() && self.version == view.state.version
    }

    /// The volumes that are due for a catch-up repair.
    pub fn due_for_catch_up(&self, view: &View<'_>) -> Vec<VolumeId> {
        let is_due = |id: &VolumeId| {
            view.state.volumes.get(id).is_some_and(|v| !due_for_catch_up(view, *id, v).is_empty())
        };
        self.diverging.iter().copied().filter(is_due).collect()
    }

    /// The volumes whose replicas have differed for long enough to warn operators.
    fn divergent(&self, view: &View<'_>) -> impl Iterator<Item = VolumeId> {
        self.diverging.iter().copied().filter(|id| is_divergent(view, *id))
    }

    /// Up to `count_max` volumes with ids above `after` that a repair would change: under-replicated,
    /// divergent or mixed ones.
    pub fn repairable(&self, view: &View<'_>, after: VolumeId, count_max: usize) -> Vec<VolumeId> {
        let later = (Bound::Excluded(after), Bound::Unbounded);
        let divergent = self.diverging.range(later).copied().filter(|id| is_divergent(view, *id));
        let mut found: Vec<_> = self.under_replicated.range(later).copied().take(count_max).collect();
        found.extend(divergent.take(count_max));
        found.extend(view.state.mixed.range(later).copied().take(count_max));
        found.sort_unstable();
        found.dedup();
        found.truncate(count_max);
        found
    }
}

fn is_divergent(view: &View<'_>, id: VolumeId) -> bool {
    view.state.volumes.get(&id).is_some_and(|volume| !divergent(view, id, volume).is_empty())
}

/// Whether every replica is on a dead server, is missing, was rolled back or has corrupt needles. This
/// includes writable volumes, because a volume without a surviving replica is never sealed.
fn is_unreadable(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_intact = |node: NodeId| match ServerStatus::of(view, node) {
        ServerStatus::Reporting(_) => {
            let report = view.live.report(node, id, view.now);
            report.is_some_and(|report| !report.has_corrupt_needles()) && !view.is_rolled_back(node, id)
        }
        ServerStatus::AwaitingReport => true,
        ServerStatus::Dead => false,
    };
    volume.state != VolumeState::Creating
        && !volume.members.iter().any(|member| member.role.serves_reads() && is_intact(member.node))
}

fn is_under_replicated(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let has_healthy_replica = |node: NodeId| match ServerStatus::of(view, node) {
        ServerStatus::Reporting(_) => {
            let is_healthy = view.live.report(node, id, view.now).is_some_and(VolumeReport::is_healthy);
            is_healthy && !view.is_rolled_back(node, id)
        }
        ServerStatus::AwaitingReport => true,
        ServerStatus::Dead => false,
    };
    let healthy = volume
        .members
        .iter()
        .filter(|member| member.role == MemberRole::Replica && has_healthy_replica(member.node));
    // Every member of a mixed volume is needed, because each may hold needles that no other has.
    let required = match view.state.mixed.contains(&id) {
        true => volume.members.len().max(volume.class.replicas.into()),
        false => volume.class.replicas.into(),
    };
    volume.state == VolumeState::Sealed && healthy.count() < required
}
