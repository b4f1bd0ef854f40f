//! Maintains the recovery copy, a verified copy of one snapshot that shares no file with the state, and keeps
//! the log from being purged above it. It is stored like a snapshot, in `recovery/`.
//!
//! A copy that does not fit above the reserve (16 MiB on a master) is retried every minute with a warning. The log
//! is purged meanwhile, and the old copy is deleted once the log no longer reaches back to it. After other
//! failures, the old copy and its log are kept up to 8 GiB or two million entries.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use hay_common::limits::MIB;

use super::{Guardian, ScrubResult};
use crate::config::RecoveryCopy;
use crate::limits::{
    INTEGRITY_RETRY, LOG_RETAINED_BYTES_MAX, LOG_RETAINED_ENTRIES_MAX, RECOVERY_COPY_LOG_BYTES_MIN,
    RECOVERY_COPY_POLL_INTERVAL, RECOVERY_COPY_SMALL_BYTES,
};
use crate::machine::StateError;
use crate::storage::files::{Speed, drop_cached, io_error, size_bytes};
use crate::storage::health::Health;
use crate::storage::snapshot::Published;

/// A recovery copy that the log continues.
#[derive(Debug, Clone, Copy)]
struct UsableCopy {
    index: u64,
    bytes: u64,
    log_bytes_since: u64,
}

/// Whether to copy the snapshot at index `snapshot`. The log keeps `retained` entries below a snapshot anyway.
fn is_due(copy: Option<UsableCopy>, snapshot: u64, purged: Option<u64>, retained: u64) -> bool {
    // A log that is complete needs no copy until it could be purged.
    let Some(copy) = copy else { return purged.is_some() || snapshot >= retained };
    let log_bytes_max = copy.bytes.clamp(RECOVERY_COPY_LOG_BYTES_MIN, LOG_RETAINED_BYTES_MAX);
    snapshot > copy.index
        && (copy.bytes <= RECOVERY_COPY_SMALL_BYTES
            || copy.log_bytes_since > log_bytes_max
            || snapshot - copy.index > LOG_RETAINED_ENTRIES_MAX)
}

/// Fails unless `bytes` fit on the disk without using the reserve. Blocks.
pub(super) fn require_space(health: &Health, bytes: u64, reserve_bytes: u64) -> Result<(), StateError> {
    let free = health.disk.space(&health.dir).map_err(io_error("measure the disk of", &health.dir))?.free;
    if free >= bytes.saturating_add(reserve_bytes) {
        return Ok(());
    }
    // The text has no current figures, so that it stays the same while the disk is short of space.
    let what = format!("it would not fit above the reserve of {} MiB", reserve_bytes / MIB as u64);
    Err(StateError::Io { what, source: io::ErrorKind::StorageFull.into() })
}

impl Guardian {
    /// Runs until the group stops.
    pub(crate) async fn keep_copy(self: Arc<Self>) {
        loop {
            if self.update_copy(Speed::Throttled).await.is_err() {
                tokio::time::sleep(INTEGRITY_RETRY).await;
            } else {
                let _ =
                    tokio::time::timeout(RECOVERY_COPY_POLL_INTERVAL, self.shared.new_snapshot.notified())
                        .await;
            }
        }
    }

    pub(crate) fn release_log(&self) {
        self.shared.keep_from.store(u64::MAX, Ordering::Relaxed);
    }

    /// Makes, renews or removes the copy as needed.
    pub(super) async fn update_copy(&self, speed: Speed) -> Result<(), StateError> {
        let mut copy_bytes = self.shared.copy_bytes.lock().await;
        let mut result = self.try_update_copy(&mut copy_bytes, speed).await;
        if let Err(StateError::Corrupt(_)) = result {
            // The snapshot is the likely cause, and possibly the state with it.
            result = match self.scrub_state(true, speed, &mut ScrubResult::default()).await {
                Ok(()) => self.try_update_copy(&mut copy_bytes, speed).await,
                Err(error) => Err(error),
            };
        }
        if self.health.response().is_some() {
            // The next start may need the old copy and its log.
            return result;
        }
        let warning = result.as_ref().err().map(|error| {
            let reason = error.describe();
            format!("cannot make a recovery copy: {reason}; damage to this member may be beyond local repair")
        });
        if result.as_ref().is_err_and(|error| error.is_full() || !self.can_wait_for_renewal()) {
            // A log that grows without limit would fill the disk.
            self.release_log();
            let stale = self.copies.current().filter(|copy| copy.index() < self.purged());
            self.remove_copy(stale).await;
        }
        if std::mem::replace(&mut *self.health.copy_warning.lock(), warning.clone()) != warning
            && let Some(problem) = warning
        {
            tracing::warn!(group = self.health.group, problem, "recovery copy skipped");
        }
        result
    }

    /// Whether the log continues the copy and may keep growing. The limits are twice those that make a
    /// renewal due, which leaves time for retries.
    fn can_wait_for_renewal(&self) -> bool {
        let copy = self.copies.current().and_then(|copy| copy.index());
        let Some(copy) = copy.filter(|index| Some(*index) >= self.purged()) else { return false };
        let log = self.log.shared.index.lock();
        let entries = log.last().map_or(0, |last| last.index.saturating_sub(copy));
        entries <= 2 * LOG_RETAINED_ENTRIES_MAX && log.bytes_after(copy) <= 2 * LOG_RETAINED_BYTES_MAX
    }

    async fn try_update_copy(&self, copy_bytes: &mut Option<u64>, speed: Speed) -> Result<(), StateError> {
        if self.health.response().is_some() {
            return Ok(());
        }
        let is_wanted = match self.config.recovery_copy {
            RecoveryCopy::Auto => self.voters().len() < 3,
            fixed => fixed == RecoveryCopy::On,
        };
        if !is_wanted {
            self.release_log();
            self.remove_copy(self.copies.current()).await;
            return Ok(());
        }
        let copy = self.usable_copy(copy_bytes).await?;
        let keep_from = |index: Option<u64>| {
            self.shared.keep_from.store(index.map_or(0, |index| index + 1), Ordering::Relaxed);
        };
        let is_due = |snapshot: &Arc<Published>| {
            snapshot.index().is_some_and(|index| is_due(copy, index, self.purged(), self.retained))
        };
        let Some(snapshot) = self.snapshots.current().filter(is_due) else {
            keep_from(copy.map(|copy| copy.index));
            return Ok(());
        };
        let reserve_bytes = self.reserve_bytes;
        let measured = self.health.run(speed, move |health, _| {
            require_space(health, size_bytes(&snapshot.state_dir())?, reserve_bytes)
        });
        measured.await?;
        // Stop purges before choosing the snapshot, so that the log is sure to continue it.
        keep_from(copy.map(|copy| copy.index));
        let (Some(snapshot), copies) = (self.snapshots.current(), self.copies.clone()) else { return Ok(()) };
        *copy_bytes = None;
        let copied = self.health.run(speed, move |health, pace| {
            let check_space = || require_space(health, MIB as u64, reserve_bytes);
            let copy = health.duplicate(&snapshot, &copies, pace, &check_space)?;
            drop_cached(copy.path(), true);
            Ok(copy.index())
        });
        let index = copied.await?;
        tracing::debug!(group = self.health.group, index, "recovery copy made");
        keep_from(index);
        Ok(())
    }

    async fn usable_copy(&self, copy_bytes: &mut Option<u64>) -> Result<Option<UsableCopy>, StateError> {
        let Some(copy) = self.copies.current() else { return Ok(None) };
        let Some(index) = copy.index().filter(|index| Some(*index) >= self.purged()) else { return Ok(None) };
        let bytes = match *copy_bytes {
            Some(bytes) => bytes,
            // A copy that cannot be listed counts as small, so that the next snapshot replaces it.
            None => {
                self.health
                    .run(Speed::Full, move |_, _| Ok(size_bytes(&copy.state_dir()).unwrap_or(0)))
                    .await?
            }
        };
        *copy_bytes = Some(bytes);
        Ok(Some(UsableCopy {
            index,
            bytes,
            log_bytes_since: self.log.shared.index.lock().bytes_after(index),
        }))
    }

    pub(super) async fn remove_copy(&self, copy: Option<Arc<Published>>) {
        let (Some(copy), copies) = (copy, self.copies.clone()) else { return };
        // This fails only during shutdown.
        let removed = self.health.run(Speed::Full, move |_, _| {
            copies.remove(&copy);
            Ok(())
        });
        let _ = removed.await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_copy_waits_until_the_log_could_be_purged() {
        assert!(!is_due(None, 999, None, 1000));
        assert!(is_due(None, 1000, None, 1000));
        assert!(is_due(None, 0, Some(0), 1000), "a restored store has no complete log");
    }

    #[test]
    fn copy_is_renewed_when_the_log_outgrows_it() {
        let is_due = |bytes_mib: u64, log_mib: u64, snapshot| {
            let copy = UsableCopy { index: 100, bytes: bytes_mib << 20, log_bytes_since: log_mib << 20 };
            is_due(Some(copy), snapshot, Some(100), 1000)
        };
        assert!(is_due(1, 0, 101), "a small copy follows every snapshot");
        assert!(!is_due(1, 500, 100), "no newer snapshot");
        assert!(!is_due(10, 64, 200) && is_due(10, 65, 200));
        assert!(!is_due(500, 500, 200) && is_due(500, 501, 200));
        assert!(is_due(100_000, 4097, 200), "the log's size is limited");
        assert!(is_due(500, 1, 101 + LOG_RETAINED_ENTRIES_MAX), "and so is its length");
    }
}
