//! The kinds, status and errors of maintenance tasks.

use std::fmt;

use hay_common::ids::VolumeId;

/// A kind of maintenance task on a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskKind {
    /// Rewrites the volume without its deleted needles, and replaces corrupt needles with intact copies.
    Compact,
    /// Scrubs the volume: reads and verifies every byte.
    Scrub,
}

impl fmt::Display for TaskKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Compact => "compaction",
            Self::Scrub => "scrub",
        })
    }
}

/// The state of a maintenance task.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TaskState {
    /// A step is running.
    Busy,
    /// Sleeping between steps to leave the disk to other work.
    Throttled,
    /// Waiting to run.
    Idle,
    /// Finished successfully.
    Done,
    /// Failed, leaving the volume unchanged.
    Failed,
}

/// The status of one maintenance task on one volume.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskStatus {
    pub volume: VolumeId,
    pub kind: TaskKind,
    pub state: TaskState,
    /// Bytes processed so far.
    pub done_bytes: u64,
    /// Total bytes to process.
    pub total_bytes: u64,
    /// When the task last ended, in milliseconds since 1970. `None` if it has not ended since startup.
    pub ended_ms: Option<u64>,
    /// A human-readable result of the last run.
    pub result: String,
    /// Corrupt needles found, including those that were repaired.
    pub damaged: u64,
}

/// Why a request for a task is rejected.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TaskError {
    /// The volume does not exist on this server, or cannot be opened.
    #[error("volume {0} is not on this server or cannot be opened")]
    NoVolume(VolumeId),
    /// Only sealed volumes are compacted.
    #[error("volume {0} is not sealed on this server; seal it first")]
    NotSealed(VolumeId),
    /// The volume is still being copied from another server.
    #[error(
        "volume {0} is still being copied to this server, which verifies every needle; retry when the copy has finished"
    )]
    Filling(VolumeId),
}

/// Why a task failed.
#[derive(Debug)]
pub(crate) struct TaskFailure {
    pub reason: String,
    /// If the task did not start for lack of free space, the bytes that it needed.
    pub needed_bytes: Option<u64>,
}

impl From<String> for TaskFailure {
    fn from(reason: String) -> Self {
        Self { reason, needed_bytes: None }
    }
}
