//! Accepts requests for maintenance tasks, and decides which task runs next.

use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::ids::VolumeId;
use hay_common::limits::COMMAND_RESEND_INTERVAL;
use hay_common::units::{format_bytes, format_duration};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::select::{self, Thresholds};
use super::table::TaskTable;
use super::task::{TaskError, TaskKind, TaskStatus};
use crate::limits::{MAINTENANCE_POLL, MAINTENANCE_POLL_WHEN_FULL, SCRUB_LATE_AGE_MIN, SCRUB_LATE_INTERVALS};
use crate::replicate::Replication;
use crate::store::{StoreConfig, VolumeInfo};

/// The scheduler of compactions and scrubs on one server.
pub struct Maintenance {
    pub(super) replication: Arc<Replication>,
    pub(super) clock: SharedClock,
    thresholds: Thresholds,
    pub(super) bytes_per_s: u64,
    /// The polling interval when no task is due, and the delay after startup.
    pub(super) poll_interval: Duration,
    pub(super) table: Mutex<TaskTable>,
    requested: Notify,
    scrub_warning: Mutex<Option<String>>,
}

impl Maintenance {
    pub(crate) fn new(replication: Arc<Replication>, clock: SharedClock, config: &StoreConfig) -> Arc<Self> {
        Arc::new(Self {
            replication,
            clock,
            thresholds: Thresholds {
                garbage_percent: config.compact_garbage_percent,
                is_garbage_urgent: false,
                scrub_every: config.scrub_every,
            },
            bytes_per_s: config.maintenance_bytes_per_s,
            // Poll at least once per scrub interval.
            poll_interval: if config.scrub_every.is_zero() {
                MAINTENANCE_POLL
            } else {
                MAINTENANCE_POLL.min(config.scrub_every)
            },
            table: Mutex::default(),
            requested: Notify::new(),
            scrub_warning: Mutex::default(),
        })
    }

    /// Requests the compaction of a sealed volume, however little garbage it has. [`Maintenance::status`]
    /// reports the result.
    pub fn compact(&self, id: VolumeId) -> Result<(), TaskError> {
        let state = self.replication.store().state(id).ok_or(TaskError::NoVolume(id))?;
        if state.sealed.is_none() || state.filling {
            return Err(TaskError::NotSealed(id));
        }
        self.request(id, TaskKind::Compact);
        Ok(())
    }

    /// Requests a full scrub of a volume, regardless of when it was last scrubbed. A running scrub continues.
    pub fn scrub(&self, id: VolumeId) -> Result<(), TaskError> {
        let state = self.replication.store().state(id).ok_or(TaskError::NoVolume(id))?;
        if state.filling {
            return Err(TaskError::Filling(id));
        }
        self.request(id, TaskKind::Scrub);
        Ok(())
    }

    /// Requests a scrub, unless one has just ended. The masters repeat their command until they see the result.
    pub(crate) fn scrub_for_masters(&self, id: VolumeId) {
        let ended_ms = self.table.lock().ended_ms(id, TaskKind::Scrub);
        let age = ended_ms.map(|ended_ms| Duration::from_millis(self.clock.wall_ms().abs_diff(ended_ms)));
        if age.is_none_or(|age| age >= COMMAND_RESEND_INTERVAL)
            && let Err(error) = self.scrub(id)
        {
            tracing::debug!(volume = %id, %error, "scrub command ignored");
        }
    }

    /// Returns the running and waiting tasks, and the last result of each task since startup.
    pub fn status(&self) -> Vec<TaskStatus> {
        self.table.lock().status()
    }

    /// Describes how far scrubbing has fallen behind, if it has.
    pub(crate) fn scrub_warning(&self) -> Option<String> {
        self.scrub_warning.lock().clone()
    }

    fn describe_late_scrubs(&self, infos: &[VolumeInfo], wall_ms: u64) -> Option<String> {
        let every = Some(self.thresholds.scrub_every).filter(|every| !every.is_zero())?;
        let late_after = every.saturating_mul(SCRUB_LATE_INTERVALS).max(SCRUB_LATE_AGE_MIN);
        let unscrubbed_bytes = |age| -> u64 {
            let volumes = infos.iter().filter(|info| select::is_unscrubbed_for(info, age, wall_ms));
            volumes.map(|info| info.size_bytes).sum()
        };
        let late_bytes = Some(unscrubbed_bytes(late_after)).filter(|bytes| *bytes > 0)?;
        let time_left = match unscrubbed_bytes(every).checked_div(self.bytes_per_s) {
            Some(seconds) => {
                format!(", and the overdue volumes need at least {}", format_duration((seconds + 1) * 1_000))
            }
            None => String::new(),
        };
        Some(format!(
            "{} have not been scrubbed for {}{time_left}; raise --background-rate or --scrub-every",
            format_bytes(late_bytes),
            format_duration(late_after.as_millis() as u64)
        ))
    }

    fn request(&self, id: VolumeId, kind: TaskKind) {
        self.table.lock().request(id, kind);
        self.requested.notify_one();
    }

    /// Waits until a task is requested or a volume is dropped. While the disk is nearly full, returns after a short
    /// polling interval.
    pub(super) async fn wakeup(&self) {
        let nearly_full = async {
            loop {
                tokio::time::sleep(MAINTENANCE_POLL_WHEN_FULL).await;
                if self.replication.store().is_nearly_full() {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            () = self.requested.notified() => {}
            () = self.replication.dropped.notified() => {}
            () = nearly_full => {}
        }
    }

    /// Selects the next task, and updates the gauges of corrupt needles and overdue scrubs.
    pub(super) fn next(&self) -> Option<(VolumeId, TaskKind)> {
        let mut infos = self.replication.store().infos();
        // No operator can request the compaction of a dropped volume, so any garbage in it must be enough.
        for info in infos.iter_mut().filter(|info| info.needles == 0 && info.garbage_bytes > 0) {
            if self.replication.is_dropped(info.id) {
                info.garbage_bytes = info.size_bytes;
            }
        }
        let wall_ms = self.clock.wall_ms();
        let damaged: u32 = infos.iter().map(|info| info.damaged_needles).sum();
        let overdue =
            infos.iter().filter(|info| select::is_scrub_overdue(info, &self.thresholds, wall_ms)).count();
        let labels = &self.replication.store().config().gauge_labels;
        metrics::gauge!("hay_volume_damaged_needles", labels.clone()).set(f64::from(damaged));
        metrics::gauge!("hay_volume_scrub_overdue_volumes", labels.clone()).set(overdue as f64);
        *self.scrub_warning.lock() = self.describe_late_scrubs(&infos, wall_ms);
        let is_garbage_urgent = self.replication.store().is_garbage_urgent(&infos);
        let thresholds = Thresholds { is_garbage_urgent, ..self.thresholds.clone() };
        let mut table = self.table.lock();
        table.retain_volumes(|id| infos.binary_search_by_key(&id, |info| info.id).is_ok());
        select::next(&infos, &table, &thresholds, self.clock.monotonic(), wall_ms)
    }
}
