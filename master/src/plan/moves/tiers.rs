//! Chooses the volumes that change tier. A volume's *heat* is its recent read rate and the times of its last
//! read and write.
//!
//! A draining server is a retired directory that is being emptied.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{COMPACT_GARBAGE_PERCENT, GIB};
use hay_common::tiers::{Erasure, Heat, MoveReason, Tier, TieringPolicy};

use super::progress::{MoveRejection, awaits_bucket_check, best_transfers, copies_left, copy_blocker};
use crate::limits::{HEAT_VOLUME_BYTES_MIN, MOVE_UP_AFTER, TIER_STEP_VOLUMES};
use crate::live::{Salvage, VolumeReport};
use crate::plan::facts::eligibility::eligible_targets;
use crate::plan::facts::replicas::reports;
use crate::plan::facts::shards::{shard_bytes, tolerated_failures};
use crate::plan::facts::space::{available_bytes, bytes_in_tier, data_bytes, pressured, usage};
use crate::plan::facts::tiers::{Level, is_in_tier, misplaced_members};
use crate::plan::placement::shards::is_weaker_than;
use crate::plan::view::View;
use crate::state::{Goal, TierLabel, Volume};

/// How much of the map a plan examines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// Only the volumes of directories that are nearly full or retired.
    Urgent,
    /// Those, and a limited number of volumes from this id on.
    From(VolumeId),
    All,
}

/// The moves to start, most urgent first.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct TierPlan {
    pub moves: Vec<(VolumeId, Goal)>,
    /// Further volumes are due, but their servers have enough moves for now.
    pub more: bool,
    /// Why the first volume that is due to be coded cannot be.
    pub coding_blocker: Option<String>,
    /// The first volume that `Scope::From` has left for the next plan.
    pub next: Option<VolumeId>,
}

/// The goal of a compaction that an operator has requested for a cold or coded volume. Its data is immutable, so
/// the live data moves to a faster tier, from where it is demoted again.
pub(crate) fn compaction_goal(view: &View<'_>, id: VolumeId, volume: &Volume) -> Result<Goal, MoveRejection> {
    match view.state.moves.jobs.get(&id) {
        Some(job) if job.goal.tier.holds_stubs() => return Err(MoveRejection::Moving(job.job)),
        Some(job) => return Ok(job.goal.clone()),
        None => {}
    }
    let bucket_problem =
        || reports(view, id, volume).find_map(|report| report.tiering.bucket.clone()?.problem);
    if let Some(reason) = copy_blocker(view, id, volume).or_else(bucket_problem) {
        return Err(MoveRejection::Blocked(reason));
    }
    let goal =
        |tier: Tier| Goal { tier: tier.into(), source: None, target: None, reason: MoveReason::Garbage };
    let fits = |goal: &Goal| {
        (view.state.stripe(id).is_none()
            || copies_left(view, id, volume, goal).is_ok_and(|copies| {
                copies <= view.live.count_independent(eligible_targets(view, &goal.tier))
            }))
            && best_transfers(view, id, volume, goal, &misplaced_members(view, volume, goal)).is_ok()
    };
    // A server may be about to delete its old replica. The job then waits for that.
    let is_freeing = |goal: &Goal| {
        view.state
            .moves
            .releases
            .keys()
            .any(|(other, node)| *other == id && is_in_tier(view, *node, &goal.tier))
    };
    [Tier::Warm, Tier::Hot].map(goal).into_iter().find(|goal| fits(goal) || is_freeing(goal)).ok_or_else(|| {
        MoveRejection::Blocked(format!(
            "compacting it needs {} MiB in the warm or hot tier, on a healthy server; see `hay tier status`",
            data_bytes(view, id, volume).div_ceil(1 << 20)
        ))
    })
}

/// Plans moves, up to `per_server` for the volumes of each primary, including those in progress.
pub fn plan_tiers(view: &View<'_>, wall_ms: u64, scope: Scope, per_server: usize) -> TierPlan {
    let Some(policy) = view.tiering() else { return TierPlan::default() };
    let mut planner = Planner::new(view, policy, per_server);
    let pressured = pressured(view, &policy);
    let is_urgent = |node: &NodeId| pressured.contains(node) || view.live.is_draining(*node);
    let mut ids: BTreeSet<VolumeId> = match scope {
        Scope::All => view.state.volumes.keys().copied().collect(),
        Scope::Urgent | Scope::From(_) => view
            .state
            .nodes
            .keys()
            .copied()
            .filter(is_urgent)
            .flat_map(|node| {
                view.state.volumes_on(node).chain(view.state.coding.volumes_on(node).iter().copied())
            })
            .collect(),
    };
    if let Scope::From(first) = scope {
        let mut rest = view.state.volumes.range(first..).map(|(id, _)| *id);
        ids.extend(rest.by_ref().take(TIER_STEP_VOLUMES));
        planner.plan.next = rest.next();
    }
    let mut candidates: Vec<Candidate<'_>> =
        ids.into_iter().filter_map(|id| Candidate::of(view, id, wall_ms)).collect();
    candidates.sort_by(|one, other| {
        one.read_rate.total_cmp(&other.read_rate).then(one.heat.written_ms.cmp(&other.heat.written_ms))
    });

    for candidate in candidates.iter().filter(|candidate| candidate.must_be_decoded(view)) {
        planner.add(candidate, MoveReason::Misplaced, [Level::Warm, Level::Hot]);
    }
    for candidate in candidates.iter().filter(|candidate| candidate.is_misplaced(view)) {
        planner.add(
            candidate,
            MoveReason::Misplaced,
            Level::ALL.into_iter().filter(|tier| *tier >= candidate.tier),
        );
    }
    for node in pressured {
        let (used, usable) = usage(view, node);
        let excess = used.saturating_sub(usable / 100 * policy.relief_percent);
        for candidate in candidates.iter().filter(|candidate| {
            candidate.volume.has_member(node) || view.state.coding.volumes_on(node).contains(&candidate.id)
        }) {
            if planner.outgoing_bytes.get(&node).is_some_and(|outgoing| *outgoing >= excess) {
                break;
            }
            planner.add(
                candidate,
                MoveReason::Pressure,
                Level::ALL.into_iter().filter(|tier| *tier > candidate.tier),
            );
        }
    }
    if scope != Scope::Urgent {
        planner.plan_by_heat(&candidates, wall_ms);
    }
    planner.plan
}

/// A volume that could move.
struct Candidate<'a> {
    id: VolumeId,
    volume: &'a Volume,
    tier: Level,
    heat: Heat,
    /// Reads per GiB per day.
    read_rate: f64,
}

impl<'a> Candidate<'a> {
    fn of(view: &View<'a>, id: VolumeId, wall_ms: u64) -> Option<Self> {
        let volume = view.state.volumes.get(&id)?;
        let tier = Level::from_label(&volume.class.tier)?;
        let is_moving_or_delayed =
            view.state.moves.jobs.contains_key(&id) || view.live.moves.delay_reason(id, view.now).is_some();
        let is_empty = |report: &VolumeReport| {
            report.needles == 0
                && report.tiering.bucket.as_ref().is_none_or(|bucket| bucket.stored_bytes == 0)
        };
        if is_moving_or_delayed
            || view.live.salvages.get(id).is_some_and(Salvage::is_advancing)
            || view.is_empty(id, volume)
            || reports(view, id, volume).all(is_empty)
            || copy_blocker(view, id, volume).is_some()
            || awaits_bucket_check(view, id, volume)
            || volume.replicas().all(|node| view.state.is_index_server(node))
                && tolerated_failures(view, id).is_none()
                && !view.state.losses.abandoned.contains_key(&id)
        {
            return None;
        }
        let heats = || reports(view, id, volume).map(|report| report.tiering.heat);
        let heat = heats().fold(Heat::default(), Heat::sum);
        // If a replica's heat is unknown, treat the volume as just written, so that it is not demoted as
        // idle.
        let heat =
            if heats().all(|heat| heat.is_known()) { heat } else { Heat { written_ms: wall_ms, ..heat } };
        let gib = data_bytes(view, id, volume).max(HEAT_VOLUME_BYTES_MIN) as f64 / GIB as f64;
        Some(Self { id, volume, tier, heat, read_rate: heat.reads_per_day(wall_ms) / gib })
    }

    fn is_misplaced(&self, view: &View<'_>) -> bool {
        let belongs =
            |node: NodeId| is_in_tier(view, node, &self.volume.class.tier) && !view.live.is_draining(node);
        !self.volume.members.iter().all(|member| belongs(member.node))
    }

    /// Whether a coded volume has lost too many shards, or its replica count now promises more than its shards or indexes.
    fn must_be_decoded(&self, view: &View<'_>) -> bool {
        view.state.stripe(self.id).filter(|_| self.tier == Level::Coded).is_some_and(|stripe| {
            tolerated_failures(view, self.id).is_none() || is_weaker_than(view, stripe, stripe.replicas)
        })
    }

    /// The time since the last write, or since the last read if reads are frequent enough to count.
    fn idle_time(&self, policy: &TieringPolicy, wall_ms: u64) -> Duration {
        let read_ms = if self.read_rate >= policy.demote_below as f64 { self.heat.read_ms } else { 0 };
        Duration::from_millis(wall_ms.saturating_sub(read_ms.max(self.heat.written_ms)))
    }

    fn needs_compaction(&self, view: &View<'_>) -> bool {
        let live_percent_max = if self.tier == Level::Coded { 100 - COMPACT_GARBAGE_PERCENT } else { 50 };
        let mut bucket_usages =
            reports(view, self.id, self.volume).map(|report| report.tiering.bucket.as_ref());
        bucket_usages.all(|bucket| {
            bucket.is_some_and(|bucket| {
                bucket.problem.is_none()
                    && bucket.stored_bytes > 0
                    && bucket.stored_bytes * live_percent_max >= bucket.live_bytes * 100
            })
        })
    }
}

struct Planner<'a> {
    view: &'a View<'a>,
    policy: TieringPolicy,
    per_server: usize,
    /// Bytes that running and planned moves will free on each server.
    outgoing_bytes: BTreeMap<NodeId, u64>,
    /// Bytes that they will add to each server.
    incoming_bytes: BTreeMap<NodeId, u64>,
    /// Number of moves of each primary's volumes.
    moves_per_primary: BTreeMap<NodeId, usize>,
    chosen: BTreeSet<VolumeId>,
    plan: TierPlan,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View<'a>, policy: TieringPolicy, per_server: usize) -> Self {
        let (outgoing_bytes, incoming_bytes, moves_per_primary, chosen, plan) = Default::default();
        let mut planner = Self {
            view,
            policy,
            per_server,
            outgoing_bytes,
            incoming_bytes,
            moves_per_primary,
            chosen,
            plan,
        };
        for (id, job) in view.state.moves.jobs.iter().filter(|(_, job)| !job.paused) {
            let Some(volume) = view.state.volumes.get(id) else { continue };
            let targets = planner.targets(*id, volume, &job.goal).unwrap_or_default();
            planner.reserve(*id, volume, &job.goal, &targets);
        }
        for (id, node) in view.state.moves.releases.keys() {
            planner.record_outgoing(*id, *node);
        }
        planner
    }

    /// Demotes idle volumes, compacts cold ones, and moves popular ones up.
    fn plan_by_heat(&mut self, candidates: &[Candidate<'_>], wall_ms: u64) {
        let policy = self.policy;
        for candidate in candidates {
            let idle = candidate.idle_time(&policy, wall_ms);
            let coded = (Level::Coded, policy.erasure_after.unwrap_or(policy.warm_after));
            let due = [(Level::Cold, policy.cold_after), coded, (Level::Warm, policy.warm_after)].into_iter();
            let due = due.filter(|(tier, after)| *tier > candidate.tier && idle >= *after);
            self.add(candidate, MoveReason::Idle, due.map(|(tier, _)| tier));
        }
        for candidate in candidates.iter().filter(|candidate| candidate.needs_compaction(self.view)) {
            self.add(candidate, MoveReason::Garbage, [Level::Warm, Level::Hot]);
        }
        for candidate in
            candidates.iter().rev().take_while(|candidate| candidate.read_rate > policy.promote_above as f64)
        {
            let has_settled =
                Duration::from_millis(wall_ms.saturating_sub(candidate.heat.moved_ms)) >= MOVE_UP_AFTER;
            // A volume that is no longer read would be demoted again, however high its rate still is.
            if has_settled && candidate.idle_time(&policy, wall_ms) < policy.warm_after {
                self.add(
                    candidate,
                    MoveReason::Popular,
                    Level::ALL.into_iter().filter(|tier| *tier < candidate.tier),
                );
            }
        }
    }

    /// Plans a move to the first of `tiers` that has space for the volume.
    fn add(&mut self, candidate: &Candidate<'_>, reason: MoveReason, tiers: impl IntoIterator<Item = Level>) {
        let Candidate { id, volume, .. } = *candidate;
        let may_code = self.policy.erasure != Erasure::Off || candidate.tier == Level::Coded;
        let mut tiers = tiers.into_iter().filter(|tier| may_code || *tier != Level::Coded).peekable();
        if tiers.peek().is_none() || self.chosen.contains(&id) {
            return;
        }
        let count = volume.members.first().and_then(|primary| self.moves_per_primary.get(&primary.node));
        if count.is_some_and(|count| *count >= self.per_server) {
            self.plan.more = true;
            return;
        }
        for tier in tiers {
            let tier = tier.label(self.view.state);
            if tier == TierLabel::Bucket && self.view.state.moves.purges.contains_key(&id) {
                continue;
            }
            let goal = Goal { tier, source: None, target: None, reason };
            if let Err(reason) = copies_left(self.view, id, volume, &goal) {
                self.plan.coding_blocker.get_or_insert_with(|| format!("volume {id}: {reason}"));
                continue;
            }
            let leaving_members = misplaced_members(self.view, volume, &goal);
            if let Some(targets) = self.targets(id, volume, &goal)
                && best_transfers(self.view, id, volume, &goal, &leaving_members).is_ok()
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
        let (view, bytes) = (self.view, bytes_in_tier(self.view, id, volume, &goal.tier));
        let available = |node: NodeId| {
            let (used, usable) = usage(view, node);
            let available = match goal.reason {
                // Moving up must not cause the pressure that would undo it.
                MoveReason::Popular => (usable / 100 * self.policy.relief_percent).saturating_sub(used),
                _ => available_bytes(view, node),
            };
            available.saturating_sub(self.incoming_bytes.get(&node).copied().unwrap_or(0))
        };
        let is_replica =
            |node: NodeId| volume.members.iter().any(|m| m.node == node && m.role.serves_reads());
        let mut nodes: Vec<NodeId> = eligible_targets(view, &goal.tier)
            .filter(|node| !is_replica(*node) && available(*node) >= bytes)
            .collect();
        nodes.sort_by_key(|node| std::cmp::Reverse(available(*node)));
        let mut units = BTreeSet::new();
        nodes.retain(|node| units.insert(view.live.failure_unit(*node)));
        nodes.get(..copies_left(view, id, volume, goal).ok()?).map(<[NodeId]>::to_vec)
    }

    fn reserve(&mut self, id: VolumeId, volume: &Volume, goal: &Goal, targets: &[NodeId]) {
        for target in targets {
            *self.incoming_bytes.entry(*target).or_default() +=
                bytes_in_tier(self.view, id, volume, &goal.tier);
        }
        for node in misplaced_members(self.view, volume, goal) {
            self.record_outgoing(id, node);
        }
        if let Some(stripe) = self.view.state.stripe(id).filter(|_| goal.tier != TierLabel::Coded) {
            let bytes = shard_bytes(self.view, id, stripe);
            stripe.holders.iter().for_each(|node| *self.outgoing_bytes.entry(*node).or_default() += bytes);
        }
        if let Some(primary) = volume.members.first() {
            *self.moves_per_primary.entry(primary.node).or_default() += 1;
        }
    }

    fn record_outgoing(&mut self, id: VolumeId, node: NodeId) {
        let bytes = self.view.live.report(node, id, self.view.now).map_or(0, |report| report.size_bytes);
        *self.outgoing_bytes.entry(node).or_default() += bytes;
    }
}
