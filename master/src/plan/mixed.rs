//! Planning for mixed volumes, in which each member may hold needles that no other has; see
//! [`State::mixed`](crate::state::State::mixed). Members copy from each other one at a time, and the mark is
//! cleared once all match. Until then, a replica's own claim to be complete is ignored.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::limits::NEEDLE_BYTES_MAX;
use hay_common::model::VolumeState;

use super::View;
use super::copies::{Copy, copies};
use super::repair::{Cancelled, Irreparable};
use crate::live::VolumeReport;
use crate::state::{Command, Member, Part, Volume};

/// The needle digest of each reporting member, or `None` if it has none for the current epoch.
pub type Held = BTreeMap<NodeId, Option<u64>>;

/// The result of scanning one page of mixed volumes, in id order.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Mixed {
    /// Volumes whose replicas now match, with their epochs.
    pub alike: Vec<(VolumeId, Epoch)>,
    /// Volumes with a replica that needs a catch-up repair.
    pub uneven: Vec<(VolumeId, Held)>,
    /// The last volume scanned, or `None` if no more remain.
    pub last: Option<VolumeId>,
}

/// Scans up to `count_max` mixed volumes with ids above `after`.
pub fn mixed(view: &View<'_>, after: VolumeId, count_max: usize) -> Mixed {
    let later = (Bound::Excluded(after), Bound::Unbounded);
    let ids: Vec<VolumeId> = view.state.mixed.range(later).copied().take(count_max).collect();
    let mut seen = Mixed { last: ids.last().copied().filter(|_| ids.len() == count_max), ..Mixed::default() };
    for id in ids {
        let Some(volume) = view.state.volumes.get(&id) else { continue };
        if are_alike(view, id, volume) {
            seen.alike.push((id, volume.epoch));
        } else if least(view, id, volume).is_some() {
            let held = there(view, id, volume).map(|(node, report)| (node, names(report, volume)));
            seen.uneven.push((id, held.collect()));
        }
    }
    seen
}

/// The reports of the volume's ordinary replicas that are present.
fn there<'a>(
    view: &View<'a>,
    id: VolumeId,
    volume: &'a Volume,
) -> impl Iterator<Item = (NodeId, &'a VolumeReport)> {
    let (live, now) = (view.live, view.now);
    let replicas = volume.members.iter().filter(|member| member.part == Part::Replica);
    replicas.filter_map(move |member| Some((member.node, live.report(member.node, id, now)?)))
}

/// A replica's needle digest, if it is sealed in the volume's current epoch. Such a replica accepts no
/// appends and is not stale.
fn names(report: &VolumeReport, volume: &Volume) -> Option<u64> {
    let is_closed = report.state == VolumeState::Sealed && !report.filling && report.epoch == volume.epoch;
    report.names.filter(|_| is_closed)
}

/// Whether all members are present and hold the same needles. An incomplete replica does not matter then,
/// because no other has the missing needles either.
fn are_alike(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let held: BTreeSet<_> = there(view, id, volume)
        .map(|(_, report)| names(report, volume).map(|names| (names, report.needles)))
        .collect();
    volume.state == VolumeState::Sealed
        && view.state.fills(id).next().is_none()
        && there(view, id, volume).count() == volume.members.len()
        && held.len() == 1
        && !held.contains(&None)
}

/// Whether a replica can be repaired in place. An incomplete replica without space for a large needle is
/// excluded: the two merged volumes do not fit in one file, so the repair would be retried forever.
fn may_gain(view: &View<'_>, report: &VolumeReport) -> bool {
    let has_places =
        report.size_bytes.saturating_add(2 * NEEDLE_BYTES_MAX as u64) <= view.policy.volume_bytes_max;
    !report.filling && !report.is_unfit() && (!report.incomplete || has_places)
}

/// The next replica to repair: the smallest eligible one, which is certain to be missing needles that another
/// has.
pub(super) fn least(view: &View<'_>, id: VolumeId, volume: &Volume) -> Option<NodeId> {
    let (mut held, mut fit) = (BTreeSet::new(), Vec::new());
    for (node, report) in there(view, id, volume) {
        let names = names(report, volume);
        held.insert(names);
        if may_gain(view, report) {
            // It has not persisted the seal yet and cannot be a source until then, so wait.
            names?;
            fit.push((report.needles, node));
        }
    }
    let is_due =
        volume.state == VolumeState::Sealed && view.state.fills(id).next().is_none() && held.len() > 1;
    fit.into_iter().min().filter(|_| is_due).map(|(_, node)| node)
}

/// Whether a repair target may still be missing needles that another replica has.
pub(super) fn may_lack(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> bool {
    let own = view.live.report(node, id, view.now).and_then(|report| report.names);
    there(view, id, volume).any(|(_, report)| own.is_none() || report.names != own)
}

/// The addresses of members that are absent or have lost their replica. Needles that only they hold can be
/// neither read nor copied.
pub fn awaited(view: &View<'_>, count_max: usize) -> BTreeSet<String> {
    let volumes = view.state.mixed.iter().take(count_max);
    let volumes = volumes.filter_map(|id| view.state.volumes.get(id).map(|volume| (*id, volume)));
    let is_lost = |copy: &Copy| !copy.is_there() && !is_quiet(view, copy.node);
    let lost = volumes.flat_map(|(id, volume)| copies(view, id, volume)).filter(is_lost);
    lost.map(|copy| view.state.peer(copy.node).address).collect()
}

/// Whether a server counts as alive but has not sent a full report yet, as at the start of every term.
pub(super) fn is_quiet(view: &View<'_>, node: NodeId) -> bool {
    view.live.alive(node, view.now) && !view.live.speaks(node, view.now)
}

/// Plans the removal of a member that an operator has declared permanently lost from a mixed volume. Needles
/// that only it held are lost. Returns `None` if the server is not a member or the volume is not mixed, in
/// which case an ordinary repair applies.
///
/// # Errors
/// - `NoServer` if no server has this id or address.
/// - `Needed` if its replica is still available to copy from.
/// - `Unheard` if it may still report.
/// - `NoSource` if no other replica is present.
/// - `Several` if the address is ambiguous.
pub fn lose(
    view: &View<'_>,
    id: VolumeId,
    server: &str,
) -> Result<Option<(Command, Cancelled)>, Irreparable> {
    let volume = view.state.volumes.get(&id).ok_or(Irreparable::Unknown)?;
    let is_meant = |node: NodeId| node.to_string() == server || view.state.peer(node).address == server;
    if !view.state.nodes.keys().any(|node| is_meant(*node)) {
        return Err(Irreparable::NoServer);
    }
    let report = |node: NodeId| view.live.report(node, id, view.now);
    // A wiped server returns at its old address with a new id and may become the repair target. A repeated
    // command must not select it.
    let is_new = |member: &Member| {
        member.part == Part::Filling
            && view.live.speaks(member.node, view.now)
            && !report(member.node).is_some_and(VolumeReport::is_unfit)
    };
    let meant = volume.members.iter().filter(|member| is_meant(member.node) && !is_new(member));
    let meant: Vec<NodeId> = meant.map(|member| member.node).collect();
    let node = match meant.as_slice() {
        [only] if view.state.mixed.contains(&id) => *only,
        [] | [_] => return Ok(None),
        _ => return Err(Irreparable::Several),
    };
    // This includes a replica that is incomplete or being repaired, as one almost always is after a merge.
    if report(node).is_some_and(|report| !report.is_unfit()) {
        return Err(Irreparable::Needed);
    }
    if is_quiet(view, node) {
        return Err(Irreparable::Unheard);
    }
    if !copies(view, id, volume).iter().any(|copy| copy.node != node && copy.is_there()) {
        return Err(Irreparable::NoSource);
    }
    let last = view.live.node(node).and_then(|known| known.volumes.get(id));
    let held = last
        .map_or_else(|| "not known how much".to_owned(), |last| format!("up to {} needles", last.needles));
    let reason = format!(
        "what no other server has of it is lost ({held}); `hay fsck --cluster` names the contents. Should the server come back after all, \
         `hay cluster adopt-volumes --merge` takes its copy in again"
    );
    let command = Command::Lose { volume: id, epoch: volume.epoch, node };
    Ok(Some((command, Cancelled { target: node, reason, stays: false })))
}
