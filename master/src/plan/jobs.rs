//! Moves as operators request and see them.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::{Job, JobState, MoveReason, Tier};

use super::cleanup::{purger, release_obstacle};
use super::moves::{
    Next, busy_targets, bytes_in, data_bytes, misplaced, next, obstacle, spare_bytes, transfers,
};
use super::tiers::label;
use super::view::View;
use crate::state::{Goal, Move, Volume};

/// Why a requested move does not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveRejection {
    #[error("there is no such volume; see `hay volume list`")]
    UnknownVolume,
    #[error(
        "{0:?} is neither hot, warm, cold, nor the id or address of exactly one volume server; see `hay cluster status`"
    )]
    UnknownTarget(String),
    #[error("it is already there")]
    AlreadyThere,
    #[error("job {0} is moving it elsewhere; wait, or run `hay job cancel {0}`")]
    Moving(u64),
    #[error("{0}")]
    Blocked(String),
}

fn tier_of(view: &View<'_>, node: NodeId) -> Tier {
    view.state.nodes.get(&node).and_then(|info| Tier::from_label(&info.tier)).unwrap_or(Tier::Hot)
}

/// Translates a request into a goal. `to` is a tier, or the id or address of a server. The goal equals the
/// running job's if that already does what was requested.
pub fn goal_of(view: &View<'_>, id: VolumeId, to: &str) -> Result<Goal, MoveRejection> {
    let volume = view.state.volumes.get(&id).ok_or(MoveRejection::UnknownVolume)?;
    let mut named =
        view.state.nodes.iter().filter(|(node, info)| node.to_string() == to || info.address == to);
    let (tier, target) = match (Tier::from_label(&to.to_ascii_lowercase()), named.next(), named.next()) {
        (Some(tier), ..) => (label(view.state, tier).to_owned(), None),
        (None, Some((node, info)), None) => (info.tier.clone(), Some(*node)),
        _ => return Err(MoveRejection::UnknownTarget(to.chars().take(80).collect())),
    };
    if let Some(job) = view.state.moves.jobs.get(&id) {
        let is_same = job.goal.tier == tier && job.goal.target == target;
        return if is_same { Ok(job.goal.clone()) } else { Err(MoveRejection::Moving(job.job)) };
    }
    let mut goal = Goal { tier, source: None, target, reason: MoveReason::Operator };
    let mut leaving = misplaced(view, volume, &goal);
    if target.map_or(leaving.is_empty(), |target| volume.has_member(target)) {
        return Err(MoveRejection::AlreadyThere);
    }
    if let Some(reason) = obstacle(view, id, volume) {
        return Err(MoveRejection::Blocked(reason));
    }
    let is_within_tier = leaving.is_empty();
    if is_within_tier {
        // Among equally good placements, relieve the fullest member.
        leaving.extend(volume.members.iter().map(|member| member.node));
        leaving.sort_by_key(|node| spare_bytes(view, *node));
    }
    let is_releasing = view.state.moves.releases.keys().any(|(other, _)| *other == id);
    match transfers(view, (id, volume), &goal, &leaving) {
        Ok(found) => goal.source = found.first().filter(|_| is_within_tier).map(|transfer| transfer.source),
        // The target may be about to delete its old replica. The job then waits for that.
        Err(_) if is_releasing && !is_within_tier => {}
        Err(reason) => return Err(MoveRejection::Blocked(reason)),
    }
    Ok(goal)
}

/// Describes a move that has not started.
pub fn planned_job(view: &View<'_>, id: VolumeId, volume: &Volume, goal: &Goal) -> Job {
    let leaving = misplaced(view, volume, goal);
    let replicas = if goal.source.is_some() {
        1
    } else {
        volume.members.iter().filter(|m| m.role.serves_reads()).count()
    };
    let bytes = data_bytes(view, id, volume);
    let to = Tier::from_label(&goal.tier).unwrap_or(Tier::Hot);
    Job {
        id: None,
        volume: id,
        from: leaving.first().map_or(to, |node| tier_of(view, *node)),
        to,
        server: goal.target.map(|node| view.state.peer(node).address),
        reason: Some(goal.reason),
        state: JobState::Planned,
        done_bytes: bytes * replicas.saturating_sub(leaving.len()) as u64,
        total_bytes: bytes * replicas as u64,
        problem: None,
    }
}

/// Describes a move in progress.
pub fn describe_job(view: &View<'_>, id: VolumeId, volume: &Volume, job: &Move) -> Job {
    let mut found = Job { id: Some(job.job), ..planned_job(view, id, volume, &job.goal) };
    if let Some(transfer) = job.transfer {
        found.state = JobState::Copying;
        found.server = Some(view.state.peer(transfer.target).address);
        if let Some(copy) = view.live.report(transfer.target, id, view.now) {
            let source = view.live.report(transfer.source, id, view.now);
            // Stubs have no size in common with their data, so their progress is counted in needles.
            let (done, all) = match view.state.is_bucket_server(transfer.target) {
                true => (copy.needles, source.map_or(0, |source| source.needles)),
                false => (copy.size_bytes, bytes_in(view, id, volume, &job.goal.tier)),
            };
            let share = done.min(all) as f64 / all.max(1) as f64;
            found.done_bytes += (data_bytes(view, id, volume) as f64 * share) as u64;
            found.problem.clone_from(&copy.fill_problem);
        }
    } else if job.paused {
        found.state = JobState::Paused;
    } else {
        found.state = if volume.state == VolumeState::Sealed { JobState::Waiting } else { JobState::Sealing };
        found.problem = match next(view, (id, volume), &job.goal, &busy_targets(view)) {
            Next::Blocked(reason) => Some(reason),
            Next::Wait(reason) if found.state == JobState::Waiting => Some(reason.to_owned()),
            Next::Wait(_) | Next::Finish | Next::Copy(_) => None,
        };
    }
    found
}

/// Lists the moves in progress, and then the deletions that moves still owe.
pub fn jobs<'a>(view: &'a View<'_>) -> impl Iterator<Item = Job> + 'a {
    let moves = &view.state.moves;
    let releasing =
        move |job: u64, id: VolumeId, from: Tier, server: Option<NodeId>, problem: Option<&str>| Job {
            id: Some(job),
            volume: id,
            from,
            to: view
                .state
                .volumes
                .get(&id)
                .and_then(|volume| Tier::from_label(&volume.class.tier))
                .unwrap_or(from),
            server: server.map(|node| view.state.peer(node).address),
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
        releasing(pending.job, id, tier_of(view, node), Some(node), release_obstacle(view, id, node))
    });
    let purges = moves.purges.iter().map(move |(&id, pending)| {
        let purger = purger(view, id);
        releasing(pending.job, id, Tier::Cold, purger.ok(), purger.err())
    });
    running.chain(releases).chain(purges)
}
