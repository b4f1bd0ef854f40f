//! Selects writable volumes to seal because they hold much garbage or exceed their target size. Servers
//! reclaim space only from sealed volumes.

use std::collections::{BTreeMap, BTreeSet};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{COMPACT_GARBAGE_PERCENT, NEEDLE_BYTES_MAX};
use hay_common::model::SizeClass;

use super::decide::reports;
use super::{Fill, View};
use crate::state::Volume;

type Open<'a> = (VolumeId, &'a Volume);

/// The volumes to seal for these reasons. Writers can do without all of them.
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

/// Selects volumes with enough garbage on full disks. They are unwritable anyway, and compacting them may be
/// the only way to free space. Selects none on a server where compacting them all would not free enough for a
/// new volume, because space freed in other ways would then be unusable.
fn on_full_disks(view: &View<'_>, open: &[Open<'_>]) -> BTreeSet<VolumeId> {
    let mut by_server: BTreeMap<NodeId, (u64, Vec<VolumeId>)> = BTreeMap::new();
    for (id, volume) in open {
        for member in &volume.members {
            let live = view.live.node(member.node).filter(|live| live.free_bytes < NEEDLE_BYTES_MAX as u64);
            let report = view.live.report(member.node, *id, view.now);
            let (Some(live), Some(report)) = (live, report) else { continue };
            // Compaction may use the free space, except for half of the reserve, or half of the free space if
            // that is less.
            let room = live.disk_free_bytes.saturating_sub(live.reserve_bytes.min(live.disk_free_bytes) / 2);
            let copied = report.size_bytes.saturating_sub(report.garbage_bytes);
            if copied <= room && is_worthwhile(report.garbage_bytes, report.size_bytes) {
                let (free, there) =
                    by_server.entry(member.node).or_insert((live.disk_free_bytes, Vec::new()));
                *free = free.saturating_add(report.garbage_bytes);
                there.push(*id);
            }
        }
    }
    let makes_room = |node: NodeId, free: u64| {
        view.live
            .node(node)
            .is_some_and(|live| free >= live.reserve_bytes.saturating_add(view.room_bytes(live)))
    };
    let found = by_server.into_iter().filter(|(node, (free, _))| makes_room(*node, *free));
    found.flat_map(|(_, (_, there))| there).collect()
}
