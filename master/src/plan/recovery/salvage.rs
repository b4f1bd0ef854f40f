//! Plans *salvages*, which remove old data that may hold needles that a volume's members lack: a stale file, or foreign
//! shards. See docs/design/volumes.md.
//!
//! Each member in turn is repaired in place, with the old data as a further source. That data is deleted once all have
//! reported success. Its server never joins the volume, so it may be read-only, full or draining.
//!
//! - A failure to read the old data leaves the member healthy. Retries back off from 5 s to 6 hours.
//! - A dropped volume first returns to the map with one member. If that member fails before the volume is
//!   replicated, the status is `degraded` until it returns or the volume is abandoned.
//! - A coded volume is first decoded.
//!
//! Four salvages run at a time, and none starts in a maintenance window. Only the leader knows their progress,
//! because a repeated step copies nothing twice.

use std::collections::BTreeSet;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::SizeClass;
use hay_common::tiers::{SalvageSource, Tier};

use super::leftovers::is_stale;
use crate::limits::SALVAGES_RUNNING_MAX;
use crate::live::{OldData, Salvage, ServerCommand};
use crate::plan::facts::eligibility::eligible_targets;
use crate::plan::facts::faults::is_usable_replica;
use crate::plan::facts::replicas::reports;
use crate::plan::facts::space::{available_bytes, data_bytes};
use crate::plan::moves::jobs::resolve_goal;
use crate::plan::moves::progress::{Next, next_step};
use crate::plan::placement::slots::Slots;
use crate::plan::shards::cleanup::Generations;
use crate::plan::view::View;
use crate::state::{Abandonment, Job, TierLabel, Volume};

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SalvageStep {
    /// Returns a dropped volume to the map, with `member` as its only member.
    Revive {
        member: NodeId,
        size: SizeClass,
        epoch: Epoch,
    },
    /// Moves a coded volume to this tier, because shards cannot grow.
    Decode(Tier),
    /// Repairs a member of a volume that is in `epoch`.
    Copy {
        member: NodeId,
        epoch: Epoch,
    },
    /// Deletes the old data.
    Delete(Vec<(NodeId, ServerCommand)>),
    End,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
enum Delay {
    #[error("it is being repaired or moved")]
    Busy,
    #[error("it does not have all its healthy replicas")]
    Unhealthy,
    #[error("its servers lack the free space for the old data")]
    NoSpace,
    #[error("it must be decoded first; `hay volume move ID --to warm --dry-run` shows the obstacle")]
    Coded,
}

/// The old data, as reported now.
struct Found {
    class: SizeClass,
    epoch: Epoch,
    live_bytes: u64,
}

/// The steps that are due. A server gets one only while it is the target of no repair.
pub fn plan_salvages(view: &View<'_>) -> Vec<(VolumeId, SalvageStep)> {
    let target = |job: &Job| match job {
        Job::Backfill { target, .. } => Some(*target),
        Job::Seal { .. } => None,
    };
    let mut busy: BTreeSet<NodeId> = view.state.jobs.values().filter_map(target).collect();
    let planned: Vec<_> =
        view.live.salvages.all().map(|(id, salvage)| (id, salvage, next(view, id, salvage))).collect();
    let mut running =
        planned.iter().filter(|(_, salvage, step)| salvage.attempts > 0 && *step == Err(Delay::Busy)).count();
    let mut steps = Vec::new();
    for (id, salvage, step) in planned {
        let Ok(step) = step else { continue };
        let follows_decoding = salvage.is_decoding && matches!(step, SalvageStep::Copy { .. });
        let is_due = follows_decoding || salvage.retry_at <= view.now;
        let may_start = running < SALVAGES_RUNNING_MAX && is_due && !view.in_maintenance();
        let starts = match step {
            SalvageStep::Delete(_) | SalvageStep::End => {
                steps.push((id, step));
                continue;
            }
            SalvageStep::Decode(_) => may_start,
            SalvageStep::Revive { member, .. } | SalvageStep::Copy { member, .. } => {
                may_start && busy.insert(member)
            }
        };
        if starts {
            running += 1;
            steps.push((id, step));
        }
    }
    steps
}

/// Why the salvage of a volume is not advancing.
pub fn salvage_problem(view: &View<'_>, id: VolumeId) -> Option<String> {
    let salvage = view.live.salvages.get(id)?;
    match next(view, id, salvage) {
        Err(Delay::Busy) => None,
        Err(delay) => Some(format!("Volume {id} waits because {delay}")),
        Ok(_) => salvage.is_failing().then(|| format!("The copy into volume {id} keeps failing; look for `salvage` in the logs. If the old data is damaged, \
 `hay cluster adopt-volumes --delete-damaged` keeps what is readable")), }
}

/// The old data that the running repair of `member` copies from, if that repair is a step of a salvage.
pub(crate) fn salvage_source(view: &View<'_>, id: VolumeId, member: NodeId) -> Option<SalvageSource> {
    let epoch = view.state.volumes.get(&id)?.epoch;
    let &Salvage { ref data, is_forced, .. } =
        view.live.salvages.get(id).filter(|salvage| salvage.is_step(member, epoch))?;
    Some(match data {
        OldData::File { node, .. } => SalvageSource::File {
            node: *node,
            address: view.state.peer(*node).address,
            needles: view.live.report(*node, id, view.now)?.needles,
            is_forced,
        },
        OldData::Shards(stripe) => SalvageSource::Shards { layout: stripe.readable.clone()?.1, is_forced },
    })
}

fn next(view: &View<'_>, id: VolumeId, salvage: &Salvage) -> Result<SalvageStep, Delay> {
    if view.state.backfills(id).next().is_some() {
        return Err(Delay::Busy);
    }
    if !is_unchanged(view, id, &salvage.data) {
        return Ok(SalvageStep::End);
    }
    let Some(found) = find(view, id, &salvage.data) else { return Ok(deletion(view, id, salvage)) };
    let Some(volume) = view.state.volumes.get(&id) else {
        // If a step has succeeded, the volume was dropped because it had no needles, unless its members were lost.
        let is_lost = view.state.losses.abandoned.get(&id) == Some(&Abandonment::Total);
        return if salvage.has_any_finished() && !is_lost {
            Ok(deletion(view, id, salvage))
        } else {
            revival(view, id, &salvage.data, &found)
        };
    };
    if is_moving(view, id, volume) {
        return Err(Delay::Busy);
    }
    if !view.state.is_settled(id, volume) || !volume.replicas().all(|node| is_usable_replica(view, id, node))
    {
        return Err(Delay::Unhealthy);
    }
    let Some(member) = volume.replicas().find(|node| !salvage.has_finished(*node, volume.epoch)) else {
        let has_all_replicas = volume.members.len() >= usize::from(volume.class.replicas);
        return has_all_replicas.then(|| deletion(view, id, salvage)).ok_or(Delay::Unhealthy);
    };
    if view.state.stripe(id).is_some() {
        let is_open = |tier: &Tier| {
            !view.state.moves.jobs.contains_key(&id) && resolve_goal(view, id, tier.name()).is_ok()
        };
        match ([Tier::Warm, Tier::Hot].into_iter().find(is_open), &salvage.data) {
            (Some(tier), _) => return Ok(SalvageStep::Decode(tier)),
            (None, OldData::Shards(_)) => return Err(Delay::Coded),
            // The file itself may block the move. The indexes then store its extra needles in full.
            (None, OldData::File { .. }) => {}
        }
    }
    let missing_bytes = found.live_bytes.saturating_sub(data_bytes(view, id, volume));
    let has_space = |node| view.state.is_bucket_server(node) || available_bytes(view, node) >= missing_bytes;
    if !volume.replicas().all(has_space) {
        Err(Delay::NoSpace)
    } else {
        Ok(SalvageStep::Copy { member, epoch: volume.epoch })
    }
}

/// Whether a move of the volume is advancing. A blocked one may be waiting for the salvage.
fn is_moving(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    view.state.moves.jobs.get(&id).filter(|job| !job.paused).is_some_and(|job| {
        job.transfer.is_some()
            || !matches!(next_step(view, id, volume, &job.goal, &Slots::default(), None), Next::Blocked(_))
    })
}

/// Whether the old data is reported as it was, and is still not in use.
fn is_unchanged(view: &View<'_>, id: VolumeId, data: &OldData) -> bool {
    match data {
        OldData::File { node, .. } => view.live.report(*node, id, view.now).is_some_and(|report| {
            OldData::file(*node, report) == *data && is_stale(view.state, *node, report)
        }),
        // A shard that has returned meanwhile may make more of the others readable.
        OldData::Shards(stripe) => {
            let stripe_id = stripe.files.first().map(|(_, shard)| shard.stripe);
            let servers = view.live.nodes().filter(|(node, _)| view.live.is_reporting(*node, view.now));
            let files =
                servers.flat_map(|(node, live)| live.shards.of_volume(id).map(move |shard| (node, shard.id)));
            let foreign =
                files.filter(|(_, shard)| Some(shard.stripe) == stripe_id && view.state.is_foreign(*shard));
            foreign.collect::<BTreeSet<_>>() == stripe.files
        }
    }
}

/// Returns `None` if nothing can be read from the old data.
fn find(view: &View<'_>, id: VolumeId, data: &OldData) -> Option<Found> {
    match data {
        OldData::File { node, .. } => view.live.report(*node, id, view.now).map(|report| Found {
            class: report.class,
            epoch: report.epoch,
            live_bytes: report.size_bytes.saturating_sub(report.garbage_bytes),
        }),
        OldData::Shards(stripe) => stripe.readable.as_ref().map(|(summary, _)| Found {
            class: summary.class,
            epoch: Epoch(0),
            live_bytes: summary.data_bytes,
        }),
    }
}

/// A stale file's own server needs no copy, so it is the best member if it can take volumes.
fn revival(view: &View<'_>, id: VolumeId, data: &OldData, found: &Found) -> Result<SalvageStep, Delay> {
    let is_holder = |node: &NodeId| matches!(data, OldData::File { node: holder, .. } if holder == node);
    let can_copy =
        |node: &NodeId| !view.live.holds(*node, id) && available_bytes(view, *node) >= found.live_bytes;
    let in_tier = |tier| eligible_targets(view, tier);
    let fits_warm_tier =
        view.live.count_independent(in_tier(&TierLabel::Warm)) >= view.state.configuration.replicas.into();
    let servers = in_tier(&TierLabel::Hot).chain(in_tier(&TierLabel::Warm).filter(|_| fits_warm_tier));
    let candidates = servers.filter(|node| is_holder(node) || can_copy(node));
    let member = candidates
        .max_by_key(|node| (is_holder(node), available_bytes(view, *node)))
        .ok_or(Delay::NoSpace)?;
    Ok(SalvageStep::Revive { member, size: found.class, epoch: found.epoch })
}

fn deletion(view: &View<'_>, id: VolumeId, salvage: &Salvage) -> SalvageStep {
    match &salvage.data {
        OldData::File { node, epoch, .. } => {
            // A server that rejoins the volume does so in this epoch or a later one, and then ignores the command.
            let epoch = Epoch(epoch.0.saturating_add(1));
            // The server would refuse members that are marked incomplete, although they have all its needles now.
            let is_complete = |volume: &&Volume| reports(view, id, volume).all(|report| !report.incomplete);
            let members =
                view.state.volumes.get(&id).filter(is_complete).map(|volume| view.state.peers(volume));
            let release = (*node, ServerCommand::Release { volume: id, epoch, members });
            SalvageStep::Delete(
                view.live.is_command_due(*node, id, epoch, view.now).then_some(release).into_iter().collect(),
            )
        }
        OldData::Shards(stripe) if salvage.is_forced || stripe.is_complete() => {
            let commands = stripe.files.iter().map(|(node, id)| (*node, Generations::All.delete(*id)));
            let due =
                commands.filter(|(node, command)| view.live.is_shard_command_due(*node, command, view.now));
            SalvageStep::Delete(due.map(|(node, command)| (node, ServerCommand::Shard(command))).collect())
        }
        // With further shards, these may yet give more data.
        OldData::Shards(_) => SalvageStep::End,
    }
}
