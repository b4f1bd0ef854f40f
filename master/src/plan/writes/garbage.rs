//! Selects writable volumes to seal because they hold much garbage or exceed their target size. Servers
//! reclaim space only from sealed volumes.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::model::SizeClass;
use hay_common::space::{compaction_floor, is_garbage_urgent, is_worth_reclaiming};

use crate::plan::facts::replicas::reports;
use crate::plan::view::{FillLevel, View};
use crate::state::Volume;

type OpenVolume<'a> = (VolumeId, &'a Volume);

/// The writable volumes to seal because of their garbage or their size.
pub(crate) fn due_for_seal(view: &View<'_>) -> BTreeSet<VolumeId> {
    let open: Vec<OpenVolume<'_>> =
        view.state.open_volumes().filter(|(id, volume)| view.writable(*id, volume)).collect();
    let mut found = on_full_disks(view, &open);
    found.extend(replaceable(view, &open));
    found
}

fn has_much_garbage(garbage: u64, total: u64) -> bool {
    garbage.saturating_mul(100) > total.saturating_mul(COMPACT_GARBAGE_PERCENT)
}

/// Selects at most one volume per server and size class, and only while another is ready there; `growth` then
/// creates the replacement. Volumes that have reached their target size come first.
///
/// Garbage is measured against the target size, not the current size. Otherwise a workload with early deletes
/// would seal volumes while they are small, and their number would keep growing.
fn replaceable(view: &View<'_>, open: &[OpenVolume<'_>]) -> Vec<VolumeId> {
    let mut by_server: BTreeMap<(NodeId, SizeClass), Vec<OpenVolume<'_>>> = BTreeMap::new();
    for (id, volume) in open {
        if let Some(primary) = volume.members.first() {
            by_server.entry((primary.node, volume.class.size)).or_default().push((*id, *volume));
        }
    }
    let select_one = |volumes: &Vec<OpenVolume<'_>>| {
        let found = volumes.iter().filter_map(|(id, volume)| {
            let garbage = reports(view, *id, volume).map(|report| report.garbage_bytes).max()?;
            let has_target_size = view.has_reached(*id, volume, view.policy.full_percent);
            let is_candidate = has_target_size || has_much_garbage(garbage, view.target_bytes(volume));
            is_candidate.then_some((has_target_size, garbage, *id))
        });
        let (_, _, selected) = found.max()?;
        let has_another = volumes.iter().any(|(id, volume)| *id != selected && is_ready(view, *id, volume));
        has_another.then_some(selected)
    };
    by_server.values().filter_map(select_one).collect()
}

fn is_ready(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let accepts_appends = |node: NodeId| view.live.is_healthy(node, view.now) && view.has_space(node);
    view.fill_level(id, volume) == FillLevel::Normal
        && !view.live.is_avoided(id, view.now)
        && volume.members.iter().all(|member| accepts_appends(member.node))
}

/// Selects volumes whose garbage is urgently needed as free space on one of their servers, and can be
/// compacted there. If that leaves writers without a volume, they get one of [last
/// resort](super::last_resort).
fn on_full_disks(view: &View<'_>, open: &[OpenVolume<'_>]) -> BTreeSet<VolumeId> {
    let is_needed = |id: VolumeId, node: NodeId| {
        let (Some(live), Some(report)) = (view.live.node(node), view.live.report(node, id, view.now)) else {
            return false;
        };
        let (garbage, free) = (report.garbage_bytes, live.disk_free_bytes);
        !view.has_space(node)
            && is_garbage_urgent(garbage, live.free_bytes, view.headroom_bytes(live))
            && is_worth_reclaiming(garbage, report.size_bytes)
            && report.size_bytes.saturating_sub(garbage) <= free - compaction_floor(free, live.reserve_bytes)
    };
    let found = open.iter().filter(|(id, volume)| volume.members.iter().any(|m| is_needed(*id, m.node)));
    found.map(|(id, _)| *id).collect()
}
