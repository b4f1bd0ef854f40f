//! The background job that runs maintenance tasks one at a time.

use std::convert::Infallible;
use std::sync::Arc;

use hay_common::ids::VolumeId;
use hay_jobs::{Job, Next, Progress};

use super::context::TaskContext;
use super::scheduler::Maintenance;
use super::task::{TaskFailure, TaskKind};
use super::{compact, scrub};

/// Each run executes one task. A failed task does not fail the job: the scheduler records the failure and
/// delays only that volume's task, so other volumes need not wait.
pub(crate) struct MaintenanceJob {
    scheduler: Arc<Maintenance>,
    is_first_run: bool,
}

impl MaintenanceJob {
    pub fn new(scheduler: Arc<Maintenance>) -> Self {
        Self { scheduler, is_first_run: true }
    }

    async fn execute(&self, volume: VolumeId, kind: TaskKind, progress: &Progress) {
        let scheduler = self.scheduler.as_ref();
        progress.set_detail(format!("{kind} of volume {volume}"));
        let is_requested = scheduler.table.lock().begin(volume, kind);
        let store = scheduler.replication.store();
        let is_urgent = kind == TaskKind::Compact && store.is_garbage_urgent(&store.infos());
        let task = TaskContext { scheduler, progress, volume, kind, is_requested, is_urgent };
        let outcome = match kind {
            TaskKind::Compact => compact::run(&task).await,
            TaskKind::Scrub => match scrub::run(&task).await.transpose() {
                Some(outcome) => outcome.map_err(TaskFailure::from),
                None => return scheduler.table.lock().postpone(volume, kind),
            },
        };
        match &outcome {
            Ok(result) => tracing::info!(%volume, result, "{kind} finished"),
            Err(TaskFailure { reason, .. }) => tracing::warn!(%volume, reason, "{kind} failed"),
        }
        let (wall_ms, now) = (scheduler.clock.wall_ms(), scheduler.clock.monotonic());
        scheduler.table.lock().finish(volume, kind, outcome, wall_ms, now);
    }
}

impl Job for MaintenanceJob {
    const NAME: &'static str = "maintenance";
    type Error = Infallible;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Infallible> {
        let idle = Next::Idle(self.scheduler.poll_interval);
        // Let the rest of the startup finish first.
        if std::mem::take(&mut self.is_first_run) {
            return Ok(idle);
        }
        let Some((volume, kind)) = self.scheduler.next() else { return Ok(idle) };
        self.execute(volume, kind, progress).await;
        Ok(Next::Continue)
    }

    async fn wakeup(&mut self) {
        self.scheduler.wakeup().await;
    }
}
