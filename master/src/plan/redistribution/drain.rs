//! Empties the servers that an operator is draining. Each volume moves within its tier, so the old replica
//! stays a member until its successor has been verified.
//!
//! Drains and replica counts are in the masters' state, so any leader continues the work. An affected volume that
//! is still writable is sealed only once writers have another. A drain accepts a worse spread over zones and racks
//! only if no better server is expected back. It survives forced recovery, because its server may be about to be
//! removed.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::MoveReason;

use super::replica_count::surplus_member;
use super::shards::{DrainCursors, check_shard_drain};
use crate::limits::{DRAIN_STEP_WORK, MOVES_PER_SERVER};
use crate::live::VolumeReport;
use crate::plan::facts::eligibility::{Excluded, excluded};
use crate::plan::facts::replicas::must_close;
use crate::plan::facts::space::bytes_in_tier;
use crate::plan::facts::stray_files::{is_abandoned_file, is_unknown};
use crate::plan::facts::tiers::is_in_tier;
use crate::plan::moves::cleanup::release_blocker;
use crate::plan::moves::jobs::describe_job;
use crate::plan::moves::progress::{awaits_bucket_check, best_transfers, copy_blocker};
use crate::plan::placement::capacity::{Capacity, Shortfall};
use crate::plan::placement::census::has_successor;
use crate::plan::placement::new_volumes::domains;
use crate::plan::shards::cleanup::extra_shards;
use crate::plan::view::View;
use crate::state::{Goal, Transfer, Volume};

/// The volumes that must close and can be sealed now, because writers have another one of their size class.
pub(crate) fn due_to_close(view: &View<'_>) -> Vec<VolumeId> {
    let mut sizes = BTreeMap::new();
    let due = view.state.open_volumes().filter(|(id, volume)| {
        must_close(view, volume)
            && view.writable(*id, volume)
            && *sizes.entry(volume.class.size).or_insert_with_key(|size| has_successor(view, *size))
    });
    due.map(|(id, _)| id).collect()
}

/// Checks that the other servers can take over the volumes of `nodes` and of the servers that are already
/// draining, and can hold new volumes.
///
/// # Errors
/// See [`Shortfall`].
pub fn check_drain(view: &View<'_>, nodes: &[NodeId]) -> Result<(), Shortfall> {
    let mut capacity = Capacity::of(view, nodes);
    let is_in_drained_tier = |node: &&NodeId| {
        let tier = view.state.nodes.get(node).map(|info| &info.tier);
        nodes.iter().any(|named| tier.is_some_and(|tier| is_in_tier(view, *named, tier)))
    };
    let leaving: BTreeSet<NodeId> =
        view.state.maintenance.draining.iter().filter(is_in_drained_tier).chain(nodes).copied().collect();
    for id in leaving.iter().flat_map(|node| view.state.volumes_on(*node)).collect::<BTreeSet<_>>() {
        let Some(volume) = view.state.volumes.get(&id) else { continue };
        // An empty volume is dropped.
        if volume.state == VolumeState::Creating || view.is_empty(id, volume) {
            continue;
        }
        let staying = volume.replicas().filter(|node| !leaving.contains(node)).count();
        let copies = volume.replicas().count().min(volume.class.replicas.into()).saturating_sub(staying);
        let bytes = bytes_in_tier(view, id, volume, &volume.class.tier);
        capacity.reserve(id, volume, volume.class.replicas, copies, bytes)?;
    }
    check_shard_drain(view, &leaving, 64 * DRAIN_STEP_WORK)?;
    capacity.check_new_volumes(view.state.configuration.replicas)
}

/// Each draining server's share of `DRAIN_STEP_WORK`.
fn work_share(view: &View<'_>) -> usize {
    DRAIN_STEP_WORK.div_ceil(view.state.maintenance.draining.len().max(1))
}

/// Like [`continue_drain`], from the first volume of each server.
pub fn plan_drain(view: &View<'_>, limit: usize) -> Vec<(VolumeId, Goal)> {
    continue_drain(view, limit, &mut DrainCursors::new())
}

/// Plans up to `limit` moves off the draining servers, and up to `MOVES_PER_SERVER` for each, including those
/// in progress. The work is bounded, so each server's search continues where the last one ended.
pub fn continue_drain(view: &View<'_>, limit: usize, cursors: &mut DrainCursors) -> Vec<(VolumeId, Goal)> {
    cursors.retain(|node, _| view.state.maintenance.draining.contains(node));
    let (mut outgoing, mut incoming) = (BTreeMap::new(), BTreeMap::new());
    for job in view.state.moves.jobs.values().filter(|job| !job.paused) {
        *outgoing.entry(job.goal.source).or_insert(0) += 1;
        *incoming.entry(job.goal.target).or_insert(0) += 1;
    }
    let mut moves = BTreeMap::new();
    for &source in &view.state.maintenance.draining {
        let mut free_slots =
            MOVES_PER_SERVER.saturating_sub(outgoing.get(&Some(source)).copied().unwrap_or(0));
        if free_slots == 0 || !view.live.is_reporting(source, view.now) {
            continue;
        }
        let cursor = cursors.entry(source).or_insert(VolumeId(0));
        let (start, mut work) = (*cursor, 0);
        let earlier = view.state.volumes_on(source).take_while(|id| *id <= start);
        for id in view.state.volumes_on_after(source, start).chain(earlier) {
            if free_slots == 0 || moves.len() >= limit || work >= work_share(view) {
                break;
            }
            *cursor = id;
            let Some(volume) = view.state.volumes.get(&id) else { continue };
            work += volume.members.len();
            // A volume with two draining members needs only one move.
            if moves.contains_key(&id)
                || view.state.moves.jobs.contains_key(&id)
                || leaves_without_copy(view, id, volume)
                || volume_blocker(view, id, volume).is_some()
            {
                continue;
            }
            work += view.state.nodes.len();
            let targets =
                transfers(view, id, volume, source).unwrap_or_default().into_iter().map(|t| t.target);
            let Some(target) = targets.min_by_key(|target| incoming.get(&Some(*target)).copied()) else {
                continue;
            };
            *incoming.entry(Some(target)).or_insert(0) += 1;
            free_slots -= 1;
            moves.insert(id, Goal { target: Some(target), ..goal(volume, source) });
        }
    }
    moves.into_iter().collect()
}

fn goal(volume: &Volume, source: NodeId) -> Goal {
    Goal { tier: volume.class.tier.clone(), source: Some(source), target: None, reason: MoveReason::Drain }
}

/// Whether the volume is about to be dropped, or to lose a surplus member.
fn leaves_without_copy(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    volume.state == VolumeState::Sealed && view.is_empty(id, volume) || surplus_member(view, id).is_some()
}

/// Why a volume cannot start moving, whatever the target.
fn volume_blocker(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<String> {
    if volume.state != VolumeState::Sealed {
        return Some("it is sealed as soon as writers have another volume".to_owned());
    }
    if awaits_bucket_check(view, id, volume) {
        return Some("its index has not been checked yet".to_owned());
    }
    view.live.moves.delay_reason(id, view.now).map(str::to_owned).or_else(|| copy_blocker(view, id, volume))
}

/// The best ways to replace `source`. A worse placement is accepted only if no server that would avoid it is
/// expected back.
fn transfers(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    source: NodeId,
) -> Result<Vec<Transfer>, String> {
    let found = best_transfers(view, id, volume, &goal(volume, source), &[source])?;
    let spread_with = |target: NodeId| {
        let members: Vec<NodeId> = volume.replicas().filter(|node| *node != source).chain([target]).collect();
        domains(view, &members)
    };
    let best = found.first().map(|transfer| spread_with(transfer.target));
    let Some(best) = best.filter(|best| !best.is_at_least(spread_with(source))) else { return Ok(found) };
    let is_expected_back = |node: NodeId| match excluded(view, node) {
        _ if view.is_draining(node) || volume.has_member(node) => false,
        Some(Excluded::Unresponsive) => view.live.alive(node, view.now) || view.in_maintenance(),
        Some(Excluded::Suspected) => true,
        Some(_) => false,
        None => view.state.moves.releases.contains_key(&(id, node)),
    };
    let mut servers = view.state.nodes.iter().filter(|(_, info)| info.tier == volume.class.tier);
    match servers.find(|(node, _)| is_expected_back(**node) && spread_with(**node) > best) {
        Some((_, info)) => {
            Err(format!("it waits for {}, to keep its replicas in separate racks", info.address))
        }
        None => Ok(found),
    }
}

/// The files on a running server that are neither replicas nor being released, and may hold needed data.
fn stale_files<'a>(view: &'a View<'_>, node: NodeId) -> impl Iterator<Item = VolumeId> + 'a {
    let is_stale = move |report: &&VolumeReport| match view.state.volumes.get(&report.id) {
        _ if view.state.moves.releases.contains_key(&(report.id, node)) => false,
        Some(volume) => !volume.has_member(node),
        None => is_unknown(view.state, report) || is_abandoned_file(view.state, node, report),
    };
    let live_node = view.live.node(node).filter(|_| view.live.is_reporting(node, view.now));
    live_node
        .into_iter()
        .flat_map(|live_node| live_node.volumes.all())
        .filter(is_stale)
        .map(|report| report.id)
}

fn pending_releases<'a>(view: &'a View<'_>, node: NodeId) -> impl Iterator<Item = VolumeId> + 'a {
    view.state.moves.releases.keys().filter(move |(_, former)| *former == node).map(|(id, _)| *id)
}

/// The number and total size of the volumes and shards that a server holds, including files that are not deleted yet.
pub fn holdings(view: &View<'_>, node: NodeId) -> (usize, u64) {
    let size = |id: VolumeId| match view.live.node(node).and_then(|live_node| live_node.volumes.get(id)) {
        Some(report) => report.size_bytes,
        None => view.state.volumes.get(&id).map_or(0, |volume| view.size(id, volume)),
    };
    let ids = view.state.volumes_on(node).chain(pending_releases(view, node)).chain(stale_files(view, node));
    let shards = view.state.coding.volumes_on(node).len() + extra_shards(view, node).count();
    let shard_bytes =
        view.live.node(node).filter(|_| shards > 0).map_or(0, |live_node| live_node.shards.bytes);
    ids.fold((shards, shard_bytes), |(count, bytes), id| (count + 1, size(id).saturating_add(bytes)))
}

/// Why a drain is not advancing.
pub fn drain_problem(view: &View<'_>, node: NodeId) -> Option<String> {
    if view.state.holds_data(node) && !view.live.alive(node, view.now) {
        return Some(
            "the server does not respond; start it, or let repair replace its replicas. If a volume has no other \
             replica and the disk is lost, run `hay volume abandon ID`"
                .to_owned(),
        );
    }
    if view.state.moves.jobs.values().any(|job| job.transfer.is_some_and(|transfer| transfer.source == node))
    {
        return None;
    }
    let replica_problem = |id: VolumeId| {
        let volume = view.state.volumes.get(&id)?;
        match view.state.moves.jobs.get(&id) {
            Some(job) if job.paused => Some(format!("its move is paused; run `hay job resume {}`", job.job)),
            Some(job) => describe_job(view, id, volume, job).problem,
            None if leaves_without_copy(view, id, volume) => None,
            None => volume_blocker(view, id, volume).or_else(|| transfers(view, id, volume, node).err()),
        }
    };
    let named = |id: VolumeId, problem: &str| format!("volume {id}: {problem}");
    let searches = work_share(view).div_ceil(view.state.nodes.len().max(1));
    let mut replicas = view.state.volumes_on(node).take(searches);
    replicas
        .find_map(|id| Some(named(id, &replica_problem(id)?)))
        .or_else(|| Some(check_shard_drain(view, &[node].into(), work_share(view)).err()?.to_string()))
        .or_else(|| {
            pending_releases(view, node).find_map(|id| Some(named(id, release_blocker(view, id, node)?)))
        })
        .or_else(|| {
            let problem = "the server has a file that is not one of its replicas; see `hay cluster status`";
            let foreign = extra_shards(view, node).filter(|shard| view.state.is_foreign(shard.id));
            stale_files(view, node)
                .chain(foreign.map(|shard| shard.id.volume))
                .min()
                .map(|id| named(id, problem))
        })
}
