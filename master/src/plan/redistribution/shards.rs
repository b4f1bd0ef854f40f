//! Moves intact shards, for drains and for balance.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::ShardId;

use crate::limits::DRAIN_STEP_WORK;
use crate::plan::facts::shards::{is_confirmed, shard_bytes};
use crate::plan::placement::capacity::Shortfall;
use crate::plan::placement::shards::Fit;
use crate::plan::repair::shards::{Scheduler, start_command};
use crate::plan::view::View;
use crate::state::{Command, Stripe};

/// A server's shard of a volume, unless it is being rebuilt or moved.
pub(crate) fn idle_shard<'a>(view: &View<'a>, id: VolumeId, node: NodeId) -> Option<(&'a Stripe, ShardId)> {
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

/// The last volume examined on each draining server.
pub type DrainCursors = BTreeMap<NodeId, VolumeId>;
