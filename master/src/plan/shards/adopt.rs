//! Rebuilds the record of stripes from the shards' headers, after a loss of the masters.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::tiers::{ShardReport, StripeId, StripeSummary};

use super::cleanup::extra_shards;
use crate::plan::actions::adoption::{Adoption, SkipReason};
use crate::plan::facts::eligibility::eligible_targets;
use crate::plan::facts::shards::intact_copy;
use crate::plan::placement::shards::{index_count, misplaced_shard};
use crate::plan::view::View;
use crate::state::{Command, Domain, ShardStep, Stripe, TierLabel, Volume};

/// The best file of each shard, by number.
type Files<'a> = BTreeMap<u8, (NodeId, &'a ShardReport)>;

/// The newest stripe of a volume that `is_wanted`, given its id and whether enough of its shards are reported.
fn find_stripe<'a>(
    view: &View<'a>,
    id: VolumeId,
    is_wanted: impl Fn(StripeId, bool) -> bool,
) -> Option<(StripeId, StripeSummary, Files<'a>)> {
    let servers = view.live.nodes().filter(|(node, _)| view.live.is_reporting(*node, view.now));
    let mut files: Vec<_> =
        servers.flat_map(|(node, live)| live.shards.of_volume(id).map(move |shard| (node, shard))).collect();
    files.sort_by_key(|(_, shard)| (shard.is_intact(), shard.generation));
    let mut stripes: BTreeMap<StripeId, (StripeSummary, Files<'a>)> = BTreeMap::new();
    for (node, shard) in files {
        let Some(summary) = shard.summary else { continue };
        stripes
            .entry(shard.id.stripe)
            .or_insert((summary, Files::new()))
            .1
            .insert(shard.id.number, (node, shard));
    }
    let mut stripes = stripes.into_iter().map(|(stripe, (summary, files))| (stripe, summary, files));
    stripes.rfind(|(stripe, summary, files)| is_wanted(*stripe, files.len() >= summary.scheme.data()))
}

/// The stripes to which a volume's indexes point.
pub fn indexed_stripes(view: &View<'_>, id: VolumeId, volume: &Volume) -> BTreeSet<StripeId> {
    volume.replicas().filter_map(|node| view.live.report(node, id, view.now)?.tiering.stripe).collect()
}

/// Whether a volume has an index, but its stripe is not recorded. A recorded stripe yields only to a newer one,
/// because an index may have been restored from an old copy of its disk.
pub fn lacks_stripe(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    volume.replicas().any(|node| view.state.is_index_server(node))
        && view.state.stripe(id).is_none_or(|stripe| {
            indexed_stripes(view, id, volume).first().is_some_and(|other| *other > stripe.id)
        })
}

/// Records the stripe of a volume that an operator has adopted.
pub fn adopt_stripe(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<Command> {
    if !lacks_stripe(view, id, volume) || view.state.hosts.is_empty() {
        return None;
    }
    let indexed = indexed_stripes(view, id, volume);
    let has_no_index =
        volume.replicas().all(|node| view.live.is_reporting(node, view.now) && !view.live.holds(node, id));
    let (stripe, StripeSummary { scheme, data_bytes, .. }, files) =
        find_stripe(view, id, |stripe, is_readable| {
            indexed.contains(&stripe) || has_no_index && is_readable
        })?;
    let holder = |number: usize| files.get(&(number as u8)).map_or(Stripe::no_holder(), |(node, _)| *node);
    let in_domain = |domain| Stripe {
        id: stripe,
        scheme,
        domain,
        holders: (0..scheme.shards()).map(holder).collect(),
        indexes: index_count(view, scheme),
        replicas: view.state.configuration.replicas,
        data_bytes: Some(data_bytes),
        generation: files.values().map(|(_, shard)| shard.generation).max().unwrap_or(0),
    };
    let survives = |stripe: &Stripe| files.len() > scheme.parity() && misplaced_shard(view, stripe).is_none();
    let stripe = [Domain::Zone, Domain::Rack]
        .map(in_domain)
        .into_iter()
        .find(survives)
        .unwrap_or_else(|| in_domain(Domain::Host));
    Some(Command::Shard { volume: id, step: ShardStep::Adopt { epoch: volume.epoch, stripe } })
}

/// Attaches the shards without a server whose files have been reported since.
pub fn attach_shards(view: &View<'_>, id: VolumeId) -> Option<Command> {
    let stripe = view.state.stripe(id)?;
    let holder = |(shard, node)| {
        if node == Stripe::no_holder() { intact_copy(view, shard).unwrap_or(node) } else { node }
    };
    set_holders(id, stripe, stripe.shards(id).map(holder).collect())
}

/// The command that changes a stripe's servers, unless they are these already.
pub fn set_holders(volume: VolumeId, stripe: &Stripe, after: Vec<NodeId>) -> Option<Command> {
    (after != stripe.holders).then(|| Command::Shard {
        volume,
        step: ShardStep::SetHolders { before: stripe.holders.clone(), after },
    })
}

/// The volumes that are not in the map, but can be read from foreign shards.
pub fn unmapped_volumes(view: &View<'_>) -> BTreeMap<VolumeId, StripeSummary> {
    let foreign = view
        .live
        .nodes()
        .flat_map(|(node, _)| extra_shards(view, node))
        .filter(|shard| view.state.is_foreign(shard.id));
    let ids: BTreeSet<VolumeId> =
        foreign.map(|shard| shard.id.volume).filter(|id| !view.state.volumes.contains_key(id)).collect();
    ids.into_iter()
        .filter_map(|id| Some((id, find_stripe(view, id, |_, is_readable| is_readable)?.1)))
        .collect()
}

/// Adopts a volume of which only shards are left. Its member has no file yet, and restores the index.
pub fn adopt_from_shards(
    view: &View<'_>,
    id: VolumeId,
    summary: StripeSummary,
) -> Result<Adoption, SkipReason> {
    let servers: Vec<NodeId> =
        eligible_targets(view, &TierLabel::Coded).filter(|node| !view.live.holds(*node, id)).collect();
    let node = servers.get(id.0 as usize % servers.len().max(1)).ok_or(SkipReason::NoIndexServer)?;
    let command = Command::Adopt {
        volume: id,
        size: summary.class,
        replicas: 1,
        epoch: Epoch(1),
        is_sealed: true,
        nodes: vec![*node],
    };
    Ok(Adoption {
        volume: id,
        command,
        needles: 0,
        size_bytes: summary.data_bytes,
        is_under_replicated: false,
    })
}
