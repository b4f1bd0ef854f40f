//! The report of an offline check.

use std::path::{Path, PathBuf};

use hay_common::ids::{ClusterId, Epoch, Incarnation, NodeId, VolumeId};
use serde::Serialize;

/// The result of checking a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Report {
    pub dir: PathBuf,
    /// The server that owns the directory.
    pub node: Option<NodeId>,
    pub cluster: Option<ClusterId>,
    /// Findings about the directory as a whole.
    pub findings: Vec<Finding>,
    /// Sorted by volume id.
    pub volumes: Vec<VolumeReport>,
}

impl Report {
    /// All findings, those of the directory first.
    pub fn all(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().chain(self.volumes.iter().flat_map(|volume| &volume.findings))
    }
}

/// The result of checking one volume. Values that could not be read are `None` or 0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct VolumeReport {
    pub id: VolumeId,
    pub cluster: Option<ClusterId>,
    pub incarnation: Option<Incarnation>,
    /// The highest epoch that the volume has seen.
    pub epoch: Option<Epoch>,
    pub sealed: bool,
    /// The number of live needles.
    pub needles: u64,
    /// Bytes of the superblock and records.
    pub bytes: u64,
    /// Bytes of deleted needles.
    pub garbage_bytes: u64,
    pub findings: Vec<Finding>,
}

impl VolumeReport {
    pub(super) fn new(id: VolumeId) -> Self {
        Self {
            id,
            cluster: None,
            incarnation: None,
            epoch: None,
            sealed: false,
            needles: 0,
            bytes: 0,
            garbage_bytes: 0,
            findings: Vec::new(),
        }
    }
}

/// One error or note in a report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The file name, without its directory.
    pub file: String,
    pub offset: Option<u64>,
    /// A human-readable description.
    pub what: String,
    /// True for an error, false for an informational note.
    pub wrong: bool,
    /// The fix that a repair would apply.
    pub cure: Option<Cure>,
    /// Whether the fix has been applied.
    pub cured: bool,
}

/// A fix that a repair can apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Cure {
    /// Rebuild the checkpoint from the data.
    Checkpoint,
    /// Quarantine the torn tail in its own file, and truncate it.
    Tail,
    /// Truncate the torn tail of the deletion journal.
    Journal,
    /// Finish or discard an interrupted rewrite of a volume.
    Settle,
    /// Correct a flipped bit in the state file. If that is impossible, write a state that makes the volume
    /// read-only.
    State,
    /// Recreate the inventory from the volumes that are present.
    Inventory,
}

impl Finding {
    /// Creates an informational finding.
    pub(super) fn note(path: &Path, what: impl ToString) -> Self {
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Self { file, offset: None, what: what.to_string(), wrong: false, cure: None, cured: false }
    }

    /// Creates an error finding.
    pub(super) fn wrong(path: &Path, what: impl ToString) -> Self {
        Self { wrong: true, ..Self::note(path, what) }
    }

    pub(super) fn at(self, offset: u64) -> Self {
        Self { offset: Some(offset), ..self }
    }

    pub(super) fn cured_by(self, cure: Cure) -> Self {
        Self { cure: Some(cure), ..self }
    }
}
