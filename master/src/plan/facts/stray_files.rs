//! Classifies the volume files that the map does not account for.

use hay_common::ids::NodeId;

use crate::live::VolumeReport;
use crate::state::State;

/// Whether a reported volume is unknown to these masters.
///
/// They may have assigned the same id before hearing from its holders, and dropped their own volume since. So
/// once any ids have been skipped, every non-empty replica outside the map counts as unknown, although it may
/// be left over from a dropped volume.
pub(crate) fn is_unknown(state: &State, report: &VolumeReport) -> bool {
    !state.volumes.contains_key(&report.id)
        && !state.losses.abandoned.contains_key(&report.id)
        && (!state.is_dropped(report.id) || !state.skipped_ids.is_empty() && report.needles > 0)
}

/// Whether a non-member's file dates from before its volume was abandoned, and so may hold needles that were given
/// up. Such a file is adopted on request, and never deleted.
pub(crate) fn is_abandoned_file(state: &State, node: NodeId, report: &VolumeReport) -> bool {
    state.losses.abandoned.get(&report.id).is_some_and(|abandonment| abandonment.covers(report.epoch))
        && (report.needles > 0 || report.needs_rebuild())
        && !state.volumes.get(&report.id).is_some_and(|volume| volume.has_member(node))
}
