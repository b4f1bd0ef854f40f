//! The background jobs of tiering: caching frequently read needles on the hot tier (*promotion*), auditing
//! the cold tier's bucket, and saving each volume's read statistics (its heat).

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use hay_common::ids::VolumeId;
use hay_common::limits::HEARTBEAT_INTERVAL;
use hay_jobs::{Job, JobBoard, Next, Progress};
use tokio::sync::watch;

use super::Tiers;
use super::claim::ClaimError;
use super::promoted::{Promoted, Promotion};
use crate::erasure::jobs::{IndexAuditJob, ShardScrubJob};
use crate::limits::{BUCKET_AUDIT_POLL, CLAIM_POLL, HEAT_SAVE_EVERY};

/// Runs the jobs that apply to this server until `stopped` is set. Then saves the heat and closes the cache of
/// promoted copies.
pub(crate) fn run(
    board: &JobBoard,
    tiers: Arc<Tiers>,
    stopped: watch::Receiver<bool>,
) -> impl Future<Output = ()> + Send + use<> {
    let promotion = tiers.owned_cache().map(|cache| PromotionJob::new(tiers.clone(), cache.clone()));
    let promotion = OptionFuture::from(promotion.map(|job| board.run(job, stopped.clone())));
    let audit = tiers.cold.is_some().then(|| BucketAuditJob { tiers: tiers.clone() });
    let audit = OptionFuture::from(audit.map(|job| board.run(job, stopped.clone())));
    let claim = tiers.claimer.is_some().then(|| ClaimJob { tiers: tiers.clone() });
    let claim = OptionFuture::from(claim.map(|job| board.run(job, stopped.clone())));
    let index_audit =
        OptionFuture::from(tiers.coded.clone().map(|coded| board.run(IndexAuditJob(coded), stopped.clone())));
    let has_shards =
        tiers.role.accepts_shards && !tiers.holds_stubs() || !tiers.store.shards.reports().is_empty();
    let scrub = has_shards.then(|| ShardScrubJob::new(tiers.store.clone(), tiers.clock.clone()));
    let scrub = OptionFuture::from(scrub.map(|job| board.run(job, stopped.clone())));
    let save_heat = board.run(SaveHeatJob { tiers: tiers.clone() }, stopped);
    async move {
        tokio::join!(promotion, audit, claim, index_audit, scrub, save_heat);
        if let Some(claimer) = &tiers.claimer {
            claimer.renew_before_stop().await;
        }
        tiers.save_heat().await;
        if let Some(cold) = &tiers.cold {
            cold.save_findings().await;
        }
        if let Some(cache) = tiers.owned_cache() {
            cache.close().await;
        }
    }
}

/// Promotes queued needles, ages the read counts and evicts segments.
struct PromotionJob {
    tiers: Arc<Tiers>,
    cache: Arc<Promoted>,
    batch: Vec<Promotion>,
    /// When the read counts were last halved, on the monotonic clock.
    decayed_at: Duration,
    has_failed: bool,
    /// The process's volumes at the previous run.
    held: Option<BTreeSet<VolumeId>>,
}

impl PromotionJob {
    fn new(tiers: Arc<Tiers>, cache: Arc<Promoted>) -> Self {
        cache.set_hot_store(&tiers.store);
        let decayed_at = tiers.clock.monotonic();
        Self { tiers, cache, batch: Vec::new(), decayed_at, has_failed: false, held: None }
    }
}

impl Job for PromotionJob {
    const NAME: &'static str = "promotion";
    type Error = String;

    async fn run(&mut self, progress: &Progress) -> Result<Next, String> {
        if std::mem::take(&mut self.has_failed) {
            // The last run may have failed on a full disk, so query the free space again.
            self.cache.refresh_space().await;
            // A retry starts without a wakeup, so take the needles that were queued meanwhile.
            self.cache.receive(&mut self.batch).now_or_never();
        }
        let batch = std::mem::take(&mut self.batch);
        self.cache.erase_departed(&mut self.held).await?;
        let Some(settings) = self.tiers.heat_settings() else { return Ok(Next::Idle(HEARTBEAT_INTERVAL)) };
        let clock = &self.tiers.clock;
        let started_at = clock.monotonic();
        if started_at.saturating_sub(self.decayed_at) >= settings.promote_window {
            self.decayed_at = started_at;
            self.cache.decay();
        }
        let bytes = self.cache.promote(batch).await.inspect_err(|_| self.has_failed = true)?;
        let duration_at_limit =
            Duration::from_micros(bytes.saturating_mul(1_000_000) / settings.move_bytes_per_s.max(1));
        progress
            .throttle(duration_at_limit.saturating_sub(clock.monotonic().saturating_sub(started_at)))
            .await;
        Ok(Next::Idle(HEARTBEAT_INTERVAL))
    }

    async fn wakeup(&mut self) {
        self.cache.receive(&mut self.batch).await;
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        HEARTBEAT_INTERVAL
    }
}

/// Probes the bucket and audits the cold volumes that are due. Fails while the bucket is unavailable.
struct BucketAuditJob {
    tiers: Arc<Tiers>,
}

impl Job for BucketAuditJob {
    const NAME: &'static str = "bucket-audit";
    type Error = String;

    async fn run(&mut self, _: &Progress) -> Result<Next, String> {
        let Some(cold) = &self.tiers.cold else { return Ok(Next::Idle(Duration::MAX)) };
        let check_every = self.tiers.heat_settings().map(|settings| settings.check_every);
        let next =
            if cold.run_due(check_every).await { Next::Continue } else { Next::Idle(BUCKET_AUDIT_POLL) };
        cold.bucket.problem().map_or(Ok(next), Err)
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        BUCKET_AUDIT_POLL
    }
}

/// Takes and renews the server's claim on the bucket.
struct ClaimJob {
    tiers: Arc<Tiers>,
}

impl Job for ClaimJob {
    const NAME: &'static str = "bucket-claim";
    type Error = ClaimError;

    async fn run(&mut self, _: &Progress) -> Result<Next, ClaimError> {
        let (Some(claimer), Some(cold)) = (&self.tiers.claimer, &self.tiers.cold) else {
            return Ok(Next::Idle(Duration::MAX));
        };
        let was_held = claimer.is_held();
        let pause = claimer.step().await?;
        // The probes so far have only listed.
        cold.state.lock().is_probe_due |= !was_held && claimer.is_held();
        Ok(Next::Idle(pause))
    }

    async fn wakeup(&mut self) {
        match &self.tiers.claimer {
            Some(claimer) => claimer.wakeup.notified().await,
            None => std::future::pending().await,
        }
    }

    fn retry_delay(&self, _failures: u32) -> Duration {
        CLAIM_POLL
    }
}

/// Writes the heat of volumes to disk if it has changed.
struct SaveHeatJob {
    tiers: Arc<Tiers>,
}

impl Job for SaveHeatJob {
    const NAME: &'static str = "save-heat";
    type Error = Infallible;

    async fn run(&mut self, _: &Progress) -> Result<Next, Infallible> {
        self.tiers.save_heat().await;
        Ok(Next::Idle(HEAT_SAVE_EVERY))
    }
}
