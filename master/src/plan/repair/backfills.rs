//! Plans repairs, which restore a sealed volume's replica count.
//!
//! A replica that may hold the last copy of a needle is never dropped. A member is replaced only by a
//! complete replica. While every available replica may be incomplete, replicas are added or repaired in
//! place, but none is replaced.
//!
//! A mixed volume was adopted from replicas that were written separately. Every replica may be incomplete
//! regardless of its report. Each may also hold needles that no other has, even if its server is absent or
//! has lost the file.
//!
//! A new replica is planned only on a server with space for all of it above the reserve. The server makes the
//! final check.
//!
//! The target needs space for the volume plus 256 MiB above its reserve. Retries back off from 5 s to a minute, and
//! another target is chosen if the first is down or fails three times in a row.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{FILL_FAILURES_MAX, REPLICAS_MAX};
use hay_common::model::VolumeState;

use crate::live::VolumeReport;
use crate::plan::actions::repair::{Cancelled, Irreparable, Repair, RepairStep};
use crate::plan::facts::compare::due_for_catch_up;
use crate::plan::facts::mixed::{is_awaiting_report, next_catch_up};
use crate::plan::facts::replicas::{
    ReplicaHealth, ReplicaState, has_not_started, is_repairing_in_place, replica_states,
};
use crate::plan::facts::shards;
use crate::plan::facts::stray_files::is_abandoned_file;
use crate::plan::placement::targets::Targets;
use crate::plan::recovery::salvage::salvage_source;
use crate::plan::view::View;
use crate::state::{Job, TierLabel, Volume};

/// Plans the steps that restore a volume's replica count.
///
/// # Errors
/// See [`Irreparable`].
pub fn repair(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let targets = Targets::of(view, &BTreeSet::new());
    let mut planner = Planner::new(view, id)?;
    planner.restore_count(&targets)?;
    planner.catch_up();
    planner.finish()
}

/// Like [`repair`], but plans no catch-up between healthy replicas, and replaces none of the members in `kept`.
pub(crate) fn repair_with(
    view: &View<'_>,
    id: VolumeId,
    targets: &Targets<'_>,
    kept: &[NodeId],
) -> Result<Repair, Irreparable> {
    let mut planner = Planner { kept, ..Planner::new(view, id)? };
    planner.replicas.iter_mut().for_each(|replica| replica.is_kept = kept.contains(&replica.node));
    planner.restore_count(targets)?;
    planner.finish()
}

/// Plans the cancellation of a running repair at an operator's request.
///
/// # Errors
/// See [`Irreparable`].
pub fn cancel_repair(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let mut planner = Planner::new(view, id)?;
    planner.cancel_backfills();
    Ok(planner.plan)
}

/// Plans only catch-up repairs between replicas that hold different needles. A server gets one backfill at a
/// time, and only if it has enough free space.
///
/// # Errors
/// See [`Irreparable`].
pub fn catch_up(view: &View<'_>, id: VolumeId) -> Result<Repair, Irreparable> {
    let mut planner = Planner::new(view, id)?;
    planner.catch_up();
    let mut plan = std::mem::take(&mut planner.plan);
    plan.steps.retain(|step| planner.is_idle_with_space(step.target));
    Ok(plan)
}

struct Planner<'a> {
    view: &'a View<'a>,
    id: VolumeId,
    volume: &'a Volume,
    replicas: Vec<ReplicaState>,
    /// The members that must not be replaced yet.
    kept: &'a [NodeId],
    is_mixed: bool,
    plan: Repair,
}

impl<'a> Planner<'a> {
    fn new(view: &'a View<'a>, id: VolumeId) -> Result<Self, Irreparable> {
        let volume = view.state.volumes.get(&id).ok_or(Irreparable::Unknown)?;
        match volume.state {
            VolumeState::Creating => return Err(Irreparable::NotOpened),
            VolumeState::Writable
                if replica_states(view, id, volume).iter().any(ReplicaState::is_present) =>
            {
                return Err(Irreparable::NotSealed);
            }
            VolumeState::Writable => return Err(Irreparable::NoSource),
            VolumeState::Sealed => {}
        }
        let replicas = replica_states(view, id, volume);
        let is_mixed = view.state.mixed.contains(&id);
        let complete = replicas.iter().filter(|replica| replica.health == ReplicaHealth::Complete).count();
        let plan = Repair {
            target_replicas: usize::from(volume.class.replicas),
            complete_replicas: if is_mixed { 0 } else { complete },
            all_incomplete: is_mixed || !replicas.iter().any(ReplicaState::has_full_index),
            ..Repair::default()
        };
        Ok(Self { view, id, volume, replicas, kept: &[], is_mixed, plan })
    }

    fn restore_count(&mut self, targets: &Targets<'_>) -> Result<(), Irreparable> {
        // Wait for every live member, including backfill targets. Its replica may be complete or nearly so,
        // and would be replaced if it were treated as lost.
        if self.volume.members.iter().any(|member| is_awaiting_report(self.view, member.node)) {
            return Err(Irreparable::ReportPending);
        }
        if !self.replicas.iter().any(ReplicaState::is_present) {
            return Err(Irreparable::NoSource);
        }
        self.continue_backfills(targets);
        self.repair_incomplete();
        self.add_replicas(targets);
        Ok(())
    }

    /// Returns the plan, or why it is empty although replicas are missing.
    fn finish(self) -> Result<Repair, Irreparable> {
        let is_empty_plan = self.plan.steps.is_empty() && self.plan.cancel.is_empty();
        let counted = self.replicas.iter().filter(|replica| replica.counts_as_replica()).count();
        if !is_empty_plan || counted >= self.plan.target_replicas {
            return Ok(self.plan);
        }
        if self.volume.members.len() >= REPLICAS_MAX {
            return Err(Irreparable::TooManyMembers);
        }
        let state = self.view.state;
        let has_conflict = (!state.skipped_ids.is_empty() || state.losses.abandoned.contains_key(&self.id))
            && self.view.state.nodes.keys().any(|node| self.has_conflicting_data(*node));
        Err(if has_conflict { Irreparable::ConflictingData } else { Irreparable::NoTarget })
    }

    /// Whether every acknowledged needle is readable: from any one sound replica, or for a mixed volume from
    /// all replicas together.
    fn has_every_needle(&self) -> bool {
        match self.is_mixed {
            true => self.replicas.iter().all(ReplicaState::is_sound),
            false => self.replicas.iter().any(ReplicaState::is_sound),
        }
    }

    /// Cancels the running backfills. An existing member keeps its replica. A new target may already hold the
    /// last copy of a needle, so its backfill is cancelled only if a sound replica exists.
    fn cancel_backfills(&mut self) {
        for (target, replaces) in self.view.state.backfills(self.id) {
            let remains_member = self.replicas.iter().any(|replica| replica.node == target);
            if remains_member || self.has_every_needle() {
                let reason = "cancelled by an operator".to_owned();
                self.plan.cancel.push(Cancelled { target, reason, remains_member });
            } else {
                let problem = Some(
                    "not cancelled, because the target may hold needles that no other replica has".to_owned(),
                );
                self.plan.steps.push(RepairStep {
                    target,
                    replaces,
                    in_place: false,
                    running: true,
                    problem,
                });
            }
        }
    }

    /// Continues the running backfills. A backfill is cancelled if it has no source left, if it is stuck and
    /// another server can take over, or if an existing member lacks the space to finish. A target's partial
    /// copy is abandoned only if a sound replica exists.
    fn continue_backfills(&mut self, targets: &Targets<'_>) {
        for (target, replaces) in self.view.state.backfills(self.id).collect::<Vec<_>>() {
            let report = self.view.live.report(target, self.id, self.view.now);
            let is_unreachable = !self.view.live.is_reporting(target, self.view.now);
            let problem = match is_unreachable {
                true => Some("its server does not respond".to_owned()),
                false => report.and_then(|report| report.backfill_problem.clone()),
            };
            let is_out_of_space = !is_unreachable && self.is_stuck_for_space(target);
            let problem = problem
                .or_else(|| is_out_of_space.then(|| "its disk does not have enough free space".to_owned()));
            let is_late = has_not_started(self.view, self.id, self.volume, target);
            let problem =
                problem.or_else(|| is_late.then(|| "it cannot create the file; see its log".to_owned()));
            let keeps_failing = is_out_of_space
                || is_late
                || report.is_some_and(|report| report.backfill_failures >= FILL_FAILURES_MAX);
            let target_replica = self.replicas.iter().find(|replica| replica.node == target).copied();
            let in_place = target_replica.is_some();
            if target_replica.is_some_and(|target_replica| {
                target_replica.is_present()
                    && !target_replica.needs_rebuild
                    && !self.has_other_source(target)
                    && salvage_source(self.view, self.id, target).is_none()
            }) {
                let reason = "no source replica is available".to_owned();
                self.plan.cancel.push(Cancelled { target, reason, remains_member: true });
                continue;
            }
            if self.is_mixed && target_replica.is_some_and(|target_replica| !target_replica.is_present()) {
                // A member of a mixed volume is never replaced. Waiting for this backfill would block new
                // replicas and catch-up among the others.
                let reason = match is_unreachable {
                    true => "its server does not respond",
                    false => "its server has lost the replica",
                };
                self.plan.cancel.push(Cancelled { target, reason: reason.to_owned(), remains_member: true });
                continue;
            }
            let replaced = if in_place { Some(target) } else { replaces };
            let may_replace = !(self.is_mixed && in_place || self.kept.contains(&target));
            let alternative =
                match (is_unreachable || keeps_failing) && self.has_every_needle() && may_replace {
                    true => self.choose_target(targets, replaced),
                    false => None,
                };
            if alternative.is_none() && !(in_place && is_out_of_space) {
                self.plan.steps.push(RepairStep { target, replaces, in_place, running: true, problem });
                continue;
            }
            let reason = problem.unwrap_or_else(|| "the copy keeps failing".to_owned());
            self.plan.cancel.push(Cancelled { target, reason, remains_member: in_place });
            if let Some(other) = alternative {
                self.add_step(other, replaced, false);
            }
        }
    }

    /// Repairs incomplete replicas in place. If no replica is sound, they are repaired one at a time, because
    /// a target cannot be a source. The smallest goes first, so that once it has caught up the other becomes
    /// the smallest. No replica can detect needles that all have lost.
    ///
    /// Mixed volumes are handled in `catch_up`, after damaged replicas are rebuilt. A replica that copies
    /// from a damaged one can end up incomplete repeatedly, which would block the rebuild forever.
    fn repair_incomplete(&mut self) {
        if self.is_mixed {
            return;
        }
        let incomplete: Vec<ReplicaState> = self
            .uninvolved_replicas()
            .filter(|replica| replica.health == ReplicaHealth::Incomplete && !replica.needs_rebuild)
            .collect();
        if self.has_every_needle() {
            incomplete.into_iter().for_each(|replica| self.add_step(replica.node, None, true));
        } else if self.plan.steps.is_empty()
            && let Some(smallest) = incomplete.iter().min_by_key(|replica| replica.needles)
            && self.has_other_source(smallest.node)
        {
            self.add_step(smallest.node, None, true);
        }
    }

    /// Adds replicas to replace lost or unusable ones. If no other server can take one, it is rebuilt on its
    /// own server, provided that the server is reporting. In a mixed volume, damaged replicas are always
    /// rebuilt eventually, however many others exist.
    fn add_replicas(&mut self, targets: &Targets<'_>) {
        let mut replaceable: Vec<ReplicaState> =
            self.uninvolved_replicas().filter(|replica| !replica.counts_as_replica()).collect();
        replaceable.sort_by_key(ReplicaState::needs_replacement);
        let may_replace = !self.plan.all_incomplete;
        for replica in replaceable {
            let has_enough = self.missing_replica_count() == 0;
            // A damaged replica of a mixed volume must be rebuilt anyway. Otherwise it would never match the
            // others, and the volume would stay mixed.
            if has_enough && !(self.is_mixed && replica.needs_rebuild) {
                continue;
            }
            // The last replica is the source, so it is not replaced.
            let has_another = self.replicas.iter().any(|other| other.node != replica.node);
            let replaces = (may_replace && has_another).then_some(replica.node);
            let target = if has_enough { None } else { self.choose_target(targets, replaces) };
            match target {
                Some(target) => self.add_step(target, replaces, false),
                None if replica.needs_replacement()
                    // A new file would be mistaken for the lost one.
                    && !(self.is_mixed && replica.health == ReplicaHealth::Missing)
                    && self.space_after_copy(replica.node, 0).is_some()
                    // Do not take a source away from other backfills; this replica may be one.
                    && (self.has_every_needle() || self.plan.steps.is_empty()) =>
                {
                    self.add_step(replica.node, None, true);
                }
                None => {}
            }
        }
        while self.missing_replica_count() > 0 {
            let Some(target) = self.choose_target(targets, None) else { return };
            self.add_step(target, None, false);
        }
    }

    /// Plans one catch-up step for replicas that report no loss but hold different needles. Repeated steps
    /// give every replica the union of all needles.
    fn catch_up(&mut self) {
        let next_target = || match self.is_mixed {
            true => next_catch_up(self.view, self.id, self.volume),
            false => due_for_catch_up(self.view, self.id, self.volume).first().copied(),
        };
        if self.plan.steps.is_empty()
            && self.plan.cancel.is_empty()
            && let Some(target) = next_target()
        {
            self.add_step(target, None, true);
        }
    }

    fn add_step(&mut self, target: NodeId, replaces: Option<NodeId>, in_place: bool) {
        self.plan.steps.push(RepairStep { target, replaces, in_place, running: false, problem: None });
    }

    /// The replicas that no planned step or cancellation involves.
    fn uninvolved_replicas(&self) -> impl Iterator<Item = ReplicaState> {
        let steps = &self.plan.steps;
        let is_busy =
            |node: NodeId| steps.iter().any(|step| step.target == node || step.replaces == Some(node));
        let cancelled = |node| self.plan.cancel.iter().any(|cancelled| cancelled.target == node);
        self.replicas
            .iter()
            .copied()
            .filter(move |replica| !is_busy(replica.node) && !cancelled(replica.node))
    }

    /// Whether another replica can serve as a source.
    fn has_other_source(&self, node: NodeId) -> bool {
        self.replicas.iter().any(|replica| {
            replica.node != node && replica.is_present() && !is_repairing_in_place(self.volume, replica.node)
        })
    }

    /// Number of replicas that will still be missing after the planned steps.
    fn missing_replica_count(&self) -> usize {
        let steps = &self.plan.steps;
        let is_replaced =
            |replica: &ReplicaState| steps.iter().any(|step| step.replaces == Some(replica.node));
        let remaining =
            self.replicas.iter().filter(|replica| replica.counts_as_replica() && !is_replaced(replica));
        let is_counted = |node: NodeId| {
            self.replicas.iter().any(|replica| replica.node == node && replica.counts_as_replica())
        };
        // In a mixed volume, an absent backfill target may hold needles that no other replica has, so it remains
        // a member. Do not count it, so that another replica is added.
        let is_unreachable =
            |node: NodeId| self.is_mixed && !self.view.live.is_reporting(node, self.view.now);
        let incoming = steps.iter().filter(|step| !(step.running && is_unreachable(step.target)));
        let incoming = incoming.filter(|step| !step.in_place || !is_counted(step.target));
        self.plan.target_replicas.saturating_sub(remaining.count() + incoming.count())
    }

    /// The free space that a server would have left after storing the whole volume, of which it already has
    /// `stored_bytes` bytes. Excludes the reserve and the headroom for writers. `None` if the volume does not
    /// fit.
    fn space_after_copy(&self, node: NodeId, stored_bytes: u64) -> Option<u64> {
        let missing_bytes = self.view.size(self.id, self.volume).saturating_sub(stored_bytes);
        let live_node = self.view.live.node(node)?;
        live_node.free_bytes.checked_sub(self.view.headroom_bytes(live_node).saturating_add(missing_bytes))
    }

    /// Whether a member has no running backfill and has space for the data that it is missing.
    fn is_idle_with_space(&self, node: NodeId) -> bool {
        let targets_node = |job: &Job| matches!(job, Job::Backfill { target, .. } if *target == node);
        let report = self.view.live.report(node, self.id, self.view.now);
        // In a mixed volume the overlap between replicas is unknown. Two of equal size may share nothing.
        let stored_bytes = |report: &VolumeReport| if self.is_mixed { 0 } else { report.size_bytes };
        !self.view.state.jobs.values().any(targets_node)
            && report.is_some_and(|report| self.space_after_copy(node, stored_bytes(report)).is_some())
    }

    /// Whether a backfill's target is making no progress and is short of space. A failed rebuild has already
    /// deleted its partial file.
    fn is_stuck_for_space(&self, target: NodeId) -> bool {
        let report = self.view.live.report(target, self.id, self.view.now);
        let partial_copy = report.filter(|report| !report.needs_rebuild());
        report.is_none_or(|report| report.backfill_failures > 0)
            && self.space_after_copy(target, partial_copy.map_or(0, |report| report.size_bytes)).is_none()
    }

    /// Whether a non-member holds what may be a different volume with the same id. A backfill would silently
    /// merge the two on that server, and the other replicas would be incomplete without being marked. A
    /// replica that matches a member's is merely stale, and does not count. A file from before the volume was
    /// abandoned counts too, because a cancelled backfill would turn it into a stale file, which may be deleted.
    fn has_conflicting_data(&self, node: NodeId) -> bool {
        let is_member = self.volume.members.iter().any(|member| member.node == node);
        let report = |node: NodeId| self.view.live.report(node, self.id, self.view.now);
        let contents =
            |node: NodeId| report(node).and_then(|report| Some((report.names_digest?, report.needles)));
        let matches_a_member = |other_contents: (u64, u64)| {
            self.volume.members.iter().any(|member| contents(member.node) == Some(other_contents))
        };
        report(node).is_some_and(|report| {
            is_abandoned_file(self.view.state, node, report)
                || !self.view.state.skipped_ids.is_empty()
                    && !is_member
                    && report.needles > 0
                    && !contents(node).is_some_and(matches_a_member)
        })
    }

    /// Chooses a non-member for a new replica, preferring a different zone and rack from the remaining
    /// members.
    fn choose_target(&self, targets: &Targets<'_>, replaces: Option<NodeId>) -> Option<NodeId> {
        let Self { view, volume, plan, .. } = self;
        let new_targets = plan.steps.iter().filter(|step| !step.in_place && !step.running).count();
        // An index can stand in for a full replica only together with all shards.
        let loses_data = volume.class.tier == TierLabel::Coded
            && replaces.is_some_and(|node| !view.state.is_index_server(node))
            && !shards::is_complete(view, self.id);
        if volume.members.len() + new_targets >= REPLICAS_MAX || loses_data {
            return None;
        }
        let remaining = volume.members.iter().map(|m| m.node).filter(|node| Some(*node) != replaces);
        let remaining: Vec<_> = remaining.chain(plan.steps.iter().map(|step| step.target)).collect();
        let infos: Vec<_> = remaining.iter().filter_map(|node| view.state.nodes.get(node)).collect();
        let is_new = |node: &NodeId| {
            !volume.members.iter().any(|m| m.node == *node)
                && !plan.steps.iter().any(|step| step.target == *node)
                && !self.has_conflicting_data(*node)
                && !remaining.iter().any(|other| view.live.fail_together(*other, *node))
        };
        targets.choose(&volume.class.tier, view.size(self.id, volume), &infos, |node| is_new(&node))
    }
}
