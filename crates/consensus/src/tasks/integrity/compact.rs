//! Removes deleted data from all files of a member: the state, the snapshot, the recovery copy and the log.

use std::io;

use tokio::sync::oneshot;

use super::recovery_copy::require_space;
use super::{Guardian, ScrubResult};
use crate::limits::{INTEGRITY_RETRY, SNAPSHOT_POLL_INTERVAL};
use crate::machine::StateError;
use crate::storage::files::{Speed, io_error, size_bytes};
use crate::storage::log::Request;

impl Guardian {
    pub(crate) async fn compact(&self) -> Result<(), StateError> {
        // The snapshot keeps the old files until the new ones are written.
        let (snapshot, reserve_bytes) = (self.applier.scratch_snapshot().await?, self.reserve_bytes);
        let has_space = self.health.run(Speed::Full, move |health, _| {
            require_space(health, size_bytes(snapshot.path())?, reserve_bytes)
        });
        has_space.await?;
        // The older copies of the state are about to go, so it must be intact.
        self.scrub_state(false, Speed::Full, &mut ScrubResult::default()).await?;
        // Later entries go to a new segment, so that the purge frees all segments with earlier ones.
        self.wipe_log(true).await?;
        let last = self.log.shared.index.lock().last().map(|id| id.index);
        self.wait_until("apply the log in", || self.applier.applied_index() >= last).await?;
        let compact = self.applier.compactor().await?;
        self.health.run(Speed::Full, move |_, _| compact()).await?;
        // A snapshot that was being built may still link the old files.
        drop(self.applier.scratch_snapshot().await?);
        let old = self.snapshots.current();
        self.replace_snapshot(old).await?;
        let upto = self.snapshots.current().and_then(|snapshot| snapshot.index());
        {
            let _no_renewal = self.shared.copy_bytes.lock().await;
            self.remove_copy(self.copies.current()).await;
            self.wait_until("take a snapshot in", || {
                self.raft.metrics().borrow().snapshot.map(|id| id.index) >= upto
            })
            .await?;
            let requested = self.raft.trigger().purge_log(upto.unwrap_or_default()).await;
            requested.map_err(|error| StateError::Engine(error.into()))?;
            self.wait_until("purge the log in", || self.purged() >= upto).await?;
        }
        self.wipe_log(false).await?;
        // The status warns if the copy cannot be made.
        drop(self.update_copy(Speed::Full).await);
        tracing::info!(group = self.health.group, "metadata compacted");
        Ok(())
    }

    async fn wipe_log(&self, rotate: bool) -> Result<(), StateError> {
        let (done, wiped) = oneshot::channel();
        let wiped = async {
            self.log.send(Request::Wipe { rotate, done })?;
            wiped.await.map_err(io::Error::other)?
        };
        wiped.await.map_err(io_error("clear the unused log segments in", &self.health.dir))
    }

    async fn wait_until(&self, what: &'static str, is_done: impl Fn() -> bool) -> Result<(), StateError> {
        let done = async {
            while !is_done() {
                tokio::time::sleep(SNAPSHOT_POLL_INTERVAL).await;
            }
        };
        let done = tokio::time::timeout(INTEGRITY_RETRY, done).await;
        done.map_err(|late| io_error(what, &self.health.dir)(late.into()))
    }
}
