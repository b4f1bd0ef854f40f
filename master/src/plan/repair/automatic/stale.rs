//! Decides whether a replica file can be deleted without loss, and finds the stale files that can.
//!
//! Complete members hold every acknowledged needle, so an old file can add only deleted and unacknowledged
//! ones. The exception is a member that was restored from an old disk image unnoticed, and the copies made from
//! it. A file that holds more than the members is therefore [salvaged](crate::plan::recovery::salvage) first, unless the
//! difference is explained.
//!
//! A file in the cold tier holds only stubs, which point to the bucket. It is never writable, so it starts with
//! the needles of all members, and the cold members that succeed it start with its needles.
//!
//! The masters delete a surplus member or stale file directly only if the volume is not mixed, has enough healthy
//! replicas, and one of these holds:
//!
//! 1. Its digest equals theirs. If they are incomplete, nothing else is accepted.
//! 2. The current leader replaced or cancelled it, and saw another replica with at least as many needles.
//! 3. It has no more needles than they have, or their deleted bytes explain the difference.
//! 4. It is a stale index of a cold volume. The indexes that replaced it started with all its needles.
//!
//! The masters also delete an index whose objects were purged from the bucket, and a dropped volume's file that is
//! empty or meets condition 2. If the masters were ever lost, a stale file may be another volume with the same id,
//! so these two cases and condition 3 do not apply to it. Any other stale file is salvaged. With `--heal-after
//! off`, stale files are deleted only on draining servers.
//!
//! For a surplus member that is dead, these conditions are tested on its last report. If they do not hold, it
//! leaves the volume when automatic repair would replace it, and keeps its file. It stays if it is the volume's
//! last member in the cold tier, or if the others are incomplete; the status then asks for its return or for
//! `--lost-server`.

use std::collections::BTreeMap;
use std::ops::Bound;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;

use crate::limits::{HEAL_STEP_WORK, STALE_RELEASES_PER_SERVER};
use crate::live::{OldData, ServerCommand, VolumeReport};
use crate::plan::actions::repair::Repair;
use crate::plan::facts::faults::is_usable_replica;
use crate::plan::facts::replicas::replica_states;
use crate::plan::recovery::leftovers::stale_reports;
use crate::plan::view::View;
use crate::state::Command;

/// Upper bound on the bytes per needle by which replicas differ because they batch their appends differently.
const BATCH_OVERHEAD_BYTES: u64 = 128;

/// Whether the replica on `node` is redundant beside those on `remaining`, which must be enough for the volume.
/// For a dead server, its last report to this leader is used.
pub(crate) fn is_expendable(view: &View<'_>, id: VolumeId, node: NodeId, remaining: &[NodeId]) -> bool {
    let Some(volume) = view.state.volumes.get(&id) else { return false };
    if remaining.len() < usize::from(volume.class.replicas)
        || view.state.mixed.contains(&id)
        || !remaining.iter().all(|member| is_usable_replica(view, id, *member))
    {
        return false;
    }
    let members = || remaining.iter().filter_map(|member| view.live.report(*member, id, view.now));
    let are_complete = members().all(|member| !member.incomplete);
    let Some(old) = view.live.node(node).and_then(|live_node| live_node.volumes.get(id)) else {
        return are_complete && view.live.is_reporting(node, view.now);
    };
    let is_equal =
        old.names_digest.is_some() && members().all(|member| member.names_digest == old.names_digest);
    if !are_complete {
        // The unreadable ranges of a damaged file may hold needles that its digest does not cover.
        return is_equal && !(old.incomplete && old.needs_rebuild());
    }
    // After a loss of the masters, a non-member's file may be a different volume with the same id.
    let is_same_volume = view.state.skipped_ids.is_empty() || volume.has_member(node);
    let is_stale_index = view.state.holds_stubs(node)
        && !volume.has_member(node)
        && (is_same_volume || !view.state.may_predate_masters(id, old.epoch));
    is_equal
        || view.live.repairs.is_superseded(id, node)
        || is_stale_index
        || is_same_volume && members().any(|member| accounts_for(member, old))
}

/// Whether a member holds as many needles as an old file, or has deleted enough to explain the difference.
/// Garbage that both files have explains nothing.
fn accounts_for(member: &VolumeReport, old: &VolumeReport) -> bool {
    let bytes_before_deletes =
        member.size_bytes.saturating_add(old.needles.saturating_mul(BATCH_OVERHEAD_BYTES));
    old.needles <= member.needles
        || member.garbage_bytes > old.garbage_bytes && old.size_bytes <= bytes_before_deletes
}

/// The members that a plan starts to replace and the copies that it cancels, each with whether its last report
/// shows that another replica has as many needles. If so, any later difference consists of deleted and
/// unacknowledged needles.
pub fn superseded_members(view: &View<'_>, id: VolumeId, plan: &Repair) -> Vec<(NodeId, bool)> {
    let Some(volume) = view.state.volumes.get(&id) else { return Vec::new() };
    let replicas = replica_states(view, id, volume);
    let is_superseded = |node: NodeId| {
        let last = view.live.node(node).and_then(|live_node| live_node.volumes.get(id));
        let mut others = replicas.iter().filter(|other| other.node != node && other.is_sound());
        last.is_some_and(|last| others.any(|other| other.needles >= last.needles))
    };
    let replaced = plan.steps.iter().filter(|step| !step.running).filter_map(|step| step.replaces);
    let cancelled = plan.cancel.iter().filter(|cancelled| !cancelled.remains_member);
    replaced
        .chain(cancelled.map(|cancelled| cancelled.target))
        .map(|node| (node, is_superseded(node)))
        .collect()
}

/// The result of searching some servers for stale files.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct StaleScan {
    /// A `ReleaseStale` command for each file that can be deleted.
    pub commands: Vec<Command>,
    /// A release for each file that is useless whatever the state of the members, or holds only stubs. It needs no
    /// entry in the masters' state, because the next search repeats it.
    pub server_commands: Vec<(NodeId, ServerCommand)>,
    /// The files that must be salvaged before they can be deleted.
    pub salvages: Vec<(VolumeId, OldData)>,
    /// The last server searched, or `None` if no more remain.
    pub last: Option<NodeId>,
}

/// Searches the servers with ids above `after`, until the work of one step is done. Without automatic repair,
/// only draining servers are searched.
pub fn scan_stale(view: &View<'_>, after: Option<NodeId>) -> StaleScan {
    let mut pending: BTreeMap<NodeId, usize> = BTreeMap::new();
    view.state.moves.releases.keys().for_each(|(_, node)| *pending.entry(*node).or_default() += 1);
    // A command raises the volume's epoch, so only one for each volume can succeed.
    let (mut commands, mut work, mut last) = (BTreeMap::new(), 0, None);
    let mut server_commands = Vec::new();
    let mut salvages = Vec::new();
    let later = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    for node in view.state.nodes.range(later).map(|(node, _)| *node) {
        if view.policy.healing.after.is_none() && !view.is_draining(node) {
            continue;
        }
        let Some(stale) = stale_reports(view, node) else { continue };
        // A server takes a release that names members as proof that the objects are these masters'.
        let is_redundant_index =
            |report: &VolumeReport| view.state.is_bucket_server(node) && is_releasable(view, node, report);
        let (useless, mut stale): (Vec<_>, Vec<_>) = stale
            .into_iter()
            .partition(|report| is_useless(view, node, report) || is_redundant_index(report));
        for report in useless.into_iter().take(STALE_RELEASES_PER_SERVER) {
            // A server that rejoins the volume does so in this epoch or a later one, and then ignores the command.
            let epoch = Epoch(report.epoch.0.saturating_add(1));
            server_commands.push((node, ServerCommand::Release { volume: report.id, epoch, members: None }));
        }
        let kept = stale.extract_if(.., |report| !is_releasable(view, node, report));
        salvages.extend(
            kept.filter(|report| needs_salvage(view, node, report))
                .map(|report| (report.id, OldData::file(node, report))),
        );
        let count_max = STALE_RELEASES_PER_SERVER.saturating_sub(pending.get(&node).copied().unwrap_or(0));
        for volume in stale.into_iter().take(count_max).map(|report| report.id) {
            let epoch = view.state.volumes.get(&volume).map(|found| found.epoch).unwrap_or_default();
            commands.entry(volume).or_insert(Command::ReleaseStale { volume, epoch, node });
        }
        work += view.live.node(node).map_or(0, |live_node| live_node.volumes.count());
        if work >= HEAL_STEP_WORK {
            last = Some(node);
            break;
        }
    }
    StaleScan { commands: commands.into_values().collect(), server_commands, salvages, last }
}

/// Whether a stale file is an index of objects that have been purged, or is a redundant file of a volume that
/// was dropped after its last needle was deleted.
fn is_useless(view: &View<'_>, node: NodeId, stale: &VolumeReport) -> bool {
    let is_purged_index =
        view.state.is_bucket_server(node) && !view.state.moves.purges.contains_key(&stale.id);
    let holds_no_data = stale.needles == 0 && !stale.needs_rebuild();
    // After a loss of the masters, the file may be a different volume with the same id.
    view.state.skipped_ids.is_empty()
        && match view.state.volumes.get(&stale.id) {
            Some(volume) => is_purged_index && !view.state.uses_bucket(volume) && stale.epoch <= volume.epoch,
            // The server deletes it by itself only after a compaction, which a little garbage never starts.
            None if stale.is_empty() => stale.state == VolumeState::Sealed && stale.garbage_bytes > 0,
            None => {
                is_purged_index
                    || view.state.is_index_server(node)
                    || holds_no_data
                    || view.live.repairs.is_superseded(stale.id, node)
            }
        }
}

fn is_releasable(view: &View<'_>, node: NodeId, stale: &VolumeReport) -> bool {
    let Some(volume) = view.state.volumes.get(&stale.id) else { return false };
    let members: Vec<NodeId> = volume.members.iter().map(|member| member.node).collect();
    let is_incomplete = |member: &NodeId| {
        view.live.report(*member, stale.id, view.now).is_some_and(|report| report.incomplete)
    };
    // A higher epoch than the map's was assigned by other masters.
    stale.epoch <= volume.epoch
        && view.state.is_settled(stale.id, volume)
        // A server refuses to delete a complete file while a member is incomplete.
        && (stale.incomplete || !members.iter().any(is_incomplete))
        && is_expendable(view, stale.id, node, &members)
}

/// Whether a file that is not releasable would stay for ever. While its volume is unhealthy, it is too early to tell.
fn needs_salvage(view: &View<'_>, node: NodeId, stale: &VolumeReport) -> bool {
    let is_stuck = match view.state.volumes.get(&stale.id) {
        Some(volume) => {
            view.state.is_settled(stale.id, volume)
                && volume.class.size == stale.class
                && volume.members.len() >= usize::from(volume.class.replicas)
                && volume.replicas().all(|member| is_usable_replica(view, stale.id, member))
        }
        None => !stale.is_empty(),
    };
    is_stuck && !view.state.holds_stubs(node) && !view.state.may_predate_masters(stale.id, stale.epoch)
}
