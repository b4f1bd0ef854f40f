//! Plans the adoption of volumes that servers hold but the map does not contain. The masters that created
//! them are lost, or had a newer log than these.
//!
//! Adoption requires an operator. Otherwise a long-absent server or a copied disk would bring back deleted
//! volumes by itself.
//!
//! Random or clock-based volume ids would avoid collisions but always have ten digits. Masters without any volume first
//! wait for the servers that have begun to report. Skipped volumes are never reported as deleted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::{SizeClass, VolumeState};

use super::foreign_shards::shard_salvages;
use crate::live::{OldData, VolumeReport};
use crate::plan::actions::adoption::{Adoption, Plan, SkipReason};
use crate::plan::facts::replicas::{ReplicaState, replica_states};
use crate::plan::facts::shards::is_serving;
use crate::plan::facts::stray_files::{is_abandoned_file, is_unknown};
use crate::plan::shards::adopt::{adopt_from_shards, indexed_stripes, unmapped_volumes};
use crate::plan::view::View;
use crate::state::{Command, Volume};

/// The command that skips past reported volume ids that these masters never assigned. No volume may be
/// created until it is applied, or two volumes could share an id.
///
/// If these masters heard from an empty server first, they may already have assigned all reported ids
/// themselves. A duplicate id then triggers the skip instead.
pub fn skip_ids(view: &View<'_>) -> Option<Command> {
    let upto = view
        .live
        .nodes()
        .map(|(_, live_node)| {
            let last_shard = live_node.shards.files.keys().next_back();
            live_node.volumes.highest().max(last_shard.map_or(VolumeId(0), |shard| shard.volume))
        })
        .max()?;
    let last = view.state.last_volume;
    let has_duplicate_id = || view.state.skipped_ids.is_empty() && !duplicate_ids(view).is_empty();
    if upto.0 <= last && !has_duplicate_id() {
        return None;
    }
    Some(Command::SkipIds { upto: upto.max(VolumeId(last.saturating_add(1))) })
}

/// Whether volume ids may be assigned now. Masters with an empty map may be new masters of an existing
/// cluster, so they wait until every connected server has finished its full report.
pub(crate) fn may_assign_ids(view: &View<'_>) -> bool {
    let is_awaiting_report =
        |node| view.live.alive(node, view.now) && !view.live.is_reporting(node, view.now);
    skip_ids(view).is_none()
        && !(view.state.volumes.is_empty() && view.live.nodes().any(|(node, _)| is_awaiting_report(node)))
}

/// Open volumes whose id a non-member also holds with data. Members change only while a volume is sealed, so
/// that replica belongs to a different volume, created by earlier masters.
fn duplicate_ids<'a>(view: &View<'a>) -> BTreeMap<VolumeId, &'a Volume> {
    let mut found = BTreeMap::new();
    for (node, live_node) in view.live.nodes().filter(|(node, _)| view.live.is_reporting(*node, view.now)) {
        if live_node.shards.files.len() > view.state.coding.volumes_on(node).len() {
            found.extend(
                view.state.open_volumes().filter(|(id, _)| live_node.shards.of_volume(*id).next().is_some()),
            );
        }
        // Fast path, as in `stale_replicas`: this runs on every plan, and most servers hold no extra volumes.
        if live_node.volumes.count() <= view.state.volume_count_on(node) {
            continue;
        }
        found.extend(view.state.open_volumes().filter(|(id, volume)| {
            volume.members.iter().all(|member| member.node != node)
                && live_node.volumes.get(*id).is_some_and(|report| report.needles > 0)
        }));
    }
    found
}

type Holders<'a> = BTreeMap<VolumeId, Vec<(NodeId, &'a VolumeReport)>>;

fn holders<'a>(view: &View<'a>, is_wanted: impl Fn(NodeId, &VolumeReport) -> bool) -> Holders<'a> {
    let mut holders = Holders::new();
    let live = view.live;
    for (node, live_node) in live.nodes().filter(|(node, _)| live.is_reporting(*node, view.now)) {
        // An unfinished index may point to unfinished shards. Finished shards can restore it.
        let is_index = view.state.is_index_server(node);
        for report in live_node
            .volumes
            .all()
            .filter(|report| !(is_index && report.backfilling) && is_wanted(node, report))
        {
            holders.entry(report.id).or_default().push((node, report));
        }
    }
    holders
}

/// The reported volumes that are unknown to these masters.
pub fn unknown_volumes(view: &View<'_>) -> Vec<VolumeId> {
    // Avoid the scan on every status request, because servers may hold hundreds of thousands of volumes.
    if view.state.skipped_ids.is_empty() && skip_ids(view).is_none() {
        return Vec::new();
    }
    holders(view, |_, report| is_unknown(view.state, report)).into_keys().collect()
}

/// Whether a non-member's replica should be added to a volume that is already in the map. Either the volume
/// was adopted before this server reported, or the lost masters had made the server a member. If a complete
/// replica exists and another member is merely absent, a repair is the better choice.
fn is_missing_member(view: &View<'_>, node: NodeId, report: &VolumeReport) -> bool {
    let is_needed = |volume: &Volume| {
        let replica_states = replica_states(view, report.id, volume);
        let is_sound = replica_states.iter().any(ReplicaState::is_sound);
        match volume.state {
            VolumeState::Sealed => {
                view.state.backfills(report.id).next().is_none()
                    && (!is_sound || volume.members.len() < usize::from(volume.class.replicas))
            }
            // No member is left to seal it, and this replica shows that it was already sealed.
            VolumeState::Writable => {
                !replica_states.iter().any(ReplicaState::is_present) && has_seen_seal(report)
            }
            VolumeState::Creating => false,
        }
    };
    view.state.is_skipped_id(report.id)
        && report.needles > 0
        && view.state.volumes.get(&report.id).is_some_and(|volume| {
            volume.members.len() < REPLICAS_MAX
                && volume.members.iter().all(|member| member.node != node)
                && is_needed(volume)
        })
}

/// Whether the replica shows that the volume was sealed. Only sealed volumes are repaired, so `backfilling`
/// counts too.
fn has_seen_seal(report: &VolumeReport) -> bool {
    report.state == VolumeState::Sealed || report.backfilling
}

/// Plans the adoption of all reported volumes and replicas that are missing from the map.
pub fn adoptions(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let is_adoptable = |node, report: &VolumeReport| {
        is_unknown(view.state, report)
            || is_missing_member(view, node, report)
            || is_abandoned_file(view.state, node, report)
    };
    let from_shards =
        unmapped_volumes(view).into_iter().map(|(id, stripe)| (id, adopt_from_shards(view, id, stripe)));
    let mut found: BTreeMap<_, _> = from_shards.collect();
    for (id, holders) in holders(view, is_adoptable) {
        // The shards are complete, unlike a partial copy or an empty volume that these masters gave the same id.
        if !found.contains_key(&id)
            || holders.iter().any(|(_, report)| report.needles > 0 && report.is_healthy())
        {
            found.insert(id, adoption(view, id, holders));
        }
    }
    for (id, adoption) in found {
        match adoption {
            Ok(adoption) => plan.adopted.push(adoption),
            Err(reason) => plan.skipped.push((id, reason)),
        }
    }
    let shards = shard_salvages(view, &plan, false);
    plan.salvaged = shards.salvaged;
    plan.skipped.extend(shards.skipped);
    plan
}

/// Plans `hay cluster adopt-volumes --delete-damaged`: the foreign shards, and the stale files whose salvage is failing.
pub fn forced_salvages(view: &View<'_>) -> Plan {
    let mut plan = shard_salvages(view, &adoptions(view), true);
    let failing = view
        .live
        .salvages
        .all()
        .filter(|(_, salvage)| salvage.is_failing() && matches!(salvage.data, OldData::File { .. }));
    plan.salvaged.extend(failing.map(|(id, salvage)| (id, salvage.data.clone())));
    plan
}

/// Plans a merge, which makes every server that holds data under a volume's id a member of that volume.
///
/// Such a replica may be a different volume from earlier masters, or a stale replica left by a repair, and
/// the two look the same. In the first case, the merge is the only way to read its data. In the second, the
/// extra replica is harmless, but needles deleted since come back as garbage.
pub fn merges(view: &View<'_>) -> Plan {
    let mut plan = Plan::default();
    let is_non_member_replica = |node, report: &VolumeReport| {
        let volume = view.state.volumes.get(&report.id);
        report.needles > 0
            && volume.is_some_and(|volume| volume.members.iter().all(|member| member.node != node))
    };
    for (id, holders) in holders(view, is_non_member_replica) {
        match merge(view, id, &holders) {
            Ok(adoption) => plan.adopted.push(adoption),
            Err(reason) => plan.skipped.push((id, reason)),
        }
    }
    plan
}

fn merge(view: &View<'_>, id: VolumeId, holders: &[(NodeId, &VolumeReport)]) -> Result<Adoption, SkipReason> {
    let volume = view.state.volumes.get(&id).ok_or(SkipReason::Repairing)?;
    if holders.iter().any(|(_, report)| report.class != volume.class.size) {
        return Err(SkipReason::ClassMismatch);
    }
    if volume.state != VolumeState::Sealed {
        return Err(SkipReason::Writable);
    }
    check_one_stripe(view, id, holders)?;
    if view.state.backfills(id).next().is_some() {
        return Err(SkipReason::Repairing);
    }
    let free_slots = REPLICAS_MAX.saturating_sub(volume.members.len());
    if free_slots == 0 {
        return Err(SkipReason::TooManyReplicas);
    }
    let command = Command::AdoptUnreconciled {
        volume: id,
        size: volume.class.size,
        replicas: volume.class.replicas,
        epoch: holders.iter().map(|(_, report)| report.epoch).max().unwrap_or_default(),
        is_sealed: true,
        nodes: holders.iter().map(|(node, _)| *node).take(free_slots).collect(),
    };
    Ok(Adoption {
        volume: id,
        command,
        needles: holders.iter().map(|(_, report)| report.needles).max().unwrap_or(0),
        size_bytes: holders.iter().map(|(_, report)| report.size_bytes).max().unwrap_or(0),
        is_under_replicated: false,
    })
}

/// Chooses the members of an adopted volume. They are the servers with the highest epoch, because every
/// membership change raises it and former members never saw the new one. Other holders are added only if
/// there are too few members or none is known to be complete; an extra replica is harmless. An unfinished
/// repair target comes last. As a member it abandons the repair and counts as incomplete.
fn adoption(
    view: &View<'_>,
    id: VolumeId,
    mut holders: Vec<(NodeId, &VolumeReport)>,
) -> Result<Adoption, SkipReason> {
    if holders.iter().any(|(_, report)| report.needles > 0) {
        // Every replica holds all acknowledged needles, so an empty one beside non-empty ones is a different
        // volume or has lost its data.
        holders.retain(|(_, report)| report.needles > 0);
    }
    holders.sort_by_key(|(node, report)| {
        (report.backfilling, Reverse(report.epoch), !report.is_healthy(), *node)
    });
    let newest = holders.iter().find_map(|(_, report)| report.tiering.stripe);
    holders.retain(|(_, report)| report.tiering.stripe.is_none() || report.tiering.stripe == newest);
    check_one_stripe(view, id, &holders)?;
    let classes: BTreeSet<SizeClass> = holders.iter().map(|(_, report)| report.class).collect();
    let (Some(size), 1) = (classes.first().copied(), classes.len()) else {
        return Err(SkipReason::ClassMismatch);
    };
    let best = holders.first().map(|(_, report)| (report.backfilling, report.epoch));
    let is_current = |report: &VolumeReport| Some((report.backfilling, report.epoch)) == best;
    let current_holders = holders.iter().filter(|(_, report)| is_current(report)).count();
    let replicas = current_holders.clamp(usize::from(view.state.configuration.replicas).max(1), REPLICAS_MAX);
    let mut chosen: Vec<(NodeId, &VolumeReport)> = Vec::new();
    for (node, report) in &holders {
        let has_healthy = chosen.iter().any(|(_, report)| report.is_healthy());
        if is_current(report) || chosen.len() < replicas || !has_healthy {
            chosen.push((*node, report));
        }
    }
    chosen.truncate(REPLICAS_MAX);
    let target_replicas = u8::try_from(replicas).unwrap_or(u8::MAX);
    let epoch = holders.iter().map(|(_, report)| report.epoch).max().unwrap_or_default();
    let is_sealed = holders.iter().any(|(_, report)| has_seen_seal(report));
    let nodes = chosen.iter().map(|(node, _)| *node).collect();
    let existing = view.state.volumes.get(&id);
    // Replicas that differ could be two volumes with the same id, so mark the volume as mixed.
    let command = match existing.is_none() && have_same_needles(&chosen) {
        true => Command::Adopt { volume: id, size, replicas: target_replicas, epoch, is_sealed, nodes },
        false => Command::AdoptUnreconciled {
            volume: id,
            size,
            replicas: target_replicas,
            epoch,
            is_sealed,
            nodes,
        },
    };
    let present = existing.map_or(0, |volume| {
        replica_states(view, id, volume).iter().filter(|replica| replica.counts_as_replica()).count()
    });
    Ok(Adoption {
        volume: id,
        command,
        needles: holders.iter().map(|(_, report)| report.needles).max().unwrap_or(0),
        size_bytes: holders.iter().map(|(_, report)| report.size_bytes).max().unwrap_or(0),
        is_under_replicated: present + chosen.iter().filter(|(_, report)| report.is_healthy()).count()
            < replicas,
    })
}

/// Checks that the new members and the present ones all point to the same shards, if to any.
fn check_one_stripe(
    view: &View<'_>,
    id: VolumeId,
    holders: &[(NodeId, &VolumeReport)],
) -> Result<(), SkipReason> {
    if holders
        .iter()
        .any(|(node, report)| view.state.is_index_server(*node) && report.tiering.bucket.is_none())
    {
        return Err(SkipReason::IndexUnread);
    }
    let mut stripes =
        view.state.volumes.get(&id).map(|volume| indexed_stripes(view, id, volume)).unwrap_or_default();
    stripes.extend(view.state.stripe(id).filter(|_| is_serving(view, id)).map(|stripe| stripe.id));
    stripes.extend(holders.iter().filter_map(|(_, report)| report.tiering.stripe));
    if stripes.len() > 1 { Err(SkipReason::TwoStripes) } else { Ok(()) }
}

/// Whether all replicas report the same needle digest and count. True for a single replica.
fn have_same_needles(replicas: &[(NodeId, &VolumeReport)]) -> bool {
    let names_digest = |(_, report): &(NodeId, &VolumeReport)| {
        report.names_digest.map(|names_digest| (names_digest, report.needles))
    };
    let all: BTreeSet<_> = replicas.iter().map(names_digest).collect();
    replicas.len() == 1 || all.len() == 1 && !all.contains(&None)
}

/// Empty volumes whose id another server holds with data. These masters assigned the id before hearing from
/// that server. Such volumes are sealed and then dropped like any empty volume.
pub(crate) fn empty_duplicates<'a>(view: &View<'a>) -> impl Iterator<Item = (VolumeId, &'a Volume)> {
    let is_droppable =
        |(id, volume): &(VolumeId, &Volume)| view.writable(*id, volume) && view.is_empty(*id, volume);
    duplicate_ids(view).into_iter().filter(is_droppable)
}
