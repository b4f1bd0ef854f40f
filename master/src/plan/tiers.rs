//! Chooses the volumes that change tier.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::GIB;
use hay_common::tiers::{BUCKET_LABEL, Heat, MoveReason, Tier, TieringPolicy};

use super::moves::{
    awaits_audit, bytes_in, data_bytes, is_in, misplaced, obstacle, receivers, spare_bytes, transfers,
};
use super::replicas::reports;
use super::view::View;
use crate::limits::{HEAT_VOLUME_BYTES_MIN, MOVE_UP_AFTER};
use crate::live::VolumeReport;
use crate::state::{Goal, State, Volume};

/// How much of the map a plan examines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the volumes of directories that are nearly full or retired.
    Urgent,
    All,
}

/// The moves to start, most urgent first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TierPlan {
    pub moves: Vec<(VolumeId, Goal)>,
    /// Further volumes are due, but their servers have enough moves for now.
    pub more: bool,
}

/// A directory's use, and the most that volumes can use of it, in bytes.
fn usage(view: &View<'_>, node: NodeId) -> (u64, u64) {
    let Some(live_node) = view.live.node(node).filter(|live_node| live_node.total_bytes > 0) else {
        return (0, u64::MAX / 100);
    };
    let usable = live_node
        .total_bytes
        .saturating_sub(live_node.reserve_bytes.saturating_add(view.headroom_bytes(live_node)));
    (live_node.total_bytes.saturating_sub(live_node.disk_free_bytes), usable)
}

/// The directories that must demote volumes. One enters this set above `pressure_percent` and leaves it at
/// `relief_percent`.
pub fn pressured(view: &View<'_>, policy: &TieringPolicy) -> BTreeSet<NodeId> {
    let is_pressured = |node: &NodeId| {
        let was_pressured = view.live.moves.pressured.contains(node);
        let (used, usable) = usage(view, *node);
        let percent = if was_pressured { policy.relief_percent } else { policy.pressure_percent };
        view.live.is_reporting(*node, view.now)
            && !view.state.is_bucket_server(*node)
            && used > usable / 100 * percent
    };
    view.state.nodes.keys().copied().filter(is_pressured).collect()
}

/// The label of a tier's servers. The cold tier is the bucket, if any server has one.
pub(super) fn label(state: &State, tier: Tier) -> &'static str {
    match tier {
        Tier::Cold if state.nodes.values().any(|info| info.tier == BUCKET_LABEL) => BUCKET_LABEL,
        tier => tier.name(),
    }
}

/// Whether the bucket can take volumes now, so that full directories will get free space.
pub(super) fn is_demoting(view: &View<'_>) -> bool {
    view.tiering().is_some()
        && view.live.moves.version_problem.is_none()
        && receivers(view, BUCKET_LABEL).count() >= usize::from(view.state.configuration.replicas)
}

/// Plans moves, up to `per_server` for the volumes of each primary, including those in progress.
pub fn plan_tiers(view: &View<'_>, wall_ms: u64, scope: Scope, per_server: usize) -> TierPlan {
    let Some(policy) = view.tiering() else { return TierPlan::default() };
    let mut planner = Planner::new(view, policy, per_server);
    let pressured = pressured(view, &policy);
    let is_urgent = |node: &NodeId| pressured.contains(node) || view.live.is_draining(*node);
    let ids: BTreeSet<VolumeId> = match scope {
        Scope::All => view.state.volumes.keys().copied().collect(),
        Scope::Urgent => view
            .state
            .nodes
            .keys()
            .copied()
            .filter(is_urgent)
            .flat_map(|node| view.state.volumes_on(node))
            .collect(),
    };
    let mut candidates: Vec<Candidate<'_>> =
        ids.into_iter().filter_map(|id| Candidate::of(view, id, wall_ms)).collect();
    candidates.sort_by(|one, other| {
        one.rate.total_cmp(&other.rate).then(one.heat.written_ms.cmp(&other.heat.written_ms))
    });

    for candidate in candidates.iter().filter(|candidate| candidate.is_misplaced(view)) {
        planner.add(
            candidate,
            MoveReason::Misplaced,
            Tier::ALL.into_iter().filter(|tier| *tier >= candidate.tier),
        );
    }
    for node in pressured {
        let (used, usable) = usage(view, node);
        let excess = used.saturating_sub(usable / 100 * policy.relief_percent);
        for candidate in candidates.iter().filter(|candidate| candidate.volume.has_member(node)) {
            if planner.leaving.get(&node).is_some_and(|leaving| *leaving >= excess) {
                break;
            }
            planner.add(
                candidate,
                MoveReason::Pressure,
                Tier::ALL.into_iter().filter(|tier| *tier > candidate.tier),
            );
        }
    }
    if scope == Scope::All {
        planner.by_heat(&candidates, wall_ms);
    }
    planner.plan
}

/// A volume that could move.
struct Candidate<'a> {
    id: VolumeId,
    volume: &'a Volume,
    tier: Tier,
    heat: Heat,
    /// Reads per GiB per day.
    rate: f64,
}

impl<'a> Candidate<'a> {
    fn of(view: &View<'a>, id: VolumeId, wall_ms: u64) -> Option<Self> {
        let volume = view.state.volumes.get(&id)?;
        let tier = Tier::from_label(&volume.class.tier)?;
        let is_taken =
            view.state.moves.jobs.contains_key(&id) || view.live.moves.delayed(id, view.now).is_some();
        let is_empty = |report: &VolumeReport| {
            report.needles == 0
                && report.tiering.bucket.as_ref().is_none_or(|bucket| bucket.stored_bytes == 0)
        };
        if is_taken
            || view.is_empty(id, volume)
            || reports(view, id, volume).all(is_empty)
            || obstacle(view, id, volume).is_some()
            || awaits_audit(view, id, volume)
        {
            return None;
        }
        let heats = || reports(view, id, volume).map(|report| report.tiering.heat);
        let heat = heats().fold(Heat::default(), Heat::sum);
        // Unknown heat is not zero heat.
        let heat =
            if heats().all(|heat| heat.is_known()) { heat } else { Heat { written_ms: wall_ms, ..heat } };
        let gib = data_bytes(view, id, volume).max(HEAT_VOLUME_BYTES_MIN) as f64 / GIB as f64;
        Some(Self { id, volume, tier, heat, rate: heat.reads_per_day(wall_ms) / gib })
    }

    fn is_misplaced(&self, view: &View<'_>) -> bool {
        let belongs =
            |node: NodeId| is_in(view, node, &self.volume.class.tier) && !view.live.is_draining(node);
        !self.volume.members.iter().all(|member| belongs(member.node))
    }

    /// The time since the last write, or since the last read if reads are frequent enough to count.
    fn idle(&self, policy: &TieringPolicy, wall_ms: u64) -> Duration {
        let read_ms = if self.rate >= policy.demote_below as f64 { self.heat.read_ms } else { 0 };
        Duration::from_millis(wall_ms.saturating_sub(read_ms.max(self.heat.written_ms)))
    }

    fn is_half_garbage(&self, view: &View<'_>) -> bool {
        let mut uses = reports(view, self.id, self.volume).map(|report| report.tiering.bucket.as_ref());
        uses.all(|bucket| {
            bucket.is_some_and(|bucket| {
                bucket.problem.is_none()
                    && bucket.stored_bytes > 0
                    && bucket.stored_bytes >= 2 * bucket.live_bytes
            })
        })
    }
}

struct Planner<'a> {
    view: &'a View<'a>,
    policy: TieringPolicy,
    per_server: usize,
    /// Bytes that running and planned moves will free on each server.
    leaving: BTreeMap<NodeId, u64>,
    /// Bytes that they will add to each server.
    arriving: BTreeMap<NodeId, u64>,
    /// Number of moves of each primary's volumes.
    counts: BTreeMap<NodeId, usize>,
    chosen: BTreeSet<VolumeId>,
    plan: TierPlan,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View<'a>, policy: TieringPolicy, per_server: usize) -> Self {
        let (leaving, arriving, counts, chosen, plan) = Default::default();
        let mut planner = Self { view, policy, per_server, leaving, arriving, counts, chosen, plan };
        for (id, job) in view.state.moves.jobs.iter().filter(|(_, job)| !job.paused) {
            let Some(volume) = view.state.volumes.get(id) else { continue };
            let targets = planner.targets(*id, volume, &job.goal).unwrap_or_default();
            planner.reserve(*id, volume, &job.goal, &targets);
        }
        for (id, node) in view.state.moves.releases.keys() {
            planner.record_leaving(*id, *node);
        }
        planner
    }

    /// Demotes idle volumes, compacts cold ones, and moves popular ones up.
    fn by_heat(&mut self, candidates: &[Candidate<'_>], wall_ms: u64) {
        let policy = self.policy;
        for candidate in candidates {
            let idle = candidate.idle(&policy, wall_ms);
            let due = [(Tier::Cold, policy.cold_after), (Tier::Warm, policy.warm_after)].into_iter();
            let due = due.filter(|(tier, after)| *tier > candidate.tier && idle >= *after);
            self.add(candidate, MoveReason::Idle, due.map(|(tier, _)| tier));
        }
        for candidate in candidates.iter().filter(|candidate| candidate.is_half_garbage(self.view)) {
            self.add(candidate, MoveReason::Garbage, [Tier::Warm, Tier::Hot]);
        }
        for candidate in
            candidates.iter().rev().take_while(|candidate| candidate.rate > policy.promote_above as f64)
        {
            let has_settled =
                Duration::from_millis(wall_ms.saturating_sub(candidate.heat.moved_ms)) >= MOVE_UP_AFTER;
            // A volume that is no longer read would be demoted again, however high its rate still is.
            if has_settled && candidate.idle(&policy, wall_ms) < policy.warm_after {
                self.add(
                    candidate,
                    MoveReason::Popular,
                    Tier::ALL.into_iter().filter(|tier| *tier < candidate.tier),
                );
            }
        }
    }

    /// Plans a move to the first of `tiers` that has space for the volume.
    fn add(&mut self, candidate: &Candidate<'_>, reason: MoveReason, tiers: impl IntoIterator<Item = Tier>) {
        let Candidate { id, volume, .. } = *candidate;
        let mut tiers = tiers.into_iter().peekable();
        if tiers.peek().is_none() || self.chosen.contains(&id) {
            return;
        }
        let count = volume.members.first().and_then(|primary| self.counts.get(&primary.node));
        if count.is_some_and(|count| *count >= self.per_server) {
            self.plan.more = true;
            return;
        }
        for tier in tiers {
            let tier = label(self.view.state, tier).to_owned();
            if tier == BUCKET_LABEL && self.view.state.moves.purges.contains_key(&id) {
                continue;
            }
            let goal = Goal { tier, source: None, target: None, reason };
            let leaving = misplaced(self.view, volume, &goal);
            if let Some(targets) = self.targets(id, volume, &goal)
                && transfers(self.view, (id, volume), &goal, &leaving).is_ok()
            {
                self.reserve(id, volume, &goal, &targets);
                self.chosen.insert(id);
                self.plan.moves.push((id, goal));
                return;
            }
        }
    }

    /// Estimates which servers will receive the volume. Returns `None` if too few have space.
    fn targets(&self, id: VolumeId, volume: &Volume, goal: &Goal) -> Option<Vec<NodeId>> {
        let (view, bytes) = (self.view, bytes_in(self.view, id, volume, &goal.tier));
        let spare = |node: NodeId| {
            let (used, usable) = usage(view, node);
            let spare = match goal.reason {
                // Moving up must not cause the pressure that would undo it.
                MoveReason::Popular => (usable / 100 * self.policy.relief_percent).saturating_sub(used),
                _ => spare_bytes(view, node),
            };
            spare.saturating_sub(self.arriving.get(&node).copied().unwrap_or(0))
        };
        let is_replica =
            |node: NodeId| volume.members.iter().any(|m| m.node == node && m.role.serves_reads());
        let mut nodes: Vec<NodeId> =
            receivers(view, &goal.tier).filter(|node| !is_replica(*node) && spare(*node) >= bytes).collect();
        nodes.sort_by_key(|node| std::cmp::Reverse(spare(*node)));
        nodes.get(..misplaced(view, volume, goal).len()).map(<[NodeId]>::to_vec)
    }

    fn reserve(&mut self, id: VolumeId, volume: &Volume, goal: &Goal, targets: &[NodeId]) {
        for target in targets {
            *self.arriving.entry(*target).or_default() += bytes_in(self.view, id, volume, &goal.tier);
        }
        for node in misplaced(self.view, volume, goal) {
            self.record_leaving(id, node);
        }
        if let Some(primary) = volume.members.first() {
            *self.counts.entry(primary.node).or_default() += 1;
        }
    }

    fn record_leaving(&mut self, id: VolumeId, node: NodeId) {
        let bytes = self.view.live.report(node, id, self.view.now).map_or(0, |report| report.size_bytes);
        *self.leaving.entry(node).or_default() += bytes;
    }
}
