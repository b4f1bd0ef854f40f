//! Applies the commands for drains, the maintenance window, balancing and changes of the replica count.

use std::collections::BTreeSet;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::REPLICAS_MAX;
use hay_common::model::VolumeState;
use hay_common::tiers::MoveReason;
use serde::{Deserialize, Serialize};

use super::{Class, MemberRole, Move, Outcome, PendingDeletion, Rejection, State, Volume};
use crate::state::TierLabel;

/// The maintenance that operators have requested. It is encoded by position, so fields must keep their order.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Maintenance {
    /// Set by the first maintenance command.
    pub in_use: bool,
    /// The servers that an operator is emptying, or has emptied.
    pub draining: BTreeSet<NodeId>,
    /// The end of the latest maintenance window, in Unix milliseconds. It may have passed.
    pub window_end_ms: Option<u64>,
    /// Whether a balance that an operator requested is running.
    pub balancing: bool,
    /// The replica count for new volumes before an operator overrode it. A leader whose `--replicas` still
    /// has this value does not apply it.
    pub overridden_replicas: Option<u8>,
    /// Volumes whose replica count an operator raised, or that started with fewer members, until they have that many
    /// replicas.
    pub raised: BTreeSet<VolumeId>,
}

fn check_count(replicas: u8) -> Result<(), Rejection> {
    (1..=REPLICAS_MAX).contains(&usize::from(replicas)).then_some(()).ok_or(Rejection::Invalid)
}

impl State {
    /// Whether a volume with this class and these members was planned before a drain or a change of the
    /// replica count, which would miss it.
    pub(super) fn is_outdated(&self, class: &Class, nodes: &[NodeId]) -> bool {
        nodes.iter().any(|node| self.maintenance.draining.contains(node))
            || self.maintenance.overridden_replicas.is_some() && class.replicas != self.configuration.replicas
    }

    /// Starting a drain discards the moves' copies to the server. Cancelling it ends the drain's moves.
    pub(super) fn set_draining(&mut self, node: NodeId, draining: bool) -> Result<Outcome, Rejection> {
        if !self.nodes.contains_key(&node) {
            return Err(Rejection::UnknownNode);
        }
        let is_affected = |job: &Move| match draining {
            true => job.transfer.is_some_and(|transfer| transfer.target == node),
            false => {
                job.goal.reason == MoveReason::Drain
                    && (job.goal.source == Some(node) || job.transfer.is_some_and(|t| t.source == node))
            }
        };
        let affected = self.moves.jobs.iter().filter(|(_, job)| is_affected(job));
        for id in affected.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.abort_transfer(id);
            if !draining {
                self.moves.jobs.remove(&id);
            }
        }
        match draining {
            true => self.maintenance.draining.insert(node),
            false => self.maintenance.draining.remove(&node),
        };
        Ok(Outcome::Done)
    }

    pub(super) fn set_default_replicas(&mut self, replicas: u8) -> Result<Outcome, Rejection> {
        check_count(replicas)?;
        let before = std::mem::replace(&mut self.configuration.replicas, replicas);
        self.maintenance.overridden_replicas.get_or_insert(before);
        Ok(Outcome::Done)
    }

    /// Skips volumes that have been dropped since planning.
    pub(super) fn set_replicas(&mut self, replicas: u8, ids: &[VolumeId]) -> Result<Outcome, Rejection> {
        check_count(replicas)?;
        for id in ids {
            if let Some(stripe) = self.coding.stripes.get_mut(id) {
                stripe.replicas = replicas;
            }
            let differs =
                |volume: &&Volume| volume.class.replicas != replicas && volume.class.tier != TierLabel::Coded;
            let Some(volume) = self.volumes.get(id).filter(differs) else {
                continue;
            };
            if replicas > volume.class.replicas {
                self.maintenance.raised.insert(*id);
            }
            self.change(*id, |volume| volume.class.replicas = replicas);
        }
        Ok(Outcome::Done)
    }

    pub(super) fn remove_surplus(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        node: NodeId,
    ) -> Result<Outcome, Rejection> {
        let volume = self.settled_at_epoch(id, epoch)?;
        if !volume.has_member(node) || !volume.has_surplus() {
            return Err(Rejection::Stale);
        }
        self.release_replica(id, epoch, node)
    }

    pub(super) fn remove_lost_surplus(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        node: NodeId,
    ) -> Result<Outcome, Rejection> {
        let outcome = self.remove_surplus(id, epoch, node)?;
        self.moves.releases.remove(&(id, node));
        Ok(outcome)
    }

    pub(super) fn release_stale(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        node: NodeId,
    ) -> Result<Outcome, Rejection> {
        if self.settled_at_epoch(id, epoch)?.has_member(node) || self.moves.releases.contains_key(&(id, node))
        {
            return Err(Rejection::Stale);
        }
        if !self.nodes.contains_key(&node) {
            return Err(Rejection::UnknownNode);
        }
        self.release_replica(id, epoch, node)
    }

    /// Whether a volume is sealed and not mixed, and no repair or copy is changing its members.
    pub fn is_settled(&self, id: VolumeId, volume: &Volume) -> bool {
        volume.state == VolumeState::Sealed
            && volume.members.iter().all(|member| member.role == MemberRole::Replica)
            && self.jobs_of(id).next().is_none()
            && !self.mixed.contains(&id)
    }

    fn settled_at_epoch(&self, id: VolumeId, epoch: Epoch) -> Result<&Volume, Rejection> {
        let volume = self.volumes.get(&id).ok_or(Rejection::UnknownVolume)?;
        (volume.epoch == epoch && self.is_settled(id, volume)).then_some(volume).ok_or(Rejection::Stale)
    }

    /// Schedules the deletion of a server's replica in a new epoch. A server ignores the release of a replica
    /// that has reached the release's epoch, and even a non-member may have reached the current one.
    fn release_replica(&mut self, id: VolumeId, epoch: Epoch, node: NodeId) -> Result<Outcome, Rejection> {
        let epoch = Epoch(epoch.0.checked_add(1).ok_or(Rejection::Limit)?);
        self.change(id, |volume| {
            volume.epoch = epoch;
            volume.members.retain(|member| member.node != node);
        });
        self.last_job += 1;
        self.moves.in_use = true;
        self.moves.releases.insert((id, node), PendingDeletion { job: self.last_job, epoch });
        Ok(Outcome::Done)
    }
}
