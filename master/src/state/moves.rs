//! Applies the commands that change moves. See docs/design/volumes.md.
//!
//! A move replaces the members one at a time. Each replacement is a transfer, which copies the volume to a
//! backfilling member that serves no reads yet.

use std::collections::BTreeMap;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::VolumeState;

use super::{
    Goal, Member, MemberRole, Move, MoveStep, Outcome, PendingDeletion, Rejection, State, Transfer, Volume,
};
use crate::limits::MOVES_MAX;
use crate::state::TierLabel;

impl State {
    /// Whether the server keeps its data in the bucket.
    pub fn is_bucket_server(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|info| info.tier == TierLabel::Bucket)
    }

    /// The label of a server whose volumes hold stubs. Stubs can be copied only between servers with the same label.
    pub fn stub_label(&self, node: NodeId) -> Option<&TierLabel> {
        self.nodes.get(&node).map(|info| &info.tier).filter(|label| label.holds_stubs())
    }

    pub fn holds_stubs(&self, node: NodeId) -> bool {
        self.stub_label(node).is_some()
    }

    /// Whether any member, even a backfilling one, may refer to objects in the bucket.
    pub fn uses_bucket(&self, volume: &Volume) -> bool {
        volume.members.iter().any(|member| self.is_bucket_server(member.node))
    }

    /// Whether the removal of a member would purge the volume's objects.
    pub fn is_last_in_bucket(&self, volume: &Volume, node: NodeId) -> bool {
        volume.replicas().filter(|member| self.is_bucket_server(*member)).eq([node])
    }

    pub(super) fn move_step(&mut self, id: VolumeId, step: MoveStep) -> Result<Outcome, Rejection> {
        match step {
            MoveStep::Begin(goal) => self.begin_move(id, goal)?,
            MoveStep::Copy { epoch, transfer } => self.begin_transfer(id, epoch, transfer)?,
            MoveStep::Commit { epoch } => {
                let transfer = self.transfer_at_epoch(id, epoch)?;
                self.commit_transfer(id, epoch, transfer.target, self.replaced_members(id, transfer)?);
            }
            MoveStep::CommitSole { epoch } => {
                let transfer = self.transfer_at_epoch(id, epoch)?;
                let leaving = self.volumes.get(&id).into_iter().flat_map(Volume::replicas).collect();
                self.set_replicas(1, &[id])?;
                self.commit_transfer(id, epoch, transfer.target, leaving);
            }
            MoveStep::Abort { epoch } => {
                self.transfer_at_epoch(id, epoch)?;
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

    fn job_mut(&mut self, id: VolumeId, job: u64) -> Result<&mut Move, Rejection> {
        self.moves.jobs.get_mut(&id).filter(|found| found.job == job).ok_or(Rejection::Stale)
    }

    fn begin_move(&mut self, id: VolumeId, goal: Goal) -> Result<(), Rejection> {
        if !self.volumes.contains_key(&id) {
            return Err(Rejection::UnknownVolume);
        }
        if self.moves.jobs.contains_key(&id) {
            return Err(Rejection::Stale);
        }
        if self.moves.jobs.len() >= MOVES_MAX {
            return Err(Rejection::Limit);
        }
        self.last_job += 1;
        self.moves.in_use = true;
        self.moves.jobs.insert(id, Move { job: self.last_job, goal, paused: false, transfer: None });
        Ok(())
    }

    pub(super) fn begin_transfer(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        transfer: Transfer,
    ) -> Result<(), Rejection> {
        let Transfer { source, target } = transfer;
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        let job = self.moves.jobs.get(&id).filter(|job| !job.paused && job.transfer.is_none());
        let job = job.ok_or(Rejection::Stale)?.job;
        if !self.nodes.contains_key(&target) {
            return Err(Rejection::UnknownNode);
        }
        // Old files or objects that are about to be deleted must not become part of the new copy.
        let has_leftovers = self.moves.releases.contains_key(&(id, target))
            || self.is_bucket_server(target) && self.moves.purges.contains_key(&id);
        let is_busy = self.mixed.contains(&id) || self.jobs_of(id).next().is_some();
        if volume.state != VolumeState::Sealed || volume.epoch != epoch || is_busy || has_leftovers {
            return Err(Rejection::Stale);
        }
        if self.maintenance.draining.contains(&target) {
            return Err(Rejection::Stale);
        }
        if !volume.has_member(source) || volume.has_member(target) {
            return Err(Rejection::Invalid);
        }
        if volume.members.len() >= REPLICAS_MAX {
            return Err(Rejection::Limit);
        }
        self.job_mut(id, job)?.transfer = Some(transfer);
        self.change(id, |volume| {
            volume.epoch = next_epoch(epoch);
            volume.members.push(Member { node: target, role: MemberRole::Backfilling });
        });
        Ok(())
    }

    pub(super) fn transfer_at_epoch(&self, id: VolumeId, epoch: Epoch) -> Result<Transfer, Rejection> {
        let is_current = self.volumes.get(&id).is_some_and(|volume| volume.epoch == epoch);
        self.moves.jobs.get(&id).and_then(|job| job.transfer).filter(|_| is_current).ok_or(Rejection::Stale)
    }

    fn commit_transfer(&mut self, id: VolumeId, epoch: Epoch, target: NodeId, leaving: Vec<NodeId>) {
        let tier_of = |node: NodeId| self.nodes.get(&node).map(|info| info.tier.clone());
        let mut members = self.volumes.get(&id).into_iter().flat_map(|volume| &volume.members);
        let all_in_target_tier =
            members.all(|member| leaving.contains(&member.node) || tier_of(member.node) == tier_of(target));
        let tier = tier_of(target).filter(|_| all_in_target_tier);
        self.change(id, |volume| {
            volume.epoch = next_epoch(epoch);
            volume.members.retain(|member| !leaving.contains(&member.node));
            volume.members.iter_mut().filter(|m| m.node == target).for_each(|m| m.role = MemberRole::Replica);
            if let Some(tier) = tier {
                volume.class.tier = tier;
            }
        });
        self.end_transfer(id, leaving);
    }

    /// Discards the running copy, if any, in a new epoch.
    pub(super) fn abort_transfer(&mut self, id: VolumeId) {
        if self.moves.jobs.get(&id).is_some_and(|job| job.transfer.is_some()) {
            self.change(id, |volume| volume.epoch = next_epoch(volume.epoch));
            self.interrupt_transfer(id);
        }
    }

    /// Discards the running copy, if any, after another command has raised the epoch.
    pub(super) fn interrupt_transfer(&mut self, id: VolumeId) {
        let Some(Transfer { target, .. }) = self.moves.jobs.get(&id).and_then(|job| job.transfer) else {
            return;
        };
        // A repair may have chosen the same target.
        if self.backfill_job(id, target).is_ok() {
            return self.end_transfer(id, None);
        }
        self.change(id, |volume| volume.members.retain(|member| member.node != target));
        self.end_transfer(id, Some(target));
    }

    /// Ends the running copy, and schedules the deletion of the replicas on `former_members`.
    fn end_transfer(&mut self, id: VolumeId, former_members: impl IntoIterator<Item = NodeId>) {
        let (Some(job), Some(volume)) = (self.moves.jobs.get_mut(&id), self.volumes.get(&id)) else { return };
        job.transfer = None;
        for node in former_members {
            self.moves.releases.insert((id, node), PendingDeletion { job: job.job, epoch: volume.epoch });
        }
    }

    /// Schedules the deletion of a volume's objects, because its last member in the bucket left in `epoch`.
    pub(super) fn schedule_purge(&mut self, id: VolumeId, epoch: Epoch) {
        let job = self.deletion_job(id);
        self.moves.purges.insert(id, PendingDeletion { job, epoch });
    }

    /// The job number under which a deletion is listed: that of the volume's move, or a new one.
    pub(super) fn deletion_job(&mut self, id: VolumeId) -> u64 {
        self.moves.jobs.get(&id).map(|job| job.job).unwrap_or_else(|| {
            self.last_job += 1;
            self.last_job
        })
    }
}

fn next_epoch(epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(1))
}

fn acknowledge<K: Ord>(
    pending: &mut BTreeMap<K, PendingDeletion>,
    key: &K,
    epoch: Epoch,
) -> Result<(), Rejection> {
    pending.get(key).filter(|found| found.epoch == epoch).ok_or(Rejection::Stale)?;
    pending.remove(key);
    Ok(())
}
