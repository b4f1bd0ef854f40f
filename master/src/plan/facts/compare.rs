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
//!
//! The delay before differing replicas copy is an hour without change, or 20 seconds if the volume has more
//! replicas than it needs. One leader starts at most as many of these repairs as the volume has replicas. The
//! status shows differences that last another hour.
//!
//! An unsealed volume only grows. A leader that sees a replica shrink seals and repairs the volume at once, and
//! never removes it as empty. A new leader does not know the old length, and relies on the digests.

use std::time::Duration;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::mixed::may_miss_needles;
use crate::limits::{DIVERGENCE_WARN_AFTER, REPLICA_CATCH_UP_AFTER, SURPLUS_CATCH_UP_AFTER};
use crate::live::VolumeReport;
use crate::plan::view::View;
use crate::state::{MemberRole, Volume};

/// The servers whose replica has differed from the largest one for long enough to warn operators, smallest
/// first.
pub fn divergent(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    divergent_for(view, id, volume, DIVERGENCE_WARN_AFTER)
}

/// The servers that need a catch-up repair: those whose replica was rolled back, or else those that have
/// differed for longer than deletes in progress can explain.
pub(crate) fn due_for_catch_up(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let rolled_back = rolled_back(view, id, volume);
    let delay = if volume.has_surplus() { SURPLUS_CATCH_UP_AFTER } else { REPLICA_CATCH_UP_AFTER };
    if rolled_back.is_empty() { divergent_for(view, id, volume, delay) } else { rolled_back }
}

/// Whether the replicas differ now, however briefly.
pub(crate) fn is_divergent_now(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    !divergent_for(view, id, volume, Duration::ZERO).is_empty() || !rolled_back(view, id, volume).is_empty()
}

/// The servers whose replica was rolled back, provided that another replica can supply data. If all replicas
/// are empty, none is returned, because a repair would copy nothing and then mark the target complete.
fn rolled_back(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<NodeId> {
    let replicas_by_size = comparable(view, id, volume);
    let has_another =
        replicas_by_size.len() > 1 && replicas_by_size.last().is_some_and(|(_, largest)| largest.needles > 0);
    let nodes = replicas_by_size.into_iter().map(|(node, _)| node);
    nodes.filter(|node| has_another && view.is_rolled_back(*node, id)).collect()
}

/// Whether a repair target that reports itself complete still needs the repair, because it was rolled back or
/// differs from another healthy replica.
pub(crate) fn still_needs_repair(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> bool {
    if view.state.mixed.contains(&id) {
        return may_miss_needles(view, id, volume, node);
    }
    if view.is_rolled_back(node, id) {
        return true;
    }
    let names_digest = |node: NodeId| {
        let report = view.live.report(node, id, view.now)?;
        report.names_digest.filter(|_| report.is_healthy() && report.state == VolumeState::Sealed)
    };
    let replicas = volume.members.iter().filter(|member| member.role == MemberRole::Replica);
    let mut others = replicas.filter_map(|member| names_digest(member.node));
    names_digest(node).is_some_and(|target_digest| others.any(|names_digest| names_digest != target_digest))
}

/// The servers whose digest differs from the largest replica's. Only digests unchanged for `min_age` are
/// compared.
fn divergent_for(view: &View<'_>, id: VolumeId, volume: &Volume, min_age: Duration) -> Vec<NodeId> {
    let is_settled = |report: &VolumeReport| view.now.saturating_sub(report.digest_since) >= min_age;
    let replicas_by_size = comparable(view, id, volume).into_iter();
    let names_digest = |report: &VolumeReport| report.names_digest.filter(|_| is_settled(report));
    let replicas_by_size: Vec<(NodeId, u64)> =
        replicas_by_size.filter_map(|(node, report)| Some((node, names_digest(report)?))).collect();
    let Some((_, largest)) = replicas_by_size.last().copied() else { return Vec::new() };
    replicas_by_size
        .into_iter()
        .filter(|(_, names_digest)| *names_digest != largest)
        .map(|(node, _)| node)
        .collect()
}

/// The healthy replicas that are sealed in the current epoch, smallest first. Empty during a repair and for
/// mixed volumes.
fn comparable<'a>(view: &View<'a>, id: VolumeId, volume: &Volume) -> Vec<(NodeId, &'a VolumeReport)> {
    let is_mixed = view.state.mixed.contains(&id);
    if volume.state != VolumeState::Sealed || is_mixed || view.state.backfills(id).next().is_some() {
        return Vec::new();
    }
    let (live, now) = (view.live, view.now);
    let is_comparable = |report: &&VolumeReport| {
        report.is_healthy() && report.state == VolumeState::Sealed && report.epoch == volume.epoch
    };
    let replicas = volume.members.iter().filter(|member| member.role == MemberRole::Replica);
    let reports = replicas.filter_map(move |member| {
        Some((member.node, live.report(member.node, id, now).filter(is_comparable)?))
    });
    let mut replicas_by_size: Vec<(NodeId, &VolumeReport)> = reports.collect();
    replicas_by_size.sort_unstable_by_key(|(node, report)| (report.needles, *node));
    replicas_by_size
}
