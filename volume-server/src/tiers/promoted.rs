//! The cache of *promoted copies*: hot-tier copies of frequently read needles. The warm and cold servers of one
//! process share it.
//!
//! The cache is a separate store with async durability, whose volumes are called *segments*. The oldest segment that
//! is not pinned is evicted first, and those of its needles that have been read are appended to the newest. See
//! docs/design/volumes.md.
//!
//! For a needle without a copy, the history counts the reads towards its promotion. For one with a copy, it counts
//! the needle's *credit*: the reads since its promotion, less one for each eviction that has spared it.
//!
//! On recorded traces, eviction by age and credit serves more reads than evicting by frequency, which keeps what
//! was popular long ago. Segments also expire after a week. Cached needles are checksummed but not synced, and
//! damage counts as a miss.

mod erase;
mod pins;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::{ClusterId, Cookie, Epoch, NeedleKey, VolumeId};
use hay_common::limits::{LIST_NEEDLES_PAGE_MAX, MIB, VOLUME_BYTES_MAX};
use hay_common::model::{Durability, SizeClass, VolumeState};
use hay_common::random::SharedRandom;
use hay_common::tiers::{Heat, HeatSettings};
use hay_needle::record_len;
use tokio::sync::{Mutex, Semaphore, mpsc};

use self::pins::Pins;
use super::history::History;
use super::{NeedleId, Tiers};
use crate::limits::{
    PROMOTED_CREDIT_READS_MAX, PROMOTED_SEGMENT_AGE_MAX, PROMOTED_SEGMENTS, PROMOTION_BUFFERED_BYTES_MAX,
    PROMOTION_HISTORY_NEEDLES, PROMOTIONS_WAITING_MAX, TIER_READS_BYTES_MAX,
};
use crate::store::{
    AppendError, Located, Name, Needle, NewNeedle, ReadError, Span, Store, StoreConfig, StoreError,
    VolumeInfo,
};

const EPOCH: Epoch = Epoch(1);
/// Needles appended together, unless they reach a MiB first.
const BATCH_NEEDLES: usize = 64;
/// The history has one slot for this many bytes of the cache.
const BYTES_PER_HISTORY_SLOT: u64 = 1_024;

/// A needle that waits to be promoted.
pub(super) struct Promotion {
    id: NeedleId,
    origin: Weak<Tiers>,
    /// Its data, if the read that promoted it had all of it.
    buffered: Option<Needle>,
}

/// A copy that is about to enter the cache, and the server that holds its needle.
struct NewCopy {
    id: NeedleId,
    origin: Weak<Tiers>,
    needle: NewNeedle,
}

impl NewCopy {
    fn new(id: NeedleId, origin: Weak<Tiers>, needle: Needle) -> Option<Self> {
        let (key, cookie) = name_of(id);
        Some(Self { id, origin, needle: new_needle(key, cookie, needle)? })
    }
}

/// Disposable copies of frequently read needles.
pub struct Promoted {
    store: Arc<Store>,
    clock: SharedClock,
    pub(super) capacity_bytes: u64,
    /// The part of the hot tier's `max_size` that is kept for the cache, or 0.
    pub(super) reserved_bytes: u64,
    history: History,
    /// The count at which a needle is promoted.
    admission_count: AtomicU64,
    /// Oldest first.
    segments: ArcSwap<Vec<VolumeId>>,
    queue: mpsc::Sender<Promotion>,
    waiting: Mutex<mpsc::Receiver<Promotion>>,
    budget: Arc<Semaphore>,
    pins: ArcSwap<Pins>,
    /// The volumes whose disk the cache is on.
    hot_store: ArcSwap<Weak<Store>>,
    /// Held by the call that pins needles. Lock it before `admitting`.
    pub(super) pinning: Arc<Mutex<()>>,
    /// Held while segments are evicted, created or pinned. Lock it before `appending`.
    admitting: Mutex<()>,
    /// Held from the check that a needle exists until its copy is appended, so that no erasure comes between.
    appending: Mutex<()>,
    /// The stores whose needles may have copies.
    origins: ArcSwapOption<Vec<Weak<Store>>>,
    is_disabled: AtomicBool,
}

/// A needle's name in the cache. The volume replaces the key's lowest 32 bits, which are mixed into the next 32.
fn name_of(id: NeedleId) -> (NeedleKey, Cookie) {
    let low = id.key.0 & u128::from(u32::MAX);
    (NeedleKey(id.key.0 ^ low ^ (low << 32) ^ u128::from(id.volume.0)), id.cookie)
}

/// The volume of a key from [`name_of`]. The keys of earlier releases give a random one, and are erased.
fn volume_of(key: NeedleKey) -> VolumeId {
    VolumeId(key.0 as u32)
}

impl Promoted {
    /// Opens the cache in `dir`, and drops the segments that a crash has damaged. Blocks.
    ///
    /// # Errors
    /// If the directory is unusable. Its contents can safely be deleted.
    pub fn open(
        dir: PathBuf,
        capacity_bytes: u64,
        reserved_bytes: u64,
        cluster: ClusterId,
        disk: SharedDisk,
        clock: SharedClock,
        random: SharedRandom,
    ) -> Result<Arc<Self>, StoreError> {
        let config =
            StoreConfig { durability: Durability::Async, reserve_bytes: 0, ..StoreConfig::new(dir, cluster) };
        // The metrics of volumes must not count copies.
        let open = || Store::open(config, disk, clock.clone(), random);
        let store = metrics::with_local_recorder(&metrics::NoopRecorder, open)?;
        let damaged = store.infos().into_iter().filter(|info| info.read_only.is_some() || info.incomplete);
        for id in damaged.map(|info| info.id).chain(store.broken().iter().map(|broken| broken.id)) {
            store.discard(id)?;
        }
        let slots = usize::try_from(capacity_bytes / BYTES_PER_HISTORY_SLOT).unwrap_or(usize::MAX);
        let slots = slots.clamp(*PROMOTION_HISTORY_NEEDLES.start(), *PROMOTION_HISTORY_NEEDLES.end());
        let (queue, waiting) = mpsc::channel(PROMOTIONS_WAITING_MAX);
        Ok(Arc::new(Self {
            segments: ArcSwap::from_pointee(store.infos().iter().map(|info| info.id).collect()),
            pins: ArcSwap::from_pointee(Pins::load(&store)),
            store: Arc::new(store),
            clock,
            capacity_bytes,
            reserved_bytes,
            history: History::new(slots),
            admission_count: AtomicU64::new(0),
            queue,
            waiting: Mutex::new(waiting),
            budget: Arc::new(Semaphore::new(TIER_READS_BYTES_MAX)),
            hot_store: ArcSwap::from_pointee(Weak::new()),
            pinning: Arc::default(),
            admitting: Mutex::default(),
            appending: Mutex::default(),
            origins: ArcSwapOption::empty(),
            is_disabled: AtomicBool::new(false),
        }))
    }

    /// Stops reading and erasing copies, because their disk has failed. The caller must delete the directory
    /// before it is opened again.
    pub fn disable(&self) {
        self.is_disabled.store(true, Ordering::Relaxed);
    }

    fn is_disabled(&self) -> bool {
        self.is_disabled.load(Ordering::Relaxed)
    }

    pub(super) fn used_bytes(&self) -> u64 {
        self.store.infos().iter().map(|info| info.size_bytes).sum()
    }

    /// The memory budget of streamed reads.
    pub(crate) fn budget(&self) -> &Arc<Semaphore> {
        &self.budget
    }

    async fn locate(&self, id: NeedleId) -> Option<(VolumeId, Located)> {
        if self.is_disabled() {
            return None;
        }
        let (key, cookie) = name_of(id);
        for segment in self.segments.load_full().iter().rev() {
            if let Ok(located) = self.store.locate(*segment, key, cookie).await {
                return Some((*segment, located));
            }
        }
        None
    }

    /// An upper bound on the length of the needle's copy, if it has one.
    pub(crate) async fn length_max(&self, id: NeedleId) -> Option<u32> {
        self.locate(id).await.map(|(_, located)| located.length_max())
    }

    pub(super) async fn read(&self, id: NeedleId, span: Span) -> Option<Needle> {
        let (segment, located) = self.locate(id).await?;
        match located.read(span).await {
            Ok(needle) => Some(needle),
            Err(ReadError::Corrupt { .. } | ReadError::Io { .. }) => {
                // The disk is suspect, so drop the whole segment. Its needles are promoted again when they
                // are read. A failure is logged.
                let _ = self.drop_segment(segment).await;
                None
            }
            Err(_) => None,
        }
    }

    pub(super) fn count_hit(&self, id: NeedleId, score: u64) {
        let name = name_of(id);
        self.history
            .set(name, (self.history.count(name) + score).min(PROMOTED_CREDIT_READS_MAX * Heat::READ));
    }

    /// Counts a read of a needle without a copy, and queues the needle if it is now read often enough.
    pub(super) fn count_miss<'a>(
        &self,
        id: NeedleId,
        score: u64,
        length: u32,
        settings: &HeatSettings,
        source: impl FnOnce() -> (Weak<Tiers>, Option<&'a Needle>),
    ) {
        let admission_count = u64::from(settings.promote_reads) * Heat::READ;
        self.admission_count.store(admission_count, Ordering::Relaxed);
        if admission_count > 0
            && self.history.add(name_of(id), score) >= admission_count
            && self.accepts_length(length)
            && let Ok(slot) = self.queue.try_reserve()
        {
            let (origin, full_needle) = source();
            // Copy the data, because it may be part of a much larger buffer.
            let copy = |needle: &Needle| Needle { data: Bytes::copy_from_slice(&needle.data), ..*needle };
            slot.send(Promotion {
                id,
                origin,
                buffered: full_needle
                    .filter(|needle| needle.data.len() <= PROMOTION_BUFFERED_BYTES_MAX)
                    .map(copy),
            });
        }
    }

    pub(super) fn accepts_length(&self, length: u32) -> bool {
        u64::from(length) <= self.capacity_bytes / 8
    }

    /// Waits until promotions are queued, and moves one batch of them to `batch`. Cancel safe.
    pub(super) async fn receive(&self, batch: &mut Vec<Promotion>) {
        self.waiting.lock().await.recv_many(batch, BATCH_NEEDLES).await;
    }

    /// Halves the read counts, so that old reads lose their weight.
    pub(super) fn decay(&self) {
        self.history.halve();
    }

    pub(super) async fn refresh_space(&self) {
        let store = self.store.clone();
        // The store logs a failure.
        let _ = self.store.blocking(move || store.refresh_space()).await;
    }

    /// Evicts segments that are too old, and copies the queued needles. Returns the bytes written, including
    /// those that evictions appended again.
    pub(super) async fn promote(&self, queued: Vec<Promotion>) -> Result<u64, String> {
        let mut written = self.admit(Vec::new(), None).await?;
        let mut batch = Vec::<NewCopy>::new();
        let mut queued = queued.into_iter().peekable();
        while let Some(Promotion { id, origin, buffered }) = queued.next() {
            if !batch.iter().any(|copy| copy.id == id) && self.locate(id).await.is_none() {
                let needle = match (buffered, origin.upgrade()) {
                    (None, Some(origin)) => origin.read_whole(id).await,
                    (buffered, _) => buffered,
                };
                batch.extend(needle.and_then(|needle| NewCopy::new(id, origin, needle)));
            }
            let bytes = copies_bytes(&batch);
            if bytes >= MIB as u64 || bytes > 0 && queued.peek().is_none() {
                written += self.admit(std::mem::take(&mut batch), None).await?;
            }
        }
        Ok(written)
    }

    /// Evicts as needed, and appends the copies whose needles still exist. Returns the bytes written.
    async fn admit(&self, copies: Vec<NewCopy>, pinned_until_ms: Option<u64>) -> Result<u64, String> {
        let _admitting = self.admitting.lock().await;
        let (bytes, count) = (copies_bytes(&copies), copies.len() as u64);
        let written = bytes + self.evict_for(bytes).await?;
        if count > 0 {
            let _appending = self.appending.lock().await;
            let mut existing = Vec::new();
            for NewCopy { id, origin, needle } in copies {
                let is_deleted = match origin.upgrade() {
                    Some(origin) => origin.store.locate(id.volume, id.key, id.cookie).await.is_err(),
                    None => false,
                };
                existing.extend((!is_deleted).then_some(needle));
            }
            existing.iter().for_each(|needle| self.history.set((needle.key, needle.cookie), 0));
            self.append(existing, pinned_until_ms).await?;
            metrics::counter!("hay_tier_promotions_total").increment(count);
        }
        metrics::gauge!("hay_tier_promoted_bytes").set(self.used_bytes() as f64);
        Ok(written)
    }

    fn segment_bytes(&self) -> u64 {
        (self.capacity_bytes / PROMOTED_SEGMENTS).min(VOLUME_BYTES_MAX / 2)
    }

    /// Evicts segments until `bytes` fit, and those that are too old. Returns the bytes appended again.
    async fn evict_for(&self, bytes: u64) -> Result<u64, String> {
        let mut written = 0;
        // Each eviction frees a quarter of a segment or more, so this many rounds free most of the cache.
        for _ in 0..8 * PROMOTED_SEGMENTS {
            let infos = self.store.infos();
            let (pins, now_ms) = (self.pins.load_full(), self.clock.wall_ms());
            let Some(oldest) = infos.iter().find(|info| !pins.is_pinned(info.id, now_ms)) else { break };
            // Leave space for the needles that an eviction keeps, and for index checkpoints.
            let largest = infos.iter().map(|info| info.size_bytes).max().unwrap_or(0);
            let used: u64 = infos.iter().map(|info| info.size_bytes + 32 * info.needles + (16 << 10)).sum();
            let is_full = used + bytes + largest + MIB as u64 > self.capacity_bytes;
            let age = Duration::from_millis(now_ms.saturating_sub(oldest.created_ms));
            if !is_full && age < PROMOTED_SEGMENT_AGE_MAX {
                break;
            }
            let kept_bytes = self.append_most_read(oldest).await;
            self.drop_segment(oldest.id).await?;
            written += kept_bytes?;
        }
        Ok(written)
    }

    async fn seal_and_list(&self, id: VolumeId) -> Result<Vec<Name>, String> {
        self.blocking(move |store| store.seal(id, EPOCH)).await?;
        self.list(id).await
    }

    async fn list(&self, id: VolumeId) -> Result<Vec<Name>, String> {
        let (mut names, mut from) = (Vec::new(), Some(0));
        while let Some(at) = from {
            let page = self.blocking(move |store| Ok(store.names(id, at, LIST_NEEDLES_PAGE_MAX))).await?;
            let page = page.map_err(|error| error.to_string())?;
            names.extend(page.names);
            from = page.next;
        }
        Ok(names)
    }

    /// Appends a segment's needles that have credit to a newer one, up to three quarters of its size.
    async fn append_most_read(&self, segment: &VolumeInfo) -> Result<u64, String> {
        let id = segment.id;
        let names = self.seal_and_list(id).await?.into_iter();
        let mut names: Vec<_> = names.map(|name| (self.history.count((name.0, name.1)), name)).collect();
        names.sort_by_key(|(credit, _)| Reverse(*credit));
        let readmission_count = self.admission_count.load(Ordering::Relaxed).saturating_sub(Heat::READ);
        let (mut kept_bytes, mut batch) = (0, Vec::new());
        let mut appending = self.appending.lock().await;
        for (credit, (key, cookie, length)) in names {
            let is_too_much = kept_bytes + record_len(length) > segment.size_bytes / 4 * 3;
            if credit == 0 || is_too_much || self.pinned_segment(key, cookie).await.is_some() {
                // The needle has been popular, so one more read soon brings it back.
                self.history.set((key, cookie), readmission_count);
                continue;
            }
            self.history.set((key, cookie), credit.saturating_sub(Heat::READ));
            kept_bytes += record_len(length);
            batch.extend(
                self.store
                    .read(id, key, cookie)
                    .await
                    .ok()
                    .and_then(|needle| new_needle(key, cookie, needle)),
            );
            if batch.len() >= BATCH_NEEDLES || batch_bytes(&batch) >= MIB as u64 {
                self.append(std::mem::take(&mut batch), None).await?;
                // Let waiting erasures run.
                drop(appending);
                appending = self.appending.lock().await;
            }
        }
        self.append(batch, None).await.map(|()| kept_bytes)
    }

    async fn drop_segment(&self, id: VolumeId) -> Result<(), String> {
        self.segments
            .rcu(|segments| segments.iter().copied().filter(|other| *other != id).collect::<Vec<_>>());
        let dropped = self.blocking(move |store| store.discard(id)).await;
        dropped.inspect_err(
            |error| tracing::warn!(segment = %id, error, "segment of promoted copies not deleted"),
        )
    }

    /// Appends to the newest segment of the needles' kind, pinned or not, or to a new one if that does not suit.
    async fn append(&self, needles: Vec<NewNeedle>, pinned_until_ms: Option<u64>) -> Result<(), String> {
        if needles.is_empty() {
            return Ok(());
        }
        let (infos, pins) = (self.store.infos(), self.pins.load_full());
        let newest = infos.iter().rfind(|info| pins.contains(info.id) == pinned_until_ms.is_some());
        let is_partial = |info: &VolumeInfo| info.size_bytes < self.segment_bytes();
        let partial_segments = infos.iter().filter(|info| is_partial(info)).count();
        let suits = |info: &VolumeInfo| {
            info.state == VolumeState::Writable
                && info.read_only.is_none()
                && is_partial(info)
                && pinned_until_ms.is_none_or(|until_ms| pins.may_share(info.id, until_ms, partial_segments))
        };
        let id = match newest {
            Some(info) if suits(info) => info.id,
            full => {
                let full = full.map(|info| info.id);
                let id = VolumeId(infos.last().map_or(0, |info| info.id.0) + 1);
                // A dropped segment may have had this id.
                self.change_pins(|pins| pins.remove(id)).await?;
                self.blocking(move |store| {
                    full.map_or(Ok(()), |full| store.seal(full, EPOCH))?;
                    store.refresh_space();
                    store.create(id, EPOCH, SizeClass::Large)
                })
                .await?;
                self.segments.rcu(|segments| [segments.as_slice(), &[id]].concat());
                id
            }
        };
        if let Some(until_ms) = pinned_until_ms {
            self.change_pins(|pins| pins.extend(id, until_ms)).await?;
        }
        let mut errors = self.store.append(id, needles).await.into_iter().filter_map(Result::err);
        errors
            .find(|error| !matches!(error, AppendError::Exists { .. }))
            .map_or(Ok(()), |error| Err(error.to_string()))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, String> {
        let store = self.store.clone();
        let done = self.store.blocking(move || work(&store)).await;
        done.map_err(|error| error.to_string())?.map_err(|error| error.full_message())
    }

    pub(super) async fn close(&self) {
        // After a failure, the next start drops the segment that was open.
        let _ = self
            .blocking(|store| {
                store.close();
                Ok(())
            })
            .await;
    }
}

fn new_needle(key: NeedleKey, cookie: Cookie, needle: Needle) -> Option<NewNeedle> {
    NewNeedle::new(EPOCH, key, cookie, needle.codec.into(), vec![needle.data], None).ok()
}

fn batch_bytes(batch: &[NewNeedle]) -> u64 {
    batch.iter().map(|needle| record_len(needle.length)).sum()
}

fn copies_bytes(copies: &[NewCopy]) -> u64 {
    copies.iter().map(|copy| record_len(copy.needle.length)).sum()
}
