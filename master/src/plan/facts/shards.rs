//! The state of a stripe's shards, from the servers' reports.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{ShardId, ShardReport};

use crate::plan::facts::mixed::is_awaiting_report;
use crate::plan::view::View;
use crate::state::Stripe;

/// Why a shard is not intact. That of a server which has yet to report is assumed to be intact.
pub fn problem(view: &View<'_>, id: ShardId, node: NodeId) -> Option<&'static str> {
    match view.live.shard(node, id, view.now) {
        Some(shard) if shard.is_intact() => None,
        Some(shard) if shard.is_corrupt => Some("the shard is corrupt"),
        _ if !view.state.nodes.contains_key(&node) => Some("no server is known to have the shard"),
        _ if is_awaiting_report(view, node) => None,
        _ if view.live.alive(node, view.now) => Some("the server has lost the shard"),
        _ => Some("the server is down"),
    }
}

/// The shards that are not intact.
pub fn lost(view: &View<'_>, id: VolumeId, stripe: &Stripe) -> impl Iterator<Item = (ShardId, NodeId)> {
    stripe.shards(id).filter(|(shard, node)| problem(view, *shard, *node).is_some())
}

/// How many more shards a volume can lose. `None` if it has lost too many, or has no stripe.
pub fn tolerated_failures(view: &View<'_>, id: VolumeId) -> Option<usize> {
    let stripe = view.state.stripe(id)?;
    stripe.scheme.parity().checked_sub(lost(view, id, stripe).count())
}

/// Whether a responding server reports the shard as intact.
pub fn is_confirmed(view: &View<'_>, id: ShardId, node: NodeId) -> bool {
    view.live.is_connected(node)
        && view.live.is_responsive(node, view.now)
        && view.live.shard(node, id, view.now).is_some_and(ShardReport::is_intact)
}

/// Whether enough shards can be read now, without waiting for a server to be declared dead.
pub fn is_serving(view: &View<'_>, id: VolumeId) -> bool {
    view.state.stripe(id).is_some_and(|stripe| {
        stripe.shards(id).filter(|(shard, node)| is_confirmed(view, *shard, *node)).count()
            >= stripe.scheme.data()
    })
}

/// Whether every shard is confirmed. Only then may other instances of the data be deleted.
pub fn is_complete(view: &View<'_>, id: VolumeId) -> bool {
    let stripe = view.state.coding.stripes.get(&id);
    stripe.is_some_and(|stripe| stripe.shards(id).all(|(shard, node)| is_confirmed(view, shard, node)))
}

/// Whether a member is an index whose shards are not all confirmed, so that it cannot stand in for a replica.
pub fn lacks_shards(view: &View<'_>, id: VolumeId, node: NodeId) -> bool {
    view.state.is_index_server(node) && {
        let own = view.live.report(node, id, view.now).and_then(|report| report.tiering.stripe);
        !(is_complete(view, id) && own == view.state.stripe(id).map(|stripe| stripe.id))
    }
}

/// The expected size of each shard.
pub fn shard_bytes(view: &View<'_>, id: VolumeId, stripe: &Stripe) -> u64 {
    let sizes = stripe.shards(id).filter_map(|(shard, node)| view.live.shard(node, shard, view.now));
    sizes
        .map(|shard| shard.size_bytes)
        .fold(stripe.data_bytes.unwrap_or(0) / stripe.scheme.data() as u64, u64::max)
}

/// A server with an intact file of the shard. It may be one that was replaced and has returned.
///
/// An abandoned shard never rejoins its stripe. The index has lost its needles, so a compaction would delete them.
pub fn intact_copy(view: &View<'_>, id: ShardId) -> Option<NodeId> {
    let holder = view.state.stripe(id.volume).and_then(|stripe| stripe.holders.get(usize::from(id.number)));
    if holder == Some(&Stripe::no_holder()) && view.state.losses.abandoned.contains_key(&id.volume) {
        return None;
    }
    let holders = view.live.nodes().filter(|(_, live)| live.shards.files.contains_key(&id));
    holders.map(|(node, _)| node).find(|node| is_confirmed(view, id, *node))
}
