//! Consistency checks between volumes and metadata, and the status of the filer's background jobs.

use hay_common::ids::{ContentHash, VolumeId};

/// The result of comparing a page of a volume's needles with the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct VolumeCheck {
    /// Number of needles in the page.
    pub needles: u64,
    /// Orphans: needles that no metadata references, and that no future commit can reference.
    pub orphans: u64,
    pub orphan_bytes: u64,
    /// Unreferenced needles that are too recent to count as orphans.
    pub too_recent: u64,
    /// Orphans deleted on every replica.
    pub removed: u64,
    /// Cursor for the next page. `None` after the last.
    pub next: Option<String>,
    /// Why some orphans could not be deleted. Empty if no deletion failed.
    pub problem: String,
}

/// A referenced copy that could not be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnreadableCopy {
    pub hash: ContentHash,
    pub volume: VolumeId,
    /// Every replica reports it missing or corrupt.
    pub lost: bool,
    /// The servers' errors.
    pub problem: String,
}

/// The result of checking that a page of contents is readable.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ContentsCheck {
    /// Number of copies checked.
    pub copies: u64,
    /// The copies that could not be read.
    pub unreadable: Vec<UnreadableCopy>,
    /// The last content checked. `None` after the last page.
    pub next: Option<ContentHash>,
}

/// Activity of the job that merges duplicate copies, since the filer started.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct MergerStatus {
    /// Whether a pass over the queued copies is running.
    pub running: bool,
    /// Number of copies scanned by the current or last pass.
    pub scanned: u64,
    /// Number of copies that were replaced by others.
    pub merged: u64,
    pub merged_bytes: u64,
    /// When the last pass finished, in ms since the Unix epoch.
    pub ended_ms: Option<u64>,
    /// Human-readable reason why the last pass failed. Empty if it succeeded.
    pub problem: String,
}

/// Totals of the comparisons of volumes and metadata since the filer started. Repeated checks count again.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ReconcilerTotals {
    /// Needles looked up in the metadata.
    pub needles: u64,
    /// Orphan needles found.
    pub orphans: u64,
    /// Orphan needles deleted.
    pub removed: u64,
    /// Copies looked up in the volumes.
    pub copies: u64,
    /// Copies that no server has.
    pub lost: u64,
    /// When the last page was compared, in ms since the Unix epoch.
    pub last_ms: Option<u64>,
}

/// Status of staging: small contents are kept in the metadata until a background job packs them into volumes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StagingStatus {
    /// Current size limit for staging. 0 if staging is disabled.
    pub bytes_max: u32,
    pub contents: u64,
    pub bytes: u64,
    /// Human-readable reason why the last packing attempt failed. Empty if there is no problem.
    pub problem: String,
}

/// Garbage collection status. Unreferenced copies wait in the delete queue for the grace period, are marked
/// for deletion, and are then removed with their needles.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct GarbageStatus {
    /// The grace period. `None` if garbage collection is disabled.
    pub grace_ms: Option<u64>,
    /// How long the oldest queued copy has waited.
    pub oldest_ms: Option<u64>,
    /// Copies that are marked for deletion.
    pub marked: u64,
    pub marked_bytes: u64,
    /// Copies deleted so far.
    pub collected: u64,
    pub collected_bytes: u64,
    /// Marked copies whose needles could not be deleted in the last attempt.
    pub blocked: u64,
    /// Human-readable reason for that. Empty if no deletion is blocked.
    pub problem: String,
}

/// The size of all files at each stage of storage, before replication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct StorageSizes {
    /// All files, versions and uploads in progress.
    pub logical_bytes: u64,
    /// The copies that they reference, uncompressed.
    pub unique_bytes: u64,
    /// The same copies after compression and encryption.
    pub stored_bytes: u64,
    /// Whether the last two are scaled from a sample.
    pub is_estimate: bool,
}
