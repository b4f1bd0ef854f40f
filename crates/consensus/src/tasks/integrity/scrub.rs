//! The scrub, which reads all of a running member's files and replaces the damaged ones that are redundant.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use super::{Guardian, ScrubResult};
use crate::error::StartError;
use crate::limits::{
    INTEGRITY_RETRY, SCRUB_RETRY, SCRUB_SNAPSHOT_BYTES_MAX, SCRUB_START_DELAY, SNAPSHOT_POLL_INTERVAL,
};
use crate::machine::StateError;
use crate::storage::checked_file;
use crate::storage::files::{Speed, drop_cached, io_error, size_bytes};
use crate::storage::health::Part;
use crate::storage::open::repair_small_files;
use crate::storage::snapshot::Published;

/// The time until the next scheduled scrub, which is at least `delay_min` unless the interval is shorter.
fn next_delay(every: Duration, last_ms: Option<u64>, now_ms: u64, delay_min: Duration) -> Duration {
    let age = last_ms.map_or(Duration::MAX, |last_ms| Duration::from_millis(now_ms.saturating_sub(last_ms)));
    every.saturating_sub(age).max(delay_min.min(every))
}

impl Guardian {
    /// Runs until the group stops. Also replaces a snapshot that could not be sent because it is corrupt.
    pub(crate) async fn scrub_on_schedule(self: Arc<Self>) {
        let mut delay_min = SCRUB_START_DELAY;
        loop {
            let (last_ms, now_ms) = (self.health.last_scrub_ms(), self.clock.wall_ms());
            let every = self.config.scrub_every;
            let delay = every.map_or(Duration::MAX, |every| next_delay(every, last_ms, now_ms, delay_min));
            let error = match tokio::time::timeout(delay, self.health.suspect_snapshot.notified()).await {
                Ok(()) => {
                    let scrubbed = self.scrub_state(true, Speed::Full, &mut ScrubResult::default()).await;
                    scrubbed.err().map(|error| error.describe())
                }
                Err(_) => {
                    let error = self.scrub(Speed::Throttled).await.error;
                    delay_min = if error.is_some() { SCRUB_RETRY } else { SCRUB_START_DELAY };
                    error
                }
            };
            if self.health.response().is_some() {
                return;
            }
            if let Some(error) = error {
                tracing::warn!(group = self.health.group, error, "metadata scrub failed");
            }
        }
    }

    pub(crate) async fn scrub(&self, speed: Speed) -> ScrubResult {
        let mut result = ScrubResult::default();
        // A requested scrub does not wait for the scheduled one, which may take hours.
        let _only_one = match speed {
            Speed::Full => Some(self.shared.scrubbing.lock().await),
            Speed::Throttled => None,
        };
        let scrubbed = match self.health.response() {
            None => self.scrub_all(speed, &mut result).await,
            Some(_) => Ok(()),
        };
        result.damage = self.health.damage().map(|damage| damage.describe());
        result.error = scrubbed.err().filter(|_| result.damage.is_none()).map(|error| error.describe());
        result
    }

    async fn scrub_all(&self, speed: Speed, result: &mut ScrubResult) -> Result<(), StateError> {
        self.scrub_state(false, speed, result).await?;
        self.scrub_small_files(result).await?;
        self.scrub_copy(speed, result).await?;
        self.scrub_log(speed, result).await?;
        let clock = self.clock.clone();
        let recorded = self.health.run(speed, move |health, _| {
            health.record_scrub(clock.wall_ms());
            Ok(())
        });
        recorded.await?;
        tracing::info!(group = self.health.group, bytes = result.bytes, "metadata scrubbed");
        Ok(())
    }

    /// Verifies the state, and then leaves a snapshot that is verified or freshly made from it.
    pub(super) async fn scrub_state(
        &self,
        is_snapshot_suspect: bool,
        speed: Speed,
        result: &mut ScrubResult,
    ) -> Result<(), StateError> {
        if self.is_simulated() {
            return Err(io_error("scrub", &self.health.dir)(io::ErrorKind::Unsupported.into()));
        }
        if self.applier.applied_index().is_none() {
            return Ok(());
        }
        // The state is read through a snapshot that is not published, because the published one may be the
        // only intact source.
        let scratch = self.applier.scratch_snapshot().await?;
        let verified = self.health.run(speed, move |health, pace| {
            health.verify(scratch.path(), pace).inspect_err(|error| health.report_if_corrupt(error))?;
            Ok(pace.bytes)
        });
        result.bytes += verified.await?;

        let Some(snapshot) = self.snapshots.current() else { return Ok(()) };
        let dir = snapshot.state_dir();
        let bytes = self.health.run(speed, move |_, _| Ok(size_bytes(&dir).unwrap_or(0))).await?;
        if !is_snapshot_suspect && bytes > SCRUB_SNAPSHOT_BYTES_MAX {
            return self.replace_snapshot(Some(snapshot)).await;
        }
        if let Some(cause) = self.find_damage(&snapshot, speed, result).await? {
            self.replace_snapshot(Some(snapshot)).await?;
            self.record_repair(format!("replaced a damaged snapshot: {cause}"), result).await?;
        }
        Ok(())
    }

    async fn find_damage(
        &self,
        published: &Arc<Published>,
        speed: Speed,
        result: &mut ScrubResult,
    ) -> Result<Option<String>, StateError> {
        let published = published.clone();
        let verified = self
            .health
            .run(speed, move |health, pace| health.verify_published(&published, pace).map(|()| pace.bytes));
        match verified.await {
            Ok(bytes) => result.bytes += bytes,
            Err(StateError::Corrupt(cause)) => return Ok(Some(cause)),
            Err(error) => return Err(error),
        }
        Ok(None)
    }

    /// Has openraft build a snapshot, so that it knows the position of the current one.
    pub(super) async fn replace_snapshot(&self, old: Option<Arc<Published>>) -> Result<(), StateError> {
        let replaced = async {
            while self
                .snapshots
                .current()
                .is_none_or(|new| old.as_ref().is_some_and(|old| Arc::ptr_eq(&new, old)))
            {
                self.raft.trigger().snapshot().await.map_err(io::Error::other)?;
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
            io::Result::Ok(())
        };
        let replaced =
            tokio::time::timeout(INTEGRITY_RETRY, replaced).await.unwrap_or_else(|late| Err(late.into()));
        replaced.map_err(io_error("replace the snapshot in", self.snapshots.dir()))?;
        // Dropping the last reference deletes the files, which blocks.
        let deleted = self.health.run(Speed::Full, move |_, _| {
            drop(old);
            Ok(())
        });
        deleted.await
    }

    async fn scrub_copy(&self, speed: Speed, result: &mut ScrubResult) -> Result<(), StateError> {
        let Some(copy) = self.copies.current() else { return Ok(()) };
        let Some(cause) = self.find_damage(&copy, speed, result).await? else { return Ok(()) };
        self.remove_copy(Some(copy)).await;
        self.record_repair(format!("replaced a damaged recovery copy: {cause}"), result).await?;
        self.update_copy(speed).await
    }

    async fn scrub_log(&self, speed: Speed, result: &mut ScrubResult) -> Result<(), StateError> {
        let log = self.log.clone();
        let verified = self.health.run(speed, move |health, pace| {
            let verified = log.verify(&mut |bytes| pace.advance(bytes));
            pace.check()?;
            if let Some(error) =
                verified.as_ref().err().filter(|error| error.kind() == io::ErrorKind::InvalidData)
            {
                health.report(Part::Log, error.to_string());
            }
            verified.map(|()| pace.bytes).map_err(io_error("verify the log in", &health.dir))
        });
        result.bytes += verified.await?;
        for repair in self.log.take_repairs() {
            self.record_repair(repair, result).await?;
        }
        Ok(())
    }

    async fn scrub_small_files(&self, result: &mut ScrubResult) -> Result<(), StateError> {
        let published = [self.snapshots.current(), self.copies.current()];
        let repaired = self.health.run(Speed::Full, move |health, _| {
            let disk = health.disk.as_ref();
            drop_cached(&health.dir, false);
            let mut repairs = repair_small_files(disk, &health.dir).map_err(|error| match error {
                // Only a start decides what becomes of a member without a readable identity.
                StartError::Corrupt { path, what } => {
                    let cause = format!("{}: {what}", path.display());
                    health.report(Part::Log, cause.clone());
                    StateError::Corrupt(cause)
                }
                other => io_error("repair the files in", &health.dir)(io::Error::other(other)),
            })?;
            // A snapshot or copy whose metadata is beyond repair fails its verification.
            let metas = published.iter().flatten().map(|published| published.meta_path());
            repairs.extend(metas.filter_map(|path| checked_file::repair(disk, &path).ok()?));
            Ok(repairs)
        });
        for repair in repaired.await? {
            self.record_repair(repair, result).await?;
        }
        Ok(())
    }

    async fn record_repair(&self, text: String, result: &mut ScrubResult) -> Result<(), StateError> {
        let now_ms = self.clock.wall_ms();
        result.repaired.push(text.clone());
        let recorded = self.health.run(Speed::Full, move |health, _| {
            health.record_repair(now_ms, text);
            Ok(())
        });
        recorded.await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn schedule_continues_from_the_last_scrub() {
        let seconds = |every, last_s: Option<u64>| {
            let (every, delay_min) = (Duration::from_secs(every), Duration::from_secs(10));
            next_delay(every, last_s.map(|s| s * 1000), 1_000_000, delay_min).as_secs()
        };
        assert_eq!(seconds(100, Some(970)), 70);
        assert_eq!(seconds(100, Some(500)), 10, "overdue");
        assert_eq!(seconds(100, None), 10, "never scrubbed");
        assert_eq!(seconds(2, None), 2, "short interval");
        assert_eq!(seconds(100, Some(9_000)), 100, "the clock went back");
    }
}
