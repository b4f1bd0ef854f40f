//! Stores contents on leased volumes, with retries and hedging.
//!
//! A failed append is retried on another volume. A slow append is hedged on another volume, and the first
//! success wins. A losing append may leave an orphan needle, as any lost reply can.
//!
//! When all disks are full but demotion (moving volumes to a colder tier) is freeing space, a write waits
//! instead of failing.
//!
//! After a hedge, the writer avoids the slow server for a while. That ends as soon as the server takes part in a
//! successful append. Otherwise a writer could soon avoid two of three servers, and with them every replicated volume.
//!
//! One replicated volume may hold only half of a server's 64 MiB append buffer, so a dead replica cannot block other
//! volumes. Eight large appends that wait for memory still fill the connection's window, and delay that gateway's other
//! large appends until they are hedged.

use std::pin::Pin;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use hay_common::error::{ErrorCode, Failure, Remedy};
use hay_common::ids::{Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::limits::SMALL_CONTENT_BYTES_MAX;
use hay_common::model::{Codec, SizeClass};
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_rpc::Phase;
use tokio::time::Sleep;

use crate::grpc::volume::Needle;
use crate::hedges::HedgeBudget;
use crate::limits::{
    DEMOTION_RETRY, DEMOTION_WAIT, HEDGE_AFTER, HEDGE_BYTES_PER_S, HEDGE_RETRY_INTERVAL,
    HEDGES_PER_APPEND_MAX,
};
use crate::master::{MasterClient, NoVolume, Writable};
use crate::volume::{VolumeClient, is_server_error};

/// Retry policy for appends on other volumes.
pub const APPEND_RETRY: RetryPolicy = RetryPolicy {
    attempts_max: 8,
    initial_delay: Duration::from_millis(10),
    max_delay: Duration::from_secs(1),
};

/// The location of a content that is synced on every replica.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stored {
    pub volume: VolumeId,
    /// The epoch in which it was appended.
    pub epoch: Epoch,
    pub cookie: Cookie,
    /// Number of hedged appends that were started. Each may leave an orphan needle.
    pub hedges: u32,
}

/// Stores contents. Cheap to clone.
#[derive(Clone)]
pub struct Writer(Arc<Inner>);

struct Inner {
    master: MasterClient,
    volumes: VolumeClient,
    random: SharedRandom,
    hedges: HedgeBudget,
}

struct Content {
    key: NeedleKey,
    codec: Codec,
    class: SizeClass,
    data: Bytes,
}

/// One of several small contents that are stored in one call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchItem {
    pub key: NeedleKey,
    pub codec: Codec,
    /// The needle's data, already encoded with `codec`.
    pub data: Bytes,
}

impl Writer {
    /// Creates a writer that gets its lease from `master` and appends through `volumes`.
    pub fn new(master: MasterClient, volumes: VolumeClient, random: SharedRandom) -> Self {
        Self(Arc::new(Inner { master, volumes, random, hedges: HedgeBudget::default() }))
    }

    /// Stores `data` under `key` with a random cookie.
    ///
    /// # Errors
    /// Returns the failure of the last attempt.
    pub async fn store(&self, key: NeedleKey, codec: Codec, data: Bytes) -> Result<Stored, Failure> {
        let class = if data.len() <= SMALL_CONTENT_BYTES_MAX { SizeClass::Small } else { SizeClass::Large };
        self.store_in(class, key, codec, data).await
    }

    /// Like `store`, but uses a volume of `class` regardless of the size.
    ///
    /// # Errors
    /// Returns the failure of the last attempt. Returns `unavailable` if demotion does not free space in time, or
    /// if too few volume servers are running.
    pub async fn store_in(
        &self,
        class: SizeClass,
        key: NeedleKey,
        codec: Codec,
        data: Bytes,
    ) -> Result<Stored, Failure> {
        let _waiting = Phase::Volumes.enter();
        let content = Content { key, codec, class, data };
        self.0.hedges.record_call(content.data.len());
        let (mut attempt, mut deadline) = (0, None);
        loop {
            attempt += 1;
            let (failure, has_volume) = match self.0.master.wait_for_volume(class).await {
                Err(shortage @ NoVolume::Shortage(_)) => return Err(shortage.into()),
                Err(other) => (Failure::from(other), false),
                Ok(first) => match self.try_hedged(first, &content).await {
                    Ok(stored) => return Ok(stored),
                    Err(failure) => (failure, true),
                },
            };
            // One full disk is no reason to fail, but if all are full, or the masters have no space for a new
            // volume, the client should get the error quickly.
            let is_full = failure.code == ErrorCode::StorageFull
                && !(has_volume && self.0.master.may_have_space(class).await);
            let pause = match is_full || !is_retryable(failure.code) {
                true => None,
                false => APPEND_RETRY.pause(attempt, self.0.random.as_ref()),
            };
            let lacks_space = match failure.code {
                // A replicated volume reports a full disk by becoming read-only.
                ErrorCode::StorageFull | ErrorCode::VolumeNotWritable => pause.is_none(),
                // The leader's `unavailable` may arrive as another master's `not_leader`.
                code => !has_volume && is_retryable(code),
            };
            if lacks_space && self.0.master.is_demoting() {
                let deadline = deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(DEMOTION_WAIT)));
                self.wait_for_demotion(deadline.as_mut(), &failure).await?;
                attempt = 0;
                continue;
            }
            let Some(pause) = pause else { return Err(failure) };
            tracing::debug!(code = %failure.code, attempt, "retrying append on another volume");
            if attempt > 1 {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Requests a new lease and pauses before the next attempt. Fails once `deadline` has passed.
    async fn wait_for_demotion(&self, deadline: Pin<&mut Sleep>, cause: &Failure) -> Result<(), Failure> {
        self.0.master.request_lease();
        if tokio::time::timeout(DEMOTION_RETRY, deadline).await.is_ok() {
            let text = format!(
                "no space for new content after {} s: demotion is not keeping up with writes ({cause}); \
                 retry later, or check `hay tier status`",
                DEMOTION_WAIT.as_secs()
            );
            return Err(Failure::new(ErrorCode::Unavailable, text));
        }
        Ok(())
    }

    /// Skips `volume` for a while, because the filer has refused a needle in it.
    pub fn avoid(&self, volume: VolumeId) {
        self.0.master.avoid(volume);
    }

    /// Returns the number of replicas that a small content would get now.
    ///
    /// # Errors
    /// Fails if no volume is leased.
    pub async fn replicas(&self) -> Result<usize, Failure> {
        Ok(self.0.master.writable(SizeClass::Small).await?.volume.replicas.len())
    }

    /// Stores small contents in one volume with one call, each with a random cookie. They must fit in one
    /// message. Returns each content's location, in order.
    ///
    /// This makes one attempt. If the volume failed, the caller's retry gets another.
    ///
    /// # Errors
    /// Fails if the call as a whole fails. Some contents may have been stored anyway.
    pub async fn store_batch(
        &self,
        contents: Vec<BatchItem>,
    ) -> Result<Vec<Result<Stored, Failure>>, Failure> {
        let target = self.0.master.writable(SizeClass::Small).await?;
        let needle =
            |BatchItem { key, codec, data }| Needle { key, cookie: Cookie(self.0.random.u32()), codec, data };
        let needles: Vec<Needle> = contents.into_iter().map(needle).collect();
        let cookies: Vec<Cookie> = needles.iter().map(|needle| needle.cookie).collect();
        let results = self.0.volumes.append_batch(&target.volume, &target.token, needles).await;
        let failed = match &results {
            Ok(results) => results.iter().find_map(|result| result.as_ref().err()),
            Err(failure) => Some(failure),
        };
        if let Some(failure) = failed {
            self.record_failure(&target, failure.code);
        }
        let (volume, epoch) = (target.volume.volume, target.volume.epoch);
        let stored = |cookie| Stored { volume, epoch, cookie, hedges: 0 };
        Ok(cookies
            .into_iter()
            .zip(results?)
            .map(|(cookie, result)| result.map(|()| stored(cookie)))
            .collect())
    }

    /// Makes one attempt on `first`, and hedges it on other volumes if it is slow.
    async fn try_hedged(&self, first: Writable, content: &Content) -> Result<Stored, Failure> {
        let mut first_attempt = pin!(self.append_to(first.clone(), content));
        let hedge_delay = hedge_delay(content.data.len());
        match tokio::time::timeout(hedge_delay, first_attempt.as_mut()).await {
            Ok(outcome) => outcome,
            Err(_) => self.hedge(first, first_attempt.boxed(), content, hedge_delay).await,
        }
    }

    /// Races the slow `first_attempt` against hedges on other volumes. Returns the first success or, if all
    /// fail, the most significant failure.
    async fn hedge<'a>(
        &'a self,
        pending: Writable,
        first_attempt: BoxFuture<'a, Result<Stored, Failure>>,
        content: &'a Content,
        hedge_delay: Duration,
    ) -> Result<Stored, Failure> {
        let volume_id = pending.volume.volume;
        let mut pending = vec![pending];
        let mut attempts =
            FuturesUnordered::from_iter([first_attempt.map(move |result| (volume_id, result)).boxed()]);
        let mut hedges_started = 0;
        let mut failure: Option<Failure> = None;
        loop {
            let may_hedge = hedges_started < HEDGES_PER_APPEND_MAX
                && failure.as_ref().is_none_or(|f| is_retryable(f.code));
            // If no hedge can be started now, check again soon: the budget may have refilled.
            let mut pause = HEDGE_RETRY_INTERVAL;
            if let Some(other) = may_hedge.then(|| self.next_hedge(&pending, content)).flatten() {
                pause = hedge_delay;
                let volume_id = other.volume.volume;
                tracing::debug!(volume = %volume_id, "hedging slow append");
                hedges_started += 1;
                pending.push(other.clone());
                attempts.push(self.append_to(other, content).map(move |result| (volume_id, result)).boxed());
            }
            let outcome = if may_hedge {
                tokio::time::timeout(pause, attempts.next()).await
            } else {
                Ok(attempts.next().await)
            };
            match outcome {
                // No volume has answered yet.
                Err(_) => {}
                Ok(Some((volume_id, Ok(stored)))) => {
                    self.record_success(&pending, volume_id, content, hedges_started);
                    return Ok(Stored { hedges: hedges_started as u32, ..stored });
                }
                Ok(Some((volume_id, Err(next)))) => {
                    // This volume has answered. A non-retryable failure takes precedence over a retryable
                    // one.
                    pending.retain(|target| target.volume.volume != volume_id);
                    failure = failure.filter(|earlier| !is_retryable(earlier.code)).or(Some(next));
                }
                Ok(None) => {
                    let no_attempt = || Failure::new(ErrorCode::Internal, "no append is in flight");
                    return Err(failure.unwrap_or_else(no_attempt));
                }
            }
        }
    }

    /// Handles a success on the volume `volume_id`. If volumes tried earlier still have not answered,
    /// deprioritises their servers and refunds all `hedges_started` hedges. That includes a losing hedge,
    /// since the faulty server could not be known in advance.
    fn record_success(
        &self,
        pending: &[Writable],
        volume_id: VolumeId,
        content: &Content,
        hedges_started: usize,
    ) {
        let Some(index) = pending.iter().position(|target| target.volume.volume == volume_id) else { return };
        let (earlier, rest) = pending.split_at(index);
        if let (false, Some(winner)) = (earlier.is_empty(), rest.first()) {
            earlier.iter().for_each(|target| self.0.master.record_hedge_win(&target.volume, &winner.volume));
            (0..hedges_started).for_each(|_| self.0.hedges.refund(content.data.len()));
        }
    }

    /// Picks a volume for a hedge and pays for it. Returns `None` if there is no candidate or no budget.
    fn next_hedge(&self, pending: &[Writable], content: &Content) -> Option<Writable> {
        let other = self.0.master.hedge_target(content.class, pending, self.0.random.u32())?;
        self.0.hedges.spend(content.data.len()).then_some(other)
    }

    async fn append_to(&self, target: Writable, content: &Content) -> Result<Stored, Failure> {
        let cookie = Cookie(self.0.random.u32());
        let (volume, data) = (&target.volume, content.data.clone());
        let appended =
            self.0.volumes.append(volume, &target.token, content.key, cookie, content.codec, data).await;
        match appended {
            Ok(()) => Ok(Stored { volume: volume.volume, epoch: volume.epoch, cookie, hedges: 0 }),
            Err(failure) => {
                self.record_failure(&target, failure.code);
                Err(failure)
            }
        }
    }

    /// Records what a failure implies about the volume and its primary.
    fn record_failure(&self, target: &Writable, code: ErrorCode) {
        // A full disk or queue is temporary and not the volume's fault, and skipping the volume would idle it
        // long afterwards. A duplicate needle after a lost reply is harmless too, since the next attempt uses
        // another cookie.
        let is_temporary =
            matches!(code, ErrorCode::StorageFull | ErrorCode::Overloaded | ErrorCode::NeedleExists);
        if is_retryable(code) && !is_temporary {
            self.0.master.avoid(target.volume.volume);
        }
        // The other volumes of a full or unresponsive server would fail too.
        let Some(primary) = target.volume.replicas.first() else { return };
        if code == ErrorCode::StorageFull {
            self.0.master.avoid_full_server(primary);
        } else if is_server_error(code) {
            self.0.master.avoid_server(primary);
        }
    }
}

/// How long an append of this size may take before it is hedged.
fn hedge_delay(bytes: usize) -> Duration {
    HEDGE_AFTER + Duration::from_micros(bytes as u64 * 1_000_000 / HEDGE_BYTES_PER_S)
}

/// Whether the append may succeed on another volume, or on this one later.
fn is_retryable(code: ErrorCode) -> bool {
    matches!(code.remedy(), Remedy::Refresh | Remedy::RetryLater)
}

#[cfg(test)]
mod tests;
