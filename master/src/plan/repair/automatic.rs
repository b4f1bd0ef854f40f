//! Plans automatic repair. A *pass* walks the survey's queue, least redundant volumes first, and decides for
//! each whether a [repair](crate::plan::repair()) starts now. It runs in steps of bounded work, between which the
//! leader releases its locks. See docs/design/volumes.md.
//!
//! A repair waits for a busy target rather than use a worse zone or rack. Each absent member has its own delay,
//! which a new leader restarts. If the member returns, the copy is cancelled. In a cluster on one machine, a mass
//! failure counts servers instead of hosts.
//!
//! Repairs of one volume back off from 1 s to 5 minutes, or for an hour if cancelled. A repair in place has an
//! existing member as its target. After three of them that change nothing, the leader waits for a replica to change
//! or restart.

mod stale;
mod verdict;

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{Epoch, NodeId, VolumeId};

use self::verdict::Verdict;
use crate::live::RepairSummary;
use crate::plan::absence::Absences;
use crate::plan::absence::problem::Problem;
use crate::plan::actions::repair::Repair;
use crate::plan::placement::slots::{Slots, running_copies, source};
use crate::plan::placement::targets::Targets;
use crate::plan::survey::{HealthTracker, QueuePosition};
use crate::plan::view::View;
use crate::state::{MemberRole, Transfer, Volume};

pub(crate) use stale::is_expendable;
pub use stale::{StaleScan, scan_stale, superseded_members};

/// A change to the repairs of one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Healing {
    pub volume: VolumeId,
    /// The epoch for which `plan` was made.
    pub epoch: Epoch,
    pub plan: Repair,
    /// Identifies the condition of the replicas, to recognise a repair that changed nothing.
    pub fingerprint: u64,
}

/// One pass over the volumes that need a repair.
#[derive(Debug, Default)]
pub struct HealPass {
    /// The last volume examined.
    position: Option<QueuePosition>,
    pub is_finished: bool,
    /// The number of volumes examined.
    pub examined: u32,
    /// The number of replicas and possible targets examined.
    pub work: usize,
    summary: RepairSummary,
    /// For each problem, the first volume that has it and the number of volumes.
    problems: BTreeMap<Problem, (VolumeId, u32)>,
    /// Whether a repair waits only for a busy target or source.
    has_backlog: bool,
}

impl HealPass {
    /// Examines the next volumes, until the step's work reaches `work_max`. The caller must commit the result
    /// before the next step, which would otherwise use the same servers again.
    pub fn step(&mut self, view: &View<'_>, health: &HealthTracker, work_max: usize) -> Vec<Healing> {
        let absences = Absences::of(view);
        let mut load = Load::of(view);
        let mut healings = Vec::new();
        let mut replicas_examined = 0;
        let mut queue = health.repair_queue(self.position);
        while replicas_examined + load.targets.work.get() < work_max {
            let Some(position) = queue.next() else {
                self.is_finished = true;
                break;
            };
            self.position = Some(position);
            let id = position.volume;
            let Some(volume) = view.state.volumes.get(&id) else { continue };
            self.examined += 1;
            replicas_examined += volume.members.len();
            let verdict = match verdict::of(view, id, volume, &absences, &load.targets) {
                Verdict::Change(healing) => match load.admit(view, volume, healing) {
                    Some(healing) => Verdict::Change(healing),
                    None => {
                        self.has_backlog = true;
                        Verdict::Wait(None)
                    }
                },
                other => other,
            };
            self.count(view, position, volume, &verdict);
            let is_irreparable = matches!(verdict, Verdict::Blocked(problem) if !problem.is_deliberate());
            self.summary.irreparable += u32::from(is_irreparable && health.is_under_replicated(id));
            if let Verdict::Change(healing) = verdict {
                healings.push(healing);
            }
        }
        self.work += replicas_examined + load.targets.work.get();
        healings
    }

    fn count(&mut self, view: &View<'_>, position: QueuePosition, volume: &Volume, verdict: &Verdict) {
        let (id, summary) = (position.volume, &mut self.summary);
        let (is_running, problem) = match verdict {
            Verdict::Nothing => return,
            Verdict::Change(healing) => (!healing.plan.steps.is_empty(), None),
            Verdict::Wait(delay) => {
                summary.starts_at = summary.starts_at.into_iter().chain(delay.map(|d| view.now + d)).min();
                (view.state.backfills(id).next().is_some(), None)
            }
            Verdict::Blocked(problem) => (view.state.backfills(id).next().is_some(), Some(*problem)),
        };
        match (is_running, problem) {
            (true, _) => summary.running += 1,
            (false, None) => summary.waiting += 1,
            (false, Some(_)) => summary.held_back += 1,
        }
        if let Some(problem) = problem {
            self.problems.entry(problem).or_insert((id, 0)).1 += 1;
        }
        let new_members = volume.members.iter().filter(|member| member.role == MemberRole::Backfilling);
        let copies = new_members.filter_map(|member| view.live.report(member.node, id, view.now));
        let copied_bytes: u64 = copies.map(|report| report.size_bytes).sum();
        let missing = volume.class.replicas.saturating_sub(position.healthy_replicas);
        summary.copied_bytes += copied_bytes;
        summary.remaining_bytes += (view.size(id, volume) * u64::from(missing)).saturating_sub(copied_bytes);
    }

    /// What the pass has found.
    pub fn summary(&self, view: &View<'_>) -> RepairSummary {
        RepairSummary {
            problem: crate::plan::absence::problem::describe(view, &self.problems),
            ..self.summary.clone()
        }
    }

    /// The servers that moves must not copy to. A move that started between two repairs of a target would
    /// only be aborted again.
    pub fn reserved_targets(&self, view: &View<'_>) -> BTreeSet<NodeId> {
        running_copies(view).filter(|_| self.has_backlog).map(|copy| copy.target).collect()
    }

    /// Whether the end of a repair would let another start.
    pub fn has_backlog(&self) -> bool {
        self.has_backlog
    }
}

/// The servers that repairs occupy. Moves are ignored, because they give way to repairs.
struct Load<'a> {
    slots: Slots,
    targets: Targets<'a>,
}

impl<'a> Load<'a> {
    fn of(view: &View<'a>) -> Self {
        let (mut slots, mut busy) = (Slots::default(), BTreeSet::new());
        for copy in running_copies(view) {
            busy.insert(copy.target);
            slots.occupy(copy);
        }
        Self { slots, targets: Targets::of(view, &busy) }
    }

    /// Keeps the new steps whose servers are free, and occupies these. Returns `None` if the change must wait.
    fn admit(&mut self, view: &View<'a>, volume: &Volume, mut healing: Healing) -> Option<Healing> {
        let (id, Repair { steps, cancel, .. }) = (healing.volume, &mut healing.plan);
        let copy_to =
            |target| Transfer { source: source(view, id, volume, target).unwrap_or(target), target };
        let mut new_steps = steps.iter().filter(|step| !step.running).peekable();
        if new_steps.peek().is_none() {
            return Some(healing);
        }
        // A stuck repair is cancelled only together with the start of its successor.
        let is_free = |step: &crate::plan::RepairStep| self.slots.is_free(copy_to(step.target));
        if !(if cancel.is_empty() { new_steps.any(is_free) } else { new_steps.all(is_free) }) {
            return None;
        }
        steps.retain(|step| {
            let copy = copy_to(step.target);
            let starts = !step.running && self.slots.is_free(copy);
            if let Some(info) = view.state.nodes.get(&step.target).filter(|_| starts) {
                self.slots.occupy(copy);
                self.targets.mark_busy(step.target, info);
            }
            starts || step.running
        });
        Some(healing)
    }
}
