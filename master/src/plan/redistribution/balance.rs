//! Plans moves within a tier: first those that spread a volume over more failure domains, then those that even
//! out the servers' utilisation, which is the size of their volumes divided by their capacity.
//!
//! Every balance move lowers the sum of `bytes² / capacity` over the tier's servers and keeps the volume's
//! spread. Every placement move widens the spread. No sequence of them can therefore return to its start.
//!
//! Automatic balancing starts when utilisation differs by over 10 percentage points between servers, or when a
//! server holds under half its share of the data and is at least 1 GiB short of it. It stops when the difference is
//! below both 5 points and a tenth of the mean utilisation. Manual balancing (`hay volume balance`) continues to a
//! hundredth of the mean, and also seals writable volumes. So that it ends under load, it skips volumes created
//! after its start, and moves a replica at most twice.
//!
//! Both wait for repairs, absent servers and maintenance windows. Neither fills a directory beyond
//! `pressure_percent` or balances a bucket.

pub(crate) mod shards;
mod tier;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::{MoveReason, ShardId};

use self::tier::{Replica, Spread, TierLoad};
use crate::limits::{
    BALANCE_AUTO_STOP_POINTS, BALANCE_AUTO_STOP_SHARE, BALANCE_MANUAL_STOP_SHARE, BALANCE_START_POINTS,
    BALANCE_START_SHORTFALL_BYTES,
};
use crate::plan::facts::replicas::reports;
use crate::plan::moves::progress::copy_blocker;
use crate::plan::view::View;
use crate::state::{Goal, MemberRole, Rebuild, TierLabel};
use shards::balance_shards;

/// What a plan is for, and how large it may be.
#[derive(Debug, Clone, Copy)]
pub struct BalanceRequest {
    /// An operator asked for it: every tier is balanced, and writable volumes move too.
    pub is_manual: bool,
    /// Maximum moves from one server, and to one server, including those in progress.
    pub per_server: usize,
    /// Maximum moves in the plan.
    pub limit: usize,
}

#[derive(Debug, Default, PartialEq, Eq)]
pub struct BalancePlan {
    /// The moves to start, placement moves first.
    pub moves: Vec<(VolumeId, Goal)>,
    pub shard_moves: Vec<(ShardId, Rebuild)>,
    /// The tiers that have moves planned or in progress, or that wait to repeat one. Automatic balancing
    /// continues in these until they are even.
    pub unfinished: BTreeSet<TierLabel>,
    /// The number of replicas examined, as a measure of the plan's cost.
    pub examined: usize,
}

/// Why balance and placement moves must wait. While servers or replicas are missing, utilisation is
/// misleading, and repairs need the bandwidth.
pub fn balance_blocker(view: &View<'_>, under_replicated: usize) -> Option<String> {
    if view.in_maintenance() {
        return Some("a maintenance window is open; wait, or run `hay cluster maintenance --end`".to_owned());
    }
    // Waiting would not help the irreparable ones.
    let under_replicated = under_replicated.saturating_sub(
        (view.live.repairs.summary.irreparable + view.live.shards.summary.irreparable) as usize,
    );
    let is_absent = |node: &&NodeId| {
        // A dead server no longer matters once its volumes have been repaired.
        let is_missed = under_replicated > 0 && view.state.holds_data(**node);
        (is_missed || view.live.alive(**node, view.now)) && !view.live.is_healthy(**node, view.now)
    };
    if let Some(node) = view.state.nodes.keys().find(is_absent) {
        let address = view.state.peer(*node).address;
        return Some(format!("the volume server {address} is absent or failing; see `hay cluster status`"));
    }
    (under_replicated > 0)
        .then(|| "under-replicated volumes must be repaired first; see `hay cluster status`".to_owned())
}

/// Plans placement and balance moves. The caller checks [`balance_blocker`]. Unless a tier needs moves, the
/// cost of an automatic plan depends only on the number of servers and jobs.
pub fn plan_balance(view: &View<'_>, request: BalanceRequest) -> BalancePlan {
    let labels: BTreeSet<&TierLabel> = view.state.nodes.values().map(|info| &info.tier).collect();
    let mut planner = Planner { view, request, chosen: BTreeSet::new(), plan: BalancePlan::default() };
    // A bucket has no capacity, and its servers hold only stubs.
    let mut tiers: Vec<TierLoad<'_>> = labels
        .into_iter()
        .filter(|label| **label != TierLabel::Bucket)
        .map(|label| TierLoad::of(view, label, request.per_server))
        .collect();
    for tier in tiers.iter_mut().filter(|tier| tier.has_poor_spread(view)) {
        planner.correct_placement(tier);
    }
    balance_shards(view, request.is_manual, &mut planner.plan);
    for tier in tiers.iter_mut().filter(|tier| *tier.label != TierLabel::Coded) {
        if request.is_manual || view.live.moves.uneven_tiers.contains(tier.label) || tier.is_uneven() {
            planner.even_out(tier);
        }
    }
    planner.plan
}

/// Whether automatic balancing starts, given the used bytes and the capacity of each server.
pub(crate) fn is_uneven(mean: f64, mut servers: impl Iterator<Item = (u64, u64)> + Clone) -> bool {
    let utilisations = || servers.clone().map(|(bytes, capacity)| bytes as f64 / capacity as f64);
    let difference = utilisations().fold(0.0, f64::max) - utilisations().fold(f64::MAX, f64::min);
    difference > BALANCE_START_POINTS
        || servers.any(|(bytes, capacity)| {
            let share = (mean * capacity as f64) as u64;
            bytes < share / 2 && share - bytes >= BALANCE_START_SHORTFALL_BYTES
        })
}

/// The difference in utilisation that balancing ignores.
pub(crate) fn tolerance(mean: f64, is_manual: bool) -> f64 {
    match is_manual {
        true => mean * BALANCE_MANUAL_STOP_SHARE,
        false => BALANCE_AUTO_STOP_POINTS.min(mean * BALANCE_AUTO_STOP_SHARE),
    }
}

struct Planner<'a> {
    view: &'a View<'a>,
    request: BalanceRequest,
    chosen: BTreeSet<VolumeId>,
    plan: BalancePlan,
}

impl Planner<'_> {
    fn is_full(&self, tier: &TierLoad<'_>) -> bool {
        self.plan.moves.len() >= self.request.limit || tier.lowest_target().is_none()
    }

    fn correct_placement(&mut self, tier: &mut TierLoad<'_>) {
        for (id, volume) in &self.view.state.volumes {
            if self.is_full(tier) {
                return;
            }
            self.plan.examined += volume.members.len();
            if volume.class.tier != *tier.label || !tier.is_poorly_spread(volume) {
                continue;
            }
            let bytes = self.view.size(*id, volume);
            let mut sources: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
            sources.retain(|source| tier.can_send(*source));
            sources.sort_by_key(|source| Reverse(tier.rank(*source)));
            // A new zone is worth more than a new rack, and that more than a new host.
            let found =
                [Spread::MoreZones, Spread::MoreRacks, Spread::MoreHosts].into_iter().find_map(|spread| {
                    sources.iter().find_map(|source| {
                        let replica = Replica { id: *id, volume, source: *source, bytes };
                        Some((replica, tier.find_target(self.view, replica, spread, f64::MAX)?))
                    })
                });
            if let Some((replica, target)) = found {
                self.add(tier, replica, target, MoveReason::Placement);
            }
        }
    }

    fn even_out(&mut self, tier: &mut TierLoad<'_>) {
        // Moves from above the mean to below it copy the fewest bytes. Other moves can be undone by these, so
        // they come last.
        self.move_from_fullest(tier, true);
        if !tier.has_moves && !self.plan.unfinished.contains(tier.label) {
            self.move_from_fullest(tier, false);
        }
        if tier.has_moves {
            self.plan.unfinished.insert(tier.label.to_owned());
        }
    }

    /// Repeatedly moves the fullest server's largest volume that makes the tier more even. Examines each
    /// replica at most once.
    fn move_from_fullest(&mut self, tier: &mut TierLoad<'_>, must_cross_mean: bool) {
        let mean = tier.mean;
        let tolerance = tolerance(mean, self.request.is_manual);
        let mut sources: BTreeSet<_> = tier.nodes().map(|node| (tier.rank(node), node)).collect();
        let mut candidates: BTreeMap<NodeId, Vec<(u64, VolumeId)>> = BTreeMap::new();
        while let Some((_, source)) = sources.pop_last() {
            let Some(lowest) = tier.lowest_target().filter(|_| !self.is_full(tier)) else { return };
            // The utilisation that a target may have halfway through the move. If it is below the source's
            // at that point, the move lowers the sum of squares.
            let ceiling = |tier: &TierLoad<'_>, bytes: u64| {
                let halfway = tier.utilisation_without(source, bytes / 2);
                match must_cross_mean {
                    true if halfway <= mean => 0.0,
                    true => mean.min(halfway - tolerance),
                    false => halfway - tolerance,
                }
            };
            if ceiling(tier, 0) <= lowest {
                return;
            }
            if !tier.can_send(source) {
                continue;
            }
            let volumes = candidates.entry(source).or_insert_with(|| self.candidates(source));
            while let Some((bytes, id)) = volumes.pop() {
                let ceiling = ceiling(tier, bytes);
                if ceiling > lowest
                    && let Some(volume) = self.view.state.volumes.get(&id)
                    && (self.request.is_manual || volume.state == VolumeState::Sealed)
                    && let replica = (Replica { id, volume, source, bytes })
                    && let Some(target) = tier.find_target(self.view, replica, Spread::NoWorse, ceiling)
                    && self.add(tier, replica, target, MoveReason::Balance)
                {
                    sources.insert((tier.rank(source), source));
                    break;
                }
            }
        }
    }

    /// The sizes and ids of a server's replicas, smallest first.
    fn candidates(&mut self, node: NodeId) -> Vec<(u64, VolumeId)> {
        let reports = self.view.live.node(node).into_iter().flat_map(|live_node| live_node.volumes.all());
        let mut found: Vec<_> = reports.map(|report| (report.size_bytes, report.id)).collect();
        found.sort_unstable();
        self.plan.examined += found.len();
        found
    }

    /// Plans a move if the volume can move now. Returns whether it did.
    fn add(
        &mut self,
        tier: &mut TierLoad<'_>,
        Replica { id, volume, source, bytes }: Replica<'_>,
        target: NodeId,
        reason: MoveReason,
    ) -> bool {
        let (view, history) = (self.view, &self.view.live.moves);
        if self.chosen.contains(&id)
            || view.state.moves.jobs.contains_key(&id)
            || self.request.is_manual && !history.may_balance(id, volume.members.len())
            || volume.members.len() != usize::from(volume.class.replicas)
            || volume.members.iter().any(|member| member.role != MemberRole::Replica)
            || reports(view, id, volume).all(|report| report.needles == 0)
            || copy_blocker(view, id, volume).is_some()
        {
            return false;
        }
        if history.delay_reason(id, view.now).is_some() {
            self.plan.unfinished.extend(history.retries_soon(id).then(|| tier.label.to_owned()));
            return false;
        }
        let goal = Goal { tier: tier.label.to_owned(), source: Some(source), target: Some(target), reason };
        tier.record_move(source, target, bytes);
        self.chosen.insert(id);
        self.plan.moves.push((id, goal));
        true
    }
}
