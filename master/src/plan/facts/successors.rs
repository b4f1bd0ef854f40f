//! Recognises the servers whose place another has taken, as after a restart with an empty directory.
//!
//! The first directory of a process has a fixed address, which its successor takes. The warm and cold
//! directories listen on any free port by default, and the registry does not record their process. They are
//! recognised by elimination instead: no process is left on their machine that they could belong to.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::NodeId;

use crate::plan::view::View;
use crate::state::{Node, TierLabel};

/// A host name, zone and rack.
type Machine<'a> = [&'a str; 3];

fn machine(info: &Node) -> Machine<'_> {
    [info.address.rsplit_once(':').map_or(&*info.address, |(host, _)| host), &info.zone, &info.rack]
}

/// The places that responsive servers occupy.
pub(crate) struct Successors<'a> {
    addresses: BTreeSet<&'a str>,
    /// The servers whose own process reports their disks as failed or replaced.
    lost_disks: BTreeSet<NodeId>,
    /// For each machine, the tiers in which every one of its processes has a responsive directory.
    tiers: BTreeMap<Machine<'a>, BTreeSet<&'a TierLabel>>,
}

impl<'a> Successors<'a> {
    pub fn of(view: &View<'a>) -> Self {
        let is_responsive = |node: NodeId| view.live.is_responsive(node, view.now);
        let process = |node: NodeId| view.live.tiering(node).map(|tiering| tiering.process);
        let (mut addresses, mut lost_disks) = (BTreeSet::new(), BTreeSet::new());
        let mut process_tiers: BTreeMap<u128, BTreeSet<&TierLabel>> = BTreeMap::new();
        for (node, info) in view.state.nodes.iter().filter(|(node, _)| is_responsive(**node)) {
            addresses.insert(info.address.as_str());
            let Some(disks) = view.live.tiering(*node).map(|tiering| &tiering.disks) else { continue };
            lost_disks.extend(
                disks.failed.iter().filter_map(|disk| disk.node).chain(disks.replaced.iter().copied()),
            );
            if let Some(process) = process(*node).filter(|process| *process != 0 && !disks.is_opening) {
                process_tiers.entry(process).or_default().insert(&info.tier);
            }
        }
        let mut tiers: BTreeMap<Machine<'a>, BTreeSet<&TierLabel>> = BTreeMap::new();
        for (node, info) in view.state.nodes.iter().filter(|(_, info)| info.tier == TierLabel::Hot) {
            if !is_responsive(*node) && addresses.contains(info.address.as_str()) {
                continue;
            }
            let own = process(*node).filter(|_| is_responsive(*node)).and_then(|id| process_tiers.get(&id));
            let own = own.cloned().unwrap_or_default();
            tiers.entry(machine(info)).and_modify(|all| all.retain(|tier| own.contains(tier))).or_insert(own);
        }
        Self { addresses, lost_disks, tiers }
    }

    /// Whether another server has taken the place of a dead one, or its disk is known to have failed.
    pub fn has_replaced(&self, view: &View<'_>, node: NodeId) -> bool {
        let Some(info) = view.state.nodes.get(&node) else { return false };
        // A process without tier settings has only one directory, whatever its tier.
        let may_be_additional = view.live.tiering(node).is_none_or(|tiering| tiering.configured);
        self.addresses.contains(info.address.as_str())
            || self.lost_disks.contains(&node)
            || may_be_additional
                && self.tiers.get(&machine(info)).is_some_and(|tiers| tiers.contains(&info.tier))
    }
}
