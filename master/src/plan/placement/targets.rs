//! The servers that can take a new replica in a repair. They are grouped by rack, so that choosing one
//! examines each rack, not each server.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::NodeId;

use super::new_volumes::shared_domains;
use crate::plan::facts::eligibility::is_usable;
use crate::plan::facts::space::available_bytes;
use crate::plan::view::View;
use crate::state::{Job, Node, TierLabel};

/// A possible target. The order of the fields is the order of preference.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_busy: bool,
    /// Free space, less the writers' headroom and what running repairs will still write.
    space_bytes: Reverse<u64>,
    node: NodeId,
}

struct Rack<'a> {
    /// One of its servers, for the zone and rack names.
    location: &'a Node,
    /// Sorted, the best first.
    candidates: Vec<Candidate>,
}

pub(crate) struct Targets<'a> {
    /// The racks of each tier, by zone and rack name.
    tiers: BTreeMap<&'a TierLabel, BTreeMap<(&'a str, &'a str), Rack<'a>>>,
    nodes: &'a BTreeMap<NodeId, Node>,
    /// The number of candidates examined so far.
    pub work: Cell<usize>,
}

impl<'a> Targets<'a> {
    /// A server in `busy` is chosen only if every idle one would be a worse placement.
    pub fn of(view: &View<'a>, busy: &BTreeSet<NodeId>) -> Self {
        let incoming = incoming_bytes(view);
        let mut tiers: BTreeMap<_, BTreeMap<_, Rack<'a>>> = BTreeMap::new();
        for (node, info) in view.state.nodes.iter().filter(|(node, _)| is_usable(view, **node)) {
            let incoming = incoming.get(node).copied().unwrap_or(0);
            let Some(space_bytes) = available_bytes(view, *node).checked_sub(incoming) else { continue };
            let racks = tiers.entry(&info.tier).or_default();
            let rack = racks.entry((info.zone.as_str(), info.rack.as_str()));
            rack.or_insert(Rack { location: info, candidates: Vec::new() }).candidates.push(Candidate {
                is_busy: busy.contains(node),
                space_bytes: Reverse(space_bytes),
                node: *node,
            });
        }
        tiers.values_mut().flat_map(BTreeMap::values_mut).for_each(|rack| rack.candidates.sort_unstable());
        Self { tiers, nodes: &view.state.nodes, work: Cell::new(0) }
    }

    /// Chooses an eligible server of `tier` with space for `bytes`. Prefers a different zone, rack and host from
    /// `others`, then an idle server, then the most free space.
    pub fn choose(
        &self,
        tier: &TierLabel,
        bytes: u64,
        others: &[&Node],
        is_eligible: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let is_on_other_host =
            |node| self.nodes.get(&node).is_some_and(|info| !shared_domains(info, others.iter().copied()).2);
        let best = self.choose_by_rack(tier, bytes, others, &is_eligible)?;
        if is_on_other_host(best) {
            return Some(best);
        }
        self.choose_by_rack(tier, bytes, others, &|node| is_on_other_host(node) && is_eligible(node))
            .or(Some(best))
    }

    fn choose_by_rack(
        &self,
        tier: &TierLabel,
        bytes: u64,
        others: &[&Node],
        is_eligible: &dyn Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        let mut best: Option<((bool, bool), Candidate)> = None;
        for rack in self.tiers.get(tier)?.values() {
            let (shares_zone, shares_rack, _) = shared_domains(rack.location, others.iter().copied());
            let shared = (shares_zone, shares_rack);
            let examined = rack.candidates.iter().inspect(|_| self.work.set(self.work.get() + 1));
            let mut better =
                examined.take_while(|candidate| best.is_none_or(|best| (shared, **candidate) < best));
            let found =
                better.find(|candidate| candidate.space_bytes.0 >= bytes && is_eligible(candidate.node));
            best = found.map(|candidate| (shared, *candidate)).or(best);
        }
        best.map(|(_, candidate)| candidate.node)
    }

    /// Records that a server has been given a repair.
    pub fn mark_busy(&mut self, node: NodeId, info: &'a Node) {
        let racks = self.tiers.get_mut(&info.tier);
        if let Some(rack) = racks.and_then(|racks| racks.get_mut(&(info.zone.as_str(), info.rack.as_str()))) {
            rack.candidates
                .iter_mut()
                .filter(|found| found.node == node)
                .for_each(|found| found.is_busy = true);
            rack.candidates.sort_unstable();
        }
    }
}

/// The bytes that running repairs will still write to each server, which its free space does not reflect yet.
fn incoming_bytes(view: &View<'_>) -> BTreeMap<NodeId, u64> {
    let mut incoming = BTreeMap::new();
    for job in view.state.jobs.values() {
        if let Job::Backfill { volume: id, target, .. } = job
            && let Some(volume) = view.state.volumes.get(id)
        {
            let stored_bytes = view.live.report(*target, *id, view.now).map_or(0, |report| report.size_bytes);
            *incoming.entry(*target).or_default() += view.size(*id, volume).saturating_sub(stored_bytes);
        }
    }
    incoming
}
