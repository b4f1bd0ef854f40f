//! What masters do that know less than the volume servers: they are new and the old ones are lost, or they were behind those that are.

use std::collections::BTreeSet;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::{SizeClass, VolumeState};

use super::{Class, Job, Member, Outcome, Part, Refusal, State, Volume};
use crate::limits::{VOLUME_EPOCHS_PASSED_OVER, VOLUME_IDS_PASSED_OVER, VOLUMES_MAX};

/// Beyond every epoch that lost masters may have given a volume after the one that is known.
fn beyond(epoch: Epoch) -> Epoch {
    Epoch(epoch.0.saturating_add(VOLUME_EPOCHS_PASSED_OVER))
}

impl State {
    pub(super) fn pass_over(&mut self, upto: VolumeId) -> Result<Outcome, Refusal> {
        let first = self.last_volume.checked_add(1).ok_or(Refusal::Limit)?;
        let last = upto.0.max(self.last_volume).checked_add(VOLUME_IDS_PASSED_OVER).ok_or(Refusal::Limit)?;
        self.others_gave(VolumeId(first), VolumeId(last));
        self.last_volume = last;
        Ok(Outcome::Done)
    }

    /// Masters before these may have given these ids. The ranges stay in order, and those that meet are one.
    pub(super) fn others_gave(&mut self, first: VolumeId, last: VolumeId) {
        let mut ranges = std::mem::take(&mut self.passed_over);
        ranges.push((first, last));
        ranges.sort_unstable();
        for (first, last) in ranges {
            match self.passed_over.last_mut() {
                Some((_, end)) if first.0 <= end.0.saturating_add(1) => *end = last.max(*end),
                _ => self.passed_over.push((first, last)),
            }
        }
    }

    /// The ids that these masters gave themselves and whose volumes have gone from the map.
    fn own_gone(&self) -> Vec<VolumeId> {
        let (mut gone, mut next) = (Vec::new(), 1);
        // Between the ranges: one of them may be very long.
        let end = (VolumeId(self.last_volume.saturating_add(1)), VolumeId(u32::MAX));
        for (first, last) in self.passed_over.iter().chain([&end]) {
            gone.extend((next..first.0).map(VolumeId).filter(|id| !self.volumes.contains_key(id)));
            next = last.0.saturating_add(1);
        }
        gone
    }

    /// A server that has sealed a volume takes no append, and each append needs all: so one is enough to enter it as sealed. Where none
    /// has, appends may be under way by leases of before, and it is fenced as any other.
    pub(super) fn adopt(
        &mut self,
        id: VolumeId,
        (size, replicas): (SizeClass, u8),
        (epoch, is_sealed): (Epoch, bool),
        nodes: Vec<NodeId>,
    ) -> Result<Outcome, Refusal> {
        let unique: BTreeSet<&NodeId> = nodes.iter().collect();
        if nodes.is_empty()
            || unique.len() != nodes.len()
            || nodes.len() > REPLICAS_MAX
            || !(1..=REPLICAS_MAX).contains(&usize::from(replicas))
        {
            return Err(Refusal::Invalid);
        }
        let Some(first) = nodes.first().and_then(|node| self.nodes.get(node)) else {
            return Err(Refusal::UnknownNode);
        };
        if !nodes.iter().all(|node| self.nodes.contains_key(node)) {
            return Err(Refusal::UnknownNode);
        }
        if self.volumes.contains_key(&id) {
            return self.add_copies(id, (epoch, is_sealed), &nodes);
        }
        // Another volume would get its id.
        if id.0 == 0 || id.0 > self.last_volume {
            return Err(Refusal::Passed);
        }
        if self.volumes.len() >= VOLUMES_MAX {
            return Err(Refusal::Limit);
        }
        let class = Class { size, replicas, tier: first.tier.clone(), collection: String::new() };
        self.version += 1;
        let volume = Volume {
            class,
            state: if is_sealed { VolumeState::Sealed } else { VolumeState::Writable },
            epoch: if is_sealed { beyond(epoch) } else { epoch },
            members: nodes.into_iter().map(|node| Member { node, part: Part::Replica }).collect(),
            changed: self.version,
        };
        self.index.enter(id, &volume, &self.nodes);
        self.volumes.insert(id, volume);
        self.dropped.remove(&id);
        // Also where these masters gave the id once themselves: copies that come later belong to this volume.
        self.others_gave(id, id);
        if !is_sealed {
            self.begin(Job::Seal { volume: id, epoch: beyond(epoch) });
        }
        Ok(Outcome::Done)
    }

    /// Servers that came later than others of the same volume, or took the places of its members without these masters. Where those are the
    /// only ones that have it they say that it is sealed, too: its members can't be asked any more.
    fn add_copies(
        &mut self,
        id: VolumeId,
        (epoch, is_sealed): (Epoch, bool),
        nodes: &[NodeId],
    ) -> Result<Outcome, Refusal> {
        let volume = self.volumes.get(&id).ok_or(Refusal::UnknownVolume)?;
        let is_new = |node: &&NodeId| !volume.members.iter().any(|member| member.node == **node);
        let room = REPLICAS_MAX.saturating_sub(volume.members.len());
        let new: Vec<NodeId> = nodes.iter().filter(is_new).copied().take(room).collect();
        let may_change = match volume.state {
            VolumeState::Sealed => self.fills(id).next().is_none(),
            VolumeState::Writable => is_sealed,
            VolumeState::Creating => false,
        };
        if !may_change || new.is_empty() || !self.is_passed_over(id) {
            return Err(Refusal::Passed);
        }
        let next = beyond(volume.epoch.max(epoch).max(self.sealing(id).unwrap_or_default()));
        let seals: Vec<u64> = self.jobs_of(id).map(|(number, _)| number).collect();
        seals.into_iter().for_each(|number| self.end(number));
        self.change(id, |volume| {
            volume.state = VolumeState::Sealed;
            volume.epoch = next;
            volume.members.extend(new.into_iter().map(|node| Member { node, part: Part::Replica }));
        });
        Ok(Outcome::Done)
    }

    /// Servers that hold something else under the number of a sealed volume become members: what is read is looked for on each, and as copies that
    /// differ they complete each other.
    pub(super) fn merge(&mut self, id: VolumeId, epoch: Epoch, nodes: &[NodeId]) -> Result<Outcome, Refusal> {
        if !nodes.iter().all(|node| self.nodes.contains_key(node)) {
            return Err(Refusal::UnknownNode);
        }
        // It was empty, and has gone since: then what is held under its number is entered as any other volume.
        if self.volumes.get(&id).is_none_or(|volume| volume.state != VolumeState::Sealed) {
            return Err(Refusal::Passed);
        }
        // That others have given the id shows by what is held under it.
        let before = self.passed_over.clone();
        self.others_gave(id, id);
        let done = self.add_copies(id, (epoch, true), nodes);
        if done.is_err() {
            self.passed_over = before;
        }
        done
    }

    /// All that these masters know of volumes may have changed without them, but for what has gone: that was sealed and empty.
    ///
    /// - One that is being made may have been opened, written to, and moved to other servers. Its number may even be another volume's, where
    ///   these had not agreed on it. So it leaves the map, and who has it says what it is. Made now, it would be a second one.
    /// - Whoever was being filled may be whole, and the only one that is left. As a member it is asked.
    /// - One that took appends is sealed: the others may have done so long ago, and changed its members since.
    pub(super) fn go_on(&mut self) -> Result<Outcome, Refusal> {
        let gone = self.own_gone();
        self.dropped.extend(gone);
        self.pass_over(VolumeId(0))?;
        self.others_gave(VolumeId(1), VolumeId(self.last_volume));
        let of = |wanted: VolumeState| {
            let found = self.volumes.iter().filter(move |(_, volume)| volume.state == wanted);
            found.map(|(id, _)| *id).collect::<Vec<VolumeId>>()
        };
        let (making, sealed) = (of(VolumeState::Creating), of(VolumeState::Sealed));
        for id in making {
            self.forget_volume(id);
        }
        for id in sealed {
            self.change(id, |volume| {
                volume.epoch = beyond(volume.epoch);
                volume.members.iter_mut().for_each(|member| member.part = Part::Replica);
            });
        }
        let is_fill = |(_, job): &(&u64, &Job)| matches!(job, Job::Fill { .. });
        let fills: Vec<u64> = self.jobs.iter().filter(is_fill).map(|(number, _)| *number).collect();
        fills.into_iter().for_each(|number| self.end(number));
        for job in self.jobs.values_mut() {
            if let Job::Seal { epoch, .. } = job {
                *epoch = beyond(*epoch);
            }
        }
        let open = self
            .open_volumes()
            .filter(|(id, volume)| volume.state == VolumeState::Writable && self.sealing(*id).is_none());
        let seals: Vec<Job> =
            open.map(|(volume, known)| Job::Seal { volume, epoch: beyond(known.epoch) }).collect();
        seals.into_iter().for_each(|seal| self.begin(seal));
        Ok(Outcome::Done)
    }
}
