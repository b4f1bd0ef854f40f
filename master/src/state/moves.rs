//! The replicated state of moves, and the commands that change it. See docs/design/tiers.md.

use std::collections::BTreeMap;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::VolumeState;
use hay_common::tiers::{BUCKET_LABEL, MoveReason};
use serde::{Deserialize, Serialize};

use super::{Member, Outcome, Part, Refusal, State, Volume};
use crate::limits::MOVES_MAX;

/// All moves, and what they have left to delete.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moves {
    /// Set by the first move, which proves that all masters support them.
    pub in_use: bool,
    pub jobs: BTreeMap<VolumeId, Move>,
    /// Former members that must delete their replica.
    pub releases: BTreeMap<(VolumeId, NodeId), Pending>,
    /// Volumes that have left the bucket, and whose objects must be deleted.
    pub purges: BTreeMap<VolumeId, Pending>,
}

/// The move of one volume, which replaces its members one at a time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    pub job: u64,
    pub goal: Goal,
    pub paused: bool,
    /// The copy in progress. Its target is a filling member.
    pub transfer: Option<Transfer>,
}

/// Where a volume must be when its move ends.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Goal {
    /// The tier label of all members.
    pub tier: String,
    /// A server that must have left.
    pub source: Option<NodeId>,
    /// A server that must have joined.
    pub target: Option<NodeId>,
    pub reason: MoveReason,
}

/// The replacement of one member.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transfer {
    pub source: NodeId,
    pub target: NodeId,
}

/// A deletion that a volume server has not acknowledged yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pending {
    pub job: u64,
    /// The epoch in which the data stopped belonging to the volume.
    pub epoch: Epoch,
}

/// A step of a volume's move. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveStep {
    Begin(Goal),
    /// Adds the target as a filling member, if the volume is still in `epoch`.
    Copy {
        epoch: Epoch,
        transfer: Transfer,
    },
    /// Replaces the source with the target, which has verified its copy in `epoch`.
    Commit {
        epoch: Epoch,
    },
    /// Discards the copy that was running in `epoch`.
    Abort {
        epoch: Epoch,
    },
    /// Pauses or resumes. Pausing discards the running copy.
    Pause {
        job: u64,
        paused: bool,
    },
    /// Removes the job, finished or not, and discards the running copy.
    End {
        job: u64,
    },
    Released {
        node: NodeId,
        epoch: Epoch,
    },
    Purged {
        epoch: Epoch,
    },
}

impl State {
    /// Whether the server keeps its data in the bucket.
    pub fn is_bucket_server(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|info| info.tier == BUCKET_LABEL)
    }

    /// Whether any member, even a filling one, may refer to objects in the bucket.
    pub fn uses_bucket(&self, volume: &Volume) -> bool {
        volume.members.iter().any(|member| self.is_bucket_server(member.node))
    }

    pub(super) fn move_step(&mut self, id: VolumeId, step: MoveStep) -> Result<Outcome, Refusal> {
        match step {
            MoveStep::Begin(goal) => self.begin_move(id, goal)?,
            MoveStep::Copy { epoch, transfer } => self.begin_transfer(id, epoch, transfer)?,
            MoveStep::Commit { epoch } => self.commit_transfer(id, epoch)?,
            MoveStep::Abort { epoch } => {
                self.transfer_in(id, epoch)?;
                self.abort_transfer(id);
            }
            MoveStep::Pause { job, paused } => {
                self.job_mut(id, job)?.paused = paused;
                if paused {
                    self.abort_transfer(id);
                }
            }
            MoveStep::End { job } => {
                self.job_mut(id, job)?;
                self.abort_transfer(id);
                self.moves.jobs.remove(&id);
            }
            MoveStep::Released { node, epoch } => acknowledge(&mut self.moves.releases, &(id, node), epoch)?,
            MoveStep::Purged { epoch } => acknowledge(&mut self.moves.purges, &id, epoch)?,
        }
        Ok(Outcome::Done)
    }

    fn job_mut(&mut self, id: VolumeId, job: u64) -> Result<&mut Move, Refusal> {
        self.moves.jobs.get_mut(&id).filter(|found| found.job == job).ok_or(Refusal::Passed)
    }

    fn begin_move(&mut self, id: VolumeId, goal: Goal) -> Result<(), Refusal> {
        if !self.volumes.contains_key(&id) {
            return Err(Refusal::UnknownVolume);
        }
        if self.moves.jobs.contains_key(&id) {
            return Err(Refusal::Passed);
        }
        if self.moves.jobs.len() >= MOVES_MAX {
            return Err(Refusal::Limit);
        }
        self.last_job += 1;
        self.moves.in_use = true;
        self.moves.jobs.insert(id, Move { job: self.last_job, goal, paused: false, transfer: None });
        Ok(())
    }

    fn begin_transfer(&mut self, id: VolumeId, epoch: Epoch, transfer: Transfer) -> Result<(), Refusal> {
        let Transfer { source, target } = transfer;
        let volume = self.volumes.get(&id).ok_or(Refusal::UnknownVolume)?;
        let job = self.moves.jobs.get(&id).filter(|job| !job.paused && job.transfer.is_none());
        let job = job.ok_or(Refusal::Passed)?.job;
        if !self.nodes.contains_key(&target) {
            return Err(Refusal::UnknownNode);
        }
        // Old files or objects that are about to be deleted must not become part of the new copy.
        let has_leftovers = self.moves.releases.contains_key(&(id, target))
            || self.is_bucket_server(target) && self.moves.purges.contains_key(&id);
        let is_busy = self.mixed.contains(&id) || self.jobs_of(id).next().is_some();
        if volume.state != VolumeState::Sealed || volume.epoch != epoch || is_busy || has_leftovers {
            return Err(Refusal::Passed);
        }
        if !volume.has_member(source) || volume.has_member(target) {
            return Err(Refusal::Invalid);
        }
        if volume.members.len() >= REPLICAS_MAX {
            return Err(Refusal::Limit);
        }
        self.job_mut(id, job)?.transfer = Some(transfer);
        self.change(id, |volume| {
            volume.epoch = next(epoch);
            volume.members.push(Member { node: target, part: Part::Filling });
        });
        Ok(())
    }

    fn transfer_in(&self, id: VolumeId, epoch: Epoch) -> Result<Transfer, Refusal> {
        let is_current = self.volumes.get(&id).is_some_and(|volume| volume.epoch == epoch);
        self.moves.jobs.get(&id).and_then(|job| job.transfer).filter(|_| is_current).ok_or(Refusal::Passed)
    }

    fn commit_transfer(&mut self, id: VolumeId, epoch: Epoch) -> Result<(), Refusal> {
        let Transfer { source, target } = self.transfer_in(id, epoch)?;
        let tier_of = |node: NodeId| self.nodes.get(&node).map(|info| info.tier.clone());
        let mut members = self.volumes.get(&id).into_iter().flat_map(|volume| &volume.members);
        let has_arrived =
            members.all(|member| member.node == source || tier_of(member.node) == tier_of(target));
        let tier = tier_of(target).filter(|_| has_arrived);
        self.change(id, |volume| {
            volume.epoch = next(epoch);
            volume.members.retain(|member| member.node != source);
            volume.members.iter_mut().filter(|m| m.node == target).for_each(|m| m.part = Part::Replica);
            if let Some(tier) = tier {
                volume.class.tier = tier;
            }
        });
        self.end_transfer(id, Some(source));
        Ok(())
    }

    /// Discards the running copy, if any, in a new epoch.
    fn abort_transfer(&mut self, id: VolumeId) {
        if self.moves.jobs.get(&id).is_some_and(|job| job.transfer.is_some()) {
            self.change(id, |volume| volume.epoch = next(volume.epoch));
            self.interrupt_transfer(id);
        }
    }

    /// Discards the running copy, if any, after another command has raised the epoch.
    pub(super) fn interrupt_transfer(&mut self, id: VolumeId) {
        let Some(Transfer { target, .. }) = self.moves.jobs.get(&id).and_then(|job| job.transfer) else {
            return;
        };
        // A repair may have chosen the same target.
        if self.fill_job(id, target).is_ok() {
            return self.end_transfer(id, None);
        }
        self.change(id, |volume| volume.members.retain(|member| member.node != target));
        self.end_transfer(id, Some(target));
    }

    /// Ends the running copy, and schedules the release of the member that has left.
    fn end_transfer(&mut self, id: VolumeId, left: Option<NodeId>) {
        let (Some(job), Some(volume)) = (self.moves.jobs.get_mut(&id), self.volumes.get(&id)) else { return };
        job.transfer = None;
        if let Some(node) = left {
            self.moves.releases.insert((id, node), Pending { job: job.job, epoch: volume.epoch });
        }
    }

    /// Schedules the deletion of a volume's objects, because its last member in the bucket left in `epoch`.
    pub(super) fn schedule_purge(&mut self, id: VolumeId, epoch: Epoch) {
        let job = self.moves.jobs.get(&id).map(|job| job.job).unwrap_or_else(|| {
            self.last_job += 1;
            self.last_job
        });
        self.moves.purges.insert(id, Pending { job, epoch });
    }
}

fn next(epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(1))
}

fn acknowledge<K: Ord>(pending: &mut BTreeMap<K, Pending>, key: &K, epoch: Epoch) -> Result<(), Refusal> {
    pending.get(key).filter(|found| found.epoch == epoch).ok_or(Refusal::Passed)?;
    pending.remove(key);
    Ok(())
}
