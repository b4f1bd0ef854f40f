//! Applies the commands with which an operator *abandons* a volume, that is, accepts the loss of its data.
//!
//! A volume without a surviving replica leaves the map. Otherwise each survivor in turn is repaired in place from
//! the others, and then counts as complete. The operator may be wrong about a disk, so no file or object is
//! deleted.

use std::collections::BTreeMap;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;
use serde::{Deserialize, Serialize};

use super::{MemberRole, Outcome, Rejection, State};

/// The abandoned volumes. It is encoded by position, so fields must keep their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses {
    pub abandoned: BTreeMap<VolumeId, Abandonment>,
    /// The survivors that have yet to be repaired. The repair of the first one is running.
    pub accepting: BTreeMap<VolumeId, Vec<NodeId>>,
}

/// How much of a volume was given up. It is stored as an epoch, with the highest one for `Total`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Epoch", into = "Epoch")]
pub enum Abandonment {
    /// No replica survived, and the volume left the map.
    Total,
    /// Replicas of this epoch or a later one count as complete without the lost needles.
    Partial { complete_from: Epoch },
}

impl Abandonment {
    const STORED_TOTAL: Epoch = Epoch(u64::MAX);

    /// Whether a file of this epoch may hold needles that were given up.
    pub fn covers(self, epoch: Epoch) -> bool {
        match self {
            Self::Total => true,
            Self::Partial { complete_from } => epoch < complete_from,
        }
    }
}

impl From<Epoch> for Abandonment {
    fn from(stored: Epoch) -> Self {
        if stored == Self::STORED_TOTAL { Self::Total } else { Self::Partial { complete_from: stored } }
    }
}

impl From<Abandonment> for Epoch {
    fn from(abandonment: Abandonment) -> Self {
        match abandonment {
            Abandonment::Total => Abandonment::STORED_TOTAL,
            Abandonment::Partial { complete_from } => complete_from,
        }
    }
}

impl State {
    /// Whether the repair of `target` gives up the needles that no member can supply.
    pub fn is_accepting_loss(&self, id: VolumeId, target: NodeId) -> bool {
        self.losses.accepting.get(&id).is_some_and(|survivors| survivors.first() == Some(&target))
    }

    pub(super) fn drop_lost(&mut self, id: VolumeId, epoch: Epoch) -> Result<Outcome, Rejection> {
        if self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?.epoch != epoch {
            return Err(Rejection::Stale);
        }
        self.forget_volume(id);
        if self.is_skipped_id(id) {
            self.dropped.insert(id);
        }
        self.record_abandoned(id, Abandonment::Total);
        Ok(Outcome::Done)
    }

    pub(super) fn accept_loss(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        survivors: &[NodeId],
    ) -> Result<Outcome, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        // The end of a backfill changes the members without raising the epoch.
        let are_members = survivors.iter().all(|node| volume.has_member(*node));
        if volume.state != VolumeState::Sealed || volume.epoch != epoch || !are_members {
            return Err(Rejection::Stale);
        }
        if survivors.is_empty() {
            return Err(Rejection::Invalid);
        }
        let next = Epoch(epoch.0.checked_add(1).ok_or(Rejection::Limit)?);
        if survivors.len() < usize::from(volume.class.replicas) {
            // The missing replicas are then created even if automatic repair is off.
            self.maintenance.raised.insert(id);
        }
        self.change(id, |volume| {
            volume.members.retain(|member| survivors.contains(&member.node));
            volume.members.iter_mut().for_each(|member| member.role = MemberRole::Replica);
        });
        self.record_abandoned(id, Abandonment::Partial { complete_from: next });
        self.start_acceptance_step(id, survivors.to_vec());
        Ok(Outcome::Done)
    }

    /// Also ends the volume's jobs, and withdraws the pending deletions of its old data.
    fn record_abandoned(&mut self, id: VolumeId, abandonment: Abandonment) {
        let jobs: Vec<u64> = self.jobs_of(id).map(|(number, _)| number).collect();
        jobs.into_iter().for_each(|number| self.remove_job(number));
        self.moves.jobs.remove(&id);
        self.moves.releases.retain(|(volume, _), _| *volume != id);
        self.moves.purges.remove(&id);
        self.coding.purges.retain(|(volume, _), _| *volume != id);
        self.losses.accepting.remove(&id);
        self.losses.abandoned.insert(id, abandonment);
    }

    /// Starts the repair of the first of `survivors`, if any.
    pub(super) fn start_acceptance_step(&mut self, id: VolumeId, survivors: Vec<NodeId>) {
        if let Some((volume, first)) = self.volumes.get(&id).zip(survivors.first())
            && self.repair_in_place(id, volume.epoch, *first).is_ok()
        {
            self.losses.accepting.insert(id, survivors);
        }
    }

    /// Continues with the next survivor after the repair of `target` has finished.
    pub(super) fn finish_acceptance_step(&mut self, id: VolumeId, target: NodeId) {
        if self.is_accepting_loss(id, target) {
            let survivors = self.losses.accepting.remove(&id).unwrap_or_default();
            self.start_acceptance_step(id, survivors.into_iter().skip(1).collect());
        }
    }

    /// Leaves the remaining survivors to ordinary repair after the repair of `target` was cancelled.
    pub(super) fn cancel_acceptance(&mut self, id: VolumeId, target: NodeId) {
        if self.is_accepting_loss(id, target) {
            self.losses.accepting.remove(&id);
        }
    }
}
