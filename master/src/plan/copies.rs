//! Classifies the health of a sealed volume's replicas.

use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::VolumeState;

use super::View;
use crate::live::VolumeReport;
use crate::state::{Part, Volume};

/// A replica that a server holds or should hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Copy {
    pub node: NodeId,
    pub worth: Worth,
    /// Whether its file is unwritable or corrupt, so that it must be rebuilt.
    pub unfit: bool,
    /// Its needle count.
    pub needles: u64,
}

/// The health of a replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Worth {
    Whole,
    /// It missed a seal but no data. The seal is resent, and the replica is not a repair source until it has
    /// persisted it.
    Behind,
    /// It knows every needle, but some are corrupt or the file is unwritable.
    Damaged,
    /// It is present but may be missing needles.
    Lacking,
    /// Its server is reporting but does not have the volume.
    Gone,
    /// Its server is dead or has not sent a full report.
    Lost,
}

impl Copy {
    fn of(view: &View<'_>, id: VolumeId, volume: &Volume, node: NodeId) -> Self {
        let report = view.live.report(node, id, view.now);
        let worth = match report {
            None if view.live.speaks(node, view.now) => Worth::Gone,
            None => Worth::Lost,
            Some(report) if report.incomplete || report.filling => Worth::Lacking,
            Some(_) if view.is_set_back(node, id) => Worth::Lacking,
            Some(report) if report.is_unfit() => Worth::Damaged,
            Some(report) if is_behind(report, volume) => Worth::Behind,
            Some(_) => Worth::Whole,
        };
        let unfit = report.is_some_and(VolumeReport::is_unfit);
        Self { node, worth, unfit, needles: report.map_or(0, |report| report.needles) }
    }

    /// Whether every acknowledged needle is readable from it.
    pub fn is_sound(&self) -> bool {
        matches!(self.worth, Worth::Whole | Worth::Behind)
    }

    /// Whether it knows every needle of the volume, even if some are unreadable.
    pub fn knows_all(&self) -> bool {
        self.is_sound() || self.worth == Worth::Damaged
    }

    /// Whether it is present, so that at least some needles are readable.
    pub fn is_there(&self) -> bool {
        !matches!(self.worth, Worth::Gone | Worth::Lost)
    }

    /// Whether it counts towards the volume's replica count.
    pub fn counts(&self) -> bool {
        self.is_sound() || self.worth == Worth::Lacking && !self.unfit
    }

    /// Whether it must be replaced or rebuilt in place.
    pub fn must_be_rebuilt(&self) -> bool {
        self.worth == Worth::Gone || self.is_there() && self.unfit
    }
}

fn is_behind(report: &VolumeReport, volume: &Volume) -> bool {
    report.epoch < volume.epoch || report.state != VolumeState::Sealed
}

/// The replicas of a volume, excluding new repair targets.
pub(super) fn copies(view: &View<'_>, id: VolumeId, volume: &Volume) -> Vec<Copy> {
    let members = volume.members.iter().filter(|member| member.part.is_copy());
    members.map(|member| Copy::of(view, id, volume, member.node)).collect()
}

/// Whether `node` is an existing member that is being repaired in place.
pub(super) fn is_completing(volume: &Volume, node: NodeId) -> bool {
    volume.members.iter().any(|member| member.node == node && member.part == Part::Completing)
}
