//! State changes for masters whose map is behind the volume servers. Either they replace lost masters, or
//! they lagged behind masters that are now lost.

use std::collections::BTreeSet;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::{SizeClass, VolumeState};

use super::{Abandonment, Class, Job, Member, MemberRole, Moves, Outcome, Rejection, State, Volume};
use crate::limits::{VOLUME_EPOCHS_SKIPPED, VOLUME_IDS_SKIPPED, VOLUMES_MAX};

/// An epoch above any that lost masters may have assigned after `epoch`.
fn skip_epochs(epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(VOLUME_EPOCHS_SKIPPED))
}

impl State {
    pub(super) fn skip_ids(&mut self, upto: VolumeId) -> Result<Outcome, Rejection> {
        let first = self.last_volume.checked_add(1).ok_or(Rejection::Limit)?;
        let last = upto.0.max(self.last_volume).checked_add(VOLUME_IDS_SKIPPED).ok_or(Rejection::Limit)?;
        self.record_skipped_range(VolumeId(first), VolumeId(last));
        self.last_volume = last;
        Ok(Outcome::Done)
    }

    /// Records a range of ids that earlier masters may have assigned. Keeps the ranges sorted, and merges
    /// those that touch.
    pub(super) fn record_skipped_range(&mut self, first: VolumeId, last: VolumeId) {
        let mut ranges = std::mem::take(&mut self.skipped_ids);
        ranges.push((first, last));
        ranges.sort_unstable();
        for (first, last) in ranges {
            match self.skipped_ids.last_mut() {
                Some((_, end)) if first.0 <= end.0.saturating_add(1) => *end = last.max(*end),
                _ => self.skipped_ids.push((first, last)),
            }
        }
    }

    /// The ids that these masters assigned themselves and whose volumes have left the map.
    fn dropped_own_ids(&self) -> Vec<VolumeId> {
        let (mut dropped, mut next) = (Vec::new(), 1);
        // Iterate over the gaps between the ranges, because a range can be very long.
        let end = (VolumeId(self.last_volume.saturating_add(1)), VolumeId(u32::MAX));
        for (first, last) in self.skipped_ids.iter().chain([&end]) {
            dropped.extend((next..first.0).map(VolumeId).filter(|id| !self.volumes.contains_key(id)));
            next = last.0.saturating_add(1);
        }
        dropped
    }

    /// Adds a reported volume to the map. If any server has sealed it, it is entered as sealed, because an
    /// append needs every replica. Otherwise writers may still hold old leases, so it is fenced by an
    /// ordinary seal.
    pub(super) fn adopt(
        &mut self,
        id: VolumeId,
        size: SizeClass,
        replicas: u8,
        epoch: Epoch,
        is_sealed: bool,
        nodes: Vec<NodeId>,
    ) -> Result<Outcome, Rejection> {
        let unique: BTreeSet<&NodeId> = nodes.iter().collect();
        if nodes.is_empty()
            || unique.len() != nodes.len()
            || nodes.len() > REPLICAS_MAX
            || !(1..=REPLICAS_MAX).contains(&usize::from(replicas))
        {
            return Err(Rejection::Invalid);
        }
        let Some(primary) = nodes.first().and_then(|node| self.nodes.get(node)) else {
            return Err(Rejection::UnknownNode);
        };
        if !nodes.iter().all(|node| self.nodes.contains_key(node)) {
            return Err(Rejection::UnknownNode);
        }
        if self.volumes.contains_key(&id) {
            return self.add_members(id, epoch, is_sealed, &nodes);
        }
        // The id could still be assigned to another volume.
        if id.0 == 0 || id.0 > self.last_volume {
            return Err(Rejection::Stale);
        }
        if self.volumes.len() >= VOLUMES_MAX {
            return Err(Rejection::Limit);
        }
        let class = Class { size, replicas, tier: primary.tier.clone(), collection: String::new() };
        self.version += 1;
        let volume = Volume {
            class,
            state: if is_sealed { VolumeState::Sealed } else { VolumeState::Writable },
            epoch: if is_sealed { skip_epochs(epoch) } else { epoch },
            members: nodes.into_iter().map(|node| Member { node, role: MemberRole::Replica }).collect(),
            changed_version: self.version,
        };
        self.index.add(id, &volume, &self.nodes);
        self.volumes.insert(id, volume);
        self.dropped.remove(&id);
        self.losses.abandoned.remove(&id);
        // Record the id even if these masters once assigned it themselves, so that replicas reported later
        // join this volume.
        self.record_skipped_range(id, id);
        if !is_sealed {
            self.add_job(Job::Seal { volume: id, epoch: skip_epochs(epoch) });
        }
        Ok(Outcome::Done)
    }

    /// Like an adoption, but the volume's other old files keep their status.
    pub(super) fn revive(
        &mut self,
        id: VolumeId,
        size: SizeClass,
        epoch: Epoch,
        node: NodeId,
    ) -> Result<Outcome, Rejection> {
        if self.volumes.contains_key(&id) {
            return Err(Rejection::Stale);
        }
        let skipped_ids = self.skipped_ids.clone();
        let was_abandoned = self.losses.abandoned.contains_key(&id);
        self.adopt(id, size, self.configuration.replicas, epoch, true, vec![node])?;
        self.skipped_ids = skipped_ids;
        if was_abandoned {
            self.losses.abandoned.insert(id, Abandonment::Partial { complete_from: skip_epochs(epoch) });
        }
        self.maintenance.raised.insert(id);
        self.start_acceptance_step(id, vec![node]);
        Ok(Outcome::Done)
    }

    /// Whether the first repair of a revived volume is running. The same repair after an abandonment runs in the epoch
    /// that the abandonment has recorded.
    pub fn is_being_revived(&self, id: VolumeId, volume: &Volume) -> bool {
        self.losses.accepting.contains_key(&id)
            && volume.members.len() == 1
            && self.losses.abandoned.get(&id) != Some(&Abandonment::Partial { complete_from: volume.epoch })
    }

    /// Whether a file of `epoch` may have been written under lost masters, so that it may be another volume with the
    /// same id. Such a loss skips many ids at once, and the adoptions after it skip many epochs.
    pub fn may_predate_masters(&self, id: VolumeId, epoch: Epoch) -> bool {
        let current = self.volumes.get(&id).map(|volume| volume.epoch);
        let is_loss =
            |(first, last): &(VolumeId, VolumeId)| id <= *last && last.0 - first.0 + 1 >= VOLUME_IDS_SKIPPED;
        let follows_adoption = |current: Epoch| {
            epoch.0 >= VOLUME_EPOCHS_SKIPPED && current.0 - epoch.0 < VOLUME_EPOCHS_SKIPPED / 2
        };
        current.is_some_and(|current| epoch > current)
            || self.skipped_ids.iter().any(is_loss) && !current.is_some_and(follows_adoption)
    }

    /// Adds members that reported after the volume was adopted, or that replaced its members without these
    /// masters' knowledge. If they are the only holders left, their report also seals the volume, because its
    /// members can no longer be asked.
    fn add_members(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        is_sealed: bool,
        nodes: &[NodeId],
    ) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        let is_new = |node: &&NodeId| !volume.members.iter().any(|member| member.node == **node);
        let free_slots = REPLICAS_MAX.saturating_sub(volume.members.len());
        let new: Vec<NodeId> = nodes.iter().filter(is_new).copied().take(free_slots).collect();
        let may_change = match volume.state {
            VolumeState::Sealed => self.backfills(id).next().is_none(),
            VolumeState::Writable => is_sealed,
            VolumeState::Creating => false,
        };
        if !may_change || new.is_empty() || !self.is_skipped_id(id) {
            return Err(Rejection::Stale);
        }
        let next = skip_epochs(volume.epoch.max(epoch).max(self.sealing(id).unwrap_or_default()));
        let seals: Vec<u64> = self.jobs_of(id).map(|(number, _)| number).collect();
        seals.into_iter().for_each(|number| self.remove_job(number));
        self.change(id, |volume| {
            volume.state = VolumeState::Sealed;
            volume.epoch = next;
            volume.members.extend(new.into_iter().map(|node| Member { node, role: MemberRole::Replica }));
        });
        Ok(Outcome::Done)
    }

    /// Adds servers that hold other data under a sealed volume's id as members. Readers then try every
    /// member, and the differing replicas copy from each other.
    pub(super) fn merge(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        nodes: &[NodeId],
    ) -> Result<Outcome, Rejection> {
        if !nodes.iter().all(|node| self.nodes.contains_key(node)) {
            return Err(Rejection::UnknownNode);
        }
        // The volume may have been dropped as empty since planning. The replicas are then adopted like any
        // other volume.
        if self.volumes.get(&id).is_none_or(|volume| volume.state != VolumeState::Sealed) {
            return Err(Rejection::Stale);
        }
        // The data under this id shows that other masters assigned it too.
        let before = self.skipped_ids.clone();
        self.record_skipped_range(id, id);
        let result = self.add_members(id, epoch, true, nodes);
        if result.is_err() {
            self.skipped_ids = before;
        }
        result
    }

    /// Applies forced recovery. Any volume in the map may have changed without these masters' knowledge.
    /// Dropped volumes stay dropped, because they were sealed and empty, or abandoned.
    ///
    /// - A volume being created may have been opened, written to and moved. Its id may even belong to another
    ///   volume, if the creation was never committed. It is removed from the map and can be adopted from its
    ///   holders. Creating it now would produce a duplicate.
    /// - A repair target may be complete, and the only replica left, so it becomes an ordinary member.
    /// - A writable volume is sealed, because the lost masters may already have sealed it and changed its
    ///   members.
    /// - A requested balance ends with its moves. Drains continue, because an operator may be about to
    ///   remove their servers.
    pub(super) fn force_recovery(&mut self) -> Result<Outcome, Rejection> {
        // The lost masters may have finished or undone any move, so nothing may be deleted for one.
        self.moves = Moves { in_use: self.moves.in_use, ..Moves::default() };
        self.maintenance.balancing = false;
        self.losses.accepting.clear();
        self.discard_unverified_stripes();
        let dropped = self.dropped_own_ids();
        self.dropped.extend(dropped);
        self.skip_ids(VolumeId(0))?;
        self.record_skipped_range(VolumeId(1), VolumeId(self.last_volume));
        let ids_in_state = |state: VolumeState| {
            let found = self.volumes.iter().filter(move |(_, volume)| volume.state == state);
            found.map(|(id, _)| *id).collect::<Vec<VolumeId>>()
        };
        let (creating, sealed) = (ids_in_state(VolumeState::Creating), ids_in_state(VolumeState::Sealed));
        for id in creating {
            self.forget_volume(id);
        }
        for id in sealed {
            self.change(id, |volume| {
                volume.epoch = skip_epochs(volume.epoch);
                volume.members.iter_mut().for_each(|member| member.role = MemberRole::Replica);
            });
        }
        let is_backfill = |(_, job): &(&u64, &Job)| matches!(job, Job::Backfill { .. });
        let backfills: Vec<u64> = self.jobs.iter().filter(is_backfill).map(|(number, _)| *number).collect();
        backfills.into_iter().for_each(|number| self.remove_job(number));
        for job in self.jobs.values_mut() {
            if let Job::Seal { epoch, .. } = job {
                *epoch = skip_epochs(*epoch);
            }
        }
        let open = self
            .open_volumes()
            .filter(|(id, volume)| volume.state == VolumeState::Writable && self.sealing(*id).is_none());
        let seals: Vec<Job> =
            open.map(|(volume, entry)| Job::Seal { volume, epoch: skip_epochs(entry.epoch) }).collect();
        seals.into_iter().for_each(|seal| self.add_job(seal));
        Ok(Outcome::Done)
    }
}
