//! Selects writable volumes to seal because they hold much garbage or exceed their target size. Servers
//! reclaim space only from sealed volumes.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::COMPACT_GARBAGE_PERCENT;
use hay_common::model::SizeClass;
use hay_common::space::{compaction_floor, is_garbage_urgent, is_worth_reclaiming};

use super::decide::reports;
use super::{Fill, View};
use crate::state::Volume;

type Open<'a> = (VolumeId, &'a Volume);

/// The volumes to seal for these reasons.
pub(super) fn littered(view: &View<'_>) -> BTreeSet<VolumeId> {
    let open: Vec<Open<'_>> =
        view.state.open_volumes().filter(|(id, volume)| view.writable(*id, volume)).collect();
    let mut found = on_full_disks(view, &open);
    found.extend(replaceable(view, &open));
    found
}

fn is_worthwhile(garbage: u64, of: u64) -> bool {
    garbage.saturating_mul(100) > of.saturating_mul(COMPACT_GARBAGE_PERCENT)
}

/// Selects at most one volume per server and size class, and only while another is ready there; `growth` then
/// creates the replacement. Volumes that have reached their target size come first.
///
/// Garbage is measured against the target size, not the current size. Otherwise a workload with early deletes
/// would seal volumes while they are small, and their number would keep growing.
fn replaceable(view: &View<'_>, open: &[Open<'_>]) -> Vec<VolumeId> {
    let mut by_server: BTreeMap<(NodeId, SizeClass), Vec<Open<'_>>> = BTreeMap::new();
    for (id, volume) in open {
        if let Some(primary) = volume.members.first() {
            by_server.entry((primary.node, volume.class.size)).or_default().push((*id, *volume));
        }
    }
    let worst = |there: &Vec<Open<'_>>| {
        let found = there.iter().filter_map(|(id, volume)| {
            let garbage = reports(view, *id, volume).map(|report| report.garbage_bytes).max()?;
            let is_large = view.has_share(*id, volume, view.policy.full_percent);
            let is_found = is_large || is_worthwhile(garbage, view.bytes_wanted(volume));
            is_found.then_some((is_large, garbage, *id))
        });
        let (_, _, worst) = found.max()?;
        let has_another = there.iter().any(|(id, volume)| *id != worst && is_ready(view, *id, volume));
        has_another.then_some(worst)
    };
    by_server.values().filter_map(worst).collect()
}

fn is_ready(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let takes_more = |node: NodeId| view.live.is_well(node, view.now) && view.has_room(node);
    view.fill(id, volume) == Fill::Roomy
        && !view.live.suspected(id, view.now)
        && volume.members.iter().all(|member| takes_more(member.node))
}

/// Selects volumes whose garbage is urgently needed as free space on one of their servers, and can be compacted
/// there. If that leaves writers without a volume, they get one of [last resort](super::last_resort).
fn on_full_disks(view: &View<'_>, open: &[Open<'_>]) -> BTreeSet<VolumeId> {
    let is_needed = |id: VolumeId, node: NodeId| {
        let (Some(live), Some(report)) = (view.live.node(node), view.live.report(node, id, view.now)) else {
            return false;
        };
        let (garbage, free) = (report.garbage_bytes, live.disk_free_bytes);
        !view.has_room(node)
            && is_garbage_urgent(garbage, live.free_bytes, view.room_bytes(live))
            && is_worth_reclaiming(garbage, report.size_bytes)
            && report.size_bytes.saturating_sub(garbage) <= free - compaction_floor(free, live.reserve_bytes)
    };
    let found = open.iter().filter(|(id, volume)| volume.members.iter().any(|m| is_needed(*id, m.node)));
    found.map(|(id, _)| *id).collect()
}
