//! Creates volumes on nearly full disks when writers have no others.
//!
//! [`growth`](super::growth) needs much free space for a volume. Without this fallback, a disk with less
//! would stay unwritable once its volumes are sealed, however much was deleted.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::{SizeClass, VolumeState};

use super::growth::{candidates_by_tier, new_volume};
use crate::plan::facts::eligibility::{Excluded, excluded, has_some_space};
use crate::plan::facts::replicas::must_close;
use crate::plan::facts::space::is_demoting;
use crate::plan::placement::census::Census;
use crate::plan::placement::new_volumes::placement;
use crate::plan::view::{FillLevel, SIZE_CLASSES, View};
use crate::state::{NewVolume, Volume};

/// Plans one volume for each size class that has none with free space, if too few servers can get ordinary
/// ones.
pub(crate) fn last_resort(view: &View<'_>) -> Vec<NewVolume> {
    let replicas = usize::from(view.state.configuration.replicas);
    if is_demoting(view)
        || candidates_by_tier(view)
            .values()
            .any(|servers| view.live.count_independent(servers.iter().copied()) >= replicas)
    {
        return Vec::new();
    }
    let is_eligible = |node: &NodeId| {
        matches!(excluded(view, *node), None | Some(Excluded::NoSpace))
            && view.live.is_healthy(*node, view.now)
            && !view.state.holds_stubs(*node)
            && has_some_space(view, *node)
    };
    let servers: Vec<NodeId> = view.state.nodes.keys().copied().filter(is_eligible).collect();
    let census = Census::of(view, |node| servers.contains(&node));
    let plan = |size: SizeClass| {
        let is_usable = |(id, volume): (VolumeId, &Volume)| {
            volume.class.size == size
                && (volume.state == VolumeState::Creating || view.writable(id, volume))
                && view.fill_level(id, volume) != FillLevel::Full
                && !must_close(view, volume)
                && !view.live.is_avoided(id, view.now)
                && volume.members.iter().all(|member| servers.contains(&member.node))
        };
        if view.state.open_volumes().any(is_usable) {
            return None;
        }
        let primaries = servers
            .iter()
            .filter(|node| census.count(**node, size).active < view.policy.active_per_class_max);
        let mut placements = primaries.filter_map(|node| placement(view, &census, *node, size, &servers));
        placements
            .find(|nodes| !view.live.has_failing_link(nodes, view.now))
            .map(|nodes| new_volume(view, size, nodes))
    };
    SIZE_CLASSES.into_iter().filter_map(plan).collect()
}
