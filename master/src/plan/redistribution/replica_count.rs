//! Plans changes of the replica count, and the removal of surplus replicas. Repair adds the missing ones.
//!
//! Lowering the replica count removes unhealthy members first, then draining ones, then those that add least to the
//! spread. The healthy replicas must be equal and, unless cold, scrubbed within a day. The masters request that
//! scrub.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{GIB, PROPOSAL_COMMANDS_MAX};

use crate::limits::{SURPLUS_SCRUB_AGE_MAX, SURPLUS_SCRUBS_PER_SERVER, SURPLUS_STEP_VOLUMES};
use crate::plan::absence::Absences;
use crate::plan::facts::faults::is_usable_replica;
use crate::plan::facts::replicas::has_sealed;
use crate::plan::facts::sole::has_fixed_count;
use crate::plan::facts::space::{available_bytes, bytes_in_tier};
use crate::plan::facts::tiers::is_in_tier;
use crate::plan::moves::progress::{awaits_bucket_check, copy_blocker};
use crate::plan::placement::capacity::{Capacity, Shortfall};
use crate::plan::placement::new_volumes::domains;
use crate::plan::placement::shards::is_weaker_than;
use crate::plan::repair::automatic::is_expendable;
use crate::plan::view::View;
use crate::state::{Command, TierLabel, Volume};

/// The effect of setting the replica count of some volumes.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CountChange {
    /// The volumes whose replica count in the map must change.
    pub to_set: Vec<VolumeId>,
    /// Number of volumes that do not have this count, or this many replicas, yet.
    pub pending: usize,
    pub copy_bytes: u64,
    pub freed_bytes: u64,
}

/// Plans to give `replicas` to the volumes in `ids` or, if that is `None`, to all volumes and to new ones.
///
/// # Errors
/// Fails if the servers cannot hold a count that rises. A count that is already set is not checked again.
pub fn plan_count(view: &View<'_>, ids: Option<&[VolumeId]>, replicas: u8) -> Result<CountChange, Shortfall> {
    let mut capacity = Capacity::of(view, &[]);
    if ids.is_none() && replicas > view.state.configuration.replicas {
        capacity.check_new_volumes(replicas)?;
    }
    let all = view.state.volumes.iter().filter(|(_, volume)| ids.is_none() && !has_fixed_count(view, volume));
    let named = ids.into_iter().flatten().filter_map(|id| view.state.volumes.get_key_value(id));
    let mut change = CountChange::default();
    for (&id, volume) in all.chain(named) {
        let (present, wanted) = (volume.replicas().count(), usize::from(replicas));
        if let Some(stripe) = view.state.stripe(id).filter(|_| volume.class.tier == TierLabel::Coded) {
            // The count applies when the volume is decoded, which it is if it tolerates fewer failures.
            let is_decoded = is_weaker_than(view, stripe, replicas);
            change.to_set.extend((stripe.replicas != replicas).then_some(id));
            change.pending += usize::from(is_decoded || stripe.replicas != replicas);
            if is_decoded {
                capacity.check_new_volumes(replicas)?;
                change.copy_bytes += stripe.data_bytes.unwrap_or(0) * wanted as u64;
            }
            continue;
        }
        if volume.class.replicas != replicas {
            change.to_set.push(id);
        } else if present == wanted {
            continue;
        }
        let bytes =
            if view.is_empty(id, volume) { 0 } else { bytes_in_tier(view, id, volume, &volume.class.tier) };
        let copies = wanted.saturating_sub(present);
        if replicas > volume.class.replicas {
            capacity.reserve(id, volume, replicas, copies, bytes)?;
        }
        change.pending += 1;
        change.copy_bytes = change.copy_bytes.saturating_add(bytes.saturating_mul(copies as u64));
        let freed_bytes = bytes.saturating_mul(present.saturating_sub(wanted) as u64);
        change.freed_bytes = change.freed_bytes.saturating_add(freed_bytes);
    }
    Ok(change)
}

/// The volumes whose count must change when the whole store's becomes `replicas`.
pub fn differing_volumes(view: &View<'_>, replicas: u8) -> Vec<VolumeId> {
    let changeable = view.state.volumes.iter().filter(|(_, volume)| !has_fixed_count(view, volume));
    let differing = changeable.filter(|(id, volume)| view.state.full_replicas(**id, volume) != replicas);
    differing.map(|(id, _)| *id).collect()
}

/// Plans to return a restored store to the lost store's count, and returns the volumes to raise. Those on a sole warm
/// disk stay as they are. None is lowered, because that would delete replicas that have survived.
///
/// # Errors
/// Fails if the servers cannot hold these volumes, or new ones, with that count.
pub fn plan_restored_count(view: &View<'_>, replicas: u8) -> Result<Vec<VolumeId>, Shortfall> {
    if replicas > view.state.configuration.replicas {
        Capacity::of(view, &[]).check_new_volumes(replicas)?;
    }
    let must_rise = |(id, volume): &(&VolumeId, &Volume)| {
        let is_on_sole_disk = view.policy.has_sole_warm_directory && volume.class.tier == TierLabel::Warm;
        !is_on_sole_disk
            && !has_fixed_count(view, volume)
            && view.state.full_replicas(**id, volume) < replicas
    };
    let ids: Vec<VolumeId> = view.state.volumes.iter().filter(must_rise).map(|(id, _)| *id).collect();
    Ok(plan_count(view, Some(&ids), replicas)?.to_set)
}

/// One step of the search for surplus replicas.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct SurplusPlan {
    pub commands: Vec<Command>,
    /// The replicas that must be scrubbed before another one may be removed.
    pub scrubs: Vec<(NodeId, VolumeId)>,
    /// The `after` of the next step.
    pub next: VolumeId,
}

/// Plans the removal of surplus members, for up to `SURPLUS_STEP_VOLUMES` volumes with ids above `after`.
pub fn plan_surplus(view: &View<'_>, after: VolumeId) -> SurplusPlan {
    // Every plan examines all pending releases, so their number must stay small.
    let releases = view.state.moves.releases.keys().filter(|(_, node)| view.live.alive(*node, view.now));
    let commands_max = PROPOSAL_COMMANDS_MAX.saturating_sub(releases.count());
    let (mut commands, mut scrubs, mut last) = (Vec::new(), Vec::new(), after);
    let mut scrub_counts: BTreeMap<NodeId, usize> = BTreeMap::new();
    let absences = Absences::of(view);
    for id in view.state.surplus_after(after).take(SURPLUS_STEP_VOLUMES) {
        if commands.len() >= commands_max {
            break;
        }
        last = id;
        let Some(volume) = view.state.volumes.get(&id) else { continue };
        let Some(node) = surplus_member(view, id) else {
            let lost = absences.lost_surplus(view, id);
            commands.extend(lost.map(|node| Command::RemoveLostSurplus {
                volume: id,
                epoch: volume.epoch,
                node,
            }));
            continue;
        };
        let unverified = unverified_members(view, id, volume, node);
        if unverified.is_empty() {
            commands.push(Command::RemoveSurplus { volume: id, epoch: volume.epoch, node });
        }
        for member in unverified {
            let count = scrub_counts.entry(member).or_default();
            *count += 1;
            if *count <= SURPLUS_SCRUBS_PER_SERVER && view.live.is_scrub_due(member, id, view.now) {
                scrubs.push((member, id));
            }
        }
    }
    let next = if view.state.surplus_after(last).next().is_some() { last } else { VolumeId(0) };
    SurplusPlan { commands, scrubs, next }
}

/// The members that would stay and have not been scrubbed recently. Digests cover only names, so the replica on
/// `leaving` may have the only readable instance of a needle. Bucket servers share their objects, which a scrub
/// would download.
fn unverified_members(view: &View<'_>, id: VolumeId, volume: &Volume, leaving: NodeId) -> Vec<NodeId> {
    if view.live.report(leaving, id, view.now).is_none() {
        return Vec::new();
    }
    let is_recent =
        |ms: u64| ms > 0 && Duration::from_millis(view.wall_ms.abs_diff(ms)) < SURPLUS_SCRUB_AGE_MAX;
    let is_unverified = |node: &NodeId| {
        *node != leaving
            && !view.state.is_bucket_server(*node)
            && is_usable_replica(view, id, *node)
            && view.live.report(*node, id, view.now).is_some_and(|report| !is_recent(report.scrubbed_ms))
    };
    volume.replicas().filter(is_unverified).collect()
}

/// The member that can leave a volume with too many replicas. Unhealthy members leave first.
///
/// Enough healthy replicas must remain, and all of them must hold the same needles, because the master cannot
/// tell which of two different replicas is right.
pub(crate) fn surplus_member(view: &View<'_>, id: VolumeId) -> Option<NodeId> {
    let volume = view.state.volumes.get(&id).filter(|volume| volume.has_surplus())?;
    let report = |node: NodeId| view.live.report(node, id, view.now);
    // Such a member is about to become usable or dead, and may be the better one to keep.
    let is_undecided = |node: NodeId| {
        view.live.alive(node, view.now) && !view.live.is_responsive(node, view.now)
            || report(node).is_some_and(|report| report.is_healthy() && !has_sealed(report, volume.epoch))
    };
    // Coding and decoding change the number of members themselves.
    let is_converting = view.state.stripe(id).is_some()
        && view.state.moves.jobs.contains_key(&id)
        && copy_blocker(view, id, volume).is_none();
    if is_converting
        || !view.state.is_settled(id, volume)
        || awaits_bucket_check(view, id, volume)
        || volume.replicas().any(is_undecided)
    {
        return None;
    }
    let mut healthy: Vec<NodeId> =
        volume.replicas().filter(|node| is_usable_replica(view, id, *node)).collect();
    let is_complete = |node: &NodeId| report(*node).is_some_and(|report| !report.incomplete);
    if healthy.iter().any(is_complete) {
        healthy.retain(is_complete);
    }
    let needles =
        |node: &NodeId| report(*node).and_then(|report| Some((report.names_digest?, report.needles)));
    let first = needles(healthy.first()?)?;
    if healthy.iter().any(|node| needles(node) != Some(first)) {
        return None;
    }
    if healthy.len() < volume.members.len() {
        return volume
            .replicas()
            .find(|node| !healthy.contains(node) && is_expendable(view, id, *node, &healthy));
    }
    let tier = view.state.moves.jobs.get(&id).map_or(&volume.class.tier, |job| &job.goal.tier);
    let rank = |node: &NodeId| {
        let others: Vec<NodeId> = volume.replicas().filter(|other| other != node).collect();
        let is_misplaced = view.is_draining(*node) || !is_in_tier(view, *node, tier);
        (is_misplaced, domains(view, &others), Reverse(available_bytes(view, *node) / GIB))
    };
    // Break ties differently for each volume, so that equally full servers all give up some.
    let start = (id.0 as usize).checked_rem(healthy.len())?;
    healthy.rotate_left(start);
    let leaving = healthy.iter().copied().max_by_key(rank)?;
    healthy.retain(|node| *node != leaving);
    is_expendable(view, id, leaving, &healthy).then_some(leaving)
}
