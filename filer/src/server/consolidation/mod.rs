//! The leader's job that empties sparse volumes, so that their number stays bounded under churn.
//!
//! Compaction shrinks a volume, but one surviving content keeps it. This job copies the survivors to writable
//! volumes and points their rows there. Garbage collection then deletes the old needles, after the grace period and
//! any backup that needs them, and the masters drop the empty volume.

mod selection;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedNeedle};
use hay_cluster_client::{ReplicaReader, Writer};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::model::{Copy, CopyState};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::command::offsite::{Healed, OffsiteOp};
use hay_namespace::gc::is_held;
use hay_namespace::offsite::is_shippable;
use hay_namespace::reconcile::copy_of_needle;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_offsite::OffsiteError;

use self::selection::select;
use super::core::Core;
use super::filer::Filer;
use super::jobs::leadership::{Leadership, STANDBY};
use super::offsite::fetcher::store_needle;
use super::volumes::probe::{list_needles, read_copy};
use crate::limits::{
    CONSOLIDATION_BATCH_MAX, CONSOLIDATION_IN_FLIGHT_MAX, CONSOLIDATION_INTERVAL, CONSOLIDATION_PAUSE_FACTOR,
    CONSOLIDATION_RETRY_INTERVALS,
};
use crate::store::Effort;

impl Filer {
    /// Starts the job that empties sparse volumes. It stops with the filer.
    pub fn consolidate(&self, replicas: Arc<ReplicaReader>, writer: Writer, gc_grace: Duration) {
        let interval = gc_grace.clamp(*CONSOLIDATION_INTERVAL.start(), *CONSOLIDATION_INTERVAL.end());
        self.start_job(Consolidation {
            core: self.core.clone(),
            replicas,
            writer,
            leadership: Leadership::watch(&self.core),
            interval,
            next_pass_at: self.core.clock.monotonic() + interval,
            attempted_at: BTreeMap::new(),
        });
    }
}

/// All times are on the monotonic clock.
struct Consolidation {
    core: Arc<Core>,
    replicas: Arc<ReplicaReader>,
    writer: Writer,
    leadership: Leadership,
    interval: Duration,
    next_pass_at: Duration,
    /// The recent attempts to empty a volume. Its old needles remain for a while, so it still looks sparse.
    attempted_at: BTreeMap<VolumeId, Duration>,
}

impl Consolidation {
    /// Empties the selected volumes. One that fails does not hold up the others; its error is returned at the end.
    async fn pass(&mut self, progress: &Progress) -> Result<(), OffsiteError> {
        let volumes = self.replicas.volumes().await?;
        self.forget_old_attempts();
        let selected = select(&volumes, |id| self.attempted_at.contains_key(&id));
        let mut first_error = None;
        for volume in selected {
            let would_lose_replicas = self.writer.replicas().await? < volume.members.len();
            if would_lose_replicas {
                continue;
            }
            progress.set_detail(format!("emptying volume {}", volume.id));
            self.attempted_at.insert(volume.id, self.core.clock.monotonic());
            if let Err(error) = self.empty(volume, progress).await {
                first_error.get_or_insert(error);
            }
            self.core.backend.check_leader()?;
        }
        first_error.map_or(Ok(()), Err)
    }

    fn forget_old_attempts(&mut self) {
        let now = self.core.clock.monotonic();
        let retry_after = self.interval * CONSOLIDATION_RETRY_INTERVALS;
        self.attempted_at.retain(|_, attempted_at| now < *attempted_at + retry_after);
    }

    /// Moves a volume's contents, in their stored order.
    async fn empty(&self, volume: &VolumeInfo, progress: &Progress) -> Result<(), OffsiteError> {
        let mut from: Option<ListCursor> = None;
        loop {
            let page = list_needles(self.replicas.as_ref(), volume, from).await?;
            for needles in page.needles.chunks(CONSOLIDATION_BATCH_MAX) {
                self.core.backend.check_leader()?;
                let started_at = self.core.clock.monotonic();
                self.move_batch(volume, needles.to_vec()).await?;
                let elapsed = self.core.clock.monotonic().saturating_sub(started_at);
                progress.throttle(elapsed * CONSOLIDATION_PAUSE_FACTOR).await;
            }
            from = page.next;
            if from.is_none() {
                return Ok(());
            }
        }
    }

    /// Stores the referenced copies among `needles` in new needles, and then points their rows there.
    async fn move_batch(&self, volume: &VolumeInfo, needles: Vec<ListedNeedle>) -> Result<(), OffsiteError> {
        let copies = self.referenced_copies(volume.id, needles).await?;
        let mut stores = Vec::new();
        for (hash, copy) in copies {
            stores.push(self.store_again(volume, hash, copy));
        }
        let results: Vec<_> = stream::iter(stores).buffered(CONSOLIDATION_IN_FLIGHT_MAX).collect().await;

        let mut moved = Vec::new();
        let mut first_error = None;
        for result in results {
            match result {
                Ok(replacement) => moved.push(replacement),
                Err(error) => _ = first_error.get_or_insert(error),
            }
        }
        // The new needles are recorded even if others failed, because they would be orphans without their rows.
        if !moved.is_empty() {
            metrics::counter!("hay_filer_consolidated_copies_total").increment(moved.len() as u64);
            // A move replaces a copy's needle just as a repair from the off-site bucket does, so it uses the same
            // command. That skips a copy that has changed since the query.
            self.core.propose(Op::Offsite(OffsiteOp::Healed(moved))).await?;
        }
        first_error.map_or(Ok(()), Err)
    }

    /// Returns the live copies among `needles` that a tenant references. The other needles stay: backups expire,
    /// garbage is collected, and orphans are never touched.
    async fn referenced_copies(
        &self,
        volume: VolumeId,
        needles: Vec<ListedNeedle>,
    ) -> Result<Vec<(ContentHash, Copy)>, Failure> {
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let mut referenced = Vec::new();
            for needle in &needles {
                if let Some((hash, copy)) = copy_of_needle(rows, volume, needle.key, needle.cookie)?
                    && copy.state == CopyState::Live
                    // This leaves out the parts of backups.
                    && is_shippable(&hash, &copy)
                    && is_held(rows, copy.id)?
                {
                    referenced.push((hash, copy));
                }
            }
            Ok(referenced)
        };
        self.core.reader.query(Effort::Large, query).await
    }

    /// Stores the bytes of `copy` in a writable volume, and returns the change that its row needs.
    async fn store_again(
        &self,
        volume: &VolumeInfo,
        hash: ContentHash,
        copy: Copy,
    ) -> Result<Healed, OffsiteError> {
        let data = read_copy(self.replicas.as_ref(), volume, &hash, &copy).await?;
        if data.len() != copy.stored_bytes as usize {
            let message = format!("content {hash} in volume {} has the wrong length", volume.id);
            return Err(OffsiteError::other(message));
        }
        let needle = store_needle(&self.core, &self.writer, &hash, copy, data).await?;
        Ok(Healed { hash, lost: copy, needle })
    }
}

impl Job for Consolidation {
    const NAME: &'static str = "consolidation";
    type Error = OffsiteError;

    async fn run(&mut self, progress: &Progress) -> Result<Next, OffsiteError> {
        if !self.leadership.is_leader() {
            return Ok(STANDBY);
        }
        let now = self.core.clock.monotonic();
        if now < self.next_pass_at {
            return Ok(Next::Idle(self.next_pass_at - now));
        }
        Box::pin(self.pass(progress)).await?;
        self.next_pass_at = self.core.clock.monotonic() + self.interval;
        Ok(Next::Idle(self.interval))
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        self.interval
    }
}
