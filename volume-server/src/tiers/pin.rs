//! Pins the needles that an operator promotes. Those in the bucket are read in their stored order, and neighbours
//! share a request.
//!
//! The client drives the work in pages of up to 8,192 chunks or 256 MiB. Each replica gets a page's needles of one
//! volume together, sorts them by their position in the bucket, and reads those at most 1 MiB apart with one GET.
//! It stops after two seconds, and the gateway asks again for the rest.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Cookie, NeedleKey, VolumeId};
use hay_common::limits::MIB;
use hay_common::tiers::{PinOutcome, Tier};
use hay_needle::{STUB_CODEC, Stub, record_len};

use super::cold::{all_blocks, runs_with_gap};
use super::{Cold, ColdError, NeedleId, Promoted, Tiers, decode_stub};
use crate::limits::{PIN_CALL_TIME, PIN_GAP_BYTES_MAX, PIN_REQUESTS_CONCURRENT_MAX};
use crate::store::{Needle, Span};

/// A needle and its position in the call.
#[derive(Clone, Copy)]
struct Wanted {
    position: usize,
    id: NeedleId,
}

/// The state of one call.
struct Pinning {
    tiers: Arc<Tiers>,
    cache: Arc<Promoted>,
    volume: VolumeId,
    until_ms: u64,
    /// On the monotonic clock. The call reads at least once, so that repeating it makes progress.
    stops_at: Duration,
    outcomes: Vec<PinOutcome>,
}

impl Tiers {
    /// Keeps promoted copies of needles for `duration`, and returns an outcome for each. This counts as no read.
    pub async fn pin(
        self: &Arc<Self>,
        volume: VolumeId,
        names: Vec<(NeedleKey, Cookie)>,
        duration: Duration,
    ) -> Result<Vec<PinOutcome>, Failure> {
        if self.store.state(volume).is_none() {
            let message = format!("volume {volume} has left this server; try again");
            return Err(Failure::new(ErrorCode::Unavailable, message));
        }
        let Some(cache) = self.promoted() else {
            // A volume that is being moved can have a member in the hot tier.
            let outcome = if self.tier == Tier::Hot { PinOutcome::Pinned } else { PinOutcome::NoSpace };
            return Ok(vec![outcome; names.len()]);
        };
        let stops_at = self.clock.monotonic() + PIN_CALL_TIME;
        // One call at a time, which bounds the memory and keeps the pinned copies within their share.
        let exclusive = cache.pinning.clone().lock_owned().await;
        let duration_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let pinning = Pinning {
            tiers: self.clone(),
            cache: cache.clone(),
            volume,
            until_ms: self.clock.wall_ms().saturating_add(duration_ms),
            stops_at,
            outcomes: vec![PinOutcome::Pending; names.len()],
        };
        // A task, because a caller that gives up must not interrupt an eviction.
        let task = tokio::spawn(async move {
            let _exclusive = exclusive;
            pinning.run(names).await
        });
        task.await.map_err(cache_failure)?
    }
}

impl Pinning {
    async fn run(mut self, names: Vec<(NeedleKey, Cookie)>) -> Result<Vec<PinOutcome>, Failure> {
        let volume = self.volume;
        let ids: Vec<_> = names.into_iter().map(|(key, cookie)| NeedleId { volume, key, cookie }).collect();
        let renewed = self.cache.renew(&ids, self.until_ms).await.map_err(cache_failure)?;
        let (mut in_bucket, mut others) = (Vec::new(), Vec::new());
        for (position, (id, is_renewed)) in ids.into_iter().zip(renewed).enumerate() {
            let wanted = Wanted { position, id };
            if is_renewed {
                self.record(wanted, PinOutcome::Pinned);
            } else if let Some(stub) = self.stub_to_fetch(id).await {
                in_bucket.push((wanted, stub));
            } else {
                others.push(wanted);
            }
        }
        // The others go first, because the copies that some of them have could be evicted by those from the bucket.
        self.pin_singly(others).await?;
        if let Some(cold) = &self.tiers.clone().cold {
            self.pin_from_bucket(cold, in_bucket).await?;
        }
        Ok(self.outcomes)
    }

    /// The needle's stub, if only the bucket has its data.
    async fn stub_to_fetch(&self, id: NeedleId) -> Option<Stub> {
        if self.tiers.cold.is_none() || self.cache.length_max(id).await.is_some() {
            return None;
        }
        let stored = self.tiers.store.read(id.volume, id.key, id.cookie).await.ok()?;
        decode_stub(&stored).ok().filter(|_| stored.codec == STUB_CODEC)
    }

    /// Pins needles from their ordinary copies, a local volume or shards.
    async fn pin_singly(&mut self, needles: Vec<Wanted>) -> Result<(), Failure> {
        let (mut batch, mut batch_bytes) = (Vec::new(), 0);
        let mut pinnable_bytes = self.cache.pinnable_bytes();
        for wanted in needles {
            if pinnable_bytes == 0 {
                self.record(wanted, PinOutcome::NoSpace);
                continue;
            }
            let needle = match self.cache.read(wanted.id, Span::ALL).await {
                Some(copy) => Some(copy),
                None => self.tiers.read_whole(wanted.id).await,
            };
            match needle {
                Some(needle) if self.cache.accepts_length(needle.length) => {
                    batch_bytes += needle.data.len();
                    pinnable_bytes = pinnable_bytes.saturating_sub(record_len(needle.length));
                    batch.push((wanted, needle));
                }
                Some(_) => self.record(wanted, PinOutcome::NoSpace),
                None => self.record(wanted, PinOutcome::Unreadable),
            }
            if self.is_out_of_time() {
                break;
            }
            if batch_bytes >= MIB {
                self.store(std::mem::take(&mut batch)).await?;
                batch_bytes = 0;
            }
        }
        self.store(batch).await
    }

    async fn pin_from_bucket(
        &mut self,
        cold: &Cold,
        mut needles: Vec<(Wanted, Stub)>,
    ) -> Result<(), Failure> {
        needles.sort_by_key(|(_, stub)| (stub.object, stub.offset));
        let (mut fitting, mut ranges) = (Vec::new(), Vec::new());
        let mut pinnable_bytes = self.cache.pinnable_bytes();
        for (wanted, stub) in needles {
            let bytes = record_len(stub.length);
            if bytes > pinnable_bytes || !self.cache.accepts_length(stub.length) {
                self.record(wanted, PinOutcome::NoSpace);
                continue;
            }
            pinnable_bytes -= bytes;
            fitting.push(wanted);
            ranges.push(all_blocks(stub));
        }
        let runs: Vec<_> = runs_with_gap(&ranges, PIN_GAP_BYTES_MAX).collect();
        let mut fitting = fitting.into_iter();
        for group in runs.chunks(PIN_REQUESTS_CONCURRENT_MAX) {
            let fetches: Vec<_> = group.iter().map(|run| cold.fetch_run(self.volume, run)).collect();
            let fetched = join_all(fetches).await;
            let mut batch = Vec::new();
            for (needle, wanted) in fetched.into_iter().flatten().zip(fitting.by_ref()) {
                match needle {
                    Ok(needle) => batch.push((wanted, needle)),
                    Err(ColdError::Object(..)) => self.record(wanted, PinOutcome::Unreadable),
                    Err(outage) => return Err(outage.into()),
                }
            }
            self.store(batch).await?;
            if self.is_out_of_time() {
                break;
            }
        }
        Ok(())
    }

    async fn store(&mut self, batch: Vec<(Wanted, Needle)>) -> Result<(), Failure> {
        let wanted: Vec<_> = batch.iter().map(|(wanted, _)| *wanted).collect();
        let needles = batch.into_iter().map(|(wanted, needle)| (wanted.id, needle)).collect();
        let origin = Arc::downgrade(&self.tiers);
        let fitted = self.cache.pin(&origin, needles, self.until_ms).await.map_err(cache_failure)?;
        for (wanted, has_fitted) in wanted.into_iter().zip(fitted) {
            self.record(wanted, if has_fitted { PinOutcome::Pinned } else { PinOutcome::NoSpace });
        }
        Ok(())
    }

    fn record(&mut self, wanted: Wanted, outcome: PinOutcome) {
        if let Some(recorded) = self.outcomes.get_mut(wanted.position) {
            *recorded = outcome;
        }
    }

    fn is_out_of_time(&self) -> bool {
        self.tiers.clock.monotonic() >= self.stops_at
    }
}

fn cache_failure(cause: impl Display) -> Failure {
    let message =
        format!("the cache of promoted copies cannot be written: {cause}; check the hot tier's disk");
    Failure::new(ErrorCode::Unavailable, message)
}
