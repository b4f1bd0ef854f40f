//! The survey tracks the volumes that need a repair or attention. There may be a million volumes, so the
//! under-replicated set is maintained incrementally, and only volumes with changes are rechecked.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::facts::compare::{divergent, due_for_catch_up, is_divergent_now};
use super::facts::exposure::{Exposure, exposure};
use super::facts::faults::{Fault, Reach, awaited_server, fault, has_fault, was_empty};
use super::facts::replicas::{is_reduced, reports};
use super::facts::shards;
use super::placement::new_volumes::{domains_by_tier, has_several_hosts};
use super::placement::shards::misplaced_shard;
use super::shards::{adopt, index};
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
    /// Number of volumes with two replicas on one host, in a cluster of several hosts.
    pub sharing_hosts: usize,
    /// Number of coded volumes with too many shards in one failure domain.
    pub misplaced_stripes: usize,
    /// Number of sealed volumes whose replicas still differ after catch-up repairs should have run.
    pub divergent: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub first_divergent: Vec<VolumeId>,
    /// Number of volumes with several replicas that are all marked incomplete.
    pub incomplete: usize,
    /// Their ids, up to `STATUS_VOLUMES_MAX`.
    pub first_incomplete: Vec<VolumeId>,
    /// Whether the counts may be too low, because volumes remain to be checked or a server's report is awaited.
    pub is_provisional: bool,
}

/// Summarizes the health of all volumes.
pub fn survey(view: &View<'_>, health: &HealthTracker) -> Survey {
    let domains = domains_by_tier(view);
    let is_poor = |spread: &Spread| {
        let available = domains.get(&spread.tier);
        available.is_some_and(|available| available.allows_more_racks(spread.domains, spread.servers))
    };
    let is_awaited = |node: &NodeId| {
        view.state.holds_data(*node)
            && view.live.alive(*node, view.now)
            && !(view.live.is_connected(*node) && view.live.is_responsive(*node, view.now))
    };
    let has_hosts = has_several_hosts(view);
    let sharing_hosts =
        view.state.spreads().filter(|(spread, _)| has_hosts && spread.domains.hosts < spread.servers);
    Survey {
        sharing_hosts: sharing_hosts.map(|(_, count)| count).sum(),
        misplaced_stripes: health.misplaced_stripes.len(),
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
        incomplete: health.incomplete.len(),
        first_incomplete: health.incomplete.iter().copied().take(STATUS_VOLUMES_MAX).collect(),
        is_provisional: !health.is_complete(view) || view.state.nodes.keys().any(is_awaited),
    }
}

/// A volume's position in the repair queue, which has the least redundant volumes first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct QueuePosition {
    pub healthy_replicas: u8,
    pub volume: VolumeId,
}

/// Incrementally maintained sets of the under-replicated, unreadable and divergent volumes.
#[derive(Debug, Default)]
pub struct HealthTracker {
    under_replicated: BTreeSet<VolumeId>,
    /// The subset of `under_replicated` that has no intact replica on a live server.
    unreadable: BTreeSet<VolumeId>,
    /// The volumes that have a [fault](super::facts::faults), unless they are known to be empty.
    faulty: BTreeSet<VolumeId>,
    /// The readable volumes that are [exposed](super::facts::exposure), by cause.
    exposed: BTreeMap<Exposure, BTreeSet<VolumeId>>,
    /// The number of unreadable volumes that the log last reported.
    pub(crate) unreadable_logged: usize,
    /// Volumes whose replicas currently differ, however briefly.
    diverging: BTreeSet<VolumeId>,
    /// Volumes with several replicas that are equally incomplete. Killing a server can mark a sole replica.
    incomplete: BTreeSet<VolumeId>,
    /// The volumes that automatic repair examines: those that are under-replicated, are being repaired or have
    /// an unhealthy member.
    queue: BTreeSet<QueuePosition>,
    /// The same volumes, with their number of healthy replicas.
    queued: BTreeMap<VolumeId, u8>,
    /// Like `queue` and `queued`, for the planner of shards. A stripe counts as one replica more than the failures
    /// that it tolerates.
    shard_queue: BTreeSet<QueuePosition>,
    shard_queued: BTreeMap<VolumeId, u8>,
    misplaced_stripes: BTreeSet<VolumeId>,
    /// The coded volumes that remain to be rechecked because the status of a shard's server changed.
    shard_rechecks: BTreeSet<VolumeId>,
    /// The volumes whose changed reports did not fit into a step.
    changed_reports: BTreeSet<VolumeId>,
    /// The map version of the last change examined.
    version: u64,
    /// The map's number of ids without a volume at the last scan. It changes when a volume is removed.
    ids_without_volume: usize,
    /// Each server's status at the last scan, and whether its disk was hung.
    statuses: BTreeMap<NodeId, (ServerStatus, Reach, bool)>,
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
        match view.live.reporting(node, view.now) {
            Some(live_node) => Self::Reporting(live_node.session),
            None if view.live.alive(node, view.now) => Self::AwaitingReport,
            None => Self::Dead,
        }
    }
}

impl HealthTracker {
    /// Rechecks the volumes in `changed_reports`, those changed in the map since the last call, and those on
    /// servers whose status changed. The caller holds the locks that heartbeats need, so this checks at most
    /// `limit` changed reports and `limit` other volumes, and leaves the rest for later calls. Volumes that have left the
    /// map are all forgotten at once. Returns the number checked.
    pub fn update(&mut self, view: &View<'_>, changed_reports: BTreeSet<VolumeId>, limit: usize) -> usize {
        self.changed_reports.extend(changed_reports);
        let mut due: BTreeSet<_> =
            std::iter::from_fn(|| self.changed_reports.pop_first()).take(limit).collect();
        let previous_version = self.version;
        for node in view.state.nodes.keys() {
            let status =
                (ServerStatus::of(view, *node), Reach::of(view, *node), view.live.is_disk_hung(*node));
            // On the first call, all volumes count as changed anyway.
            if self.statuses.insert(*node, status) != Some(status) && previous_version > 0 {
                self.recheck_cursors.insert(*node, VolumeId(0));
                self.shard_rechecks.extend(view.state.coding.volumes_on(*node));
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
        due.extend(std::iter::from_fn(|| self.shard_rechecks.pop_first()).take(budget));
        // An adoption can cancel out a removal in the count. Every adopted id is among the skipped ones.
        let may_have_adopted = self.version != previous_version && !view.state.skipped_ids.is_empty();
        let ids_without_volume = view.state.ids_without_volume();
        if ids_without_volume != self.ids_without_volume || may_have_adopted {
            // Removed volumes do not appear among the changes, so look for them here.
            self.ids_without_volume = ids_without_volume;
            self.diverging.retain(|id| view.state.volumes.contains_key(id));
            self.faulty.retain(|id| view.state.volumes.contains_key(id));
            self.incomplete.retain(|id| view.state.volumes.contains_key(id));
            self.exposed.values_mut().for_each(|ids| ids.retain(|id| view.state.volumes.contains_key(id)));
            let removed = self
                .queued
                .keys()
                .chain(self.shard_queued.keys())
                .filter(|id| !view.state.volumes.contains_key(id));
            due.extend(removed);
        }
        for id in &due {
            self.recheck(view, *id);
            self.recheck_shards(view, *id);
        }
        due.len()
    }

    fn recheck(&mut self, view: &View<'_>, id: VolumeId) {
        if let Some(healthy_replicas) = self.queued.remove(&id) {
            self.queue.remove(&QueuePosition { healthy_replicas, volume: id });
        }
        for set in [
            &mut self.unreadable,
            &mut self.under_replicated,
            &mut self.diverging,
            &mut self.incomplete,
            &mut self.faulty,
        ]
        .into_iter()
        .chain(self.exposed.values_mut())
        {
            set.remove(&id);
        }
        let Some(volume) = view.state.volumes.get(&id) else { return };
        let is_sealed = volume.state == VolumeState::Sealed;
        // A writable volume counts too, because one without a surviving replica is never sealed.
        let intact = intact_members(view, id, volume);
        let is_unreadable = intact.is_empty() && volume.state != VolumeState::Creating;
        if !intact.is_empty()
            && volume.state != VolumeState::Creating
            && let Some(exposure) = exposure(view, id, volume, &complete_members(view, id, volume, intact))
        {
            self.exposed.entry(exposure).or_default().insert(id);
        }
        let healthy = healthy_replicas(view, id, volume);
        let is_under_replicated = is_unreadable || is_sealed && healthy < required_replicas(view, id, volume);
        self.unreadable.extend(is_unreadable.then_some(id));
        self.faulty.extend((has_fault(view, id, volume) && !was_empty(view, id, volume)).then_some(id));
        // Repair waits until such a volume is sealed.
        let lacks_members = volume.state == VolumeState::Writable && is_reduced(view, volume);
        self.under_replicated.extend((is_under_replicated || lacks_members).then_some(id));
        self.diverging.extend(is_divergent_now(view, id, volume).then_some(id));
        self.incomplete.extend((healthy > 1 && are_equally_incomplete(view, id, volume)).then_some(id));
        let has_unhealthy_member = is_sealed && healthy < volume.replicas().count();
        if is_under_replicated || has_unhealthy_member || view.state.backfills(id).next().is_some() {
            let healthy_replicas = u8::try_from(healthy).unwrap_or(u8::MAX);
            self.queued.insert(id, healthy_replicas);
            self.queue.insert(QueuePosition { healthy_replicas, volume: id });
        }
    }

    fn recheck_shards(&mut self, view: &View<'_>, id: VolumeId) {
        if let Some(healthy_replicas) = self.shard_queued.remove(&id) {
            self.shard_queue.remove(&QueuePosition { healthy_replicas, volume: id });
            self.misplaced_stripes.remove(&id);
        }
        let Some(volume) = view.state.volumes.get(&id) else { return };
        let stripe = view.state.stripe(id);
        let is_degraded = stripe.is_some_and(|stripe| {
            shards::lost(view, id, stripe).next().is_some() || index::is_lost(view, id, volume)
        });
        let is_misplaced = stripe.is_some_and(|stripe| misplaced_shard(view, stripe).is_some());
        self.under_replicated.extend(is_degraded.then_some(id));
        self.misplaced_stripes.extend(is_misplaced.then_some(id));
        if is_degraded || is_misplaced || adopt::lacks_stripe(view, id, volume) {
            let healthy_replicas =
                shards::tolerated_failures(view, id).map_or(0, |failures| failures as u8 + 1);
            self.shard_queued.insert(id, healthy_replicas);
            self.shard_queue.insert(QueuePosition { healthy_replicas, volume: id });
        }
    }

    /// Like `repair_queue`, for the planner of shards.
    pub(super) fn shard_queue(&self, after: Option<QueuePosition>) -> impl Iterator<Item = QueuePosition> {
        self.shard_queue.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).copied()
    }

    /// The repair queue after a position, or from its start.
    pub(super) fn repair_queue(&self, after: Option<QueuePosition>) -> impl Iterator<Item = QueuePosition> {
        self.queue.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).copied()
    }

    /// The volumes with ids above `after` that have a fault, in id order.
    pub(super) fn faulty_after(&self, after: VolumeId) -> impl Iterator<Item = VolumeId> {
        self.faulty.range((Bound::Excluded(after), Bound::Unbounded)).copied()
    }

    pub(super) fn exposed(&self) -> impl Iterator<Item = (Exposure, &BTreeSet<VolumeId>)> {
        self.exposed.iter().filter(|(_, ids)| !ids.is_empty()).map(|(exposure, ids)| (*exposure, ids))
    }

    /// Whether a volume is in the repair queue.
    pub fn is_queued(&self, id: VolumeId) -> bool {
        self.queued.contains_key(&id)
    }

    pub fn is_under_replicated(&self, id: VolumeId) -> bool {
        self.under_replicated.contains(&id)
    }

    /// Whether no volumes remain to be rechecked.
    pub fn is_complete(&self, view: &View<'_>) -> bool {
        self.recheck_cursors.is_empty()
            && self.shard_rechecks.is_empty()
            && self.changed_reports.is_empty()
            && self.version == view.state.version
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

/// The members whose replicas are not on a dead server, missing, rolled back or corrupt.
fn intact_members(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    // A copy of a corrupt replica lacks the corrupt needles.
    let is_partial_copy = |report: &VolumeReport| {
        report.incomplete
            && report.backfill_problem.is_some()
            && reports(view, id, volume).any(VolumeReport::has_corrupt_needles)
    };
    let is_intact = |node: NodeId| match ServerStatus::of(view, node) {
        _ if view.state.is_index_server(node) && shards::tolerated_failures(view, id).is_none() => false,
        ServerStatus::Reporting(_) => {
            let report = view.live.report(node, id, view.now);
            report.is_some_and(|report| !report.has_corrupt_needles() && !is_partial_copy(report))
                && !view.is_rolled_back(node, id)
        }
        ServerStatus::AwaitingReport => true,
        ServerStatus::Dead => false,
    };
    volume.replicas().filter(|node| is_intact(*node)).collect()
}

/// The `intact` members that could serve the whole volume alone.
fn complete_members(view: &View<'_>, id: VolumeId, volume: &Volume, mut intact: Vec<NodeId>) -> Vec<NodeId> {
    let is_behind = |node: NodeId| {
        view.live.report(node, id, view.now).is_some_and(|report| report.incomplete)
            && !are_equally_incomplete(view, id, volume)
    };
    intact.retain(|node| {
        !view.state.mixed.contains(&id) && !view.live.is_disk_hung(*node) && !is_behind(*node)
    });
    intact
}

fn healthy_replicas(view: &View<'_>, id: VolumeId, volume: &Volume) -> usize {
    if are_equally_incomplete(view, id, volume) {
        return volume.replicas().count();
    }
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
    healthy.count()
}

/// Whether all replicas are marked incomplete and hold the same needles, as after a power loss during an append.
/// No repair can clear the mark, and every needle that exists has its full number of replicas.
fn are_equally_incomplete(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let mut digests = volume.members.iter().filter(|member| member.role.serves_reads()).map(|member| {
        let report =
            view.live.report(member.node, id, view.now).filter(|report| report.is_only_incomplete())?;
        report
            .names_digest
            .filter(|_| member.role == MemberRole::Replica && !view.is_rolled_back(member.node, id))
    });
    digests.next().flatten().is_some_and(|first| digests.all(|digest| digest == Some(first)))
}

/// Every member of a mixed volume is needed, because each may hold needles that no other has.
fn required_replicas(view: &View<'_>, id: VolumeId, volume: &Volume) -> usize {
    match view.state.mixed.contains(&id) {
        true => volume.members.len().max(volume.class.replicas.into()),
        false => volume.class.replicas.into(),
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FaultPage {
    /// In id order.
    pub faults: Vec<Fault>,
    pub more: bool,
    /// If set, the faults are unknown until the server with this address has reported.
    pub awaited_server: Option<String>,
}

/// The faults of up to `count_max` volumes with ids above `after`. The survey must be complete.
pub fn fault_page(view: &View<'_>, health: &HealthTracker, after: VolumeId, count_max: usize) -> FaultPage {
    if let Some(address) = awaited_server(view) {
        return FaultPage { awaited_server: Some(address), ..FaultPage::default() };
    }
    let mut volumes = health.faulty_after(after).filter_map(|id| Some((id, view.state.volumes.get(&id)?)));
    let faults = volumes.by_ref().take(count_max).map(|(id, volume)| fault(view, id, volume)).collect();
    FaultPage { faults, more: volumes.next().is_some(), awaited_server: None }
}
