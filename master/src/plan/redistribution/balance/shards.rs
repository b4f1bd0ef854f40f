//! Plans the moves of shards that even out their servers.

use super::{BalancePlan, is_uneven, tolerance};
use crate::limits::DRAIN_STEP_WORK;
use crate::plan::facts::space::bytes_until_pressure;
use crate::plan::placement::shards::{Fit, Holder, Holders};
use crate::plan::redistribution::shards::idle_shard;
use crate::plan::repair::shards::Scheduler;
use crate::plan::shards::cleanup::extra_shards;
use crate::plan::view::View;
use crate::state::TierLabel;

/// Plans one round of moves that even out the shards, by the rule for volumes: a move must leave the target below
/// the source at its halfway point. The next round starts when all have finished.
pub fn balance_shards(view: &View<'_>, is_manual: bool, plan: &mut BalancePlan) {
    let (coding, is_active) =
        (&view.state.coding, is_manual || view.live.moves.uneven_tiers.contains(&TierLabel::Coded));
    if coding.stripes.is_empty() || !coding.rebuilds.is_empty() {
        return plan
            .unfinished
            .extend((is_active && !coding.rebuilds.is_empty()).then_some(TierLabel::Coded));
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
    plan.unfinished.extend((!plan.shard_moves.is_empty()).then_some(TierLabel::Coded));
}
