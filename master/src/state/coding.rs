//! The stripes of erasure-coded volumes. See docs/design/volumes.md.
//!
//! A *stripe* is the set of shards that one attempt to code a volume has produced. It lasts as long as the volume
//! has a member that is an *index server*. The records are encoded by position, so they must keep their order.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::tiers::{Scheme, ShardId, StripeId, StripeLayout};
use serde::{Deserialize, Serialize};

use super::{MemberRole, Outcome, Rejection, State, Transfer, Volume};
use crate::state::TierLabel;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coding {
    pub stripes: BTreeMap<VolumeId, Stripe>,
    /// The shards that are being rebuilt or moved, by volume and number.
    pub rebuilds: BTreeMap<(VolumeId, u8), Rebuild>,
    /// The ended stripes whose shards may not be deleted yet, each with a job number and its servers.
    pub purges: BTreeMap<(VolumeId, StripeId), (u64, Vec<NodeId>)>,
    /// The first and last id of each range of stripes that these masters created or adopted. They delete no others.
    known: BTreeMap<StripeId, StripeId>,
    #[serde(skip)]
    by_server: BTreeMap<NodeId, BTreeSet<VolumeId>>,
}

/// The largest failure domain whose loss a stripe must survive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Domain {
    Host,
    Rack,
    Zone,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stripe {
    pub id: StripeId,
    pub scheme: Scheme,
    pub domain: Domain,
    /// The server of each shard, or [`Stripe::no_holder`].
    pub holders: Vec<NodeId>,
    /// The volume's number of members while it is coded.
    pub indexes: u8,
    /// Its number of members when it is decoded.
    pub replicas: u8,
    /// The total length of the needles. `None` until the shards have been verified.
    pub data_bytes: Option<u64>,
    /// The generation of the latest rebuild.
    pub generation: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rebuild {
    pub target: NodeId,
    /// It is written into the file, so that a delayed command to delete an earlier file cannot delete this one.
    pub generation: u64,
    /// The shard was intact at the start.
    pub is_move: bool,
}

/// A change to a volume's stripe. Add variants only at the end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShardStep {
    /// Starts a move's first copy to an index server, which writes the shards. The stripe gets the first unused id
    /// that is not below the given one.
    Encode {
        epoch: Epoch,
        transfer: Transfer,
        stripe: Stripe,
    },
    /// The copy that is running in `epoch` has read all shards back.
    Verified {
        epoch: Epoch,
        data_bytes: u64,
    },
    /// Records the stripe of an adopted volume.
    Adopt {
        epoch: Epoch,
        stripe: Stripe,
    },
    Rebuild {
        stripe: StripeId,
        number: u8,
        rebuild: Rebuild,
    },
    /// Makes a rebuild's target the shard's server.
    Commit {
        number: u8,
        rebuild: Rebuild,
    },
    Cancel {
        number: u8,
        rebuild: Rebuild,
    },
    /// The shards of an ended stripe have been deleted.
    Purged(StripeId),
    /// Gives up shards or attaches files that have turned up, if the stripe's servers are still `before`.
    SetHolders {
        before: Vec<NodeId>,
        after: Vec<NodeId>,
    },
}

impl Coding {
    pub(super) fn rebuild_index(&mut self) {
        self.by_server.clear();
        std::mem::take(&mut self.stripes).into_iter().for_each(|(id, stripe)| self.insert(id, stripe));
    }

    fn insert(&mut self, id: VolumeId, stripe: Stripe) {
        for node in &stripe.holders {
            self.by_server.entry(*node).or_default().insert(id);
        }
        self.stripes.insert(id, stripe);
    }

    fn remove(&mut self, id: VolumeId) -> Option<Stripe> {
        let stripe = self.stripes.remove(&id)?;
        for node in &stripe.holders {
            if self.by_server.get_mut(node).is_some_and(|volumes| volumes.remove(&id) && volumes.is_empty()) {
                self.by_server.remove(node);
            }
        }
        Some(stripe)
    }

    /// Whether these masters have ever had a stripe.
    pub fn is_used(&self) -> bool {
        !self.known.is_empty()
    }

    /// The volumes of which a server holds a shard.
    pub fn volumes_on(&self, node: NodeId) -> &BTreeSet<VolumeId> {
        static NONE: BTreeSet<VolumeId> = BTreeSet::new();
        self.by_server.get(&node).unwrap_or(&NONE)
    }

    pub fn rebuilds_of(&self, id: VolumeId) -> impl Iterator<Item = (u8, Rebuild)> {
        self.rebuilds.range((id, 0)..=(id, u8::MAX)).map(|((_, number), rebuild)| (*number, *rebuild))
    }

    fn is_known(&self, stripe: StripeId) -> bool {
        self.known.range(..=stripe).next_back().is_some_and(|(_, last)| stripe <= *last)
    }

    fn make_known(&mut self, stripe: StripeId) {
        match self.known.range_mut(..=stripe).next_back() {
            Some((_, last)) if stripe.0 <= last.0.saturating_add(1) => *last = stripe.max(*last),
            _ => drop(self.known.insert(stripe, stripe)),
        }
    }
}

impl Stripe {
    /// Stands for the server of a shard that an adoption did not find, or that an operator has given up.
    pub fn no_holder() -> NodeId {
        NodeId::from_random(0)
    }

    /// Each shard's id and server.
    pub fn shards(&self, volume: VolumeId) -> impl Iterator<Item = (ShardId, NodeId)> {
        (0..)
            .zip(&self.holders)
            .map(move |(number, node)| (ShardId { volume, stripe: self.id, number }, *node))
    }
}

impl State {
    pub fn is_index_server(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|info| info.tier == TierLabel::Coded)
    }

    /// A volume's stripe, once it has been verified.
    pub fn stripe(&self, id: VolumeId) -> Option<&Stripe> {
        self.coding.stripes.get(&id).filter(|stripe| stripe.data_bytes.is_some())
    }

    pub fn stripe_layout(&self, volume: VolumeId) -> Option<StripeLayout> {
        let Stripe { id, scheme, holders, data_bytes, .. } = self.coding.stripes.get(&volume)?;
        let addresses = holders.iter().map(|node| self.peer(*node).address).collect();
        Some(StripeLayout {
            volume,
            stripe: *id,
            scheme: *scheme,
            data_bytes: data_bytes.unwrap_or(0),
            addresses,
        })
    }

    /// Whether other masters created a shard, or an operator has given it up. Such a shard is never deleted.
    pub fn is_foreign(&self, ShardId { volume, stripe, number }: ShardId) -> bool {
        let is_accounted_for = || {
            let purged = self
                .coding
                .purges
                .get(&(volume, stripe))
                .and_then(|(_, holders)| holders.get(usize::from(number)));
            purged.is_some_and(|holder| *holder != Stripe::no_holder())
                || self.coding.stripes.get(&volume).is_some_and(|current| current.id == stripe)
        };
        !self.coding.is_known(stripe) || self.losses.abandoned.contains_key(&volume) && !is_accounted_for()
    }

    /// A volume's replica count when it is not coded.
    pub fn full_replicas(&self, id: VolumeId, volume: &Volume) -> u8 {
        self.coding.stripes.get(&id).map_or(volume.class.replicas, |stripe| stripe.replicas)
    }

    pub(super) fn shard_step(&mut self, id: VolumeId, step: ShardStep) -> Result<Outcome, Rejection> {
        match step {
            ShardStep::Encode { epoch, transfer, stripe } => {
                self.begin_stripe(id, epoch, transfer, stripe)?
            }
            ShardStep::Verified { epoch, data_bytes } => {
                self.transfer_at_epoch(id, epoch)?;
                self.coding.stripes.get_mut(&id).ok_or(Rejection::Stale)?.data_bytes = Some(data_bytes);
            }
            ShardStep::Adopt { epoch, stripe } => {
                self.volumes.get(&id).filter(|volume| volume.epoch == epoch).ok_or(Rejection::Stale)?;
                self.end_stripe(id);
                self.coding.purges.remove(&(id, stripe.id));
                self.coding.make_known(stripe.id);
                self.coding.insert(id, stripe);
                self.change(id, |_| {});
            }
            ShardStep::Rebuild { stripe, number, rebuild } => {
                let is_free = self
                    .coding
                    .rebuilds_of(id)
                    .all(|(other, running)| other != number && running.target != rebuild.target)
                    && !self.maintenance.draining.contains(&rebuild.target);
                let current = self.coding.stripes.get_mut(&id).filter(|current| {
                    is_free && current.id == stripe && current.generation < rebuild.generation
                });
                current.ok_or(Rejection::Stale)?.generation = rebuild.generation;
                self.coding.rebuilds.insert((id, number), rebuild);
            }
            ShardStep::Cancel { number, rebuild } => self.end_rebuild(id, number, rebuild)?,
            ShardStep::Commit { number, rebuild } => {
                self.nodes.get(&rebuild.target).ok_or(Rejection::UnknownNode)?;
                self.end_rebuild(id, number, rebuild)?;
                self.change_holders(id, |holders| {
                    if let Some(holder) = holders.get_mut(usize::from(number)) {
                        *holder = rebuild.target;
                    }
                });
            }
            ShardStep::SetHolders { before, after } => {
                self.stripe(id)
                    .filter(|stripe| stripe.holders == before && after.len() == before.len())
                    .ok_or(Rejection::Stale)?;
                self.change_holders(id, |holders| *holders = after);
            }
            ShardStep::Purged(stripe) => drop(self.coding.purges.remove(&(id, stripe))),
        }
        Ok(Outcome::Done)
    }

    fn begin_stripe(
        &mut self,
        id: VolumeId,
        epoch: Epoch,
        transfer: Transfer,
        mut stripe: Stripe,
    ) -> Result<(), Rejection> {
        let is_usable =
            |node: &NodeId| self.nodes.contains_key(node) && !self.maintenance.draining.contains(node);
        let has_same_count =
            self.volumes.get(&id).is_some_and(|volume| volume.class.replicas == stripe.replicas);
        if self.coding.stripes.contains_key(&id) || !stripe.holders.iter().all(is_usable) || !has_same_count {
            return Err(Rejection::Stale);
        }
        if !self.is_index_server(transfer.target)
            || stripe.holders.iter().collect::<BTreeSet<_>>().len() != stripe.scheme.shards()
        {
            return Err(Rejection::Invalid);
        }
        self.begin_transfer(id, epoch, transfer)?;
        let last = self.coding.known.values().next_back().copied().unwrap_or_default();
        stripe.id = stripe.id.max(StripeId(last.0.saturating_add(1)));
        self.coding.make_known(stripe.id);
        self.coding.insert(id, stripe);
        Ok(())
    }

    fn change_holders(&mut self, id: VolumeId, change: impl FnOnce(&mut Vec<NodeId>)) {
        let Some(mut stripe) = self.coding.remove(id) else { return };
        change(&mut stripe.holders);
        self.coding.insert(id, stripe);
        // The index servers get the new layout with the volume's next confirmation.
        self.change(id, |_| {});
    }

    fn end_rebuild(&mut self, id: VolumeId, number: u8, rebuild: Rebuild) -> Result<(), Rejection> {
        self.coding
            .rebuilds
            .get(&(id, number))
            .filter(|running| **running == rebuild)
            .ok_or(Rejection::Stale)?;
        self.coding.rebuilds.remove(&(id, number));
        Ok(())
    }

    /// Schedules the deletion of a volume's shards, if it has any.
    pub(super) fn end_stripe(&mut self, id: VolumeId) {
        let Some(stripe) = self.coding.remove(id) else { return };
        self.coding.rebuilds.retain(|(volume, _), _| *volume != id);
        let job = self.deletion_job(id);
        self.coding.purges.insert((id, stripe.id), (job, stripe.holders));
    }

    /// Makes a volume's class and stripe agree with its members, after they have changed in any way.
    pub(super) fn settle_coding(&mut self, id: VolumeId) {
        let Some((stripe, volume)) = self.coding.stripes.get(&id).zip(self.volumes.get(&id)) else { return };
        let has_index = volume.members.iter().any(|member| self.is_index_server(member.node));
        let full = volume
            .replicas()
            .find(|node| !self.is_index_server(*node))
            .and_then(|node| self.nodes.get(&node));
        let (tier, replicas) = match full {
            None => (TierLabel::Coded, stripe.indexes),
            Some(_) if has_index => return,
            Some(info) if volume.class.tier == TierLabel::Coded => (info.tier.clone(), stripe.replicas),
            Some(_) => (volume.class.tier.clone(), stripe.replicas),
        };
        if let Some(volume) = self.volumes.get_mut(&id) {
            (volume.class.tier, volume.class.replicas) = (tier, replicas);
        }
        if !has_index {
            self.end_stripe(id);
        }
    }

    /// The members that leave when a copy is committed. Coding and decoding change the number of members, so the
    /// last old member stays until there are enough new ones, and then all old ones leave.
    pub(super) fn replaced_members(
        &self,
        id: VolumeId,
        Transfer { source, target }: Transfer,
    ) -> Result<Vec<NodeId>, Rejection> {
        let to_index = self.is_index_server(target);
        if to_index && self.stripe(id).is_none() {
            return Err(Rejection::Stale);
        }
        let converted =
            self.stripe(id).zip(self.volumes.get(&id)).filter(|_| to_index != self.is_index_server(source));
        let Some((stripe, volume)) = converted else { return Ok(vec![source]) };
        let (new, old): (Vec<NodeId>, Vec<NodeId>) =
            volume.replicas().partition(|node| self.is_index_server(*node) == to_index);
        let wanted = if to_index { stripe.indexes } else { stripe.replicas };
        Ok(match old.len() {
            _ if new.len() + 1 >= usize::from(wanted) => old,
            1 => Vec::new(),
            _ => vec![source],
        })
    }

    /// In forced recovery, removes the index servers that were still coding, whose stubs may point to nothing.
    pub(super) fn discard_unverified_stripes(&mut self) {
        let unverified = self.coding.stripes.iter().filter(|(_, stripe)| stripe.data_bytes.is_none());
        for id in unverified.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.change(id, |volume| volume.members.retain(|member| member.role != MemberRole::Backfilling));
        }
    }
}
