//! Finds *faults*: the volumes in which the read of an acknowledged needle may fail.
//!
//! The masters do not know which needles are referenced, so a fault is only a suspicion, which the filer checks.
//! Unlike repair, this does not wait until a server is declared dead, because an upload must not be deduplicated
//! against a copy that cannot be read now.

use std::hash::{DefaultHasher, Hash, Hasher};

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::replicas::has_sealed;
use super::shards::{is_serving, lacks_shards};
use crate::limits::FAULT_QUOTE_CHARS_MAX;
use crate::live::VolumeReport;
use crate::plan::view::View;
use crate::state::Volume;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub volume: VolumeId,
    /// No replica can serve reads. Otherwise replicas answer, but all of them may have lost some needles.
    pub offline: bool,
    pub reason: String,
    /// Changes when the set of unreadable needles may have changed. It covers nothing that is specific to a leader.
    pub fingerprint: u64,
}

/// Whether a server can answer reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reach {
    Serving,
    BucketFails,
    Absent,
}

impl Reach {
    pub fn of(view: &View<'_>, node: NodeId) -> Self {
        if !view.live.is_connected(node) || !view.live.is_responsive(node, view.now) {
            Self::Absent
        } else if view.live.tiering(node).is_some_and(|tiering| tiering.bucket_problem.is_some()) {
            Self::BucketFails
        } else {
            Self::Serving
        }
    }
}

/// Why a replica may fail a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Defect<'a> {
    ServerAbsent,
    FileMissing,
    BucketFails,
    Objects(&'a str),
    Shards,
    RolledBack,
    Corrupt,
    Incomplete,
}

impl Defect<'_> {
    fn of<'a>(view: &View<'a>, id: VolumeId, volume: &Volume, node: NodeId) -> Option<Defect<'a>> {
        let (live, now, reach) = (view.live, view.now, Reach::of(view, node));
        let report = match live.report(node, id, now) {
            _ if reach == Reach::Absent => return Some(Defect::ServerAbsent),
            None => return Some(Defect::FileMissing),
            Some(_) if reach == Reach::BucketFails => return Some(Defect::BucketFails),
            Some(_) if view.state.is_index_server(node) && !is_serving(view, id) => {
                return Some(Defect::Shards);
            }
            Some(report) => report,
        };
        // Cold replicas share their objects, so one server's finding applies to all.
        let object_problem =
            || volume.replicas().find_map(|node| live.report(node, id, now)?.object_problem());
        if let Some(problem) = view.state.is_bucket_server(node).then(object_problem).flatten() {
            Some(Defect::Objects(problem))
        } else if view.is_rolled_back(node, id) {
            Some(Defect::RolledBack)
        } else if report.opened_corrupt || report.has_corrupt_needles() {
            Some(Defect::Corrupt)
        } else {
            report.incomplete.then_some(Defect::Incomplete)
        }
    }

    fn is_offline(self) -> bool {
        matches!(self, Self::ServerAbsent | Self::FileMissing | Self::BucketFails | Self::Shards)
    }

    fn describe(self, address: &str) -> String {
        match self {
            Self::ServerAbsent => format!("volume server {address} is down"),
            Self::FileMissing => format!("volume server {address} has lost the file or cannot open it"),
            Self::BucketFails => format!("volume server {address} cannot use the bucket"),
            Self::Objects(problem) => problem.chars().take(FAULT_QUOTE_CHARS_MAX).collect(),
            Self::Shards => "too few of its shards are available".to_owned(),
            Self::RolledBack => format!("the replica at {address} is shorter than it was"),
            Self::Corrupt => format!("the replica at {address} is corrupt"),
            Self::Incomplete => format!("the replica at {address} may have lost needles"),
        }
    }
}

fn defects<'a>(view: &View<'a>, id: VolumeId, volume: &Volume) -> impl Iterator<Item = Option<Defect<'a>>> {
    volume.replicas().map(move |node| Defect::of(view, id, volume, node))
}

/// Whether no replica is known to serve every needle. A mixed volume needs all of its replicas.
pub(crate) fn has_fault(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let mut defects = defects(view, id, volume);
    volume.state != VolumeState::Creating
        && match view.state.mixed.contains(&id) {
            true => defects.any(|defect| defect.is_some()),
            false => defects.all(|defect| defect.is_some()),
        }
}

/// Whether every member last reported the volume as sealed and empty. A writable one may have received needles since.
pub(crate) fn was_empty(view: &View<'_>, id: VolumeId, volume: &Volume) -> bool {
    let is_empty = |report: &VolumeReport| report.state == VolumeState::Sealed && report.is_empty();
    volume.replicas().all(|node| {
        let volumes = view.live.node(node).map(|live_node| &live_node.volumes);
        volumes.is_some_and(|volumes| volumes.get(id).is_some_and(is_empty) && !volumes.is_rolled_back(id))
    })
}

pub(crate) fn fault(view: &View<'_>, id: VolumeId, volume: &Volume) -> Fault {
    let (mut hasher, mut reasons, mut offline) = (DefaultHasher::new(), Vec::new(), true);
    volume.epoch.hash(&mut hasher);
    for (node, defect) in volume.replicas().zip(defects(view, id, volume)) {
        (node, defect).hash(&mut hasher);
        reasons.extend(defect.map(|defect| defect.describe(&view.state.peer(node).address)));
        if defect.is_some_and(Defect::is_offline) {
            continue;
        }
        offline = false;
        // A restart can truncate a replica that was incomplete already, without any other trace in its report.
        view.live.node(node).and_then(|live_node| live_node.instance).hash(&mut hasher);
        let report = view.live.report(node, id, view.now);
        report.map(|report| (report.incarnation, report.damaged, report.first_damaged)).hash(&mut hasher);
    }
    reasons.dedup();
    Fault { volume: id, offline, reason: reasons.join("; "), fingerprint: hasher.finish() }
}

/// The address of a server that holds volumes and may be running, but has yet to report them or to check its bucket.
pub(crate) fn awaited_server(view: &View<'_>) -> Option<String> {
    let servers = &view.state.nodes;
    let is_taken = |address: &str| {
        servers.iter().any(|(node, info)| info.address == address && view.live.is_responsive(*node, view.now))
    };
    let mut due = servers
        .iter()
        .filter(|(node, _)| view.state.holds_data(**node) && view.live.is_report_due(**node, view.now));
    let is_checking = |node: NodeId| {
        Reach::of(view, node) == Reach::Serving
            && view.live.tiering(node).is_some_and(|tiering| tiering.is_checking_bucket)
    };
    due.find(|(_, info)| !is_taken(&info.address))
        .or_else(|| servers.iter().find(|(node, _)| is_checking(**node)))
        .map(|(_, info)| info.address.clone())
}

/// Blocks deletion while any member is unhealthy, because the old data may then be the only intact copy.
pub(crate) fn unhealthy_member_blocker(view: &View<'_>, id: VolumeId) -> Option<&'static str> {
    let volume = view.state.volumes.get(&id)?;
    let is_healthy = |node: NodeId| {
        view.live.report(node, id, view.now).is_some_and(|report| {
            let has_objects = report.tiering.bucket.as_ref().is_none_or(|bucket| bucket.problem.is_none());
            has_sealed(report, volume.epoch)
                && !report.needs_rebuild()
                && has_objects
                && !lacks_shards(view, id, node)
                && !view.is_rolled_back(node, id)
        })
    };
    let mut replicas = volume.members.iter().filter(|member| member.role.serves_reads());
    let is_safe = !view.state.mixed.contains(&id) && replicas.all(|member| is_healthy(member.node));
    (!is_safe).then_some("old data is kept until all replicas of the volume are healthy")
}

/// Whether a member is responding, sealed in the current epoch and undamaged. It may be marked incomplete.
pub(crate) fn is_usable_replica(view: &View<'_>, id: VolumeId, node: NodeId) -> bool {
    let Some((volume, report)) = view.state.volumes.get(&id).zip(view.live.report(node, id, view.now)) else {
        return false;
    };
    has_sealed(report, volume.epoch)
        && !report.needs_rebuild()
        && report.tiering.bucket.as_ref().is_none_or(|bucket| bucket.problem.is_none())
        && !lacks_shards(view, id, node)
        && view.live.is_responsive(node, view.now)
        && !view.is_rolled_back(node, id)
}
