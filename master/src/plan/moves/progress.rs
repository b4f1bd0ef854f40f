//! Advances the moves in progress: chooses the next member to replace, and commits or aborts its copy.

use std::cmp::Reverse;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{FILL_FAILURES_MAX, HEARTBEAT_TIMEOUT, REPLICAS_MAX};
use hay_common::model::VolumeState;
use hay_common::tiers::{Heat, MoveOptions, MoveReason};

use crate::limits::COPY_START_TIMEOUT;
use crate::live::{ServerCommand, VolumeReport};
use crate::plan::actions::Plan;
use crate::plan::actions::repair::Irreparable;
use crate::plan::facts::eligibility::can_receive;
use crate::plan::facts::replicas::{has_sealed, sources};
use crate::plan::facts::shards;
use crate::plan::facts::sole::{count_to_regain, keeps_one_replica, replicas_agree};
use crate::plan::facts::space::{available_bytes, bytes_in_tier};
use crate::plan::facts::tiers::{Level, has_no_bucket_garbage, is_in_tier, misplaced_members};
use crate::plan::placement::new_volumes::{domains, shared_domains};
use crate::plan::placement::shards::{Holders, new_shard_bytes};
use crate::plan::placement::slots::Slots;
use crate::plan::shards::index;
use crate::plan::view::View;
use crate::state::{Command, Goal, MemberRole, MoveStep, ShardStep, TierLabel, Transfer, Volume};

/// What a move without a running copy does next.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Next {
    Finish,
    Copy(Transfer),
    /// A temporary condition delays the move.
    Wait(&'static str),
    /// A problem prevents the move until it is resolved.
    Blocked(String),
}

/// The order in which moves get servers for their copies. Repairs precede all of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Drain,
    Pressure,
    TierChange,
    Placement,
    Balance,
}

impl Priority {
    fn of(goal: &Goal) -> Self {
        match goal.reason {
            MoveReason::Drain => Self::Drain,
            MoveReason::Pressure => Self::Pressure,
            MoveReason::Operator
            | MoveReason::Misplaced
            | MoveReason::Idle
            | MoveReason::Garbage
            | MoveReason::Popular => Self::TierChange,
            MoveReason::Placement => Self::Placement,
            MoveReason::Balance => Self::Balance,
        }
    }
}

/// Whether this is a placement or balance move, which names its source and its target.
pub fn is_rebalancing(goal: &Goal) -> bool {
    Priority::of(goal) >= Priority::Placement
}

/// Plans the next step of every move. A running copy yields its servers to a repair or a drain.
pub(crate) fn advance(view: &View<'_>, plan: &mut Plan) {
    let mut jobs: Vec<_> = view.state.moves.jobs.iter().collect();
    jobs.sort_by_key(|(_, job)| (Priority::of(&job.goal), job.transfer.is_none(), job.job));
    // The servers of the repairs and of the moves visited so far, and those of all copies.
    let mut claimed = Slots::of_repairs(view);
    let mut busy = claimed.clone().with_moves(view);
    let mut holders = None;
    for (id, job) in jobs {
        let Some(volume) = view.state.volumes.get(id).filter(|_| !job.paused) else { continue };
        let is_drain = Priority::of(&job.goal) == Priority::Drain;
        let step = match job.transfer {
            Some(transfer) if !claimed.is_free(transfer) && !is_copied(view, *id, volume, transfer) => {
                Some(MoveStep::Abort { epoch: volume.epoch })
            }
            Some(transfer) => {
                claimed.occupy(transfer);
                advance_copy(view, *id, volume, &job.goal, transfer, plan)
            }
            None => match next_step(view, *id, volume, &job.goal, &busy, is_drain.then_some(&claimed)) {
                Next::Finish => match count_to_regain(view, volume) {
                    Some(replicas) => {
                        plan.commands.push(Command::SetReplicas { replicas, volumes: vec![*id] });
                        continue;
                    }
                    None => Some(MoveStep::End { job: job.job }),
                },
                Next::Copy(transfer) => {
                    claimed.occupy(transfer);
                    busy.occupy(transfer);
                    if starts_coding(view, *id, &job.goal) {
                        let holders = holders.get_or_insert_with(|| Holders::of(view));
                        let Ok(stripe) = holders.new_stripe(view, *id, volume) else { continue };
                        holders.reserve(&stripe.holders, new_shard_bytes(view, *id, volume, stripe.scheme));
                        let step = ShardStep::Encode { epoch: volume.epoch, transfer, stripe };
                        plan.commands.push(Command::Shard { volume: *id, step });
                        continue;
                    }
                    Some(MoveStep::Copy { epoch: volume.epoch, transfer })
                }
                // End a blocked automatic move, so that its planner can choose again. A move that is half
                // done waits instead.
                Next::Blocked(_)
                    if job.goal.reason != MoveReason::Operator && !is_half_done(view, volume, &job.goal) =>
                {
                    Some(MoveStep::End { job: job.job })
                }
                // The shards are lost, so the remaining full replicas must be copied instead.
                Next::Blocked(_)
                    if job.goal.tier == TierLabel::Coded
                        && view.state.stripe(*id).is_some()
                        && shards::tolerated_failures(view, *id).is_none() =>
                {
                    Some(MoveStep::End { job: job.job })
                }
                Next::Wait(_) | Next::Blocked(_) => None,
            },
        };
        plan.commands.extend(step.map(|step| Command::Move { volume: *id, step }));
    }
}

/// Whether a move's next copy writes the volume's shards.
pub(crate) fn starts_coding(view: &View<'_>, id: VolumeId, goal: &Goal) -> bool {
    goal.tier == TierLabel::Coded && !view.state.coding.stripes.contains_key(&id)
}

/// The number of copies that a move has yet to make, or why the volume cannot be coded.
pub(crate) fn copies_left(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    goal: &Goal,
) -> Result<usize, String> {
    let (leaving, is_coded) = (misplaced_members(view, volume, goal), goal.tier == TierLabel::Coded);
    if keeps_one_replica(view, id, volume, &goal.tier) {
        return Ok(leaving.len().min(1));
    }
    if leaving.iter().all(|node| view.state.is_index_server(*node) == is_coded) {
        return Ok(leaving.len());
    }
    let wanted = match view.state.coding.stripes.get(&id) {
        None if is_coded => Holders::of(view).new_stripe(view, id, volume)?.indexes,
        Some(stripe) if is_coded => stripe.indexes,
        _ => view.state.full_replicas(id, volume),
    };
    Ok(usize::from(wanted).saturating_sub(volume.replicas().count() - leaving.len()).max(1))
}

/// Whether the target has finished and verified its copy.
fn is_copied(view: &View<'_>, id: VolumeId, volume: &Volume, transfer: Transfer) -> bool {
    view.live.report(transfer.target, id, view.now).is_some_and(|copy| has_sealed(copy, volume.epoch))
}

/// Why a placement or balance move should no longer be made. The cluster may have changed since its plan.
fn rebalancing_blocker(view: &View<'_>, volume: &Volume, goal: &Goal) -> Option<&'static str> {
    let (source, target) = goal.source.zip(goal.target).filter(|_| is_rebalancing(goal))?;
    let before: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let after: Vec<NodeId> = before.iter().map(|node| if *node == source { target } else { *node }).collect();
    if view.in_maintenance() {
        Some("a maintenance window is open")
    } else if before.iter().any(|node| view.is_draining(*node)) {
        Some("a server of the volume is being drained")
    } else if misplaced_members(view, volume, goal) != [source] || volume.has_member(target) {
        Some("the volume's servers have changed")
    } else if !domains(view, &after).is_at_least(domains(view, &before)) {
        Some("the volume would be in fewer zones, racks or hosts")
    } else {
        None
    }
}

fn is_half_done(view: &View<'_>, volume: &Volume, goal: &Goal) -> bool {
    goal.tier != volume.class.tier
        && volume.members.iter().any(|member| is_in_tier(view, member.node, &goal.tier))
}

/// If `busy` leaves no servers free, a move that may interrupt others takes any that are not in `claimed`.
pub(crate) fn next_step(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    goal: &Goal,
    busy: &Slots,
    claimed: Option<&Slots>,
) -> Next {
    let leaving_members = misplaced_members(view, volume, goal);
    if leaving_members.is_empty() {
        return Next::Finish;
    }
    if let Some(reason) = rebalancing_blocker(view, volume, goal) {
        return Next::Blocked(reason.to_owned());
    }
    if volume
        .members
        .iter()
        .any(|m| view.live.alive(m.node, view.now) && !view.live.is_reporting(m.node, view.now))
    {
        return Next::Wait("a server has not reported its volumes yet");
    }
    if let Some(reason) = view.live.moves.delay_reason(id, view.now) {
        return Next::Blocked(format!("the last copy failed and will be repeated: {reason}"));
    }
    if let Some(reason) = copy_blocker(view, id, volume) {
        return Next::Blocked(reason);
    }
    if awaits_bucket_check(view, id, volume) {
        return Next::Wait("the volume's index has not been checked yet");
    }
    if goal.reason == MoveReason::Garbage && has_no_bucket_garbage(view, id, volume) {
        return Next::Finish;
    }
    if volume.state != VolumeState::Sealed || view.is_empty(id, volume) {
        return Next::Wait("the volume is being sealed");
    }
    let has_pending_release = view.state.moves.releases.keys().any(|(other, node)| {
        *other == id && is_in_tier(view, *node, &goal.tier) && view.live.alive(*node, view.now)
    });
    if goal.tier == TierLabel::Bucket && view.state.moves.purges.contains_key(&id) {
        return Next::Blocked("its earlier objects have not been deleted yet".to_owned());
    }
    if has_pending_release {
        return Next::Wait("the data of an earlier move is being deleted");
    }
    if starts_coding(view, id, goal)
        && let Err(reason) = copies_left(view, id, volume, goal)
    {
        return Next::Blocked(reason);
    }
    let replaces_replica = goal.tier == TierLabel::Coded
        && leaving_members.iter().any(|node| !view.state.is_index_server(*node));
    if replaces_replica && view.state.stripe(id).is_some() && !shards::is_complete(view, id) {
        return Next::Blocked("its full replicas stay until all shards are intact".to_owned());
    }
    match best_transfers(view, id, volume, goal, &leaving_members) {
        Err(reason) => Next::Blocked(reason),
        Ok(found) => {
            let first_free = |slots: &Slots| found.iter().copied().find(|transfer| slots.is_free(*transfer));
            let transfer = first_free(busy).or_else(|| first_free(claimed?));
            transfer.map_or(Next::Wait("its source or target is busy with other copies"), Next::Copy)
        }
    }
}

/// Whether the stubs of a cold or coded volume have not been read since their server started, so that its size is
/// unknown.
pub(crate) fn awaits_bucket_check(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_unaudited =
        |node| view.live.report(node, id, view.now).is_some_and(|report| report.tiering.bucket.is_none());
    volume.members.iter().any(|member| view.state.holds_stubs(member.node) && is_unaudited(member.node))
}

/// Why the volume cannot be copied safely now.
pub(crate) fn copy_blocker(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<String> {
    if volume.state == VolumeState::Creating {
        return Some("the volume is still being created".to_owned());
    }
    if view.state.mixed.contains(&id) || view.state.backfills(id).next().is_some() {
        return Some("the volume is being repaired".to_owned());
    }
    if view.state.stripe(id).is_some() && index::is_lost(view, id, volume) {
        return Some("its index must be restored first; see `hay cluster status`".to_owned());
    }
    volume.members.iter().filter(|member| member.role.serves_reads()).find_map(|member| {
        let node = member.node;
        let problem = match view.live.report(node, id, view.now) {
            None => {
 "is unavailable; start that server, wait for its repair, or, if no replica is left, run `hay volume \
                 abandon ID`"
}
            // A writable replica that a failed append has stopped is healthy again once it is sealed.
            Some(report) if report.needs_rebuild() && report.failed_replica.is_none() => {
                "is damaged and must be repaired first, or given up with `hay volume abandon ID`"
            }
            Some(report) if report.backfilling || view.is_rolled_back(node, id) => {
                "is incomplete and must be repaired first, or given up with `hay volume abandon ID`"
            }
            Some(_) if view.live.tiering(node).is_some_and(|tiering| tiering.bucket_problem.is_some()) => {
                "needs the bucket, which is failing; see `hay tier status`"
            }
            Some(_) => return None,
        };
        Some(format!("the replica at {} {problem}", view.state.peer(node).address))
    })
}

/// The best ways to replace one of the members in `leaving_members`. They differ only in the target's free
/// space.
pub(crate) fn best_transfers(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    goal: &Goal,
    leaving_members: &[NodeId],
) -> Result<Vec<Transfer>, String> {
    if volume.members.len() >= REPLICAS_MAX {
        return Err(Irreparable::TooManyMembers.to_string());
    }
    let bytes = bytes_in_tier(view, id, volume, &goal.tier);
    let requested_target = goal.target.filter(|target| !volume.has_member(*target));
    let members: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let is_eligible = |node: &NodeId| {
        requested_target.is_none_or(|requested_target| requested_target == *node)
            && can_receive(view, *node, &goal.tier)
            && !volume.has_member(*node)
            && !view.state.moves.releases.contains_key(&(id, *node))
            && available_bytes(view, *node) >= bytes
    };
    let (mut found, mut holder) = (Vec::new(), None);
    for target in view.state.nodes.keys().copied().filter(is_eligible) {
        for &source in leaving_members {
            let mut members_after: Vec<NodeId> =
                members.iter().copied().filter(|node| *node != source).collect();
            let Some(info) = view.state.nodes.get(&target) else { continue };
            if members_after.iter().any(|node| view.live.fail_together(*node, target)) {
                continue;
            }
            // A cancelled copy deletes the target's file, which may hold needles that the members lack.
            if view.live.holds(target, id) {
                holder = Some(&info.address);
                continue;
            }
            let shared =
                shared_domains(info, members_after.iter().filter_map(|node| view.state.nodes.get(node)));
            members_after.push(target);
            // Placement comes first. A target in the source's process needs no network.
            let rank =
                (Reverse(domains(view, &members_after)), shared, !view.live.share_process(source, target));
            found.push((rank, Reverse(available_bytes(view, target)), Transfer { source, target }));
        }
    }
    found.sort_by_key(|(rank, available, _)| (*rank, *available));
    let Some(best) = found.first().map(|(rank, ..)| *rank) else {
        return Err(match holder {
            // The file may be stale, or another volume with the same id. The status tells them apart.
            Some(address) => format!(
                "{address} could take it, but already has a file with this volume id; see `hay cluster status`"
            ),
            None => format!(
                "no server of the {} tier can take it: one must be healthy, have {} MiB free, and hold no file of \
                 this volume; see `hay tier status`",
                goal.tier.name(),
                bytes.div_ceil(1 << 20)
            ),
        });
    };
    Ok(found.into_iter().filter(|(rank, ..)| *rank == best).map(|(.., transfer)| transfer).collect())
}

/// Commits or aborts a running copy, or else sends its command.
fn advance_copy(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    goal: &Goal,
    transfer: Transfer,
    plan: &mut Plan,
) -> Option<MoveStep> {
    let (epoch, Transfer { source, target }) = (volume.epoch, transfer);
    let report = |node: NodeId| view.live.report(node, id, view.now);
    if let Some(reason) = copy_failure(view, id, volume, goal, transfer) {
        plan.aborted.push((id, reason));
        return Some(MoveStep::Abort { epoch });
    }
    // The target reports the volume as sealed only after reading its copy back.
    if let Some(copy) = report(target).filter(|report| has_sealed(report, epoch)) {
        if view.state.is_index_server(target) && !view.state.is_index_server(source) {
            let stripe = view.state.coding.stripes.get(&id).filter(|_| shards::is_complete(view, id))?;
            if stripe.data_bytes.is_none() {
                let summary = stripe
                    .shards(id)
                    .find_map(|(shard, node)| view.live.shard(node, shard, view.now)?.summary)?;
                let step = ShardStep::Verified { epoch, data_bytes: summary.data_bytes };
                plan.commands.push(Command::Shard { volume: id, step });
                return None;
            }
        }
        if keeps_one_replica(view, id, volume, &goal.tier) {
            if replicas_agree(view, id, volume)? {
                return Some(MoveStep::CommitSole { epoch });
            }
            plan.aborted.push((id, "a replica is unavailable or differs from the others".to_owned()));
            return Some(MoveStep::Abort { epoch });
        }
        return (!copy.incomplete || report(source).is_some()).then_some(MoveStep::Commit { epoch });
    }
    // A replica is a source only once it has persisted the epoch.
    let mut replicas = volume.members.iter().filter(|member| member.role.serves_reads());
    let sources_are_ready =
        replicas.all(|member| report(member.node).is_some_and(|report| has_sealed(report, epoch)));
    if sources_are_ready && view.live.is_command_due(target, id, epoch, view.now) {
        let members = volume.members.iter().filter(|member| member.node != source);
        let mut heat = report(source).map_or(Heat::default(), |report| report.tiering.heat);
        // A volume that moves to a faster tier stays there for a full idle period, unless it is only being
        // compacted.
        if Level::from_label(&goal.tier) < Level::from_label(&volume.class.tier)
            && goal.reason != MoveReason::Garbage
        {
            heat.written_ms = 0;
        }
        let bytes_per_s = view.tiering().unwrap_or_default().move_bytes_per_s;
        // The target reads the data from the first source, which must be the one that `Slots` counts.
        let mut sources = sources(view, id, volume, target);
        let form = |node| view.state.stub_label(node);
        sources.sort_by_key(|peer| (form(peer.node) != form(target), peer.node != source));
        let backfill = ServerCommand::Backfill {
            volume: id,
            epoch,
            class: volume.class.size,
            sources,
            members: members.map(|member| view.state.peer(member.node)).collect(),
            size_bytes: bytes_in_tier(view, id, volume, &goal.tier),
            mixed: false,
            accept_loss: false,
            salvage: None,
            stripe: index::fill_stripe(view, id, volume, target),
            move_options: Some(MoveOptions { bytes_per_s, heat }),
            bytes_per_s,
        };
        plan.server_commands.push((target, backfill));
    }
    None
}

/// Why a running copy must be abandoned.
fn copy_failure(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    goal: &Goal,
    Transfer { source, target }: Transfer,
) -> Option<String> {
    let report = |node: NodeId| view.live.report(node, id, view.now);
    let address = |node: NodeId| view.state.peer(node).address;
    // A verified, complete copy no longer needs its sources, and may be the only replica left.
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
    let stripe = view
        .state
        .coding
        .stripes
        .get(&id)
        .filter(|_| view.state.is_index_server(target) && !view.state.is_index_server(source));
    let is_encoding = stripe.is_some_and(|stripe| stripe.data_bytes.is_none());
    // A shard's report can arrive after that of the finished copy.
    let is_written = !is_encoding
        || report(target).is_some_and(|copy| {
            has_sealed(copy, volume.epoch) && view.now > copy.digest_since + HEARTBEAT_TIMEOUT
        });
    let mut lost = stripe.into_iter().flat_map(|stripe| shards::lost(view, id, stripe));
    if let Some((_, node)) = lost.find(|(_, node)| is_written || !view.live.alive(*node, view.now)) {
        return Some(format!("the shard at {} is unavailable or damaged", address(node)));
    }
    let Some(tiering) = view.live.tiering(target) else {
        return Some(format!("the target {} has not reported its tier", address(target)));
    };
    let copied_bytes = report(target).map_or(0, |copy| copy.size_bytes);
    let is_full = available_bytes(view, target) + copied_bytes < bytes_in_tier(view, id, volume, &goal.tier);
    let Some(copy) = report(target) else {
        let requested_at = view.live.moves.copy_requested_at(id, volume.epoch);
        let is_late = requested_at.is_some_and(|at| view.now.saturating_sub(at) >= COPY_START_TIMEOUT);
        let problem = if is_full { "is full" } else { "cannot create the file; see its log" };
        return (is_full || is_late).then(|| format!("the target {} {problem}", address(target)));
    };
    let is_permanent = is_full || is_encoding || tiering.bucket_problem.is_some();
    if copy.needs_rebuild() || copy.backfill_failures >= if is_permanent { 1 } else { FILL_FAILURES_MAX } {
        let problem = copy.backfill_problem.as_ref().or(copy.read_only_reason.as_ref());
        return Some(format!(
            "at {}: {}",
            address(target),
            problem.map_or("the copy is damaged", String::as_str)
        ));
    }
    // The source omits unreadable records when it lists its needles, and the copy is then marked incomplete.
    let lacks_needles = copy.incomplete
        && has_sealed(copy, volume.epoch)
        && report(source).is_some_and(|old| copy.needles < old.needles);
    lacks_needles.then(|| format!("the copy at {} has fewer needles than its source", address(target)))
}

/// Why a requested move does not start.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MoveRejection {
    #[error("there is no such volume; see `hay volume list`")]
    UnknownVolume,
    #[error(
        "{0:?} is neither hot, warm, coded, cold, nor the id or address of exactly one volume server; see `hay cluster status`"
    )]
    UnknownTarget(String),
    #[error("it is already there")]
    AlreadyThere,
    #[error("job {0} is moving it elsewhere; wait, or run `hay job cancel {0}`")]
    Moving(u64),
    #[error("{0}")]
    Blocked(String),
}
