//! State changes for mixed volumes, in which each member may hold needles that no other has. See
//! [`State::mixed`].

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use super::{Outcome, Refusal, State};

impl State {
    pub(super) fn mix(
        &mut self,
        id: VolumeId,
        class: (SizeClass, u8),
        reported: (Epoch, bool),
        nodes: Vec<NodeId>,
    ) -> Result<Outcome, Refusal> {
        let before = self.passed_over.clone();
        if self.volumes.contains_key(&id) {
            // The data under this id shows that other masters assigned it too.
            self.others_gave(id, id);
        }
        let done = self.adopt(id, class, reported, nodes);
        match done {
            Ok(_) => drop(self.mixed.insert(id)),
            Err(_) => self.passed_over = before,
        }
        done
    }

    /// Clears the mixed marks. A volume whose epoch has changed is skipped and compared again later.
    pub(super) fn alike(&mut self, volumes: Vec<(VolumeId, Epoch)>) -> Result<Outcome, Refusal> {
        let is_so = |(id, epoch): &(VolumeId, Epoch)| {
            let volume = self.volumes.get(id).filter(|volume| volume.state == VolumeState::Sealed);
            self.mixed.contains(id)
                && volume.is_some_and(|volume| volume.epoch == *epoch)
                && self.jobs_of(*id).next().is_none()
        };
        let alike: Vec<VolumeId> = volumes.iter().filter(|said| is_so(said)).map(|(id, _)| *id).collect();
        if alike.is_empty() {
            return Err(Refusal::Passed);
        }
        for id in alike {
            self.mixed.remove(&id);
            // Raise the version, so that map watchers see that its replicas count as complete again.
            self.change(id, |_| {});
        }
        Ok(Outcome::Done)
    }

    pub(super) fn lose(&mut self, id: VolumeId, epoch: Epoch, node: NodeId) -> Result<Outcome, Refusal> {
        let volume = self.volumes.get(&id).ok_or(Refusal::UnknownVolume)?;
        let is_member = volume.members.iter().any(|member| member.node == node);
        if !self.mixed.contains(&id) || volume.epoch != epoch || !is_member {
            return Err(Refusal::Passed);
        }
        if !volume.members.iter().any(|member| member.node != node && member.part.is_copy()) {
            return Err(Refusal::Invalid);
        }
        let next = Epoch(epoch.0.checked_add(1).ok_or(Refusal::Limit)?);
        if let Ok((number, _)) = self.fill_job(id, node) {
            self.end(number);
        }
        self.change(id, |volume| {
            volume.epoch = next;
            volume.members.retain(|member| member.node != node);
        });
        Ok(Outcome::Done)
    }
}
