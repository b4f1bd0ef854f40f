//! Moves intact shards, for drains and for balance.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{CODED_LABEL, ShardId};

use super::cleanup::extra_shards;
use super::health::{is_confirmed, shard_bytes};
use super::placement::{Fit, Holder, Holders};
use super::rebuild::{Scheduler, start_command};
use crate::limits::DRAIN_STEP_WORK;
use crate::plan::balance::{BalancePlan, is_uneven, tolerance};
use crate::plan::capacity::Shortfall;
use crate::plan::drain::DrainCursors;
use crate::plan::tiers::bytes_until_pressure;
use crate::plan::view::View;
use crate::state::{Command, Stripe};

/// A server's shard of a volume, unless it is being rebuilt or moved.
fn idle_shard<'a>(view: &View<'a>, id: VolumeId, node: NodeId) -> Option<(&'a Stripe, ShardId)> {
    let stripe = view.state.stripe(id)?;
    let (shard, _) = stripe.shards(id).find(|(_, holder)| *holder == node)?;
    (!view.state.coding.rebuilds.contains_key(&(id, shard.number))).then_some((stripe, shard))
}

/// Starts moves off the draining servers. Each server's search continues where the last one ended.
pub fn drain_shards(view: &View<'_>, cursors: &mut DrainCursors) -> Vec<Command> {
    cursors.retain(|node, _| view.is_draining(*node));
    let mut scheduler = Scheduler::new(view);
    for node in view.state.nodes.keys().copied().filter(|node| view.is_draining(*node)) {
        let (volumes, cursor) =
            (view.state.coding.volumes_on(node), cursors.entry(node).or_insert(VolumeId(0)));
        scheduler.work = 0;
        for id in volumes.range(*cursor..).chain(volumes.range(..*cursor)) {
            *cursor = *id;
            if scheduler.work >= DRAIN_STEP_WORK {
                break;
            }
            if let Some((stripe, shard)) =
                idle_shard(view, *id, node).filter(|(_, shard)| is_confirmed(view, *shard, node))
                && let Some(target) = scheduler.target(stripe, shard, Fit::Good)
            {
                scheduler.start(stripe, shard, target.node, true);
            }
        }
    }
    scheduler.started.into_values().map(|(id, rebuild)| start_command(id, rebuild)).collect()
}

/// Checks that other servers can take the shards of `leaving`. Examines as many as `work_max` allows.
pub fn check_shard_drain(
    view: &View<'_>,
    leaving: &BTreeSet<NodeId>,
    work_max: usize,
) -> Result<(), Shortfall> {
    let mut scheduler = Scheduler::new(view);
    scheduler.holders.0.retain(|holder| !leaving.contains(&holder.node));
    let volumes: BTreeSet<VolumeId> =
        leaving.iter().flat_map(|node| view.state.coding.volumes_on(*node)).copied().collect();
    for volume in volumes {
        let Some(mut after) = view.state.stripe(volume).filter(|_| scheduler.work < work_max).cloned() else {
            continue;
        };
        for (stripe, shard) in leaving.iter().filter_map(|node| idle_shard(view, volume, *node)) {
            let target = scheduler
                .target(&after, shard, Fit::Good)
                .ok_or(Shortfall::Shards { volume, scheme: stripe.scheme })?;
            scheduler.holders.reserve(&[target.node], shard_bytes(view, volume, stripe));
            after
                .holders
                .get_mut(usize::from(shard.number))
                .into_iter()
                .for_each(|holder| *holder = target.node);
        }
    }
    Ok(())
}

/// Plans one round of moves that even out the shards, by the rule for volumes: a move must leave the target below
/// the source at its halfway point. The next round starts when all have finished.
pub fn balance_shards(view: &View<'_>, is_manual: bool, plan: &mut BalancePlan) {
    let (coding, is_active) =
        (&view.state.coding, is_manual || view.live.moves.uneven_tiers.contains(CODED_LABEL));
    if coding.stripes.is_empty() || !coding.rebuilds.is_empty() {
        return plan
            .unfinished
            .extend((is_active && !coding.rebuilds.is_empty()).then(|| CODED_LABEL.to_owned()));
    }
    let (mut scheduler, policy) = (Scheduler::new(view), view.tiering().unwrap_or_default());
    scheduler.holders = Holders::of(view);
    scheduler.holders.0.retain(|holder| view.live.is_reporting(holder.node, view.now));
    for holder in &mut scheduler.holders.0 {
        holder.bytes =
            holder.bytes.saturating_sub(extra_shards(view, holder.node).map(|shard| shard.size_bytes).sum());
        holder.available_bytes =
            holder.available_bytes.min(Some(bytes_until_pressure(view, &policy, holder.node)));
    }
    scheduler.holders.sort();
    let holders = scheduler.holders.0.clone();
    let total =
        |bytes: fn(&Holder<'_>) -> u64| holders.iter().map(|holder| bytes(holder) as f64).sum::<f64>();
    let mean = total(|holder| holder.bytes) / total(|holder| holder.capacity_bytes).max(1.0);
    if !is_active && !is_uneven(mean, holders.iter().map(|holder| (holder.bytes, holder.capacity_bytes))) {
        return;
    }
    for source in holders.iter().rev().take_while(|source| source.utilisation() > mean) {
        scheduler.work = 0;
        for (stripe, shard) in
            coding.volumes_on(source.node).iter().filter_map(|id| idle_shard(view, *id, source.node))
        {
            plan.examined += stripe.holders.len();
            let bytes = view.live.shard(source.node, shard, view.now).map_or(0, |shard| shard.size_bytes);
            let half = |holder: &Holder<'_>| bytes as f64 / 2.0 / holder.capacity_bytes as f64;
            let helps = |target: &Holder<'_>| {
                target.utilisation() + half(target)
                    < source.utilisation() - half(source) - tolerance(mean, is_manual)
            };
            let target =
                scheduler.target(stripe, shard, Fit::Good).filter(|target| bytes > 0 && helps(target));
            if target.is_some_and(|target| scheduler.start(stripe, shard, target.node, true))
                || scheduler.work >= DRAIN_STEP_WORK
            {
                break;
            }
        }
    }
    plan.shard_moves.extend(scheduler.started.into_values());
    plan.unfinished.extend((!plan.shard_moves.is_empty()).then(|| CODED_LABEL.to_owned()));
}
