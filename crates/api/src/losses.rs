//! Known losses of stored data, and the files that they affect.

use hay_common::ids::VolumeId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The record of the data that cannot be read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Losses {
    /// Number of volumes with unreadable data that was not abandoned.
    pub unreadable_volumes: u64,
    /// Number of referenced contents that cannot be read and were not abandoned.
    pub unreadable_contents: u64,
    /// Number of referenced contents that an operator has abandoned.
    pub abandoned_contents: u64,
    /// Number of volumes that are being audited. The other figures may not include them yet.
    pub auditing_volumes: u64,
    /// Whether restored metadata has yet to be compared with the volumes.
    pub auditing_restore: bool,
    /// The first 100 affected volumes, most serious first.
    pub volumes: Vec<VolumeLoss>,
}

impl Losses {
    /// Whether the figures and the list of lost files may still grow.
    pub fn is_auditing(&self) -> bool {
        self.auditing_volumes > 0 || self.auditing_restore
    }
}

/// How much of a volume is affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum LossExtent {
    /// The volume answers, but some of its contents cannot be read.
    Partial,
    /// No replica can be read.
    Offline,
    /// The masters do not have the volume.
    Missing,
}

/// A volume that has lost data, or may have.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeLoss {
    pub volume: VolumeId,
    pub extent: LossExtent,
    pub reason: String,
    /// Whether the volume is being audited, so that its counts are provisional.
    pub auditing: bool,
    pub unreadable_contents: u64,
    pub abandoned_contents: u64,
    /// Whether an operator has abandoned the entire volume.
    pub abandoned: bool,
}

/// A file, or a noncurrent version of one, that cannot be read in full.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostFile {
    /// The tenant, or `shared/NAME` for a shared namespace. Set only in the list of all tenants' files.
    pub tenant: Option<String>,
    /// The full path, without a leading slash.
    pub path: String,
    /// The S3 version ID, if this is a noncurrent version.
    pub version: Option<String>,
    pub size: u64,
    /// The volume of the first chunk that cannot be read.
    pub volume: VolumeId,
    /// Whether an operator has accepted the loss. Otherwise the data may return.
    pub abandoned: bool,
}

/// A page of lost files. A page can be empty although more follow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LostFilePage {
    pub files: Vec<LostFile>,
    /// Pass this as `after` for the next page. Null on the last page.
    pub next: Option<String>,
    /// Whether volumes are being audited, so that more files may be lost.
    pub auditing: bool,
}

/// The result of abandoning a volume's lost data.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AbandonedVolume {
    pub volume: VolumeId,
    pub dry_run: bool,
    /// Whether the volume leaves the volume map. Otherwise its readable contents stay.
    pub dropped: bool,
}
