//! Finds *foreign* shards, which were abandoned or belong to earlier masters. They stay until an operator has them
//! adopted or [salvaged](crate::plan::recovery::salvage).

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::{ShardReport, StripeId, StripeLayout};
use hay_common::units::pluralize;

use crate::format::comma_list;
use crate::limits::{SALVAGES_MAX, STATUS_VOLUMES_MAX};
use crate::live::{ForeignStripe, OldData};
use crate::plan::actions::adoption::{Plan, SkipReason};
use crate::plan::recovery::salvage::salvage_problem;
use crate::plan::shards::adopt::lacks_stripe;
use crate::plan::shards::cleanup::extra_shards;
use crate::plan::view::View;

fn foreign_shards<'a>(view: &View<'a>, node: NodeId) -> impl Iterator<Item = &'a ShardReport> + use<'a> {
    let state = view.state;
    extra_shards(view, node).filter(|shard| state.is_foreign(shard.id))
}

/// One foreign stripe of each volume that has any: the newest complete one, or else the newest.
fn foreign_stripes(view: &View<'_>) -> BTreeMap<VolumeId, ForeignStripe> {
    let on_server = |(node, _)| foreign_shards(view, node).map(move |shard| (node, shard));
    let mut files: Vec<_> = view.live.nodes().flat_map(on_server).collect();
    // The best file of each shard comes last.
    files.sort_by_key(|(_, shard)| (shard.is_intact(), shard.generation));
    let mut stripes: BTreeMap<(VolumeId, StripeId), ForeignStripe> = BTreeMap::new();
    for (node, &ShardReport { id, summary, .. }) in files {
        let stripe = stripes.entry((id.volume, id.stripe)).or_default();
        stripe.files.insert((node, id));
        let Some(summary) = summary else { continue };
        let empty_layout = || StripeLayout {
            volume: id.volume,
            stripe: id.stripe,
            scheme: summary.scheme,
            data_bytes: summary.data_bytes,
            addresses: vec![String::new(); summary.scheme.shards()],
        };
        let (_, layout) = stripe.readable.get_or_insert_with(|| (summary, empty_layout()));
        if let Some(address) = layout.addresses.get_mut(usize::from(id.number)) {
            *address = view.state.peer(node).address;
        }
    }
    let mut stripes: Vec<_> = stripes.into_iter().map(|((id, _), stripe)| (id, stripe)).collect();
    stripes.sort_by_key(|(_, stripe)| stripe.is_complete());
    stripes.into_iter().collect()
}

/// Plans the salvage of the foreign stripes of the volumes that `adoptions` leaves out.
pub fn shard_salvages(view: &View<'_>, adoptions: &Plan, is_forced: bool) -> Plan {
    let adopted = adoptions.adopted.iter().map(|adoption| adoption.volume);
    let planned: BTreeSet<VolumeId> = adopted.chain(adoptions.skipped.iter().map(|(id, _)| *id)).collect();
    let mut plan = Plan::default();
    for (id, stripe) in foreign_stripes(view) {
        let volume = view.state.volumes.get(&id);
        let is_about_to_be_used =
            planned.contains(&id) || volume.is_some_and(|volume| lacks_stripe(view, id, volume));
        // After a loss of the masters, the other shards are probably on servers that have yet to start.
        let is_wanted = is_forced || stripe.is_complete() || view.state.losses.abandoned.contains_key(&id);
        if is_about_to_be_used || !is_wanted {
            continue;
        }
        if volume.is_some_and(|volume| volume.state != VolumeState::Sealed) {
            plan.skipped.push((id, SkipReason::Writable));
        } else if plan.salvaged.len() >= SALVAGES_MAX {
            plan.skipped.push((id, SkipReason::TooManySalvages));
        } else {
            plan.salvaged.push((id, OldData::Shards(stripe)));
        }
    }
    plan
}

pub fn foreign_shard_warnings(view: &View<'_>) -> Vec<String> {
    let warning = |node: NodeId| {
        let ids: Vec<VolumeId> = foreign_shards(view, node).map(|shard| shard.id.volume).collect();
        let first_ids = || ids.iter().copied().take(STATUS_VOLUMES_MAX);
        first_ids().next()?;
        let advice = match ids.iter().all(|id| view.live.salvages.get(*id).is_some()) {
            true => first_ids()
                .find_map(|id| salvage_problem(view, id))
                .unwrap_or_else(|| "Their data is being copied".to_owned()),
            false => {
                "They are kept, and `hay cluster adopt-volumes` makes their data readable again. If they \
                      remain and no further shards will return, repeat it with --delete-damaged"
                    .to_owned()
            }
        };
        Some(format!(
            "{} holds {} of earlier masters or abandoned volumes, starting with those of volume {}. {advice}",
            view.state.peer(node).address,
            pluralize(ids.len() as u64, "shard", "shards"),
            comma_list(first_ids())
        ))
    };
    crate::format::first_and_count(
        view.live.nodes().filter_map(|(node, _)| warning(node)),
        "servers with foreign shards",
    )
}
