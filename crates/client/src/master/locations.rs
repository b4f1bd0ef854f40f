//! Cache of volume locations. Entries are fetched on first use and updated from the masters' change stream.
//! They are kept until something newer is known.
//!
//! A stale location is harmless. Needles are immutable, so any server that has one has the right data, and a
//! server that no longer has it reports that. Without a master quorum, readers therefore use the cache or any
//! master's local map.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::VolumeId;
use hay_common::model::LeasedVolume;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_proto::rpc::DynMaster;
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::types::{VolumeInfo, VolumePage};
use crate::grpc::master as grpc;
use crate::limits::{
    LOCATE_CONFIRM_AGAIN, LOCATE_PATIENCE, LOCATIONS_CACHED_MAX, LOCATIONS_KEPT, LOCATIONS_PER_FETCH,
};
use crate::places::Places;
use crate::tasks::on_its_own;

/// Backoff between attempts to watch the volume map.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    pause_first: Duration::from_millis(50),
    pause_max: Duration::from_secs(5),
};

/// The cached location of one volume.
struct Entry {
    places: Places,
    /// Version of the map that the entry came from.
    version: u64,
    /// Monotonic time at which the entry was received.
    since: Duration,
    /// The entry may be stale.
    is_doubtful: bool,
}

#[derive(Default)]
struct Cache {
    entries: HashMap<VolumeId, Entry>,
    /// Incremented when a change arrives or all entries are marked stale. A fetch that started earlier may be
    /// out of date.
    changes: u64,
}

/// The result of a cache lookup.
enum Known {
    Good(Places),
    /// Usable, but due for a background refresh.
    Old(Places),
    /// Possibly stale. Fetch it first if the masters can confirm it.
    Doubtful(Places),
    Nothing,
}

/// The cache of volume locations.
pub(crate) struct Locations {
    clock: SharedClock,
    cache: RwLock<Cache>,
    /// Monotonic time from which confirmed locations are requested. It is `Duration::MAX` while the change
    /// stream is down, and is pushed back after a confirmation fails.
    pub(super) confirms_from: parking_lot::Mutex<Duration>,
    /// Held during a fetch, so that concurrent misses share one call. Stores the last failure and its time,
    /// so that callers who were already waiting share that too.
    fetching: Mutex<Option<(Duration, Failure)>>,
    is_refreshing: AtomicBool,
}

impl Locations {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self {
            clock,
            cache: RwLock::default(),
            confirms_from: parking_lot::Mutex::new(Duration::MAX),
            fetching: Mutex::new(None),
            is_refreshing: AtomicBool::new(false),
        }
    }

    /// Returns the locations of `volume`.
    pub(crate) async fn locate(
        self: &Arc<Self>,
        master: &DynMaster,
        volume: VolumeId,
    ) -> Result<Places, Failure> {
        match self.known(volume) {
            Known::Good(places) => return Ok(places),
            Known::Old(places) => {
                self.refresh(master, volume);
                return Ok(places);
            }
            Known::Doubtful(places) if !self.may_confirm() => return Ok(places),
            Known::Doubtful(_) | Known::Nothing => {}
        }
        // Fetch in a separate task, so that the lock's holder makes progress even if its reader stalls or is
        // dropped.
        let (own, master, asked) = (self.clone(), master.clone(), self.clock.monotonic());
        let found = on_its_own(async move { own.fetch_once(&master, volume, asked).await }).await?;
        found.filter(|places| !places.is_empty()).ok_or_else(|| {
            Failure::new(
                ErrorCode::VolumeNotFound,
                format!("the masters know no server that holds volume {volume}"),
            )
        })
    }

    /// Fetches `volume`, unless another caller has done so since the time `asked`. Falls back to the cached
    /// entry if the fetch fails.
    async fn fetch_once(
        &self,
        master: &DynMaster,
        volume: VolumeId,
        asked: Duration,
    ) -> Result<Option<Places>, Failure> {
        let mut fetching = self.fetching.lock().await;
        if let Known::Good(places) | Known::Old(places) = self.known(volume) {
            return Ok(Some(places));
        }
        let fetched = match &*fetching {
            Some((when, failure)) if *when > asked => Err(failure.clone()),
            _ => self.fetch(master, volume).await,
        };
        *fetching = fetched.as_ref().err().map(|failure| (self.clock.monotonic(), failure.clone()));
        drop(fetching);
        match self.known(volume) {
            Known::Good(places) | Known::Old(places) | Known::Doubtful(places) => Ok(Some(places)),
            Known::Nothing => fetched,
        }
    }

    fn known(&self, volume: VolumeId) -> Known {
        let cache = self.cache.read();
        let Some(entry) = cache.entries.get(&volume) else { return Known::Nothing };
        let places = entry.places.clone();
        if entry.is_doubtful {
            Known::Doubtful(places)
        } else if self.clock.monotonic().saturating_sub(entry.since) > LOCATIONS_KEPT && self.may_confirm() {
            Known::Old(places)
        } else {
            Known::Good(places)
        }
    }

    pub(super) fn may_confirm(&self) -> bool {
        self.clock.monotonic() >= *self.confirms_from.lock()
    }

    /// Fetches the locations of `volume` and the volumes after it. Uses a confirmed map if one arrives in
    /// time, and otherwise any master's local map. Returns `None` for an unknown volume.
    async fn fetch(&self, master: &DynMaster, volume: VolumeId) -> Result<Option<Places>, Failure> {
        if self.may_confirm() {
            match self.confirmed(master, volume).await {
                Ok(found) => return Ok(found),
                Err(failure) => {
                    tracing::debug!(message = failure.message, "no confirmed place of a volume");
                }
            }
        }
        self.ask(master, volume, true).await
    }

    async fn confirmed(&self, master: &DynMaster, volume: VolumeId) -> Result<Option<Places>, Failure> {
        let asked = tokio::time::timeout(LOCATE_PATIENCE, self.ask(master, volume, false)).await;
        let answer = asked.unwrap_or_else(|_| {
            let text = "the masters could not confirm in time where a volume is";
            Err(Failure::new(ErrorCode::Unavailable, text))
        });
        if answer.is_err() {
            let mut from = self.confirms_from.lock();
            *from = (*from).max(self.clock.monotonic() + LOCATE_CONFIRM_AGAIN);
        }
        answer
    }

    async fn ask(
        &self,
        master: &DynMaster,
        volume: VolumeId,
        as_it_stands: bool,
    ) -> Result<Option<Places>, Failure> {
        let changes = self.cache.read().changes;
        // Prefetch the following volumes, since volumes that were written together are read together.
        let before = VolumeId(volume.0.saturating_sub(1));
        let page = grpc::volume_map_page(master, before, LOCATIONS_PER_FETCH, as_it_stands).await?;
        let found = page.volumes.iter().find(|info| info.id == volume).map(VolumeInfo::places);
        let since = self.clock.monotonic();
        let mut cache = self.cache.write();
        // A possibly stale reply does not replace newer entries, and is marked to be fetched again.
        let is_newest = !as_it_stands && cache.changes == changes;
        if is_newest && found.is_none() {
            cache.entries.remove(&volume);
        }
        for info in page.volumes {
            let known = cache.entries.get(&info.id);
            if is_newest || known.is_none_or(|known| known.version <= page.version) {
                let (places, is_doubtful) = (info.places(), !is_newest);
                cache.insert(info.id, Entry { places, version: page.version, since, is_doubtful });
            }
        }
        Ok(found)
    }

    /// Refreshes an old entry in the background. Only one refresh runs at a time.
    fn refresh(self: &Arc<Self>, master: &DynMaster, volume: VolumeId) {
        if self.is_refreshing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (own, master) = (self.clone(), master.clone());
        tokio::spawn(async move {
            if let Err(failure) = own.confirmed(&master, volume).await {
                tracing::debug!(message = failure.message, "an old place of a volume has to do");
            }
            own.is_refreshing.store(false, Ordering::Release);
        });
    }

    /// Caches the replica addresses from a lease.
    pub(crate) fn learn_leased(&self, leased: &LeasedVolume) {
        let since = self.clock.monotonic();
        let mut cache = self.cache.write();
        // A lease has no map version. Its addresses are current, because members change only when the volume
        // is no longer leased.
        let version = cache.entries.get(&leased.volume).map_or(0, |known| known.version);
        let places = Places::from(&leased.replicas);
        cache.insert(leased.volume, Entry { places, version, since, is_doubtful: false });
    }

    /// Marks `volume` to be fetched again on next use. The entry stays until something newer is known.
    pub(crate) fn forget(&self, volume: VolumeId) {
        if let Some(known) = self.cache.write().entries.get_mut(&volume) {
            known.is_doubtful = true;
        }
    }

    fn doubt_all(&self) {
        let mut cache = self.cache.write();
        cache.entries.values_mut().for_each(|known| known.is_doubtful = true);
        cache.changes += 1;
    }

    /// Applies changes to cached entries. Other volumes are fetched on demand.
    fn change(&self, page: VolumePage) {
        let since = self.clock.monotonic();
        let mut cache = self.cache.write();
        cache.changes += 1;
        for info in page.volumes {
            if cache.entries.contains_key(&info.id) {
                let places = info.places();
                cache.insert(info.id, Entry { places, version: page.version, since, is_doubtful: false });
            }
        }
    }

    /// Follows the masters' change stream forever. Each reconnect marks all entries as possibly stale, since
    /// changes may have been missed.
    pub(crate) async fn follow(&self, master: DynMaster, random: SharedRandom) {
        let mut version = 0;
        let mut attempt = 0;
        loop {
            match grpc::watch(&master, version).await {
                Ok(mut changes) => {
                    attempt = 0;
                    self.doubt_all();
                    *self.confirms_from.lock() = Duration::ZERO;
                    while let Some(change) = changes.next().await {
                        match change {
                            Ok(page) => {
                                version = page.version;
                                self.change(page);
                            }
                            Err(failure) => {
                                tracing::debug!(
                                    message = failure.message,
                                    "the volume map's changes broke off"
                                );
                                break;
                            }
                        }
                    }
                    // The master that sent the changes is down or no longer leads.
                    *self.confirms_from.lock() = Duration::MAX;
                }
                Err(failure) => tracing::debug!(message = failure.message, "the volume map can't be watched"),
            }
            attempt += 1;
            tokio::time::sleep(RETRY.pause(attempt, random.as_ref()).unwrap_or(RETRY.pause_max)).await;
        }
    }

    #[cfg(test)]
    pub(crate) fn is_at(&self, volume: VolumeId, address: &str) -> bool {
        let cache = self.cache.read();
        let first = cache.entries.get(&volume).and_then(|known| known.places.all().first());
        first.is_some_and(|first| first == address)
    }
}

impl Cache {
    fn insert(&mut self, volume: VolumeId, entry: Entry) {
        if self.entries.len() >= LOCATIONS_CACHED_MAX && !self.entries.contains_key(&volume) {
            self.entries.clear();
        }
        if entry.places.is_empty() {
            self.entries.remove(&volume);
        } else {
            self.entries.insert(volume, entry);
        }
    }
}
