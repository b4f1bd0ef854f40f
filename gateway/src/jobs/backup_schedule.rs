//! Stores metadata backups in the volumes on a schedule.
//!
//! Gateways do not coordinate. Each decides from the filers' list of backups whether one is due. If two start
//! together, the filer keeps one export, and the other gateway releases its backup.
//!
//! The filer keeps one exported file at a time, so a new backup would interrupt a client that is still downloading
//! one. The schedule waits for that client for half of the backup interval, but between one and six hours. A
//! gateway also times its last backup on the monotonic clock, so that wrong timestamps can neither speed up nor
//! stop the schedule.
//!
//! A single server's default schedule, and any schedule under `--begin-empty`, skips a store without contents. The
//! backup of an empty store that an operator starts for a recovery would otherwise be the newest.

use std::sync::Arc;
use std::time::Duration;

use hay_api as api;
use hay_cluster_client::filer::{Backup, BackupsChange};
use hay_common::backup::BackupPart;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::BackupId;
use hay_jobs::{Job, Next, Progress};

use crate::app::App;
use crate::config::backups::{BackupSchedule, age};
use crate::limits::{BACKUP_CHECK_EVERY_MAX, BACKUP_EMPTY_STORE_POLL, BACKUP_EXPORT_POLL, BACKUPS_KEPT_MAX};
use crate::operations::backup::store_part;

/// Only the backup from which the metadata was restored has no expiry.
pub(crate) fn restore_warning(backup: &Backup) -> Option<String> {
    backup.remaining_ms.is_none().then(|| {
        format!(
            "garbage collection is suspended, because the metadata was restored or force-recovered; when the \
             files stored after that point are not needed, run `hay filer backup --release {}`",
            backup.id
        )
    })
}

/// The oldest backup that has expired by the filer's clock, if more are retained than a schedule keeps. Backups
/// end in log time, which lags for days after a long downtime, so they could otherwise reach the filers' limit.
fn surplus(retained: &[Backup]) -> Option<BackupId> {
    let expired = retained.iter().filter(|backup| backup.remaining_ms == Some(0));
    let oldest = expired.min_by_key(|backup| backup.taken_ms)?;
    (retained.len() > BACKUPS_KEPT_MAX as usize).then_some(oldest.id)
}

/// Sums up the retained backups for the cluster status.
pub(crate) fn backup_status(app: &App, retained: &[Backup]) -> api::BackupStatus {
    let (schedule, now_ms) = (app.config.backups, app.deps.clock.wall_ms());
    let job = app.jobs.status().into_iter().find(|job| job.name == ScheduledBackups::NAME);
    let problem = job.and_then(|job| job.error);
    let exported = retained.iter().filter(|backup| !backup.is_exporting && backup.problem.is_empty());
    api::BackupStatus {
        retained: u32::try_from(retained.len()).unwrap_or(u32::MAX),
        newest_age_s: exported.map(|backup| age(backup, now_ms).as_secs()).min(),
        every_s: schedule.map(|schedule| schedule.every.as_secs()),
        overdue: schedule.is_some_and(|schedule| schedule.is_overdue(retained, now_ms, problem.is_some())),
        problem,
    }
}

pub(crate) struct ScheduledBackups {
    app: Arc<App>,
    schedule: BackupSchedule,
    /// This gateway's last complete backup, and when it began on the monotonic clock.
    own: Option<(BackupId, Duration)>,
}

impl Job for ScheduledBackups {
    const NAME: &'static str = "backup";
    type Error = Failure;

    async fn run(&mut self, progress: &Progress) -> Result<Next, Failure> {
        let deps = &self.app.deps;
        let retained = deps.filer.backups(None, None).await?;
        metrics::gauge!("hay_gateway_backup_overdue")
            .set(u8::from(backup_status(&self.app, &retained).overdue));
        let now = deps.clock.monotonic();
        let own = self.own.filter(|own| retained.iter().any(|backup| backup.id == own.0));
        let since_own = own.map(|own| now.saturating_sub(own.1));
        let due_in = self.schedule.due_in(&retained, deps.clock.wall_ms(), since_own);
        if !due_in.is_zero() {
            // The random part keeps gateways from starting together.
            let jitter = (self.schedule.every / 10).min(BACKUP_CHECK_EVERY_MAX / 10) / 1_000;
            return Ok(Next::Idle(
                due_in.min(BACKUP_CHECK_EVERY_MAX) + jitter * (deps.random.u64() % 1_000) as u32,
            ));
        }
        if self.schedule.skips_empty_store && deps.filer.status().await?.copies == 0 {
            return Ok(Next::Idle(BACKUP_EMPTY_STORE_POLL));
        }
        if let Some(surplus) = surplus(&retained) {
            deps.filer.backups(None, Some(BackupsChange::Release(surplus))).await?;
        }
        let id = BackupId::from_random(deps.random.u128());
        progress.set_detail(format!("storing backup {id}"));
        let stored = self.back_up(id).await;
        if stored.is_err() {
            // If this fails too, the backup expires by itself.
            drop(deps.filer.backups(None, Some(BackupsChange::Release(id))).await);
        }
        stored?;
        self.own = Some((id, now));
        Ok(Next::Continue)
    }

    fn retry_delay(&self, failures: u32) -> Duration {
        Duration::from_secs(1 << failures.min(10)).min(BACKUP_CHECK_EVERY_MAX).min(self.schedule.every)
    }
}

impl ScheduledBackups {
    pub(crate) fn new(app: Arc<App>, schedule: BackupSchedule) -> Self {
        Self { app, schedule, own: None }
    }

    async fn back_up(&self, id: BackupId) -> Result<(), Failure> {
        let bytes = self.export(id).await?;
        let parts = u32::try_from(BackupPart::count(bytes)).unwrap_or(u32::MAX);
        let (mut volumes, mut master_key) = (std::collections::BTreeSet::new(), None);
        for number in (1..=parts).chain([0]) {
            let part = store_part(&self.app, None, id, number).await?;
            // A restore would need both keys, but the descriptor names only one.
            if *master_key.get_or_insert_with(|| part.master_key.clone()) != part.master_key {
                return Err(interrupted(id, "the master key changed"));
            }
            volumes.insert(part.volume.0);
        }
        // Reading at the end lets the filer delete its export file, which it otherwise does hours later.
        drop(self.app.deps.filer.read_backup(id, bytes).await);
        let volumes = volumes.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        tracing::info!(%id, bytes, volumes, "scheduled backup stored");
        Ok(())
    }

    /// Starts a backup and returns its size once the filer has exported it.
    async fn export(&self, id: BackupId) -> Result<u64, Failure> {
        let mut change = Some(BackupsChange::Begin(id, self.schedule.keep));
        loop {
            let retained = self.app.deps.filer.backups(None, change.take()).await?;
            match retained.into_iter().find(|backup| backup.id == id) {
                Some(Backup { export: Some((bytes, _)), .. }) => return Ok(bytes),
                Some(backup) if backup.is_exporting => tokio::time::sleep(BACKUP_EXPORT_POLL).await,
                Some(backup) if !backup.problem.is_empty() => return Err(interrupted(id, &backup.problem)),
                Some(_) => {
                    return Err(interrupted(id, "the filer leader changed, or another backup started"));
                }
                None => return Err(interrupted(id, "it was released or has expired")),
            }
        }
    }
}

fn interrupted(id: BackupId, cause: &str) -> Failure {
    Failure::new(ErrorCode::Unavailable, format!("backup {id} failed and will be repeated: {cause}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::BackupScheduleError;

    const HOUR: Duration = Duration::from_secs(3600);
    const NOW_MS: u64 = 1 << 40;

    fn daily() -> BackupSchedule {
        BackupSchedule::new(24 * HOUR, None).unwrap()
    }

    fn backup(age_hours: u64, in_volumes: bool) -> Backup {
        Backup {
            id: BackupId::from_random(1),
            taken_ms: NOW_MS - age_hours * 3_600_000,
            remaining_ms: None,
            is_source: false,
            export: None,
            is_exporting: false,
            problem: String::new(),
            in_volumes,
        }
    }

    #[test]
    fn retention_must_fit_the_interval() {
        assert_eq!(daily().keep, 7 * 24 * HOUR);
        assert_eq!(BackupSchedule::new(Duration::ZERO, None), Err(BackupScheduleError::TooOften));
        assert_eq!(BackupSchedule::new(HOUR, Some(HOUR)), Err(BackupScheduleError::TooFew));
        assert_eq!(BackupSchedule::new(HOUR, Some(49 * HOUR)), Err(BackupScheduleError::TooMany));
    }

    #[test]
    fn only_a_complete_backup_in_volumes_satisfies_the_schedule() {
        assert_eq!(daily().due_in(&[], NOW_MS, None), Duration::ZERO);
        assert_eq!(daily().due_in(&[backup(30, true), backup(4, true)], NOW_MS, None), 20 * HOUR);
        assert_eq!(daily().due_in(&[backup(30, true), backup(4, false)], NOW_MS, None), Duration::ZERO);
    }

    #[test]
    fn schedule_keeps_its_pace_when_timestamps_disagree_with_the_clock() {
        let ahead = Backup { taken_ms: NOW_MS + 72 * 3_600_000, ..backup(0, true) };
        for misdated in [[backup(72, true)], [ahead]] {
            assert_eq!(daily().due_in(&misdated, NOW_MS, None), Duration::ZERO);
            assert_eq!(daily().due_in(&misdated, NOW_MS, Some(HOUR)), 23 * HOUR);
            assert_eq!(daily().due_in(&misdated, NOW_MS, Some(24 * HOUR)), Duration::ZERO);
        }
    }

    #[test]
    fn expired_backups_make_way_while_log_time_lags() {
        let retained = |count: u32, remaining_ms| -> Vec<Backup> {
            let aged = |hours: u32| Backup {
                id: BackupId::from_random(hours.into()),
                remaining_ms,
                ..backup(hours.into(), true)
            };
            (1..=count).map(aged).collect()
        };
        let too_many = BACKUPS_KEPT_MAX + 1;
        assert_eq!(surplus(&retained(too_many, Some(0))), Some(BackupId::from_random(too_many.into())));
        assert_eq!(surplus(&retained(BACKUPS_KEPT_MAX, Some(0))), None);
        assert_eq!([Some(1), None].map(|remaining_ms| surplus(&retained(too_many, remaining_ms))), [None; 2]);
    }

    #[test]
    fn schedule_waits_a_limited_time_for_another_client() {
        let downloading = |age_hours| [Backup { export: Some((1, [0; 32])), ..backup(age_hours, false) }];
        assert_eq!(daily().due_in(&downloading(1), NOW_MS, None), 5 * HOUR);
        assert_eq!(daily().due_in(&downloading(6), NOW_MS, None), Duration::ZERO);
        let frequent = BackupSchedule::new(HOUR / 6, None).unwrap();
        assert_eq!(frequent.due_in(&downloading(0), NOW_MS, None), HOUR, "a backup may outlast the interval");
    }

    #[test]
    fn schedule_is_overdue_after_two_intervals_or_a_failed_first_backup() {
        assert!(!daily().is_overdue(&[backup(47, true)], NOW_MS, true));
        assert!(daily().is_overdue(&[backup(49, true), backup(1, false)], NOW_MS, false));
        assert!(!daily().is_overdue(&[], NOW_MS, false) && daily().is_overdue(&[], NOW_MS, true));
    }
}
