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

/// One error or note in a report. The `serde` names are the released JSON names of `hay fsck --json`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The file name, without its directory.
    pub file: String,
    pub offset: Option<u64>,
    /// A human-readable description.
    #[serde(rename = "what")]
    pub message: String,
    /// True for an error, false for an informational note.
    #[serde(rename = "wrong")]
    pub is_error: bool,
    /// The fix that a repair would apply.
    #[serde(rename = "cure")]
    pub fix: Option<Fix>,
    /// Whether the fix has been applied.
    #[serde(rename = "cured")]
    pub fixed: bool,
}

/// A fix that a repair can apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Fix {
    /// Rebuild the checkpoint from the data.
    Checkpoint,
    /// Quarantine the torn tail in its own file, and truncate it.
    Tail,
    /// Truncate the torn tail of the deletion journal.
    Journal,
    /// Finish or discard an interrupted rewrite of a volume.
    #[serde(rename = "settle")]
    Rewrite,
    /// Correct a flipped bit in the state file. If that is impossible, write a state that makes the volume
    /// read-only.
    State,
    /// Recreate the inventory from the volumes that are present.
    Inventory,
}

impl Finding {
    /// Creates an informational finding.
    pub(super) fn note(path: &Path, message: impl ToString) -> Self {
        let file = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        Self { file, offset: None, message: message.to_string(), is_error: false, fix: None, fixed: false }
    }

    /// Creates an error finding.
    pub(super) fn error(path: &Path, message: impl ToString) -> Self {
        Self { is_error: true, ..Self::note(path, message) }
    }

    pub(super) fn at(self, offset: u64) -> Self {
        Self { offset: Some(offset), ..self }
    }

    pub(super) fn with_fix(self, fix: Fix) -> Self {
        Self { fix: Some(fix), ..self }
    }
}
