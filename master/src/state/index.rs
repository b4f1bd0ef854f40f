//! In-memory indexes over the volume map and the jobs, so that frequent queries do not scan every volume.
//! They are not persisted.
//!
//! A volume's *spread* is the distribution of its members over zones, racks and hosts.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::model::{Job, Node, Volume};
use crate::state::TierLabel;

/// The numbers of distinct zones, racks and hosts among a set of servers. Each name is scoped to the larger domain.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FailureDomains {
    zones: usize,
    racks: usize,
    /// A server whose host is unknown counts as a host of its own.
    pub hosts: usize,
}

impl FailureDomains {
    /// Counts the domains of `servers`.
    pub fn of<'a>(servers: impl Iterator<Item = &'a Node>) -> Self {
        let (mut zones, mut racks) = (BTreeSet::new(), BTreeSet::new());
        let mut hosts = BTreeSet::new();
        for (number, info) in servers.enumerate() {
            hosts.insert((&info.zone, &info.rack, &info.host, info.host.is_empty().then_some(number)));
            zones.insert(info.zone.as_str());
            racks.insert((info.zone.as_str(), info.rack.as_str()));
        }
        Self { zones: zones.len(), racks: racks.len(), hosts: hosts.len() }
    }

    /// Whether `count` servers in the domains `occupied` share domains unnecessarily, given that the
    /// domains `self` are available.
    pub fn allows_better_spread(self, occupied: Self, count: usize) -> bool {
        self.allows_more_racks(occupied, count) || occupied.hosts < self.hosts.min(count)
    }

    /// The same, for zones and racks only.
    pub fn allows_more_racks(self, occupied: Self, count: usize) -> bool {
        occupied.zones < self.zones.min(count) || occupied.racks < self.racks.min(count)
    }

    /// Whether these are at least as many domains of each kind as `other`.
    pub fn is_at_least(self, other: Self) -> bool {
        self.zones >= other.zones && self.racks >= other.racks && self.hosts >= other.hosts
    }

    /// Whether there is at most one host, so that no placement is better than another.
    pub fn is_single(self) -> bool {
        self.hosts <= 1
    }
}

/// How a volume's members are distributed. Used as a key for counting volumes.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Spread {
    /// The volume's tier.
    pub tier: TierLabel,
    /// Number of members, without the targets of copies.
    pub servers: usize,
    /// The domains that they occupy.
    pub domains: FailureDomains,
}

impl Spread {
    fn of(volume: &Volume, nodes: &BTreeMap<NodeId, Node>) -> Self {
        let infos = volume.replicas().filter_map(|node| nodes.get(&node));
        let (tier, servers) = (volume.class.tier.clone(), volume.replicas().count());
        Self { tier, servers, domains: FailureDomains::of(infos) }
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Index {
    /// Volumes by the map version of their last change.
    pub changes: BTreeMap<u64, VolumeId>,
    /// Volumes that are not sealed. The planner scans only these, plus those with new reports.
    pub open: BTreeSet<VolumeId>,
    /// Volumes that have more replicas than their replica count.
    pub surplus: BTreeSet<VolumeId>,
    /// The volumes of each server that is a member of any.
    pub by_server: BTreeMap<NodeId, BTreeSet<VolumeId>>,
    /// Number of volumes with each distribution.
    pub spreads: BTreeMap<Spread, usize>,
    /// Pairs of volume and job number.
    pub jobs: BTreeSet<(VolumeId, u64)>,
}

impl Index {
    pub fn of(
        volumes: &BTreeMap<VolumeId, Volume>,
        nodes: &BTreeMap<NodeId, Node>,
        jobs: &BTreeMap<u64, Job>,
    ) -> Self {
        let mut index = Self::default();
        volumes.iter().for_each(|(id, volume)| index.add(*id, volume, nodes));
        index.jobs.extend(jobs.iter().map(|(number, job)| (job.volume(), *number)));
        index
    }

    /// Adds a volume's current state to the indexes.
    pub fn add(&mut self, id: VolumeId, volume: &Volume, nodes: &BTreeMap<NodeId, Node>) {
        self.changes.insert(volume.changed_version, id);
        if volume.state != VolumeState::Sealed {
            self.open.insert(id);
        }
        if volume.has_surplus() {
            self.surplus.insert(id);
        }
        for member in &volume.members {
            self.by_server.entry(member.node).or_default().insert(id);
        }
        *self.spreads.entry(Spread::of(volume, nodes)).or_default() += 1;
    }

    /// Removes a volume from the indexes, before it is changed or dropped.
    pub fn remove(&mut self, id: VolumeId, volume: &Volume, nodes: &BTreeMap<NodeId, Node>) {
        self.changes.remove(&volume.changed_version);
        self.open.remove(&id);
        self.surplus.remove(&id);
        for member in &volume.members {
            if let Some(by_server) = self.by_server.get_mut(&member.node) {
                by_server.remove(&id);
                if by_server.is_empty() {
                    self.by_server.remove(&member.node);
                }
            }
        }
        let spread = Spread::of(volume, nodes);
        match self.spreads.get_mut(&spread) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(self.spreads.remove(&spread)),
        }
    }
}
