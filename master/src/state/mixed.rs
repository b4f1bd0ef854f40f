//! State changes for mixed volumes, in which each member may hold needles that no other has. See
//! [`State::mixed`].

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use super::{Outcome, Rejection, State};

impl State {
    pub(super) fn adopt_unreconciled(
        &mut self,
        id: VolumeId,
        size: SizeClass,
        replicas: u8,
        epoch: Epoch,
        is_sealed: bool,
        nodes: Vec<NodeId>,
    ) -> Result<Outcome, Rejection> {
        let before = self.skipped_ids.clone();
        if self.volumes.contains_key(&id) {
            // The data under this id shows that other masters assigned it too.
            self.record_skipped_range(id, id);
        }
        let result = self.adopt(id, size, replicas, epoch, is_sealed, nodes);
        match result {
            Ok(_) => drop(self.mixed.insert(id)),
            Err(_) => self.skipped_ids = before,
        }
        result
    }

    /// Clears the mixed marks. A volume whose epoch has changed is skipped and compared again later.
    pub(super) fn mark_reconciled(&mut self, volumes: Vec<(VolumeId, Epoch)>) -> Result<Outcome, Rejection> {
        let is_eligible = |(id, epoch): &(VolumeId, Epoch)| {
            let volume = self.volumes.get(id).filter(|volume| volume.state == VolumeState::Sealed);
            self.mixed.contains(id)
                && volume.is_some_and(|volume| volume.epoch == *epoch)
                && self.jobs_of(*id).next().is_none()
        };
        let eligible: Vec<VolumeId> =
            volumes.iter().filter(|entry| is_eligible(entry)).map(|(id, _)| *id).collect();
        if eligible.is_empty() {
            return Err(Rejection::Stale);
        }
        for id in eligible {
            self.mixed.remove(&id);
            // Raise the version, so that map watchers see that its replicas count as complete again.
            self.change(id, |_| {});
        }
        Ok(Outcome::Done)
    }

    pub(super) fn remove_lost_member(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        node: NodeId,
    ) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        let is_member = volume.members.iter().any(|member| member.node == node);
        if !self.mixed.contains(&id) || volume.epoch != epoch || !is_member {
            return Err(Rejection::Stale);
        }
        if !volume.members.iter().any(|member| member.node != node && member.role.serves_reads()) {
            return Err(Rejection::Invalid);
        }
        let next = Epoch(epoch.0.checked_add(1).ok_or(Rejection::Limit)?);
        if let Ok((number, _)) = self.backfill_job(id, node) {
            self.remove_job(number);
            self.cancel_acceptance(id, node);
        }
        self.change(id, |volume| {
            volume.epoch = next;
            volume.members.retain(|member| member.node != node);
        });
        Ok(Outcome::Done)
    }
}
