//! Compares the replicas of a sealed volume by the digests of their needle names.
//!
//! A difference does not prove data loss. Deletes reach replicas one at a time, and a failed append can leave
//! an unacknowledged needle on some of them. The master cannot tell which replica is right, so it never drops
//! a needle. After a delay that lets deletes finish, the replicas copy missing needles from each other. Only
//! differences that remain are reported to operators.
//!
//! A replica that is shorter than previously reported has lost data, which no delete explains. It is repaired
//! immediately.
//!
//! Mixed volumes are handled separately, in `mixed.rs`.

use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::View;
use super::mixed::may_lack;
use crate::limits::{COPIES_DIFFER_AFTER, COPIES_EVENED_AFTER};
use crate::live::VolumeReport;
use crate::state::{Part, Volume};

/// The servers whose replica has differed from the largest one for long enough to warn operators, smallest
/// first.
pub fn differing(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    differing_since(view, id, volume, COPIES_DIFFER_AFTER)
}

/// The servers that need a catch-up repair: those whose replica was rolled back, or else those that have
/// differed for longer than deletes in progress can explain.
pub(super) fn uneven(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let set_back = set_back(view, id, volume);
    if set_back.is_empty() { differing_since(view, id, volume, COPIES_EVENED_AFTER) } else { set_back }
}

/// Whether the replicas differ now, however briefly.
pub(super) fn differ_now(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    !differing_since(view, id, volume, Duration::ZERO).is_empty() || !set_back(view, id, volume).is_empty()
}

/// The servers whose replica was rolled back, provided that another replica can supply data. If all replicas
/// are empty, none is returned, because a repair would copy nothing and then mark the target complete.
fn set_back(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let copies = comparable(view, id, volume);
    let has_another = copies.len() > 1 && copies.last().is_some_and(|(_, most)| most.needles > 0);
    let nodes = copies.into_iter().map(|(node, _)| node);
    nodes.filter(|node| has_another && view.is_set_back(*node, id)).collect()
}

/// Whether a repair target that reports itself complete still needs the repair, because it was rolled back or
/// differs from another healthy replica.
pub(super) fn holds_others(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> bool {
    if view.state.mixed.contains(&id) {
        return may_lack(view, id, volume, node);
    }
    if view.is_set_back(node, id) {
        return true;
    }
    let names = |node: NodeId| {
        let report = view.live.report(node, id, view.now)?;
        report.names.filter(|_| report.is_well() && report.state == VolumeState::Sealed)
    };
    let replicas = volume.members.iter().filter(|member| member.part == Part::Replica);
    let mut others = replicas.filter_map(|member| names(member.node));
    names(node).is_some_and(|own| others.any(|names| names != own))
}

/// The servers whose digest differs from the largest replica's. Only digests unchanged for `patience` are
/// compared.
fn differing_since(view: &View<'_>, id: VolumeId, volume: &Volume, patience: Duration) -> Vec<NodeId> {
    let is_settled = |report: &VolumeReport| view.now.saturating_sub(report.names_since) >= patience;
    let copies = comparable(view, id, volume).into_iter();
    let names = |report: &VolumeReport| report.names.filter(|_| is_settled(report));
    let copies: Vec<(NodeId, u64)> =
        copies.filter_map(|(node, report)| Some((node, names(report)?))).collect();
    let Some((_, largest)) = copies.last().copied() else { return Vec::new() };
    copies.into_iter().filter(|(_, names)| *names != largest).map(|(node, _)| node).collect()
}

/// The healthy replicas that are sealed in the current epoch, smallest first. Empty during a repair and for
/// mixed volumes.
fn comparable<'a>(view: &View<'a>, id: VolumeId, volume: &Volume) -> Vec<(NodeId, &'a VolumeReport)> {
    let is_mixed = view.state.mixed.contains(&id);
    if volume.state != VolumeState::Sealed || is_mixed || view.state.fills(id).next().is_some() {
        return Vec::new();
    }
    let (live, now) = (view.live, view.now);
    let is_whole = |report: &&VolumeReport| {
        report.is_well() && report.state == VolumeState::Sealed && report.epoch == volume.epoch
    };
    let replicas = volume.members.iter().filter(|member| member.part == Part::Replica);
    let copies = replicas
        .filter_map(move |member| Some((member.node, live.report(member.node, id, now).filter(is_whole)?)));
    let mut copies: Vec<(NodeId, &VolumeReport)> = copies.collect();
    copies.sort_unstable_by_key(|(node, report)| (report.needles, *node));
    copies
}
