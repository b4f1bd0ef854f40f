//! The leader's job that empties sparse volumes, so that their number stays bounded under churn.
//!
//! Compaction shrinks a volume, but one surviving content keeps it. This job copies the survivors to writable
//! volumes and points their rows there. Garbage collection then deletes the old needles, after the grace period and
//! any backup that needs them, and the masters drop the empty volume.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use hay_cluster_client::master::VolumeInfo;
use hay_cluster_client::replicas::{ListCursor, ListedNeedle};
use hay_cluster_client::{ReplicaReader, Writer};
use hay_common::error::Failure;
use hay_common::ids::{ContentHash, VolumeId};
use hay_common::model::{Copy, CopyState, VolumeState};
use hay_jobs::{Job, Next, Progress};
use hay_namespace::command::Op;
use hay_namespace::command::offsite::{Healed, OffsiteOp};
use hay_namespace::gc::is_held;
use hay_namespace::offsite::is_shippable;
use hay_namespace::reconcile::copy_of_needle;
use hay_namespace::refusal::Refusal;
use hay_namespace::rows::Rows;
use hay_offsite::OffsiteError;

use super::core::Core;
use super::filer::Filer;
use super::jobs::leadership::{Leadership, STANDBY};
use super::offsite::fetcher::store_needle;
use super::volumes::probe::{list_needles, read_copy};
use crate::limits::{
    CONSOLIDATION_BATCH_MAX, CONSOLIDATION_IN_FLIGHT_MAX, CONSOLIDATION_INTERVAL, CONSOLIDATION_PAUSE_FACTOR,
    CONSOLIDATION_RETRY_INTERVALS, SPARSE_VOLUME_DIVISOR, SPARSE_VOLUME_REFERENCE_BYTES_MIN,
    SPARSE_VOLUME_REFERENCES, SPARSE_VOLUMES_MAX,
};
use crate::store::Effort;

impl Filer {
    /// Starts the job that empties sparse volumes. It stops with the filer.
    pub fn consolidate(&self, replicas: Arc<ReplicaReader>, writer: Writer, gc_grace: Duration) {
        let (core, leadership) = (self.core.clone(), Leadership::watch(&self.core));
        let interval = gc_grace.clamp(*CONSOLIDATION_INTERVAL.start(), *CONSOLIDATION_INTERVAL.end());
        let due = core.clock.monotonic() + interval;
        self.start_job(Consolidation {
            core,
            replicas,
            writer,
            leadership,
            interval,
            due,
            emptied: BTreeMap::new(),
        });
    }
}

struct Consolidation {
    core: Arc<Core>,
    replicas: Arc<ReplicaReader>,
    writer: Writer,
    leadership: Leadership,
    interval: Duration,
    due: Duration,
    /// When each volume that still exists was last emptied.
    emptied: BTreeMap<VolumeId, Duration>,
}

fn live_bytes(volume: &VolumeInfo) -> u64 {
    volume.size_bytes.saturating_sub(volume.garbage_bytes)
}

/// Takes the volumes in id order, and returns those to empty, the cheapest first. None while few are sparse, because a move costs a write and puts old
/// contents back into the hot tier.
fn select(volumes: &[VolumeInfo], is_emptied: impl Fn(VolumeId) -> bool) -> Vec<&VolumeInfo> {
    // The moved contents must end up in volumes that are not sparse, so an old large volume is no measure.
    let newest = volumes.iter().rev().take(SPARSE_VOLUME_REFERENCES);
    let largest = newest.map(|volume| volume.size_bytes).fold(SPARSE_VOLUME_REFERENCE_BYTES_MIN, u64::max);
    let is_sound = |volume: &VolumeInfo| {
        volume.read_only_reason.is_none()
            && volume.members.iter().all(|member| member.alive && !member.filling && member.damaged == 0)
    };
    let is_sparse = |volume: &&VolumeInfo| {
        volume.state == VolumeState::Sealed
            && volume.needles > 0
            && live_bytes(volume) < largest / SPARSE_VOLUME_DIVISOR
            && volume.collection.is_empty()
            && !volume.is_cold_or_coded()
            && is_sound(volume)
            && !is_emptied(volume.id)
    };
    let mut sparse: Vec<&VolumeInfo> = volumes.iter().filter(is_sparse).collect();
    sparse.sort_by_key(|volume| live_bytes(volume));
    sparse.truncate(if sparse.len() > SPARSE_VOLUMES_MAX {
        sparse.len() - SPARSE_VOLUMES_MAX / 2
    } else {
        0
    });
    sparse
}

impl Consolidation {
    async fn pass(&mut self, progress: &Progress) -> Result<(), OffsiteError> {
        let volumes = self.replicas.volumes().await?;
        let (now, retry_after) = (self.core.clock.monotonic(), self.interval * CONSOLIDATION_RETRY_INTERVALS);
        self.emptied.retain(|_, at| now < *at + retry_after);
        let mut outcome = Ok(());
        for volume in select(&volumes, |id| self.emptied.contains_key(&id)) {
            // A content must not lose replicas by moving.
            if self.writer.replicas().await? < volume.members.len() {
                continue;
            }
            progress.set_detail(format!("emptying volume {}", volume.id));
            // A volume that fails must not hold up the others.
            self.emptied.insert(volume.id, self.core.clock.monotonic());
            outcome = outcome.and(self.empty(volume, progress).await);
            self.core.backend.check_leader()?;
        }
        outcome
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

    async fn move_batch(&self, volume: &VolumeInfo, needles: Vec<ListedNeedle>) -> Result<(), OffsiteError> {
        let copies = self.needed_copies(volume.id, needles).await?;
        let moves: Vec<_> = copies.into_iter().map(|(hash, copy)| self.store(volume, hash, copy)).collect();
        let results: Vec<_> = stream::iter(moves).buffered(CONSOLIDATION_IN_FLIGHT_MAX).collect().await;
        // The needles that have been stored would be orphans without their rows.
        let moved: Vec<Healed> = results.iter().flatten().copied().collect();
        if !moved.is_empty() {
            metrics::counter!("hay_filer_consolidated_copies_total").increment(moved.len() as u64);
            // The command skips a copy that has changed since the query.
            self.core.propose(Op::Offsite(OffsiteOp::Healed(moved))).await?;
        }
        results.into_iter().try_for_each(|result| result.map(drop))
    }

    /// The sound copies that files refer to. Backups and garbage end by themselves, and orphans are never touched.
    async fn needed_copies(
        &self,
        volume: VolumeId,
        needles: Vec<ListedNeedle>,
    ) -> Result<Vec<(ContentHash, Copy)>, Failure> {
        let query = move |rows: &dyn Rows| -> Result<_, Refusal> {
            let mut needed = Vec::new();
            for needle in &needles {
                if let Some((hash, copy)) = copy_of_needle(rows, volume, needle.key, needle.cookie)?
                    && copy.state == CopyState::Live
                    && is_shippable(&hash, &copy)
                    && is_held(rows, copy.id)?
                {
                    needed.push((hash, copy));
                }
            }
            Ok(needed)
        };
        self.core.reader.query(Effort::Large, query).await
    }

    async fn store(
        &self,
        volume: &VolumeInfo,
        hash: ContentHash,
        copy: Copy,
    ) -> Result<Healed, OffsiteError> {
        let data = read_copy(self.replicas.as_ref(), volume, &hash, &copy, true).await?;
        if data.len() != copy.stored_bytes as usize {
            return Err(OffsiteError::other(format!(
                "content {hash} in volume {} has the wrong length",
                volume.id
            )));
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
        if now < self.due {
            return Ok(Next::Idle(self.due - now));
        }
        Box::pin(self.pass(progress)).await?;
        self.due = self.core.clock.monotonic() + self.interval;
        Ok(Next::Idle(self.interval))
    }

    async fn wakeup(&mut self) {
        self.leadership.changed().await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        self.interval
    }
}

#[cfg(test)]
mod tests {
    use hay_common::ids::Epoch;
    use hay_common::model::SizeClass;

    use super::*;

    fn selected(sizes_mib: impl IntoIterator<Item = u64>) -> Vec<u32> {
        let volume = |(id, size_mib): (u32, u64)| VolumeInfo {
            id: VolumeId(id),
            epoch: Epoch(1),
            class: SizeClass::Large,
            state: VolumeState::Sealed,
            members: Vec::new(),
            size_bytes: size_mib << 20,
            needles: 1,
            garbage_bytes: 0,
            collection: String::new(),
            tier: "hot".to_owned(),
            read_only_reason: None,
            coding: None,
        };
        let volumes: Vec<VolumeInfo> = (0..).zip(sizes_mib).map(volume).collect();
        select(&volumes, |_| false).iter().map(|volume| volume.id.0).collect()
    }

    #[test]
    fn only_the_smallest_of_many_sparse_volumes_are_selected() {
        assert_eq!(selected((0..64).chain([730])), [0; 0]);
        assert_eq!(selected((0..65).rev().chain([730])), (32..65).rev().collect::<Vec<_>>());
        assert_eq!(selected([32 << 10].into_iter().chain([730; 100])), [0; 0]);
        assert_eq!(selected([30; 100]), [0; 0], "the full volumes of a small tier");
    }
}
