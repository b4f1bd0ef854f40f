//! When metadata backups are due.

use std::time::Duration;

use hay_cluster_client::filer::Backup;

use crate::limits::{
    BACKUP_EVERY_MIN, BACKUP_YIELD_MAX, BACKUP_YIELD_MIN, BACKUPS_KEPT_DEFAULT, BACKUPS_KEPT_MAX,
};

/// How often backups are taken, and how long each is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BackupSchedule {
    pub(crate) every: Duration,
    pub(crate) keep: Duration,
    /// Whether a store without contents gets no backup.
    pub(crate) skips_empty_store: bool,
}

/// An unusable schedule.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupScheduleError {
    #[error("--backup-every must be at least {BACKUP_EVERY_MIN:?}; 0 takes no backups")]
    TooOften,
    #[error("--backup-keep must be at least twice --backup-every, so that one failure leaves a backup")]
    TooFew,
    #[error("--backup-keep may be at most {BACKUPS_KEPT_MAX} times --backup-every; shorten it")]
    TooMany,
}

impl BackupSchedule {
    /// # Errors
    /// See [`BackupScheduleError`].
    pub fn new(every: Duration, keep: Option<Duration>) -> Result<Self, BackupScheduleError> {
        match keep.unwrap_or(every.saturating_mul(BACKUPS_KEPT_DEFAULT)) {
            _ if every < BACKUP_EVERY_MIN => Err(BackupScheduleError::TooOften),
            keep if keep < every.saturating_mul(2) => Err(BackupScheduleError::TooFew),
            keep if keep > every.saturating_mul(BACKUPS_KEPT_MAX) => Err(BackupScheduleError::TooMany),
            keep => Ok(Self { every, keep, skips_empty_store: false }),
        }
    }

    /// Takes backups only while the store has contents.
    #[must_use]
    pub fn once_used(self) -> Self {
        Self { skips_empty_store: true, ..self }
    }

    /// The time until the next backup is due. A new backup would replace the export that another client is
    /// still reading, so it waits for that, but not forever.
    ///
    /// `since_own` is the time since this gateway stored a backup, on the monotonic clock. It keeps the pace
    /// when the filers' timestamps disagree with this gateway's clock in either direction.
    pub(crate) fn due_in(self, retained: &[Backup], now_ms: u64, since_own: Option<Duration>) -> Duration {
        let is_dated_ahead =
            |backup: &&Backup| Duration::from_millis(backup.taken_ms.saturating_sub(now_ms)) > self.every;
        let own_wait = since_own.map(|since| self.every.saturating_sub(since));
        let wait = |backup: &Backup| match backup.in_volumes {
            true => self.every.saturating_sub(age(backup, now_ms)),
            false if backup.is_exporting || backup.export.is_some() => {
                (self.every / 2).clamp(BACKUP_YIELD_MIN, BACKUP_YIELD_MAX).saturating_sub(age(backup, now_ms))
            }
            false => Duration::ZERO,
        };
        retained
            .iter()
            .filter(|backup| !is_dated_ahead(backup))
            .map(wait)
            .chain(own_wait)
            .max()
            .unwrap_or_default()
    }

    pub(crate) fn is_overdue(self, retained: &[Backup], now_ms: u64, is_failing: bool) -> bool {
        let ages = retained.iter().filter(|backup| backup.in_volumes).map(|backup| age(backup, now_ms));
        ages.min().map_or(is_failing, |newest| newest > self.every.saturating_mul(2))
    }
}

pub(crate) fn age(backup: &Backup, now_ms: u64) -> Duration {
    Duration::from_millis(now_ms.saturating_sub(backup.taken_ms))
}
