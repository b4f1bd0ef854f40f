//! Tracks requested, running and finished maintenance tasks. Does no I/O and reads no clock.

use std::collections::BTreeMap;
use std::time::Duration;

use hay_common::ids::VolumeId;

use super::task::{TaskFailure, TaskKind, TaskState, TaskStatus};
use crate::limits::{MAINTENANCE_POLL_WHEN_FULL, MAINTENANCE_RETRY_DELAY, MAINTENANCE_RETRY_DELAY_MAX};

/// The state of one kind of task on one volume.
struct Entry {
    status: TaskStatus,
    /// The sequence number of a pending request for this task.
    requested: Option<u64>,
    /// Consecutive failures.
    failures: u32,
    /// The end of the retry backoff, on the monotonic clock. Requests ignore it.
    retry_at: Duration,
}

/// One entry for each task requested or run since startup, so at most one per volume and kind.
#[derive(Default)]
pub(super) struct TaskTable {
    entries: BTreeMap<(VolumeId, TaskKind), Entry>,
    request_count: u64,
    /// The live bytes of a compaction that lacked free space, and the time until which that result is cached.
    space_shortage: Option<(u64, Duration)>,
}

impl TaskTable {
    fn entry(&mut self, volume: VolumeId, kind: TaskKind) -> &mut Entry {
        self.entries.entry((volume, kind)).or_insert_with(|| Entry {
            status: TaskStatus {
                volume,
                kind,
                state: TaskState::Idle,
                done_bytes: 0,
                total_bytes: 0,
                ended_ms: None,
                result: String::new(),
                damaged: 0,
            },
            requested: None,
            failures: 0,
            retry_at: Duration::ZERO,
        })
    }

    /// Requests a task. Has no effect if the task is already requested, or is a running scrub. A running
    /// compaction is followed by another, because it keeps the bytes of needles that were deleted after it copied them.
    pub fn request(&mut self, volume: VolumeId, kind: TaskKind) {
        let request_count = self.request_count + 1;
        let entry = self.entry(volume, kind);
        let is_running = matches!(entry.status.state, TaskState::Busy | TaskState::Throttled);
        if entry.requested.is_some() || is_running && kind == TaskKind::Scrub {
            return;
        }
        entry.requested = Some(request_count);
        if !is_running {
            entry.status.state = TaskState::Idle;
        }
        self.request_count = request_count;
    }

    /// Returns the oldest pending request.
    pub fn requested(&self) -> Option<(VolumeId, TaskKind)> {
        let requested = self.entries.iter().filter_map(|(key, entry)| Some((entry.requested?, *key)));
        requested.min().map(|(_, key)| key)
    }

    /// When the task last ended, in milliseconds since 1970.
    pub fn ended_ms(&self, volume: VolumeId, kind: TaskKind) -> Option<u64> {
        self.entries.get(&(volume, kind))?.status.ended_ms
    }

    /// Whether the task is in its retry backoff after a failure.
    pub fn is_backing_off(&self, volume: VolumeId, kind: TaskKind, now: Duration) -> bool {
        self.entries.get(&(volume, kind)).is_some_and(|entry| now < entry.retry_at)
    }

    /// Whether a compaction with this many live bytes is known to lack free space. A full disk may hold
    /// thousands of volumes, and this avoids trying each one.
    pub fn lacks_space_for(&self, live_bytes: u64, now: Duration) -> bool {
        self.space_shortage.is_some_and(|(min_bytes, until)| live_bytes >= min_bytes && now < until)
    }

    /// Marks the task as running. Returns whether it was requested.
    pub fn begin(&mut self, volume: VolumeId, kind: TaskKind) -> bool {
        let entry = self.entry(volume, kind);
        let status = &mut entry.status;
        (status.state, status.done_bytes, status.total_bytes, status.damaged) = (TaskState::Busy, 0, 0, 0);
        entry.requested.take().is_some()
    }

    /// Marks the task as postponed.
    pub fn postpone(&mut self, volume: VolumeId, kind: TaskKind) {
        self.entry(volume, kind).status.state = TaskState::Idle;
    }

    /// Updates the status of the running task.
    pub fn change(&mut self, volume: VolumeId, kind: TaskKind, change: impl FnOnce(&mut TaskStatus)) {
        change(&mut self.entry(volume, kind).status);
    }

    /// Records the end of a task. `outcome` describes its result or failure.
    pub fn finish(
        &mut self,
        volume: VolumeId,
        kind: TaskKind,
        outcome: Result<String, TaskFailure>,
        wall_ms: u64,
        now: Duration,
    ) {
        let entry = self.entry(volume, kind);
        entry.status.ended_ms = Some(wall_ms);
        match outcome {
            Ok(result) => {
                (entry.status.state, entry.status.result) = (TaskState::Done, result);
                (entry.failures, entry.retry_at) = (0, Duration::ZERO);
                if kind == TaskKind::Compact {
                    // The compaction may have freed space.
                    self.space_shortage = None;
                }
            }
            Err(TaskFailure { reason, needed_bytes: None }) => {
                (entry.status.state, entry.status.result) = (TaskState::Failed, reason);
                let pause = MAINTENANCE_RETRY_DELAY.saturating_mul(1 << entry.failures.min(16));
                entry.failures += 1;
                entry.retry_at = now + pause.min(MAINTENANCE_RETRY_DELAY_MAX);
            }
            // Space may be freed at any time, so the delay is fixed. It ends early if deletes shrink the
            // volume.
            Err(TaskFailure { reason, needed_bytes: Some(live_bytes) }) => {
                (entry.status.state, entry.status.result) = (TaskState::Failed, reason);
                entry.retry_at = now + MAINTENANCE_POLL_WHEN_FULL;
                if !self.lacks_space_for(live_bytes, now) {
                    self.space_shortage = Some((live_bytes, now + MAINTENANCE_RETRY_DELAY));
                }
            }
        }
        // A request that arrived meanwhile must wait for the next run.
        if self.entry(volume, kind).requested.is_some() {
            self.postpone(volume, kind);
        }
    }

    /// Drops the entries of volumes that no longer exist.
    pub fn retain_volumes(&mut self, exists: impl Fn(VolumeId) -> bool) {
        self.entries.retain(|(volume, _), _| exists(*volume));
    }

    /// Returns the status of every task, sorted by volume.
    pub fn status(&self) -> Vec<TaskStatus> {
        self.entries.values().map(|entry| entry.status.clone()).collect()
    }
}
