//! The sizes of the buckets that clients have asked for, and the scans that refresh them. Nothing here is stored, so a
//! bucket that is never asked for costs nothing.

use std::collections::{HashSet, VecDeque};
use std::time::Duration;

use hay_metadata::buckets::BucketSize;
use hay_namespace::s3::sizes::{BucketRef, Measurement, SizeScan, Step};
use lru::LruCache;
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::limits::{BUCKET_SCANS_MAX, BUCKET_SIZES_CACHED_MAX};

/// After a scan, a bucket is not scanned again for this many times its work, so that polling costs little.
const PAUSE_FACTOR: u32 = 20;

pub(crate) struct PendingScan {
    pub bucket: BucketRef,
    pub scan: SizeScan,
    /// The time of all steps but the last. A small bucket has none, so its size is always current.
    work: Duration,
}

struct Known {
    measurement: Measurement,
    paused_until: Duration,
}

struct State {
    known: LruCache<BucketRef, Known>,
    /// Scans take one step at a time, so that a small bucket does not wait for a large one.
    queue: VecDeque<PendingScan>,
    /// The buckets in `queue`, and the one whose step is running.
    scanning: HashSet<BucketRef>,
}

pub(crate) struct BucketSizes {
    state: Mutex<State>,
    pub requested: Notify,
    finished: Notify,
}

impl BucketSizes {
    pub fn new() -> Self {
        let state = State { known: LruCache::unbounded(), queue: VecDeque::new(), scanning: HashSet::new() };
        Self { state: Mutex::new(state), requested: Notify::new(), finished: Notify::new() }
    }

    /// Queues the scans that are due.
    pub fn request(&self, buckets: &[BucketRef], now: Duration) {
        let mut state = self.state.lock();
        for bucket in buckets {
            let scan = match state.known.get(bucket) {
                Some(known) if now < known.paused_until => continue,
                Some(known) => SizeScan::Checking(known.measurement),
                None => SizeScan::New,
            };
            if state.scanning.len() < BUCKET_SCANS_MAX && state.scanning.insert(bucket.clone()) {
                state.queue.push_back(PendingScan { bucket: bucket.clone(), scan, work: Duration::ZERO });
            }
        }
        self.requested.notify_one();
    }

    /// Waits until the bucket has no scan in progress.
    pub async fn wait_for(&self, bucket: &BucketRef) {
        loop {
            let finished = self.finished.notified();
            if !self.state.lock().scanning.contains(bucket) {
                return;
            }
            finished.await;
        }
    }

    pub fn size(&self, bucket: &BucketRef) -> Option<BucketSize> {
        self.state.lock().known.peek(bucket).map(|known| known.measurement.size)
    }

    /// Takes the next scan, which must be passed to [`Self::record`].
    pub fn next_scan(&self) -> Option<PendingScan> {
        self.state.lock().queue.pop_front()
    }

    /// Records a step that took the time `work`. `None` stands for a failure, which keeps the previous size.
    pub fn record(&self, pending: PendingScan, step: Option<Step>, work: Duration, now: Duration) {
        let mut state = self.state.lock();
        match step {
            Some(Step::Continue(scan)) => {
                return state.queue.push_back(PendingScan { scan, work: pending.work + work, ..pending });
            }
            Some(Step::Done(measurement)) => {
                let paused_until = now + pending.work * PAUSE_FACTOR;
                state.known.put(pending.bucket.clone(), Known { measurement, paused_until });
                if state.known.len() > BUCKET_SIZES_CACHED_MAX {
                    state.known.pop_lru();
                }
            }
            Some(Step::Gone) | None => {}
        }
        state.scanning.remove(&pending.bucket);
        self.finished.notify_waiters();
    }
}
