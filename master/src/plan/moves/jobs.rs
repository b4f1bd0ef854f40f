//! Validates the moves that operators request, and describes moves as jobs for `hay job list`.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::{CODED_TARGET, COMPACTION_TARGET, Job, JobState, MoveReason, Tier};

use super::cleanup::{purge_server, release_blocker};
use super::progress::{MoveRejection, Next, best_transfers, copies_left, copy_blocker, next_step};
use super::tiers::compaction_goal;
use crate::plan::facts::eligibility::eligible_targets;
use crate::plan::facts::sole::keeps_one_replica;
use crate::plan::facts::space::{available_bytes, bytes_in_tier, data_bytes};
use crate::plan::facts::tiers::{has_read_only_bucket, misplaced_members, tier_label};
use crate::plan::placement::slots::Slots;
use crate::plan::shards::cleanup::{purge_blocker, unpurged_server};
use crate::plan::view::View;
use crate::state::{Goal, Move, TierLabel, Volume};

fn tier_of(view: &View<'_>, node: NodeId) -> Tier {
    view.state.nodes.get(&node).and_then(|info| info.tier.tier()).unwrap_or(Tier::Hot)
}

/// Translates a request into a goal. `to` is a tier, or the id or address of a server. The goal equals the
/// running job's if that already does what was requested.
pub fn resolve_goal(view: &View<'_>, id: VolumeId, to: &str) -> Result<Goal, MoveRejection> {
    let volume = view.state.volumes.get(&id).ok_or(MoveRejection::UnknownVolume)?;
    if to == COMPACTION_TARGET && volume.class.tier.holds_stubs() {
        return compaction_goal(view, id, volume);
    }
    let mut matching_servers =
        view.state.nodes.iter().filter(|(node, info)| node.to_string() == to || info.address == to);
    let (tier, target) = match (
        Tier::from_label(&to.to_ascii_lowercase()),
        matching_servers.next(),
        matching_servers.next(),
    ) {
        _ if to.eq_ignore_ascii_case(CODED_TARGET) => (TierLabel::Coded, None),
        (Some(tier), ..) => (tier_label(view.state, tier), None),
        (None, Some((node, info)), None) => (info.tier.clone(), Some(*node)),
        _ => return Err(MoveRejection::UnknownTarget(to.chars().take(80).collect())),
    };
    if let Some(job) = view.state.moves.jobs.get(&id) {
        let is_same = job.goal.tier == tier && job.goal.target == target;
        return if is_same { Ok(job.goal.clone()) } else { Err(MoveRejection::Moving(job.job)) };
    }
    let mut goal = Goal { tier, source: None, target, reason: MoveReason::Operator };
    let mut leaving_members = misplaced_members(view, volume, &goal);
    if target.map_or(leaving_members.is_empty(), |target| volume.has_member(target)) {
        return Err(MoveRejection::AlreadyThere);
    }
    if let Some(reason) = copy_blocker(view, id, volume) {
        return Err(MoveRejection::Blocked(reason));
    }
    let copies = copies_left(view, id, volume, &goal).map_err(MoveRejection::Blocked)?;
    let servers = view.live.count_independent(eligible_targets(view, &goal.tier));
    if goal.tier == TierLabel::Bucket
        && servers == 0
        && view.state.nodes.keys().any(|node| has_read_only_bucket(view, *node))
    {
        return Err(MoveRejection::Blocked(
            "the cold tier's bucket is read-only, as in a drill or a copy of a store; see `hay tier status`"
                .to_owned(),
        ));
    }
    if view.state.stripe(id).is_some() && servers < copies {
        return Err(MoveRejection::Blocked(format!(
            "it needs {copies} healthy servers in the {} tier, but there are {servers}",
            goal.tier.name()
        )));
    }
    let is_within_tier = leaving_members.is_empty();
    if is_within_tier {
        // Among equally good placements, move the replica off the fullest member.
        leaving_members.extend(volume.members.iter().map(|member| member.node));
        leaving_members.sort_by_key(|node| available_bytes(view, *node));
    }
    let has_pending_release = view.state.moves.releases.keys().any(|(other, _)| *other == id);
    match best_transfers(view, id, volume, &goal, &leaving_members) {
        Ok(found) => goal.source = found.first().filter(|_| is_within_tier).map(|transfer| transfer.source),
        // The target may be about to delete its old replica. The job then waits for that.
        Err(_) if has_pending_release && !is_within_tier => {}
        Err(reason) => return Err(MoveRejection::Blocked(reason)),
    }
    Ok(goal)
}

/// Describes a move that has not started.
pub fn planned_job(view: &View<'_>, id: VolumeId, volume: &Volume, goal: &Goal) -> Job {
    let leaving_members = misplaced_members(view, volume, goal);
    let replicas = if goal.source.is_some() || keeps_one_replica(view, id, volume, &goal.tier) {
        1
    } else if view.state.stripe(id).is_some() && goal.tier != TierLabel::Coded {
        view.state.full_replicas(id, volume).into()
    } else {
        volume.members.iter().filter(|m| m.role.serves_reads()).count()
    };
    let bytes = data_bytes(view, id, volume);
    // Only the first copy to an index server reads the data.
    let (done, replicas) = match goal.tier == TierLabel::Coded {
        true => (usize::from(view.state.stripe(id).is_some()), 1),
        false => (replicas.saturating_sub(copies_left(view, id, volume, goal).unwrap_or(replicas)), replicas),
    };
    let to = goal.tier.tier().unwrap_or(Tier::Hot);
    Job {
        id: None,
        volume: id,
        from: leaving_members.first().map_or(to, |node| tier_of(view, *node)),
        to,
        from_coded: leaving_members.first().is_some_and(|node| view.state.is_index_server(*node)),
        to_coded: goal.tier == TierLabel::Coded,
        server: goal.target.map(|node| view.state.peer(node).address),
        reason: Some(goal.reason),
        state: JobState::Planned,
        done_bytes: bytes * done as u64,
        total_bytes: bytes * replicas as u64,
        problem: None,
    }
}

/// Describes a move in progress.
pub fn describe_job(view: &View<'_>, id: VolumeId, volume: &Volume, job: &Move) -> Job {
    let mut description = Job { id: Some(job.job), ..planned_job(view, id, volume, &job.goal) };
    if let Some(transfer) = job.transfer {
        description.state = JobState::Copying;
        description.server = Some(view.state.peer(transfer.target).address);
        if let Some(copy) = view.live.report(transfer.target, id, view.now) {
            let source = view.live.report(transfer.source, id, view.now);
            // The size of a file of stubs says nothing about progress. Count needles instead.
            let (done, total) = match view.state.holds_stubs(transfer.target) {
                true => (copy.needles, source.map_or(0, |source| source.needles)),
                false => (copy.size_bytes, bytes_in_tier(view, id, volume, &job.goal.tier)),
            };
            let fraction = done.min(total) as f64 / total.max(1) as f64;
            description.done_bytes += (data_bytes(view, id, volume) as f64 * fraction) as u64;
            description.done_bytes = description.done_bytes.min(description.total_bytes);
            description.problem.clone_from(&copy.backfill_problem);
        }
    } else if job.paused {
        description.state = JobState::Paused;
    } else {
        description.state =
            if volume.state == VolumeState::Sealed { JobState::Waiting } else { JobState::Sealing };
        let busy = Slots::of_repairs(view).with_moves(view);
        description.problem = match next_step(view, id, volume, &job.goal, &busy, None) {
            Next::Blocked(reason) => Some(reason),
            Next::Wait(reason) if description.state == JobState::Waiting => Some(reason.to_owned()),
            Next::Wait(_) | Next::Finish | Next::Copy(_) => None,
        };
    }
    description
}

/// Lists the moves in progress, and then the pending deletions of old data.
pub fn jobs<'a>(view: &'a View<'_>) -> impl Iterator<Item = Job> + 'a {
    let moves = &view.state.moves;
    let deletion_job =
        move |job: u64, id: VolumeId, from: Tier, server: Option<NodeId>, problem: Option<&str>| Job {
            id: Some(job),
            volume: id,
            from,
            to: view.state.volumes.get(&id).and_then(|volume| volume.class.tier.tier()).unwrap_or(from),
            server: server.map(|node| view.state.peer(node).address),
            from_coded: server.is_some_and(|node| view.state.is_index_server(node)),
            to_coded: view.state.stripe(id).is_some(),
            reason: None,
            state: JobState::Releasing,
            done_bytes: 0,
            total_bytes: 0,
            problem: problem.map(str::to_owned),
        };
    let running = moves
        .jobs
        .iter()
        .filter_map(|(id, job)| Some(describe_job(view, *id, view.state.volumes.get(id)?, job)));
    let releases = moves.releases.iter().map(move |(&(id, node), pending)| {
        deletion_job(pending.job, id, tier_of(view, node), Some(node), release_blocker(view, id, node))
    });
    let purges = moves.purges.iter().map(move |(&id, pending)| {
        let purge_server = purge_server(view, id);
        deletion_job(pending.job, id, Tier::Cold, purge_server.ok(), purge_server.err())
    });
    let shards = view.state.coding.purges.iter().map(move |(&(id, stripe), (job, holders))| {
        let server = unpurged_server(view, id, stripe, holders);
        let problem = purge_blocker(view, id).or_else(|| release_blocker(view, id, server?));
        Job { from_coded: true, ..deletion_job(*job, id, Tier::Warm, server, problem) }
    });
    running.chain(releases).chain(purges).chain(shards)
}
