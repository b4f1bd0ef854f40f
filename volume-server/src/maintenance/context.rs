//! What a running maintenance task uses: blocking steps, progress reports and the rate limit.

use std::sync::Arc;
use std::time::Duration;

use hay_common::ids::VolumeId;
use hay_jobs::Progress;

use super::scheduler::Maintenance;
use super::task::{TaskKind, TaskState, TaskStatus};
use crate::pacing::pause_after_step;
use crate::replicate::Replication;
use crate::store::Store;

/// The context of a running task.
pub(super) struct TaskContext<'a> {
    pub scheduler: &'a Maintenance,
    pub progress: &'a Progress,
    pub volume: VolumeId,
    pub kind: TaskKind,
    /// Whether the task was requested rather than started automatically.
    pub is_requested: bool,
    /// Whether the task frees space that writers will soon need.
    pub is_urgent: bool,
}

impl TaskContext<'_> {
    /// Gives access to the other replicas and the local store.
    pub fn replication(&self) -> &Arc<Replication> {
        &self.scheduler.replication
    }

    /// Runs a short step on a blocking thread. The step completes even if the future is dropped.
    ///
    /// # Errors
    /// Returns a message if the thread failed, which indicates a bug.
    pub async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> T + Send + 'static,
    ) -> Result<T, String> {
        let replication = self.replication().clone();
        let done = self.replication().store().blocking(move || work(replication.store()));
        done.await.map_err(|_| "internal error: a worker thread panicked".to_owned())
    }

    /// Whether another task is requested, or a task of another kind is due. A resumable task should then yield.
    pub fn should_yield(&self) -> bool {
        let is_requested = self.scheduler.table.lock().requested().is_some();
        is_requested || self.scheduler.next().is_some_and(|(_, kind)| kind != self.kind)
    }

    /// Reports the number of corrupt needles found so far.
    pub fn report_damaged(&self, damaged: usize) {
        self.update_status(|status| status.damaged = damaged as u64);
    }

    /// Returns the monotonic time, to pass to [`TaskContext::throttle`] as the start of a step.
    pub fn now(&self) -> Duration {
        self.scheduler.clock.monotonic()
    }

    /// Reports progress and sleeps to enforce the rate limit, after a step that read or wrote `moved_bytes`.
    pub async fn throttle(&self, started_at: Duration, moved_bytes: u64, done_bytes: u64, total_bytes: u64) {
        self.update_status(|status| {
            status.state = TaskState::Throttled;
            (status.done_bytes, status.total_bytes) = (done_bytes, total_bytes);
        });
        let elapsed = self.now().saturating_sub(started_at);
        let pause = match self.is_urgent {
            // Writers are being refused, or are about to be.
            true if self.replication().store().is_nearly_full() => Duration::ZERO,
            true => pause_after_step(moved_bytes, elapsed, 0),
            false => pause_after_step(moved_bytes, elapsed, self.scheduler.bytes_per_s),
        };
        self.progress.throttle(pause).await;
        self.update_status(|status| status.state = TaskState::Busy);
    }

    fn update_status(&self, change: impl FnOnce(&mut TaskStatus)) {
        self.scheduler.table.lock().change(self.volume, self.kind, change);
    }
}
