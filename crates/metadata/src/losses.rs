//! The record of known losses, and the files that they affect (docs/design/recovery.md).

use hay_common::ids::VolumeId;
use serde::{Deserialize, Serialize};

use crate::caller::Caller;
use crate::s3::VersionId;

/// How much of a volume is affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Extent {
    /// The volume answers. The state of each copy shows whether it is readable.
    Partial,
    /// No replica of the volume can be read.
    Offline,
    /// The masters do not have the volume.
    Missing,
}

/// The progress of `hay volume abandon`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Abandonment {
    None,
    /// The next audit marks the volume's unreadable copies as abandoned.
    Requested,
    /// The entire volume was abandoned, so it has no needles to delete.
    Complete,
}

/// What is known about a volume that has lost data, or may have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLoss {
    pub extent: Extent,
    /// The cause, for operators.
    pub reason: String,
    /// The fingerprint of the fault that the masters report for the volume, if they report one.
    pub fault: Option<u64>,
    /// Nothing but an outage is known, so the row ends with the outage and no copy needs to be read.
    pub is_only_outage: bool,
    /// Whether an audit has counted the copies since the last change.
    pub is_audited: bool,
    /// Referenced copies that cannot be read and were not abandoned.
    pub unreadable: u64,
    /// Referenced copies that were abandoned.
    pub abandoned: u64,
    pub abandonment: Abandonment,
}

impl VolumeLoss {
    /// A volume whose copies must be read to find out which are lost.
    pub fn suspected(reason: impl Into<String>) -> Self {
        Self {
            extent: Extent::Partial,
            reason: reason.into(),
            fault: None,
            is_only_outage: false,
            is_audited: false,
            unreadable: 0,
            abandoned: 0,
            abandonment: Abandonment::None,
        }
    }

    /// Whether reads fail that an operator has not accepted as lost.
    pub fn is_failing(&self) -> bool {
        self.unreadable > 0 || (!self.is_audited && self.extent != Extent::Partial)
    }

    /// Whether the volume may hold a referenced copy that cannot be read.
    pub fn may_affect_files(&self) -> bool {
        !self.is_audited || self.unreadable > 0 || self.abandoned > 0
    }
}

/// The totals of the record, and its most serious rows.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossReport {
    /// See [`VolumeLoss::unreadable`].
    pub unreadable: u64,
    /// See [`VolumeLoss::abandoned`].
    pub abandoned: u64,
    /// See [`VolumeLoss::is_failing`].
    pub failing_volumes: u64,
    /// See [`VolumeLoss::is_audited`].
    pub unaudited_volumes: u64,
    /// The metadata was restored, and has not been compared with the volumes yet.
    pub is_restore_unaudited: bool,
    /// The masters report faults, and the record holds an audit of each of them.
    pub covers_faults: bool,
    pub volumes: Vec<(VolumeId, VolumeLoss)>,
}

/// The files that a listing examines.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossScope {
    /// All trees. Needs an administrator.
    Cluster,
    /// One file, or everything below a directory.
    Path(String),
}

/// Where a listing continues.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossCursor {
    /// The key of an entry or of a noncurrent version.
    pub key: Vec<u8>,
    /// The first chunk of that file that was not examined.
    pub chunk: u32,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFilesQuery {
    pub caller: Caller,
    pub scope: LossScope,
    /// Considers only the losses in this volume.
    pub volume: Option<VolumeId>,
    /// Also lists the files with data in a volume that awaits an audit.
    pub with_doubtful: bool,
    pub from: Option<LossCursor>,
}

/// A file, or a version of one, with a chunk that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFile {
    /// The name of the tenant or shared namespace. Set only for [`LossScope::Cluster`].
    pub tree: Option<String>,
    pub path: String,
    /// Set for a noncurrent version.
    pub version: Option<VersionId>,
    pub size: u64,
    /// The volume of the first such chunk.
    pub volume: VolumeId,
    pub is_abandoned: bool,
}

/// A page of a listing. The work for a page is bounded, so it can be empty although more follow.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostFiles {
    pub files: Vec<LostFile>,
    pub next: Option<LossCursor>,
    /// A volume awaits an audit, which may find more.
    pub is_auditing: bool,
}

/// A call to the filer. The gateway checks that an administrator makes those without a caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum LossRequest {
    /// Returns a [`LossReport`] on one volume or on all.
    Report(Option<VolumeId>),
    /// Returns [`LostFiles`].
    Files(Box<LostFilesQuery>),
    /// Records [`Abandonment::Requested`], and returns nothing.
    Abandon(VolumeId),
    /// Makes the filers refuse new copies in a wholly abandoned volume, and returns nothing.
    Fence(VolumeId),
    /// Returns those of the volumes in which the filers refuse new copies.
    Fenced(Vec<VolumeId>),
}
