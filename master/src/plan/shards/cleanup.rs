//! Deletes the shards of ended stripes, and the old files of shards that have moved. This works from the servers'
//! reports, so it also finds a file that reappears later.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::{ShardCommand, ShardId, ShardReport, StripeId};

use super::index;
use crate::limits::STALE_RELEASES_PER_SERVER;
use crate::live::ServerCommand;
use crate::plan::actions::Plan;
use crate::plan::facts::faults::unhealthy_member_blocker;
use crate::plan::facts::shards::is_confirmed;
use crate::plan::view::View;
use crate::state::{Command, ShardStep};

/// Which files of a shard a server deletes. Each rebuild writes a file of a later generation.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Generations {
    UpTo(u64),
    All,
}

impl Generations {
    /// The command has only an upper limit, so `All` is sent as one that no rebuild reaches.
    const LIMIT_OF_ALL: u64 = u64::MAX - 1;

    pub(crate) fn delete(self, id: ShardId) -> ShardCommand {
        let generation = match self {
            Self::UpTo(generation) => generation,
            Self::All => Self::LIMIT_OF_ALL,
        };
        ShardCommand::Delete { id, generation }
    }
}

/// The shard files on a server that it is not meant to hold.
pub fn extra_shards<'a>(view: &View<'a>, node: NodeId) -> impl Iterator<Item = &'a ShardReport> + use<'a> {
    let coding = &view.state.coding;
    // Most servers have none. A lost shard can mask an extra one in this count until it is rebuilt.
    let live = view.live.node(node).filter(|live| {
        view.live.is_reporting(node, view.now) && live.shards.files.len() > coding.volumes_on(node).len()
    });
    live.into_iter().flat_map(|live| live.shards.files.values()).filter(move |ShardReport { id, .. }| {
        coding.stripes.get(&id.volume).filter(|stripe| stripe.id == id.stripe).is_none_or(|stripe| {
            stripe.holders.get(usize::from(id.number)) != Some(&node)
                && coding.rebuilds.get(&(id.volume, id.number)).is_none_or(|rebuild| rebuild.target != node)
        })
    })
}

/// The generations of an extra shard that may be deleted now.
fn deletable_generations(view: &View<'_>, shard: &ShardReport) -> Option<Generations> {
    let (id, is_unfinished) = (shard.id, shard.summary.is_none() && !shard.is_corrupt);
    match view.state.coding.stripes.get(&id.volume).filter(|stripe| stripe.id == id.stripe) {
        // A later leader may have written a later generation.
        Some(stripe) => {
            let is_replaced =
                is_unfinished || is_confirmed(view, id, *stripe.holders.get(usize::from(id.number))?);
            (is_replaced && shard.generation <= stripe.generation)
                .then_some(Generations::UpTo(stripe.generation))
        }
        None if view.state.is_foreign(id) => None,
        None => (is_unfinished || purge_blocker(view, id.volume).is_none()).then_some(Generations::All),
    }
}

/// Why the shards of a volume's ended stripes must stay for now.
pub fn purge_blocker(view: &View<'_>, id: VolumeId) -> Option<&'static str> {
    let lacks_needles = index::is_lost(view, id, view.state.volumes.get(&id)?);
    unhealthy_member_blocker(view, id)
        .or(lacks_needles.then_some("old shards are kept until a replica is complete"))
}

/// A server that may still hold a shard of an ended stripe.
pub fn unpurged_server(
    view: &View<'_>,
    id: VolumeId,
    stripe: StripeId,
    holders: &[NodeId],
) -> Option<NodeId> {
    holders.iter().copied().filter(|node| view.state.nodes.contains_key(node)).find(|node| {
        let live = view.live.node(*node).filter(|_| view.live.is_reporting(*node, view.now));
        live.is_none_or(|live| live.shards.of_volume(id).any(|shard| shard.id.stripe == stripe))
    })
}

pub fn plan_shard_cleanup(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    for (node, _) in view.live.nodes() {
        let delete = |shard: &ShardReport| Some(deletable_generations(view, shard)?.delete(shard.id));
        let commands = extra_shards(view, node).filter_map(delete).take(STALE_RELEASES_PER_SERVER);
        let due = commands.filter(|command| view.live.is_shard_command_due(node, command, view.now));
        plan.server_commands.extend(due.map(|command| (node, ServerCommand::Shard(command))));
    }
    for (&(volume, stripe), (_, holders)) in &view.state.coding.purges {
        if unpurged_server(view, volume, stripe, holders).is_none() {
            plan.commands.push(Command::Shard { volume, step: ShardStep::Purged(stripe) });
        }
    }
    plan
}
