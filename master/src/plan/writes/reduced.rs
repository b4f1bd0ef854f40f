//! Creates reduced volumes, which start with fewer members than their replica count, while missing servers prevent
//! full ones. They are sealed once a full volume is writable, and repair then adds the other replicas. See
//! docs/design/volumes.md.
//!
//! - The masters create reduced volumes only if missing servers are the reason why no tier can take a full volume.
//!   Such a server has been silent for 3 s, has a disk that does not respond, or is suspected and has failed a new
//!   volume's first append. One that is full, draining or not yet registered is not missing.
//! - Each available host is the primary of one ready reduced volume for each size class. Leases prefer full
//!   volumes.
//! - Filers compare their voters with the replicas that a write gets now, so they may stage small files while
//!   volumes are reduced.
//!
//! A single `hay server` without `--replicas` needs only one member for a volume. No other server can join it, so a
//! read-only, broken or removed directory is also a reason for reduced volumes, once all directories have reported or
//! failed.
//!
//! The leader records the minimum number of members in the masters' state, and each new leader records its own value.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use hay_common::ids::NodeId;
use hay_common::limits::HEARTBEAT_DISCONNECT_GRACE;

use super::growth::{candidates_by_tier, new_volume};
use crate::plan::facts::eligibility::{Excluded, excluded};
use crate::plan::facts::replicas::is_reduced;
use crate::plan::placement::census::{Census, has_successor};
use crate::plan::view::{SIZE_CLASSES, View};
use crate::state::{NewVolume, TierLabel, Volume};

/// The servers for reduced volumes.
pub(crate) struct ReducedPlacement<'a> {
    tier: &'a TierLabel,
    /// One server of each available host.
    pub members: Vec<NodeId>,
}

/// Plans a reduced volume of each size class for every host that is not the primary of a ready one.
pub(crate) fn reduced_volumes(view: &View<'_>) -> Vec<NewVolume> {
    let Some(ReducedPlacement { tier, members }) = reduced_placement(view) else { return Vec::new() };
    // When one of several missing hosts returns, the volumes without it get successors.
    let is_counted = |volume: &Volume| is_reduced(view, volume) && volume.members.len() >= members.len();
    let census = Census::of_selected(view, is_counted, |node| view.live.is_responsive(node, view.now));
    let is_at_risk = view.live.is_at_risk(&members, view.now);
    let mut new_volumes = Vec::new();
    for size in SIZE_CLASSES {
        let is_paused = is_at_risk && view.live.growth_backoff(tier, size, view.now).is_some();
        // Beside a successor, a new volume would be sealed at once, and then created again.
        if is_paused || has_successor(view, size) {
            continue;
        }
        for (position, primary) in members.iter().enumerate() {
            let count = census.count(*primary, size);
            if count.ready == 0 && count.active < view.policy.active_per_class_max {
                let mut nodes = members.clone();
                nodes.rotate_left(position);
                new_volumes.push(new_volume(view, size, nodes));
            }
        }
    }
    new_volumes
}

/// Where reduced volumes go, in the fastest tier that can take them. `None` if none may be created now.
pub(crate) fn reduced_placement<'a>(view: &View<'a>) -> Option<ReducedPlacement<'a>> {
    let allowed_counts = usize::from(view.replicas_min())..usize::from(view.state.configuration.replicas);
    if allowed_counts.is_empty() || fits_full_volume(view, |node| !is_missing(view, node)) {
        return None;
    }
    let is_allowed = match view.policy.is_standalone {
        // Its directories are all the servers that can come, and a disk that fails often turns read-only.
        true => !has_opening_directory(view),
        // Otherwise too few servers have ever joined, as during the first start, or the others are draining or broken.
        false => fits_full_volume(view, |_| true),
    };
    if !is_allowed {
        return None;
    }
    candidates_by_tier(view)
        .into_iter()
        .map(|(tier, servers)| ReducedPlacement { tier, members: one_per_host(view, servers) })
        .filter(|placement| allowed_counts.contains(&placement.members.len()))
        .min_by_key(|placement| placement.tier.tier())
}

/// Whether a process is still starting the server of one of its directories.
fn has_opening_directory(view: &View<'_>) -> bool {
    let reporting = view.state.nodes.keys().filter(|node| view.live.is_reporting(**node, view.now));
    reporting.filter_map(|node| view.live.tiering(*node)).any(|tiering| tiering.disks.is_opening)
}

/// Whether a server is unusable, or has been silent for longer than a reconnection takes. Waiting until it counts as
/// dead would stop writes for the whole heartbeat timeout.
fn is_missing(view: &View<'_>, node: NodeId) -> bool {
    let is_report_queued = view.live.node(node).is_some() && view.live.is_report_due(node, view.now);
    let silence = view.now.saturating_sub(view.live.last_seen(node));
    is_unusable(view, node) || (silence >= HEARTBEAT_DISCONNECT_GRACE && !is_report_queued)
}

/// Whether a server cannot store anything although it sends heartbeats: its disk is hung, or it is suspected and even
/// a new volume on it has failed.
fn is_unusable(view: &View<'_>, node: NodeId) -> bool {
    let is_blocked = |other: &NodeId| view.live.has_failing_link(&[node, *other], view.now);
    view.live.is_disk_hung(node)
        || (view.live.is_suspected(node, view.now) && view.state.nodes.keys().any(is_blocked))
}

/// Whether some tier has enough of the selected servers for a full volume. Full and suspected servers count, because
/// neither is a reason to store fewer replicas.
fn fits_full_volume(view: &View<'_>, is_selected: impl Fn(NodeId) -> bool) -> bool {
    let mut tiers: BTreeMap<&TierLabel, Vec<NodeId>> = BTreeMap::new();
    for (&node, info) in &view.state.nodes {
        let is_broken = matches!(excluded(view, node), Some(Excluded::Broken(_) | Excluded::ReadOnly));
        if is_selected(node) && !is_broken && !view.is_draining(node) && !view.state.holds_stubs(node) {
            tiers.entry(&info.tier).or_default().push(node);
        }
    }
    let replicas = usize::from(view.state.configuration.replicas);
    tiers.into_values().any(|servers| view.live.count_independent(servers) >= replicas)
}

/// The best server of each host: an unsuspected one, with the most free space. This uses the hosts that servers
/// report, because the state records them only in some clusters.
fn one_per_host(view: &View<'_>, servers: Vec<NodeId>) -> Vec<NodeId> {
    let mut hosts: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for node in servers.into_iter().filter(|node| !is_unusable(view, *node)) {
        let Some((info, live)) = view.state.nodes.get(&node).zip(view.live.node(node)) else { continue };
        let rank = (view.live.is_suspected(node, view.now), Reverse(live.free_bytes));
        hosts.entry((&info.zone, &info.rack, &live.host)).or_default().push((rank, node));
    }
    hosts.into_values().filter_map(|servers| servers.into_iter().min()).map(|(_, node)| node).collect()
}
