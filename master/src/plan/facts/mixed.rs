//! Planning for mixed volumes, in which each member may hold needles that no other has; see
//! [`State::mixed`](crate::state::State::mixed). Members copy from each other one at a time, and the volume
//! stops being mixed once all match. Until then, a replica's own claim to be complete is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::model::VolumeState;

use super::replicas::{ReplicaState, replica_states};
use crate::live::VolumeReport;
use crate::plan::actions::repair::{Cancelled, Irreparable};
use crate::plan::view::View;
use crate::state::{Command, Member, MemberRole, Volume};

/// The needle digest of each reporting member, or `None` if it has none for the current epoch.
pub type MemberDigests = BTreeMap<NodeId, Option<u64>>;

/// The result of scanning one page of mixed volumes, in id order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct MixedScan {
    /// Volumes whose replicas now match, with their epochs.
    pub matching: Vec<(VolumeId, Epoch)>,
    /// Volumes with a replica that needs a catch-up repair.
    pub due_for_catch_up: Vec<(VolumeId, MemberDigests)>,
    /// The last volume scanned, or `None` if no more remain.
    pub last: Option<VolumeId>,
}

/// Scans up to `count_max` mixed volumes with ids above `after`.
pub fn scan_mixed(view: &View<'_>, after: VolumeId, count_max: usize) -> MixedScan {
    let later = (Bound::Excluded(after), Bound::Unbounded);
    let ids: Vec<VolumeId> = view.state.mixed.range(later).copied().take(count_max).collect();
    let mut scan =
        MixedScan { last: ids.last().copied().filter(|_| ids.len() == count_max), ..MixedScan::default() };
    for id in ids {
        let Some(volume) = view.state.volumes.get(&id) else { continue };
        if all_match(view, id, volume) {
            scan.matching.push((id, volume.epoch));
        } else if next_catch_up(view, id, volume).is_some() {
            let digests =
                present_replicas(view, id, volume).map(|(node, report)| (node, names_digest(report, volume)));
            scan.due_for_catch_up.push((id, digests.collect()));
        }
    }
    scan
}

/// The reports of the volume's ordinary replicas that are present.
fn present_replicas<'a>(
    view: &View<'a>,
    id: VolumeId,
    volume: &'a Volume,
) -> impl Iterator<Item = (NodeId, &'a VolumeReport)> {
    let (live, now) = (view.live, view.now);
    let replicas = volume.members.iter().filter(|member| member.role == MemberRole::Replica);
    replicas.filter_map(move |member| Some((member.node, live.report(member.node, id, now)?)))
}

/// A replica's needle digest, if it is sealed in the volume's current epoch. Such a replica accepts no
/// appends and is not stale.
fn names_digest(report: &VolumeReport, volume: &Volume) -> Option<u64> {
    let is_sealed_in_current_epoch =
        report.state == VolumeState::Sealed && !report.backfilling && report.epoch == volume.epoch;
    report.names_digest.filter(|_| is_sealed_in_current_epoch)
}

/// Whether all members are present and hold the same needles. An incomplete replica does not matter then,
/// because no other has the missing needles either.
fn all_match(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let digests: BTreeSet<_> = present_replicas(view, id, volume)
        .map(|(_, report)| names_digest(report, volume).map(|names_digest| (names_digest, report.needles)))
        .collect();
    volume.state == VolumeState::Sealed
        && view.state.backfills(id).next().is_none()
        && present_replicas(view, id, volume).count() == volume.members.len()
        && digests.len() == 1
        && !digests.contains(&None)
}

/// Whether a replica can be repaired in place. An incomplete replica without space for a large needle is
/// excluded: the two merged volumes do not fit in one file, so the repair would be retried forever.
fn can_catch_up(view: &View<'_>, report: &VolumeReport) -> bool {
    let has_capacity =
        report.size_bytes.saturating_add(2 * NEEDLE_BYTES_MAX as u64) <= view.policy.volume_bytes_max;
    !report.backfilling && !report.needs_rebuild() && (!report.incomplete || has_capacity)
}

/// The next replica to repair: the smallest eligible one, which is certain to be missing needles that another
/// has.
pub(crate) fn next_catch_up(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<NodeId> {
    let (mut digests, mut eligible) = (BTreeSet::new(), Vec::new());
    for (node, report) in present_replicas(view, id, volume) {
        let names_digest = names_digest(report, volume);
        digests.insert(names_digest);
        if can_catch_up(view, report) {
            // It has not persisted the seal yet and cannot be a source until then, so wait.
            names_digest?;
            eligible.push((report.needles, node));
        }
    }
    let is_due =
        volume.state == VolumeState::Sealed && view.state.backfills(id).next().is_none() && digests.len() > 1;
    eligible.into_iter().min().filter(|_| is_due).map(|(_, node)| node)
}

/// Whether a repair target may still be missing needles that another replica has.
pub(crate) fn may_miss_needles(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> bool {
    let target_digest = view.live.report(node, id, view.now).and_then(|report| report.names_digest);
    present_replicas(view, id, volume)
        .any(|(_, report)| target_digest.is_none() || report.names_digest != target_digest)
}

/// The addresses of members that are absent or have lost their replica. Needles that only they hold can be
/// neither read nor copied.
pub fn absent_mixed_members(view: &View<'_>, count_max: usize) -> BTreeSet<String> {
    let volumes = view.state.mixed.iter().take(count_max);
    let volumes = volumes.filter_map(|id| view.state.volumes.get(id).map(|volume| (*id, volume)));
    let is_lost = |replica: &ReplicaState| !replica.is_present() && !is_awaiting_report(view, replica.node);
    let lost = volumes.flat_map(|(id, volume)| replica_states(view, id, volume)).filter(is_lost);
    lost.map(|replica| view.state.peer(replica.node).address).collect()
}

/// Whether a server counts as alive but has not sent a full report yet, as at the start of every term.
pub(crate) fn is_awaiting_report(view: &View<'_>, node: NodeId) -> bool {
    view.live.alive(node, view.now) && !view.live.is_reporting(node, view.now)
}

/// Plans the removal of a member that an operator has declared permanently lost from a mixed volume, or from
/// one that has enough replicas without it. Needles that only it held are lost. Returns `None` for any other
/// server or volume, in which case an ordinary repair applies.
///
/// # Errors
/// - `UnknownServer` if no server has this id or address.
/// - `ReplicaAvailable` if its replica is still available to copy from.
/// - `ReportPending` if it may still report.
/// - `NoSource` if no other replica is present.
/// - `AmbiguousAddress` if the address is ambiguous.
pub fn plan_member_loss(
    view: &View<'_>,
    id: VolumeId,
    server: &str,
) -> Result<Option<(Command, Cancelled)>, Irreparable> {
    let volume = view.state.volumes.get(&id).ok_or(Irreparable::Unknown)?;
    let matches_server = |node: NodeId| node.to_string() == server || view.state.peer(node).address == server;
    if !view.state.nodes.keys().any(|node| matches_server(*node)) {
        return Err(Irreparable::UnknownServer);
    }
    let report = |node: NodeId| view.live.report(node, id, view.now);
    // A wiped server returns at its old address with a new id and may become the repair target. A repeated
    // command must not select it.
    let is_replacement = |member: &Member| {
        member.role == MemberRole::Backfilling
            && view.live.is_reporting(member.node, view.now)
            && !report(member.node).is_some_and(VolumeReport::needs_rebuild)
    };
    let matching =
        volume.members.iter().filter(|member| matches_server(member.node) && !is_replacement(member));
    let matching: Vec<NodeId> = matching.map(|member| member.node).collect();
    let is_mixed = view.state.mixed.contains(&id);
    let is_surplus = |node: NodeId| {
        let others = replica_states(view, id, volume).into_iter().filter(|replica| replica.node != node);
        view.state.is_settled(id, volume)
            && others.filter(ReplicaState::counts_as_replica).count() >= usize::from(volume.class.replicas)
    };
    let node = match matching.as_slice() {
        [only] if is_mixed || is_surplus(*only) => *only,
        [] | [_] => return Ok(None),
        _ => return Err(Irreparable::AmbiguousAddress),
    };
    // This includes a replica that is incomplete or being repaired, as one almost always is after a merge.
    if report(node).is_some_and(|report| !report.needs_rebuild()) {
        return Err(Irreparable::ReplicaAvailable);
    }
    if is_awaiting_report(view, node) {
        return Err(Irreparable::ReportPending);
    }
    if !replica_states(view, id, volume).iter().any(|replica| replica.node != node && replica.is_present()) {
        return Err(Irreparable::NoSource);
    }
    let last = view.live.node(node).and_then(|live_node| live_node.volumes.get(id));
    let lost_amount =
        last.map_or_else(|| "amount unknown".to_owned(), |last| format!("up to {} needles", last.needles));
    let (command, on_return) = match is_mixed {
        true => (
            Command::RemoveLostMember { volume: id, epoch: volume.epoch, node },
            "`hay cluster adopt-volumes --merge` adds its replica again",
        ),
        false => (Command::RemoveSurplus { volume: id, epoch: volume.epoch, node }, "its file is deleted"),
    };
    let reason = format!(
        "needles that only this replica held are lost ({lost_amount}); `hay fsck --cluster` lists the affected \
         contents. If the server returns, {on_return}"
    );
    Ok(Some((command, Cancelled { target: node, reason, remains_member: false })))
}
