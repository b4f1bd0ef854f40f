//! Keeps a cold-tier server's claim on the bucket, and withholds the right to write from a copy of the store.
//!
//! A copy has the original's ids and stubs, so only the bucket can show that there are two. See docs/design/volumes.md.
//!
//! The holder renews its claim at each start and stop, before each purge, and every 10 seconds. It reads the claim,
//! records the next one on its disk, and uploads that. A crash thus never leaves the bucket ahead of the record,
//! and no conditional write is needed. If the disk is full, only the time in the claim changes.
//!
//! A directory with another identity takes a claim only after it has not changed for 25 seconds. A restarted
//! original thus writes before a copy can, even if the bucket was down when both started. If two servers take a
//! claim at the same moment, the one whose upload was replaced notices that before its first purge.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use hay_bucket::{Access, Bucket, BucketError, WriteRight};
use hay_common::clock::SharedClock;
use hay_common::disk::Disk;
use tokio::sync::Notify;

use super::claim_record::{Claim, Record, Verdict};
use crate::limits::{CLAIM_LAST_RENEWAL_TIMEOUT, CLAIM_POLL, CLAIM_RENEW_EVERY, CLAIM_WATCH_TIME};
use crate::store::{Store, StoreError, publish_text};

const RECORD_FILE: &str = "claim";
const COPY_REASON: &str = "this store is a copy of another one, whose objects it leaves alone. If the other store is \
     gone for good, run `hay cluster take-over-bucket --dir DIR` for each server";

/// What the file system shows about the directory of a cold-tier server.
#[derive(Debug, Clone)]
pub struct DirectoryFacts {
    /// Differs from that of every copy that can be in use at the same time. It has no spaces.
    pub identity: String,
    /// When the directory got its first file, unless it has been in use for long since. In milliseconds since 1970.
    pub newly_filled_ms: Option<u64>,
}

/// Has the cold-tier server of `dir` take over its claim, unless another server still renews it. The server may be
/// running. Blocks.
pub fn take_over_claim(disk: &dyn Disk, dir: &Path) -> Result<(), StoreError> {
    publish_text(disk, &dir.join(RECORD_FILE), &Record::TakeOver.encode())
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClaimError {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error("cannot use the record of the claim on the bucket: {0}")]
    Record(String),
}

/// An object that has not changed since a time on the monotonic clock.
struct Unchanged {
    object: Option<Bytes>,
    since: Duration,
}

pub(crate) struct Claimer {
    bucket: Arc<Bucket>,
    store: Arc<Store>,
    clock: SharedClock,
    directory: DirectoryFacts,
    /// Held during a step.
    watched: tokio::sync::Mutex<Option<Unchanged>>,
    /// Held until a write of the record ends, even if its step is cancelled.
    saving: Arc<tokio::sync::Mutex<()>>,
    /// Whether the masters take the store for a copy. `None` until they answer.
    is_store_copy: parking_lot::Mutex<Option<bool>>,
    is_lost: AtomicBool,
    pub(super) wakeup: Notify,
}

impl Claimer {
    pub(super) fn new(
        bucket: Arc<Bucket>,
        store: Arc<Store>,
        clock: SharedClock,
        directory: DirectoryFacts,
    ) -> Self {
        if bucket.access() == Access::ReadWrite {
            bucket.set_write_right(WriteRight::Undecided);
        }
        Self {
            bucket,
            store,
            clock,
            directory,
            watched: tokio::sync::Mutex::default(),
            saving: Arc::default(),
            is_store_copy: parking_lot::Mutex::default(),
            is_lost: AtomicBool::new(false),
            wakeup: Notify::new(),
        }
    }

    pub fn set_store_copy(&self, is_copy: bool) {
        if self.is_store_copy.lock().replace(is_copy) != Some(is_copy) && !self.is_held() {
            self.wakeup.notify_one();
        }
    }

    pub(super) fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }

    pub(super) fn is_held(&self) -> bool {
        self.bucket.write_right() == WriteRight::Granted
    }

    /// Compares the record with the bucket, renews the claim if it may, and returns the time until the next step.
    pub async fn step(&self) -> Result<Duration, ClaimError> {
        let mut watched = self.watched.lock().await;
        let result = self.check_and_renew(&mut watched).await;
        if let Err(error) = &result {
            // A holder could not have renewed its claim during an outage either.
            *watched = None;
            if let ClaimError::Bucket(error) = error
                && matches!(self.bucket.write_right(), WriteRight::Undecided | WriteRight::Failed(_))
            {
                self.bucket.set_write_right(WriteRight::Failed(error.clone()));
            }
        }
        result
    }

    /// Outdates the snapshots that were taken of the running server since its last renewal.
    pub(super) async fn renew_before_stop(&self) {
        if self.is_held() && self.bucket.problem().is_none() {
            // A stop must not depend on the bucket.
            drop(tokio::time::timeout(CLAIM_LAST_RENEWAL_TIMEOUT, self.step()).await);
        }
    }

    async fn check_and_renew(&self, watched: &mut Option<Unchanged>) -> Result<Duration, ClaimError> {
        let record = self.load().await?;
        // An original of a release without claims may be running, and shows nothing in the bucket.
        if record == Record::Absent && self.is_fresh_copy() {
            return self.give_up().await;
        }
        if self.bucket.access() == Access::ReadOnly {
            return Ok(Duration::MAX);
        }
        if record == Record::Lost {
            self.report_loss();
            return Ok(CLAIM_POLL);
        }
        let object = self.bucket.read_claim(self.store.node()).await?;
        let found = object.as_deref().and_then(Claim::decode);
        let verdict = record.judge(found.as_ref(), &self.directory.identity);
        let has_changed = watched.as_ref().is_some_and(|watched| watched.object != object);
        if verdict == Verdict::Lost || record == Record::TakeOver && has_changed {
            *watched = None;
            return self.give_up().await;
        }
        self.is_lost.store(false, Ordering::Relaxed);
        if verdict != Verdict::Renew && !self.may_begin(verdict, object, watched) {
            return Ok(CLAIM_POLL);
        }
        self.renew(record, found, verdict).await?;
        *watched = None;
        Ok(CLAIM_RENEW_EVERY)
    }

    /// Whether all volumes were made before the directory got its first file, so that they have been copied into it.
    fn is_fresh_copy(&self) -> bool {
        let newest_ms = self.store.infos().iter().map(|info| info.created_ms).filter(|ms| *ms > 0).max();
        newest_ms
            .zip(self.directory.newly_filled_ms)
            .is_some_and(|(newest_ms, filled_ms)| newest_ms < filled_ms)
    }

    /// Whether a directory that does not hold the claim may take it now.
    fn may_begin(&self, verdict: Verdict, object: Option<Bytes>, watched: &mut Option<Unchanged>) -> bool {
        // The other servers of a copy notice the original even if this one's counterpart is down.
        let is_store_copy = *self.is_store_copy.lock();
        let right = match is_store_copy {
            Some(false) if verdict == Verdict::Create || self.is_abandoned(object, watched) => return true,
            Some(false) | None => WriteRight::Undecided,
            Some(true) => {
                *watched = None;
                WriteRight::Denied(COPY_REASON.to_owned())
            }
        };
        self.bucket.set_write_right(right);
        false
    }

    /// Whether the claim has stayed the same for longer than a running holder would leave it.
    fn is_abandoned(&self, object: Option<Bytes>, watched: &mut Option<Unchanged>) -> bool {
        let now = self.clock.monotonic();
        if let Some(watched) = watched.as_ref().filter(|watched| watched.object == object) {
            return now.saturating_sub(watched.since) >= CLAIM_WATCH_TIME;
        }
        let wait_s = CLAIM_WATCH_TIME.as_secs();
        tracing::info!(wait_s, "checking that no other store uses the bucket before writing to it");
        *watched = Some(Unchanged { object, since: now });
        false
    }

    async fn renew(&self, record: Record, found: Option<Claim>, verdict: Verdict) -> Result<(), ClaimError> {
        let (next, next_record) = record.advance(found, &self.directory.identity);
        let claim = match (self.save(&next_record).await, record) {
            (Ok(()), _) => next,
            // A server with a full disk must still show that it runs, and move volumes to the bucket.
            (Err(_), Record::Claimed { latest, .. }) if verdict == Verdict::Renew => latest,
            (Err(error), _) => return Err(error),
        };
        self.bucket.write_claim(self.store.node(), claim.encode(self.clock.wall_ms()).into()).await?;
        if !self.is_held() {
            tracing::info!("bucket claimed");
            self.bucket.set_write_right(WriteRight::Granted);
        }
        Ok(())
    }

    async fn give_up(&self) -> Result<Duration, ClaimError> {
        self.report_loss();
        self.save(&Record::Lost).await?;
        Ok(CLAIM_POLL)
    }

    fn report_loss(&self) {
        self.bucket.set_write_right(WriteRight::Denied(COPY_REASON.to_owned()));
        if !self.is_lost.swap(true, Ordering::Relaxed) {
            tracing::warn!(reason = COPY_REASON, "bucket is read-only");
        }
    }

    /// The record is read at each step, because [`take_over_claim`] changes it from another process.
    async fn load(&self) -> Result<Record, ClaimError> {
        drop(self.saving.lock().await);
        let store = self.store.clone();
        let load = move || match store.load_text(RECORD_FILE) {
            Err(StoreError::Unusable { .. }) => Ok(None),
            loaded => loaded,
        };
        Ok(self.on_disk(load).await?.as_deref().and_then(Record::decode).unwrap_or(Record::Absent))
    }

    async fn save(&self, record: &Record) -> Result<(), ClaimError> {
        let guard = self.saving.clone().lock_owned().await;
        let (store, text) = (self.store.clone(), record.encode());
        let save = move || {
            let _guard = guard;
            store.save_text(RECORD_FILE, &text)
        };
        self.on_disk(save).await
    }

    async fn on_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, ClaimError> {
        let done = self.store.blocking(work).await.map_err(|error| ClaimError::Record(error.to_string()))?;
        done.map_err(|error| ClaimError::Record(error.full_message()))
    }
}
