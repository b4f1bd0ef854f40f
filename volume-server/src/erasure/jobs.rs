//! The background jobs of erasure coding.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use hay_common::clock::SharedClock;
use hay_common::limits::HEARTBEAT_INTERVAL;
use hay_common::tiers::{ShardId, ShardReport};
use hay_jobs::{Job, Next, Progress};

use super::Coded;
use crate::limits::{MAINTENANCE_PAUSE_FACTOR, RECHECK_INTERVAL_MAX};
use crate::pacing::pause_after_step;
use crate::store::{ScrubTimes, Store, rows};

/// Measures the live data of the coded volumes that have changed.
pub(crate) struct IndexAuditJob(pub Arc<Coded>);

impl Job for IndexAuditJob {
    const NAME: &'static str = "index-audit";
    type Error = String;

    async fn run(&mut self, progress: &Progress) -> Result<Next, String> {
        let (clock, mut result) = (&self.0.client.clock, Ok(Next::Idle(HEARTBEAT_INTERVAL)));
        for volume in self.0.due_for_audit() {
            let started_at = clock.monotonic();
            if let Err(failure) = self.0.audit(volume).await {
                result = Err(failure.message);
            }
            progress.throttle(clock.monotonic().saturating_sub(started_at) * MAINTENANCE_PAUSE_FACTOR).await;
        }
        result
    }
}

/// Reads each shard of the directory periodically. The masters rebuild those that are corrupt.
pub(crate) struct ShardScrubJob {
    store: Arc<Store>,
    clock: SharedClock,
    /// What the file holds. `None` until it has been read.
    saved: Option<ScrubTimes>,
    /// When the scrub of a corrupt shard is repeated, because the fault may have been temporary.
    retries: BTreeMap<ShardId, Duration>,
}

impl ShardScrubJob {
    pub fn new(store: Arc<Store>, clock: SharedClock) -> Self {
        Self { store, clock, saved: None, retries: BTreeMap::new() }
    }

    async fn load(&self) -> ScrubTimes {
        let shards = self.store.shards.clone();
        self.store.blocking(move || shards.load_scrubs()).await.unwrap_or_default()
    }

    async fn save(&self, times: &ScrubTimes) -> Result<(), String> {
        let (shards, times) = (self.store.shards.clone(), times.clone());
        let saved = self.store.blocking(move || shards.save_scrubs(times)).await;
        saved.map_err(|error| error.to_string())?.map_err(|error| error.full_message())
    }

    /// Returns whether the shard is intact.
    async fn scrub(&self, id: ShardId, progress: &Progress) -> bool {
        let shards = &self.store.shards;
        let Ok(file) = shards.file(id) else { return false };
        for row in rows(0..file.length()) {
            let started_at = self.clock.monotonic();
            let Ok(data) = shards.read(id, row, true).await else { return false };
            let (elapsed, rate) = (
                self.clock.monotonic().saturating_sub(started_at),
                self.store.config().maintenance_bytes_per_s,
            );
            progress.throttle(pause_after_step(data.len() as u64, elapsed, rate)).await;
        }
        let is_intact = shards.has_intact_header(id).await;
        shards.set_corrupt(&file, !is_intact);
        is_intact
    }
}

impl Job for ShardScrubJob {
    const NAME: &'static str = "shard-scrub";
    type Error = String;

    async fn run(&mut self, progress: &Progress) -> Result<Next, String> {
        let saved = match self.saved.take() {
            Some(saved) => saved,
            None => self.load().await,
        };
        let (now, wall_ms, every) =
            (self.clock.monotonic(), self.clock.wall_ms(), self.store.config().scrub_every);
        let mut shards = self.store.shards.reports();
        shards.retain(|_, shard| shard.summary.is_some());
        self.retries.retain(|_, at| now < *at);
        let key = |id: ShardId| (id.stripe.0, id.number);
        // A new shard has just been read back.
        let scrubbed_ms = |shard: &ShardReport| {
            if shard.is_corrupt { 0 } else { saved.get(&key(shard.id)).copied().unwrap_or(wall_ms) }
        };
        let is_due = |(ms, id): &(u64, ShardId)| {
            let is_old = !every.is_zero() && Duration::from_millis(wall_ms.abs_diff(*ms)) >= every;
            (*ms == 0 || is_old) && !self.retries.contains_key(id)
        };
        let due = shards.values().map(|shard| (scrubbed_ms(shard), shard.id)).filter(is_due).min();
        let mut times: ScrubTimes =
            shards.values().map(|shard| (key(shard.id), scrubbed_ms(shard))).collect();
        if let Some((_, id)) = due {
            let is_intact = self.scrub(id, progress).await;
            times.insert(key(id), if is_intact { self.clock.wall_ms() } else { 0 });
            self.retries.extend((!is_intact).then(|| (id, self.clock.monotonic() + RECHECK_INTERVAL_MAX)));
        }
        let result = if times == saved { Ok(()) } else { self.save(&times).await };
        self.saved = Some(times);
        result.map(|()| if due.is_some() { Next::Continue } else { Next::Idle(HEARTBEAT_INTERVAL) })
    }
}
