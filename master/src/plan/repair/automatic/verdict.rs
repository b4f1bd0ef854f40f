//! Decides what automatic repair does with one volume.
//!
//! It does less than an operator's repair. It skips steps that cannot add a needle, and steps that would hide a
//! loss of data by making a damaged replica look healthy.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::HEARTBEAT_DISCONNECT_GRACE;
use hay_common::model::VolumeState;

use super::Healing;
use super::stale::is_expendable;
use crate::live::VolumeReport;
use crate::plan::absence::problem::Problem;
use crate::plan::absence::{Absences, Hold, time_until};
use crate::plan::actions::repair::{Cancelled, Irreparable, Repair, RepairStep};
use crate::plan::facts::mixed::is_awaiting_report;
use crate::plan::facts::replicas::{ReplicaHealth, ReplicaState, replica_states, reports};
use crate::plan::facts::shards;
use crate::plan::placement::targets::Targets;
use crate::plan::repair::backfills::repair_with;
use crate::plan::shards::{adopt, index};
use crate::plan::view::View;
use crate::state::{MemberRole, Volume};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The volume needs no repair.
    Nothing,
    /// Starts or cancels repairs.
    Change(Healing),
    /// Its repair is running or will start by itself, after this time if that is known.
    Wait(Option<Duration>),
    Blocked(Problem),
}

pub(super) fn of(
    view: &View<'_>,
    id: VolumeId,
    volume: &Volume,
    absences: &Absences,
    targets: &Targets<'_>,
) -> Verdict {
    // A replica that another one's failed append has stopped looks read-only until it learns of the seal.
    if volume.members.iter().any(|member| is_awaiting_report(view, member.node))
        || reports(view, id, volume).any(|report| report.failed_replica.is_some())
        || adopt::adopt_stripe(view, id, volume).is_some()
    {
        return Verdict::Wait(None);
    }
    let case = Case { view, id, volume, replicas: replica_states(view, id, volume) };
    // The planner of shards restores a lost index.
    let is_restorable =
        shards::is_serving(view, id) && index::is_lost(view, id, volume) && !view.state.mixed.contains(&id);
    if is_restorable && view.policy.healing.after.is_none() && view.state.backfills(id).next().is_none() {
        Verdict::Blocked(Problem::Off)
    } else if is_restorable
        || view.state.losses.accepting.contains_key(&id) && case.replicas.iter().all(ReplicaState::is_present)
    {
        Verdict::Wait(None)
    } else if case.present().next().is_none() {
        Verdict::Blocked(Problem::NoSource)
    } else if case.present().all(|replica| view.is_rolled_back(replica.node, id)) {
        Verdict::Blocked(Problem::RolledBack)
    } else if view.state.sealing(id).is_some() {
        Verdict::Wait(None)
    } else if volume.state != VolumeState::Sealed {
        Verdict::Blocked(Problem::Corrupt)
    } else if view.is_empty(id, volume) {
        // The planner drops it.
        Verdict::Nothing
    } else {
        case.decide(absences, targets)
    }
}

struct Case<'a> {
    view: &'a View<'a>,
    id: VolumeId,
    volume: &'a Volume,
    replicas: Vec<ReplicaState>,
}

impl Case<'_> {
    fn decide(&self, absences: &Absences, targets: &Targets<'_>) -> Verdict {
        let Self { view, id, volume, .. } = *self;
        let is_automatic = view.policy.healing.after.is_some();
        let is_running = view.state.backfills(id).next().is_some();
        // An operator who raises the replica count has asked for the copies.
        if !is_automatic && !view.state.maintenance.raised.contains(&id) {
            return if is_running { Verdict::Wait(None) } else { Verdict::Blocked(Problem::Off) };
        }
        let cancel = self.needless_repairs();
        if !cancel.is_empty() {
            return Verdict::Change(self.healing(Repair { cancel, ..Repair::default() }));
        }
        let is_last_copy = self.replicas.iter().filter(|replica| replica.is_sound()).count() <= 1;
        let holds = volume.members.iter().filter_map(|member| match member.role {
            MemberRole::Replica | MemberRole::RepairingInPlace if !is_automatic => {
                Some((member.node, Hold::Problem(Problem::Off)))
            }
            _ => Some((member.node, absences.hold(view, member.node, is_last_copy)?)),
        });
        let (kept, holds): (Vec<NodeId>, Vec<Hold>) = holds.unzip();
        let mut plan = match repair_with(view, id, targets, &kept) {
            Ok(plan) => plan,
            Err(Irreparable::ConflictingData) => return Verdict::Blocked(Problem::ConflictingData),
            Err(Irreparable::TooManyMembers) => return Verdict::Blocked(Problem::TooManyMembers),
            Err(_) if self.replicas.iter().all(|replica| self.is_last_evidence(replica.node)) => {
                return Verdict::Blocked(Problem::Corrupt);
            }
            Err(_) => return Verdict::Blocked(Problem::NoTarget),
        };
        plan.steps
            .retain(|step| step.running || !step.in_place || is_automatic && self.may_improve(step.target));
        if plan.steps.iter().any(|step| !step.running) {
            return self.start(plan);
        }
        if !plan.cancel.is_empty() {
            return Verdict::Change(self.healing(plan));
        }
        if plan.steps.iter().any(|step| self.is_failing(step) && !kept.contains(&step.target)) {
            return Verdict::Blocked(Problem::Failing);
        }
        match holds.into_iter().min() {
            _ if is_running && !is_automatic => Verdict::Wait(None),
            Some(Hold::Delay(delay)) => Verdict::Wait(Some(delay)),
            Some(Hold::Problem(problem)) => Verdict::Blocked(problem),
            None if is_running => Verdict::Wait(None),
            None => self.remaining_problem().map_or(Verdict::Nothing, Verdict::Blocked),
        }
    }

    /// Starts a plan's new steps, unless the volume's earlier repairs forbid it.
    fn start(&self, plan: Repair) -> Verdict {
        let Self { view, id, .. } = *self;
        let history = &view.live.repairs;
        let is_in_place = plan.cancel.is_empty() && plan.steps.iter().all(|step| step.in_place);
        let healing = self.healing(plan);
        if history.is_cancelled(id, view.now) {
            return Verdict::Blocked(Problem::Cancelled);
        }
        if is_in_place && history.is_futile(id, healing.fingerprint) {
            return Verdict::Blocked(self.remaining_problem().unwrap_or(Problem::NoProgress));
        }
        let mut ready_at = history.retry_at(id);
        if is_in_place && reports(view, id, self.volume).all(|report| report.incomplete) {
            // The replicas may differ only by a delete in progress, which a repair would undo.
            let changed_at = reports(view, id, self.volume).map(|report| report.digest_since).max();
            ready_at = ready_at.max(changed_at.unwrap_or_default() + HEARTBEAT_DISCONNECT_GRACE);
        }
        time_until(ready_at, view.now).map_or(Verdict::Change(healing), |delay| Verdict::Wait(Some(delay)))
    }

    fn healing(&self, plan: Repair) -> Healing {
        let Self { view, id, volume, .. } = *self;
        let (mut hasher, size_bytes) = (DefaultHasher::new(), view.size(id, volume));
        for node in volume.members.iter().map(|member| member.node) {
            let replica = self.report(node).map(|report| (report.needles, report.incomplete, report.damaged));
            // A restart or new free space may have removed the cause of a failure.
            let server = view.live.node(node).map(|live| (live.session, live.free_bytes > size_bytes));
            (node, replica, server, view.has_space(node)).hash(&mut hasher);
        }
        Healing { volume: id, epoch: volume.epoch, plan, fingerprint: hasher.finish() }
    }

    /// The copies to new servers that are no longer needed, because a server has returned or repaired itself.
    fn needless_repairs(&self) -> Vec<Cancelled> {
        let Self { view, id, volume, .. } = *self;
        let is_good = |node: NodeId| {
            self.replicas.iter().any(|replica| replica.node == node && replica.is_sound())
                && view.live.is_responsive(node, view.now)
        };
        let has_enough = || {
            let good = volume.members.iter().filter(|m| m.role == MemberRole::Replica && is_good(m.node));
            good.count() >= usize::from(volume.class.replicas) && !view.state.mixed.contains(&id)
        };
        let is_needless = |(target, replaces): &(NodeId, Option<NodeId>)| {
            self.replicas.iter().all(|replica| replica.node != *target)
                && replaces.is_none_or(is_good)
                && has_enough()
        };
        let cancel = |(target, _)| Cancelled {
            target,
            reason: "the volume has enough intact replicas again".to_owned(),
            remains_member: false,
        };
        view.state.backfills(id).filter(is_needless).map(cancel).collect()
    }

    /// Whether a repair in place can make a member better.
    fn may_improve(&self, node: NodeId) -> bool {
        let digest = self.report(node).and_then(|report| report.names_digest);
        let adds_nothing = |replica: &ReplicaState| {
            self.report(replica.node).is_some_and(|report| {
                report.incomplete
                    && !report.needs_rebuild()
                    && digest.is_some()
                    && report.names_digest == digest
            })
        };
        !self.is_last_evidence(node) && !self.present().all(adds_nothing)
    }

    /// Whether a replica has unreadable needles that no other is known to have. Rebuilding it would only remove
    /// the sign of the loss. Its server repairs it once another replica can supply them, or they are deleted.
    fn is_last_evidence(&self, node: NodeId) -> bool {
        let has_unreadable = |report: &VolumeReport| {
            report.opened_corrupt
                || report.has_corrupt_needles()
                || report.incomplete && report.needs_rebuild()
        };
        self.report(node).is_some_and(has_unreadable)
            && (self.view.state.mixed.contains(&self.id) || !self.replicas.iter().any(ReplicaState::is_sound))
    }

    /// Whether a running step has a problem. A replica's note from before the repair does not count.
    fn is_failing(&self, step: &RepairStep) -> bool {
        let has_failed = |report: &VolumeReport| report.backfilling || report.backfill_failures > 0;
        step.problem.is_some() && self.report(step.target).is_none_or(has_failed)
    }

    /// What is still wrong when no repair can help.
    fn remaining_problem(&self) -> Option<Problem> {
        let Self { view, id, volume, .. } = *self;
        let good = self.replicas.iter().filter(|replica| replica.counts_as_replica());
        let good: Vec<NodeId> = good.map(|replica| replica.node).collect();
        let mut extra = self.replicas.iter().filter(|replica| !replica.counts_as_replica());
        let sound = self.replicas.iter().filter(|replica| replica.is_sound()).count();
        // The search for surplus members removes these.
        let is_leaving = |replica: &ReplicaState| {
            replica.health == ReplicaHealth::Unreachable
                && sound >= usize::from(volume.class.replicas)
                && !view.state.is_last_in_bucket(volume, replica.node)
                || is_expendable(view, id, replica.node, &good)
        };
        let has_lost = |report: &VolumeReport| report.incomplete && report.backfill_problem.is_some();
        if self.replicas.iter().any(|replica| self.is_last_evidence(replica.node)) {
            Some(Problem::Corrupt)
        } else if view.state.mixed.contains(&id) {
            Some(Problem::Mixed)
        } else if good.len() < usize::from(volume.class.replicas) {
            Some(Problem::NoTarget)
        } else if !extra.all(is_leaving) {
            Some(Problem::KeptMember)
        } else {
            reports(view, id, volume).any(has_lost).then_some(Problem::LostNeedles)
        }
    }

    fn present(&self) -> impl Iterator<Item = &ReplicaState> {
        self.replicas.iter().filter(|replica| replica.is_present())
    }

    fn report(&self, node: NodeId) -> Option<&VolumeReport> {
        self.view.live.report(node, self.id, self.view.now)
    }
}
