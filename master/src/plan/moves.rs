//! Advances the moves in progress: chooses the next member to replace, and commits or aborts its copy.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::FILL_FAILURES_MAX;
use hay_common::model::VolumeState;
use hay_common::tiers::{BUCKET_LABEL, Heat, MoveOptions, MoveReason, Tier};

use super::actions::Plan;
use super::growth::usable;
use super::placement::{domains, shares};
use super::replicas::{has_sealed, reports, sources};
use super::view::View;
use crate::limits::COPY_START_TIMEOUT;
use crate::live::{ServerCommand, VolumeReport};
use crate::state::{Command, Goal, Job, MemberRole, MoveStep, Transfer, Volume};

/// Upper bound on the bytes that a needle occupies in a file beside its data, or as a stub.
const NEEDLE_OVERHEAD_BYTES: u64 = 128;

/// What a move without a running copy does next.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    Finish,
    Copy(Transfer),
    /// Something that ends by itself is in the way.
    Wait(&'static str),
    Blocked(String),
}

/// Plans the next step of every move.
pub(super) fn advance(view: &View<'_>, plan: &mut Plan) {
    let mut jobs: Vec<_> = view.state.moves.jobs.iter().collect();
    jobs.sort_by_key(|(_, job)| (job.goal.reason != MoveReason::Pressure, job.job));
    let mut busy = busy_targets(view);
    for (id, job) in jobs {
        let Some(volume) = view.state.volumes.get(id).filter(|_| !job.paused) else { continue };
        let step = match job.transfer {
            Some(transfer) => copying(view, (*id, volume), &job.goal, transfer, plan),
            None => match next(view, (*id, volume), &job.goal, &busy) {
                Next::Finish => Some(MoveStep::End { job: job.job }),
                Next::Copy(transfer) => {
                    busy.insert(transfer.target);
                    Some(MoveStep::Copy { epoch: volume.epoch, transfer })
                }
                // The planner chooses again. A move that is half done waits instead of being undone.
                Next::Blocked(_)
                    if job.goal.reason != MoveReason::Operator && !is_half_done(view, volume, &job.goal) =>
                {
                    Some(MoveStep::End { job: job.job })
                }
                Next::Wait(_) | Next::Blocked(_) => None,
            },
        };
        plan.commands.extend(step.map(|step| Command::Move { volume: *id, step }));
    }
}

fn is_half_done(view: &View<'_>, volume: &Volume, goal: &Goal) -> bool {
    goal.tier != volume.class.tier && volume.members.iter().any(|member| is_in(view, member.node, &goal.tier))
}

pub(super) fn is_in(view: &View<'_>, node: NodeId, tier: &str) -> bool {
    view.state.nodes.get(&node).is_some_and(|info| info.tier == tier)
}

/// The servers that are receiving a copy. Each takes one at a time.
pub(super) fn busy_targets(view: &View<'_>) -> BTreeSet<NodeId> {
    let repairs = view.state.jobs.values().filter_map(|job| match job {
        Job::Fill { target, .. } => Some(*target),
        Job::Seal { .. } => None,
    });
    repairs.chain(view.state.moves.jobs.values().filter_map(|job| Some(job.transfer?.target))).collect()
}

/// The members that must still be replaced.
pub(super) fn misplaced(view: &View<'_>, volume: &Volume, goal: &Goal) -> Vec<NodeId> {
    let must_leave = |node: &NodeId| {
        !is_in(view, *node, &goal.tier) || view.live.is_draining(*node) || goal.source == Some(*node)
    };
    let replicas = volume.members.iter().filter(|member| member.role.serves_reads());
    replicas.map(|member| member.node).filter(must_leave).collect()
}

pub(super) fn next(
    view: &View<'_>,
    (id, volume): (VolumeId, &Volume),
    goal: &Goal,
    busy: &BTreeSet<NodeId>,
) -> Next {
    let leaving = misplaced(view, volume, goal);
    if leaving.is_empty() {
        return Next::Finish;
    }
    if volume
        .members
        .iter()
        .any(|m| view.live.alive(m.node, view.now) && !view.live.is_reporting(m.node, view.now))
    {
        return Next::Wait("a server has not reported its volumes yet");
    }
    if let Some(reason) = view.live.moves.delayed(id, view.now) {
        return Next::Blocked(format!("the last copy failed and will be repeated: {reason}"));
    }
    if let Some(reason) = obstacle(view, id, volume) {
        return Next::Blocked(reason);
    }
    if awaits_audit(view, id, volume) {
        return Next::Wait("the volume has not been compared with the bucket yet");
    }
    if volume.state != VolumeState::Sealed || view.is_empty(id, volume) {
        return Next::Wait("the volume is being sealed");
    }
    let has_releases = view.state.moves.releases.keys().any(|(other, node)| {
        *other == id && is_in(view, *node, &goal.tier) && view.live.alive(*node, view.now)
    });
    if goal.tier == BUCKET_LABEL && view.state.moves.purges.contains_key(&id) {
        return Next::Blocked("its earlier objects have not been deleted yet".to_owned());
    }
    if has_releases {
        return Next::Wait("the data of an earlier move is being deleted");
    }
    match transfers(view, (id, volume), goal, &leaving) {
        Err(reason) => Next::Blocked(reason),
        Ok(found) => match found.into_iter().find(|transfer| !busy.contains(&transfer.target)) {
            Some(transfer) => Next::Copy(transfer),
            None => Next::Wait("the target is receiving another volume"),
        },
    }
}

/// Whether the size of a cold volume is still unknown, as it is after a restart.
pub(super) fn awaits_audit(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_unaudited =
        |node| view.live.report(node, id, view.now).is_some_and(|report| report.tiering.bucket.is_none());
    volume.members.iter().any(|member| view.state.is_bucket_server(member.node) && is_unaudited(member.node))
}

/// Why the volume cannot be copied safely now.
pub(super) fn obstacle(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<String> {
    if volume.state == VolumeState::Creating {
        return Some("the volume is still being created".to_owned());
    }
    if view.state.mixed.contains(&id) || view.state.fills(id).next().is_some() {
        return Some("the volume is being repaired".to_owned());
    }
    volume.members.iter().filter(|member| member.role.serves_reads()).find_map(|member| {
        let node = member.node;
        let problem = match view.live.report(node, id, view.now) {
            None => "is unavailable; start that server, or run `hay volume repair`",
            Some(_) if view.live.tiering(node).is_none() => {
                "is on a server without support for moves; upgrade it"
            }
            // A writable replica that a failed append has stopped is healthy again once it is sealed.
            Some(report) if report.needs_rebuild() && report.failed_replica.is_none() => {
                "is damaged; run `hay volume repair`"
            }
            Some(report) if report.filling || view.is_rolled_back(node, id) => {
                "is incomplete; run `hay volume repair`"
            }
            Some(_) if view.live.tiering(node).is_some_and(|tiering| tiering.bucket_problem.is_some()) => {
                "needs the bucket, which is failing; see `hay tier status`"
            }
            Some(_) => return None,
        };
        Some(format!("the replica at {} {problem}", view.state.peer(node).address))
    })
}

/// The size of the volume's live data in an ordinary file.
pub(super) fn data_bytes(view: &View<'_>, id: VolumeId, volume: &Volume) -> u64 {
    let live_bytes = |report: &VolumeReport| match &report.tiering.bucket {
        Some(bucket) => bucket.live_bytes + report.needles * NEEDLE_OVERHEAD_BYTES,
        None => report.size_bytes.saturating_sub(report.garbage_bytes),
    };
    reports(view, id, volume).map(live_bytes).max().unwrap_or(0)
}

/// The disk space that one replica needs in a tier.
pub(super) fn bytes_in(view: &View<'_>, id: VolumeId, volume: &Volume, tier: &str) -> u64 {
    let bytes = data_bytes(view, id, volume);
    if tier != BUCKET_LABEL {
        return bytes;
    }
    // A stub has four bytes for each 64 KiB of data.
    reports(view, id, volume).map(|report| report.needles).max().unwrap_or(0) * NEEDLE_OVERHEAD_BYTES
        + (bytes >> 14)
}

/// The free space that a copy may use on a server.
pub(super) fn spare_bytes(view: &View<'_>, node: NodeId) -> u64 {
    view.live
        .node(node)
        .map_or(0, |live_node| live_node.free_bytes.saturating_sub(view.headroom_bytes(live_node)))
}

/// The servers of a tier that can receive volumes now.
pub(super) fn receivers<'a>(view: &'a View<'_>, tier: &'a str) -> impl Iterator<Item = NodeId> + 'a {
    let can_receive = move |node: &NodeId| {
        let has_support = view.live.tiering(*node).is_some_and(|tiering| tiering.bucket_problem.is_none());
        is_in(view, *node, tier) && has_support && usable(view, *node)
    };
    view.state.nodes.keys().copied().filter(can_receive)
}

/// The best ways to replace one of the members in `leaving`. They differ only in the target's free space.
pub(super) fn transfers(
    view: &View<'_>,
    (id, volume): (VolumeId, &Volume),
    goal: &Goal,
    leaving: &[NodeId],
) -> Result<Vec<Transfer>, String> {
    let bytes = bytes_in(view, id, volume, &goal.tier);
    let named = goal.target.filter(|target| !volume.has_member(*target));
    let members: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let is_free = |node: &NodeId| {
        named.is_none_or(|named| named == *node)
            && !volume.has_member(*node)
            && !view.live.holds(*node, id)
            && !view.state.moves.releases.contains_key(&(id, *node))
            && spare_bytes(view, *node) >= bytes
    };
    let mut found = Vec::new();
    for target in receivers(view, &goal.tier).filter(is_free) {
        for &source in leaving {
            let mut after: Vec<NodeId> = members.iter().copied().filter(|node| *node != source).collect();
            let Some(info) = view.state.nodes.get(&target) else { continue };
            if after.iter().any(|node| view.live.share_process(*node, target)) {
                continue;
            }
            let shared = shares(info, after.iter().filter_map(|node| view.state.nodes.get(node)));
            after.push(target);
            // Placement comes first. A target in the source's process needs no network.
            let rank = (Reverse(domains(view, &after)), shared, !view.live.share_process(source, target));
            found.push((rank, Reverse(spare_bytes(view, target)), Transfer { source, target }));
        }
    }
    found.sort_by_key(|(rank, spare, _)| (*rank, *spare));
    let Some(best) = found.first().map(|(rank, ..)| *rank) else {
        let tier = Tier::from_label(&goal.tier).map_or("target", Tier::name);
        return Err(format!(
            "no server of the {tier} tier can take it: one must be healthy, have {} MiB free, and hold no file of \
             this volume; see `hay tier status`",
            bytes.div_ceil(1 << 20)
        ));
    };
    Ok(found.into_iter().filter(|(rank, ..)| *rank == best).map(|(.., transfer)| transfer).collect())
}

/// Commits or aborts a running copy, or else sends its order.
fn copying(
    view: &View<'_>,
    (id, volume): (VolumeId, &Volume),
    goal: &Goal,
    transfer: Transfer,
    plan: &mut Plan,
) -> Option<MoveStep> {
    let (epoch, Transfer { source, target }) = (volume.epoch, transfer);
    let report = |node: NodeId| view.live.report(node, id, view.now);
    if let Some(reason) = failure(view, (id, volume), goal, transfer) {
        plan.aborted.push((id, reason));
        return Some(MoveStep::Abort { epoch });
    }
    // The target reports the volume as sealed only after reading its copy back.
    if let Some(copy) = report(target).filter(|report| has_sealed(report, epoch)) {
        return (!copy.incomplete || report(source).is_some()).then_some(MoveStep::Commit { epoch });
    }
    // A replica is a source only once it has persisted the epoch.
    let mut replicas = volume.members.iter().filter(|member| member.role.serves_reads());
    let are_ready =
        replicas.all(|member| report(member.node).is_some_and(|report| has_sealed(report, epoch)));
    if are_ready && view.live.is_command_due(target, id, epoch, view.now) {
        let members = volume.members.iter().filter(|member| member.node != source);
        let mut heat = report(source).map_or(Heat::default(), |report| report.tiering.heat);
        // A volume that has moved up stays there for a full idle period, unless it is only being compacted.
        if Tier::from_label(&goal.tier) < Tier::from_label(&volume.class.tier)
            && goal.reason != MoveReason::Garbage
        {
            heat.written_ms = 0;
        }
        let bytes_per_s = view.tiering().unwrap_or_default().move_bytes_per_s;
        let fill = ServerCommand::Fill {
            volume: id,
            epoch,
            class: volume.class.size,
            sources: sources(view, id, volume, target),
            members: members.map(|member| view.state.peer(member.node)).collect(),
            size_bytes: bytes_in(view, id, volume, &goal.tier),
            mixed: false,
            move_options: Some(MoveOptions { bytes_per_s, heat }),
        };
        plan.server_commands.push((target, fill));
    }
    None
}

/// Why a running copy must be abandoned.
fn failure(
    view: &View<'_>,
    (id, volume): (VolumeId, &Volume),
    goal: &Goal,
    Transfer { source, target }: Transfer,
) -> Option<String> {
    let report = |node: NodeId| view.live.report(node, id, view.now);
    let address = |node: NodeId| view.state.peer(node).address;
    // A verified, complete copy no longer needs its sources, and may be all that is left of them.
    let is_complete = report(target).is_some_and(|copy| has_sealed(copy, volume.epoch) && !copy.incomplete);
    for member in volume.members.iter().filter(|member| member.role == MemberRole::Replica && !is_complete) {
        let is_lost =
            !view.live.alive(member.node, view.now) || view.live.is_reporting(member.node, view.now);
        if report(member.node).map_or(is_lost, VolumeReport::needs_rebuild) {
            return Some(format!("the replica at {} is unavailable or damaged", address(member.node)));
        }
    }
    if !view.live.alive(target, view.now) {
        return Some(format!("the target {} does not respond", address(target)));
    }
    if !view.live.is_reporting(target, view.now) {
        return None;
    }
    // A server of an older release would not verify the copy.
    let Some(tiering) = view.live.tiering(target) else {
        return Some(format!("the target {} does not support moves", address(target)));
    };
    let copied_bytes = report(target).map_or(0, |copy| copy.size_bytes);
    let is_full = spare_bytes(view, target) + copied_bytes < bytes_in(view, id, volume, &goal.tier);
    let Some(copy) = report(target) else {
        let ordered = view.live.moves.first_ordered(id, volume.epoch);
        let is_late = ordered.is_some_and(|at| view.now.saturating_sub(at) >= COPY_START_TIMEOUT);
        let problem = if is_full { "is full" } else { "cannot create the file; see its log" };
        return (is_full || is_late).then(|| format!("the target {} {problem}", address(target)));
    };
    let is_permanent = is_full || tiering.bucket_problem.is_some();
    if copy.needs_rebuild() || copy.fill_failures >= if is_permanent { 1 } else { FILL_FAILURES_MAX } {
        let problem = copy.fill_problem.as_ref().or(copy.read_only_reason.as_ref());
        return Some(format!(
            "at {}: {}",
            address(target),
            problem.map_or("the copy is damaged", String::as_str)
        ));
    }
    // A listing skips unreadable records, and then marks the copy as incomplete.
    let is_short = copy.incomplete
        && has_sealed(copy, volume.epoch)
        && report(source).is_some_and(|old| copy.needles < old.needles);
    is_short.then(|| format!("the copy at {} has fewer needles than its source", address(target)))
}
