//! Applies commands to the state.

use std::cmp::Ordering;
use std::collections::BTreeSet;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::{NODE_TEXT_BYTES_MAX, REPLICAS_MAX};
use hay_common::model::VolumeState;

use super::{Command, Job, Member, MemberRole, NewVolume, Node, Outcome, Rejection, State, Volume};
use crate::limits::{NODES_MAX, VOLUMES_MAX};

/// The epoch of a new volume.
const FIRST_EPOCH: Epoch = Epoch(1);

impl State {
    /// Applies one command.
    pub fn apply(&mut self, command: Command) -> Outcome {
        // Repairs and adoptions take precedence over a move of the same volume.
        let interrupted = match command {
            Command::Repair { volume, .. }
            | Command::Backfill { volume, .. }
            | Command::RepairInPlace { volume, .. }
            | Command::Adopt { volume, .. }
            | Command::Merge { volume, .. }
            | Command::AdoptUnreconciled { volume, .. } => Some(volume),
            _ => None,
        };
        let is_maintenance = command.is_maintenance();
        let result = match command {
            Command::Configure(configuration) => {
                if configuration.replicas == 0 || usize::from(configuration.replicas) > REPLICAS_MAX {
                    Err(Rejection::Invalid)
                } else {
                    self.configuration = configuration;
                    self.maintenance.overridden_replicas = None;
                    Ok(Outcome::Done)
                }
            }
            Command::Register { node, info } => self.register(node, info),
            Command::SetHost { node, host } => self.set_host(node, host),
            Command::Shard { volume, step } => self.shard_step(volume, step),
            Command::Create(volumes) => self.create_full(volumes),
            Command::CreateReduced(volumes) => self.create_reduced(volumes),
            Command::SetReplicasMin(Some(0)) => Err(Rejection::Invalid),
            Command::SetReplicasMin(count) => {
                self.replicas_min = count;
                Ok(Outcome::Done)
            }
            Command::RecordCommitMarks(marks) => {
                self.commit_marks = super::merge_marks(&self.commit_marks, &marks);
                Ok(Outcome::Done)
            }
            Command::Opened { volume, epoch } => self.opened(volume, epoch),
            Command::Seal { volume, epoch, fence } => self.seal(volume, epoch, fence),
            Command::Sealed { volume, epoch } => self.sealed(volume, epoch),
            Command::Repair { volume, epoch, target, replaces } => {
                self.backfill(volume, epoch, target, replaces, |role| role == MemberRole::Replica)
            }
            Command::Backfill { volume, epoch, target, replaces } => {
                self.backfill(volume, epoch, target, replaces, MemberRole::serves_reads)
            }
            Command::Backfilled { volume, epoch, target } => self.backfilled(volume, epoch, target, true),
            Command::PartlyBackfilled { volume, epoch, target } => {
                self.backfilled(volume, epoch, target, false)
            }
            Command::CancelBackfill { volume, target } => self.cancel_backfill(volume, target),
            Command::RepairInPlace { volume, epoch, target } => self.repair_in_place(volume, epoch, target),
            Command::Abandon { volume, epoch } => self.abandon(volume, epoch),
            Command::Remove { volume, epoch } => self.remove(volume, epoch, VolumeState::Sealed),
            Command::Forget { node } => self.forget(node),
            Command::SkipIds { upto } if upto.0 <= self.last_volume => Err(Rejection::Stale),
            Command::SkipIds { upto } => self.skip_ids(upto),
            Command::Adopt { volume, size, replicas, epoch, is_sealed, nodes } => {
                self.adopt(volume, size, replicas, epoch, is_sealed, nodes)
            }
            Command::Revive { volume, size, epoch, node } => self.revive(volume, size, epoch, node),
            Command::ForceRecovery => self.force_recovery(),
            Command::Merge { volume, epoch, nodes } => self.merge(volume, epoch, &nodes),
            Command::AdoptUnreconciled { volume, size, replicas, epoch, is_sealed, nodes } => {
                self.adopt_unreconciled(volume, size, replicas, epoch, is_sealed, nodes)
            }
            Command::MarkReconciled(volumes) => self.mark_reconciled(volumes),
            Command::RemoveLostMember { volume, epoch, node } => self.remove_lost_member(volume, epoch, node),
            Command::Move { volume, step } => self.move_step(volume, step),
            Command::SetDraining { node, draining } => self.set_draining(node, draining),
            Command::SetWindow { end_ms } => {
                self.maintenance.window_end_ms = end_ms;
                Ok(Outcome::Done)
            }
            Command::SetBalancing(balancing) => {
                self.maintenance.balancing = balancing;
                Ok(Outcome::Done)
            }
            Command::SetDefaultReplicas(replicas) => self.set_default_replicas(replicas),
            Command::SetReplicas { replicas, volumes } => self.set_replicas(replicas, &volumes),
            Command::RemoveSurplus { volume, epoch, node } => self.remove_surplus(volume, epoch, node),
            Command::ReleaseStale { volume, epoch, node } => self.release_stale(volume, epoch, node),
            Command::DropLost { volume, epoch } => self.drop_lost(volume, epoch),
            Command::AcceptLoss { volume, epoch, survivors } => self.accept_loss(volume, epoch, &survivors),
            Command::RemoveLostSurplus { volume, epoch, node } => {
                self.remove_lost_surplus(volume, epoch, node)
            }
        };
        self.maintenance.in_use |= is_maintenance && result.is_ok();
        if let Some(volume) = interrupted.filter(|_| result.is_ok()) {
            self.interrupt_transfer(volume);
        }
        result.unwrap_or_else(Outcome::Refused)
    }

    fn set_host(&mut self, node: NodeId, host: String) -> Result<Outcome, Rejection> {
        let info = self.nodes.get(&node).ok_or(Rejection::UnknownNode)?.clone();
        self.hosts.insert(node, host);
        self.register(node, info)
    }

    fn register(&mut self, node: NodeId, mut info: Node) -> Result<Outcome, Rejection> {
        info.host = self.hosts.get(&node).cloned().unwrap_or_default();
        let texts = [info.address.as_str(), &info.rack, &info.zone, info.tier.as_str()];
        if info.address.is_empty() || texts.iter().any(|text| text.len() > NODE_TEXT_BYTES_MAX) {
            return Err(Rejection::Invalid);
        }
        let known = self.nodes.get(&node);
        if known.is_none() && self.nodes.len() >= NODES_MAX {
            return Err(Rejection::Limit);
        }
        // Map watchers need an update for every volume of a server whose address changed, but not for a new
        // rack.
        let has_moved = known.is_some_and(|known| known.address != info.address);
        let volume_ids: Vec<VolumeId> = self.volumes_on(node).collect();
        for id in &volume_ids {
            if let Some(volume) = self.volumes.get(id) {
                self.index.remove(*id, volume, &self.nodes);
            }
        }
        self.nodes.insert(node, info);
        for id in volume_ids {
            let Some(volume) = self.volumes.get_mut(&id) else { continue };
            if has_moved {
                self.version += 1;
                volume.changed_version = self.version;
            }
            self.index.add(id, volume, &self.nodes);
        }
        // Index servers need the address, and the survey checks the placement again.
        self.coding.volumes_on(node).clone().into_iter().for_each(|id| self.change(id, |_| {}));
        Ok(Outcome::Done)
    }

    /// Removes a server that is a member of no volume. If it returns, it is registered again.
    fn forget(&mut self, node: NodeId) -> Result<Outcome, Rejection> {
        if self.holds_data(node) {
            return Err(Rejection::InUse);
        }
        self.nodes.remove(&node).ok_or(Rejection::UnknownNode)?;
        self.moves.releases.retain(|(_, former), _| *former != node);
        self.maintenance.draining.remove(&node);
        self.hosts.remove(&node);
        Ok(Outcome::Done)
    }

    fn create_full(&mut self, volumes: Vec<NewVolume>) -> Result<Outcome, Rejection> {
        self.create(volumes, Ordering::Equal).map(Outcome::Created)
    }

    fn create_reduced(&mut self, volumes: Vec<NewVolume>) -> Result<Outcome, Rejection> {
        let members_min = usize::from(self.replicas_min.ok_or(Rejection::Stale)?);
        if volumes.iter().any(|volume| volume.nodes.len() < members_min) {
            return Err(Rejection::Stale);
        }
        let ids = self.create(volumes, Ordering::Less)?;
        // The missing replicas are then created even if automatic repair is off.
        self.maintenance.raised.extend(&ids);
        Ok(Outcome::Created(ids))
    }

    /// Creates all of the volumes or none. `members` is how each one's number of members must compare to its replica
    /// count.
    fn create(&mut self, volumes: Vec<NewVolume>, members: Ordering) -> Result<Vec<VolumeId>, Rejection> {
        if self.volumes.len() + volumes.len() > VOLUMES_MAX {
            return Err(Rejection::Limit);
        }
        for volume in &volumes {
            let nodes: BTreeSet<&NodeId> = volume.nodes.iter().collect();
            if nodes.is_empty()
                || nodes.len() != volume.nodes.len()
                || nodes.len().cmp(&usize::from(volume.class.replicas)) != members
            {
                return Err(Rejection::Invalid);
            }
            if !nodes.iter().all(|node| self.nodes.contains_key(*node)) {
                return Err(Rejection::UnknownNode);
            }
            if self.is_outdated(&volume.class, &volume.nodes) {
                return Err(Rejection::Stale);
            }
        }
        let count = u32::try_from(volumes.len()).map_err(|_| Rejection::Limit)?;
        let last = self.last_volume.checked_add(count).ok_or(Rejection::Limit)?;
        let ids: Vec<VolumeId> = (self.last_volume + 1..=last).map(VolumeId).collect();
        self.last_volume = last;
        for (id, new) in ids.iter().zip(volumes) {
            let members =
                new.nodes.into_iter().map(|node| Member { node, role: MemberRole::Replica }).collect();
            self.version += 1;
            let (state, changed_version) = (VolumeState::Creating, self.version);
            let volume = Volume { class: new.class, state, epoch: FIRST_EPOCH, members, changed_version };
            self.index.add(*id, &volume, &self.nodes);
            self.volumes.insert(*id, volume);
        }
        Ok(ids)
    }

    fn opened(&mut self, id: VolumeId, epoch: Epoch) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        if volume.state != VolumeState::Creating || volume.epoch != epoch {
            return Err(Rejection::Stale);
        }
        self.change(id, |volume| volume.state = VolumeState::Writable);
        Ok(Outcome::Done)
    }

    fn seal(&mut self, id: VolumeId, epoch: Epoch, fence: Epoch) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        if volume.state != VolumeState::Writable || volume.epoch != epoch || self.sealing(id).is_some() {
            return Err(Rejection::Stale);
        }
        let next = epoch.0.checked_add(1).ok_or(Rejection::Limit)?;
        self.add_job(Job::Seal { volume: id, epoch: fence.max(Epoch(next)) });
        Ok(Outcome::Done)
    }

    fn sealed(&mut self, id: VolumeId, epoch: Epoch) -> Result<Outcome, Rejection> {
        let seal_job = Job::Seal { volume: id, epoch };
        let number = self.jobs_of(id).find(|(_, job)| **job == seal_job).map(|(number, _)| number);
        let number = number.ok_or(Rejection::Stale)?;
        self.remove_job(number);
        self.change(id, |volume| {
            volume.state = VolumeState::Sealed;
            volume.epoch = epoch;
        });
        Ok(Outcome::Done)
    }

    /// Starts a backfill. The volume must be sealed, and must keep a replica that can be a source now or
    /// later.
    fn backfill(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        target: NodeId,
        replaces: Option<NodeId>,
        is_source_role: impl Fn(MemberRole) -> bool,
    ) -> Result<Outcome, Rejection> {
        if !self.nodes.contains_key(&target) {
            return Err(Rejection::UnknownNode);
        }
        let has_conflicting_backfill = self.backfills(id).any(|(other_target, replaced)| {
            other_target == target || (replaced.is_some() && replaced == replaces)
        });
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        if volume.state != VolumeState::Sealed || volume.epoch != epoch || has_conflicting_backfill {
            return Err(Rejection::Stale);
        }
        let is_member = |node: NodeId| volume.members.iter().any(|member| member.node == node);
        let is_source = |m: &Member| is_source_role(m.role) && m.node != target && Some(m.node) != replaces;
        if volume.members.iter().any(|m| m.role == MemberRole::RepairingInPlace && Some(m.node) == replaces) {
            // The member to replace is a backfill target itself, and that backfill would be orphaned.
            return Err(Rejection::Stale);
        }
        if self.maintenance.draining.contains(&target) && !is_member(target) {
            return Err(Rejection::Stale);
        }
        if replaces.is_some() && self.mixed.contains(&id) {
            // In a mixed volume, even a complete target may be missing needles that the replaced member
            // holds.
            return Err(Rejection::Stale);
        }
        if replaces.is_some_and(|node| node == target || !is_member(node))
            || !volume.members.iter().any(is_source)
        {
            return Err(Rejection::Invalid);
        }
        if volume.members.len() >= REPLICAS_MAX && !is_member(target) {
            return Err(Rejection::Limit);
        }
        let next = Epoch(epoch.0.checked_add(1).ok_or(Rejection::Limit)?);
        self.change(id, |volume| {
            volume.epoch = next;
            match volume.members.iter_mut().find(|member| member.node == target) {
                Some(member) => member.role = MemberRole::Backfilling,
                None => volume.members.push(Member { node: target, role: MemberRole::Backfilling }),
            }
        });
        self.add_job(Job::Backfill { volume: id, target, replaces });
        Ok(Outcome::Done)
    }

    pub(super) fn backfill_job(
        &self,
        id: VolumeId,
        node: NodeId,
    ) -> Result<(u64, Option<NodeId>), Rejection> {
        let found = self.jobs_of(id).find_map(|(number, job)| match job {
            Job::Backfill { target, replaces, .. } if *target == node => Some((number, *replaces)),
            Job::Backfill { .. } | Job::Seal { .. } => None,
        });
        found.ok_or(Rejection::Stale)
    }

    /// Finishes a backfill. The replaced member leaves only if the target is complete, because it may
    /// otherwise hold the last copy of a needle.
    fn backfilled(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        target: NodeId,
        is_complete: bool,
    ) -> Result<Outcome, Rejection> {
        let (number, replaces) = self.backfill_job(id, target)?;
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        if volume.epoch != epoch {
            return Err(Rejection::Stale);
        }
        self.remove_job(number);
        self.change(id, |volume| {
            for member in volume.members.iter_mut().filter(|member| member.node == target) {
                member.role = MemberRole::Replica;
            }
            if is_complete {
                volume.members.retain(|member| Some(member.node) != replaces);
            }
        });
        self.finish_acceptance_step(id, target);
        Ok(Outcome::Done)
    }

    fn cancel_backfill(&mut self, id: VolumeId, target: NodeId) -> Result<Outcome, Rejection> {
        let (number, _) = self.backfill_job(id, target)?;
        self.remove_job(number);
        self.cancel_acceptance(id, target);
        self.change(id, |volume| {
            match volume
                .members
                .iter_mut()
                .find(|m| m.node == target && m.role == MemberRole::RepairingInPlace)
            {
                Some(member) => member.role = MemberRole::Replica,
                None => volume.members.retain(|member| member.node != target),
            }
        });
        Ok(Outcome::Done)
    }

    pub(super) fn repair_in_place(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        target: NodeId,
    ) -> Result<Outcome, Rejection> {
        let has_conflicting_backfill = self
            .backfills(id)
            .any(|(other_target, replaced)| other_target == target || replaced == Some(target));
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        if volume.state != VolumeState::Sealed || volume.epoch != epoch || has_conflicting_backfill {
            return Err(Rejection::Stale);
        }
        let next = Epoch(epoch.0.checked_add(1).ok_or(Rejection::Limit)?);
        let is_replica = |member: &Member| member.node == target && member.role == MemberRole::Replica;
        if !volume.members.iter().any(is_replica) {
            return Err(Rejection::Invalid);
        }
        self.change(id, |volume| {
            volume.epoch = next;
            for member in volume.members.iter_mut().filter(|member| is_replica(member)) {
                member.role = MemberRole::RepairingInPlace;
            }
        });
        self.add_job(Job::Backfill { volume: id, target, replaces: None });
        Ok(Outcome::Done)
    }

    /// Drops a volume that was never opened. Its id is not reused, and servers that already created it are
    /// told to delete it.
    fn abandon(&mut self, id: VolumeId, epoch: Epoch) -> Result<Outcome, Rejection> {
        self.remove(id, epoch, VolumeState::Creating)
    }

    /// Drops a volume that has no acknowledged data and never will: it was never opened, or it is sealed and
    /// empty.
    fn remove(&mut self, id: VolumeId, epoch: Epoch, state: VolumeState) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        let is_copying = self.moves.jobs.get(&id).is_some_and(|job| job.transfer.is_some());
        if volume.state != state || volume.epoch != epoch || self.jobs_of(id).next().is_some() || is_copying {
            return Err(Rejection::Stale);
        }
        self.forget_volume(id);
        if self.is_skipped_id(id) {
            self.dropped.insert(id);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn forget_volume(&mut self, id: VolumeId) {
        if let Some(volume) = self.volumes.remove(&id) {
            self.index.remove(id, &volume, &self.nodes);
            self.mixed.remove(&id);
            self.maintenance.raised.remove(&id);
            if self.uses_bucket(&volume) {
                self.schedule_purge(id, volume.epoch);
            }
            self.end_stripe(id);
            self.moves.jobs.remove(&id);
        }
    }

    /// Modifies a volume and raises the map version, so that watchers see the change.
    pub(super) fn change(&mut self, id: VolumeId, change: impl FnOnce(&mut Volume)) {
        let used_bucket = self.volumes.get(&id).is_some_and(|volume| self.uses_bucket(volume));
        if let Some(volume) = self.volumes.get_mut(&id) {
            self.index.remove(id, volume, &self.nodes);
            change(volume);
        }
        self.settle_coding(id);
        if let Some(volume) = self.volumes.get_mut(&id) {
            self.version += 1;
            volume.changed_version = self.version;
            self.index.add(id, volume, &self.nodes);
            if volume.replicas().count() >= usize::from(volume.class.replicas) {
                self.maintenance.raised.remove(&id);
            }
        }
        if let Some(volume) = self.volumes.get(&id).filter(|volume| used_bucket && !self.uses_bucket(volume))
        {
            self.schedule_purge(id, volume.epoch);
        }
    }

    pub(super) fn add_job(&mut self, job: Job) {
        self.last_job += 1;
        self.index.jobs.insert((job.volume(), self.last_job));
        self.jobs.insert(self.last_job, job);
    }

    pub(super) fn remove_job(&mut self, number: u64) {
        if let Some(job) = self.jobs.remove(&number) {
            self.index.jobs.remove(&(job.volume(), number));
        }
    }
}
