//! Whether the copies of a sealed volume hold the same needles, by sums over their names.
//!
//! That they do not is no proof of a loss: a delete reaches one after the other, and of an append that failed some may have what
//! nobody was told is stored. Which of them is right nobody can tell, so not a needle is dropped for it. After a while, in which
//! deletes come to their end, they complete each other; only what differs all the same is for people to look at.
//!
//! One that has less than its server once said has lost something, and no delete explains it: it is completed at once.
//!
//! Mixed volumes are none of these: see `mixed.rs`.

use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::View;
use super::mixed::may_lack;
use crate::limits::{COPIES_DIFFER_AFTER, COPIES_EVENED_AFTER};
use crate::live::VolumeReport;
use crate::state::{Part, Volume};

/// The servers that have held other needles than the largest copy for so long that people should know, the one that holds least
/// first.
pub fn differing(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    differing_since(view, id, volume, COPIES_DIFFER_AFTER)
}

/// Those that have for longer than deletes under way explain, or were set back: they are to be completed.
pub(super) fn uneven(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let set_back = set_back(view, id, volume);
    if set_back.is_empty() { differing_since(view, id, volume, COPIES_EVENED_AFTER) } else { set_back }
}

/// Whether copies hold other needles now, be it for a moment.
pub(super) fn differ_now(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    !differing_since(view, id, volume, Duration::ZERO).is_empty() || !set_back(view, id, volume).is_empty()
}

/// The servers that once had more of a volume than now, where another can give it to them. Where none has anything they are not: completed from nothing they
/// would count as whole.
fn set_back(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let copies = comparable(view, id, volume);
    let has_another = copies.len() > 1 && copies.last().is_some_and(|(_, most)| most.needles > 0);
    let nodes = copies.into_iter().map(|(node, _)| node);
    nodes.filter(|node| has_another && view.is_set_back(*node, id)).collect()
}

/// Whether a copy that calls itself whole holds other needles than a replica that does, too, or was set back: then it is not completed yet.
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

/// Only what holds the same for `patience` is compared.
fn differing_since(view: &View<'_>, id: VolumeId, volume: &Volume, patience: Duration) -> Vec<NodeId> {
    let is_settled = |report: &VolumeReport| view.now.saturating_sub(report.names_since) >= patience;
    let copies = comparable(view, id, volume).into_iter();
    let names = |report: &VolumeReport| report.names.filter(|_| is_settled(report));
    let copies: Vec<(NodeId, u64)> =
        copies.filter_map(|(node, report)| Some((node, names(report)?))).collect();
    let Some((_, largest)) = copies.last().copied() else { return Vec::new() };
    copies.into_iter().filter(|(_, names)| *names != largest).map(|(node, _)| node).collect()
}

/// The replicas that call themselves whole and have taken the volume's seal, the one that holds least first; none while any is being filled.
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
