//! The space that volumes need, and that servers have.

use std::collections::BTreeSet;

use hay_common::ids::{NodeId, VolumeId};
use hay_common::tiers::TieringPolicy;

use super::replicas::reports;
use crate::live::VolumeReport;
use crate::plan::facts::eligibility::eligible_targets;
use crate::plan::view::View;
use crate::state::{TierLabel, Volume};

/// Upper bound on the bytes that a needle occupies in a file beside its data, or as a stub.
const NEEDLE_OVERHEAD_BYTES: u64 = 128;

/// The size of the volume's live data in an ordinary file.
pub(crate) fn data_bytes(view: &View<'_>, id: VolumeId, volume: &Volume) -> u64 {
    let live_bytes = |report: &VolumeReport| match &report.tiering.bucket {
        Some(bucket) => bucket.live_bytes + report.needles * NEEDLE_OVERHEAD_BYTES,
        None => report.size_bytes.saturating_sub(report.garbage_bytes),
    };
    reports(view, id, volume).map(live_bytes).max().unwrap_or(0)
}

/// The disk space that one replica needs in a tier.
pub(crate) fn bytes_in_tier(view: &View<'_>, id: VolumeId, volume: &Volume, tier: &TierLabel) -> u64 {
    let bytes = data_bytes(view, id, volume);
    if !tier.holds_stubs() {
        return bytes;
    }
    // A stub has four bytes for each 64 KiB of data.
    reports(view, id, volume).map(|report| report.needles).max().unwrap_or(0) * NEEDLE_OVERHEAD_BYTES
        + (bytes >> 14)
}

/// The free space that a copy may use on a server.
pub(crate) fn available_bytes(view: &View<'_>, node: NodeId) -> u64 {
    view.live
        .node(node)
        .map_or(0, |live_node| live_node.free_bytes.saturating_sub(view.headroom_bytes(live_node)))
}

/// A directory's used bytes, and the most bytes that volumes may occupy in it.
pub(crate) fn usage(view: &View<'_>, node: NodeId) -> (u64, u64) {
    let Some(live_node) = view.live.node(node).filter(|live_node| live_node.total_bytes > 0) else {
        return (0, u64::MAX / 100);
    };
    let usable = live_node
        .total_bytes
        .saturating_sub(live_node.reserve_bytes.saturating_add(view.headroom_bytes(live_node)));
    (live_node.total_bytes.saturating_sub(live_node.disk_free_bytes), usable)
}

/// How much more a directory can store before it must demote volumes.
pub(crate) fn bytes_until_pressure(view: &View<'_>, policy: &TieringPolicy, node: NodeId) -> u64 {
    let (used, usable) = usage(view, node);
    (usable / 100 * policy.pressure_percent).saturating_sub(used)
}

/// The directories that must demote volumes. One enters this set above `pressure_percent` and leaves it at
/// `relief_percent`.
pub fn pressured(view: &View<'_>, policy: &TieringPolicy) -> BTreeSet<NodeId> {
    let is_pressured = |node: &NodeId| {
        let was_pressured = view.live.moves.pressured.contains(node);
        let (used, usable) = usage(view, *node);
        let percent = if was_pressured { policy.relief_percent } else { policy.pressure_percent };
        view.live.is_reporting(*node, view.now)
            && !view.state.holds_stubs(*node)
            && used > usable / 100 * percent
    };
    view.state.nodes.keys().copied().filter(is_pressured).collect()
}

/// Whether the bucket can take volumes now, so that full directories will get free space.
pub(crate) fn is_demoting(view: &View<'_>) -> bool {
    view.tiering().is_some()
        && eligible_targets(view, &TierLabel::Bucket).count()
            >= usize::from(view.state.configuration.replicas)
}
