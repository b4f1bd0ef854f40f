//! Cache of volume locations. Entries are fetched on first use and updated from the masters' change stream.
//! They are kept until something newer is known.
//!
//! A stale location is harmless. Needles are immutable, so any server that has one has the right data, and a
//! server that no longer has it reports that. A location is *confirmed* if it was read through a quorum of
//! the masters. Without a quorum, readers use the cache or any master's local map.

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
use crate::addresses::ReplicaAddresses;
use crate::grpc::master as grpc;
use crate::limits::{
    LOCATE_CONFIRM_BACKOFF, LOCATE_CONFIRM_TIMEOUT, LOCATION_REFRESH_AGE, LOCATIONS_CACHED_MAX,
    LOCATIONS_PER_FETCH,
};
use crate::tasks::run_in_task;

/// Backoff between attempts to watch the volume map.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(50),
    max_delay: Duration::from_secs(5),
};

/// The cached location of one volume.
struct Entry {
    addresses: ReplicaAddresses,
    /// Version of the map that the entry came from.
    version: u64,
    /// Monotonic time at which the entry was received.
    received_at: Duration,
    /// The entry may be stale.
    maybe_stale: bool,
}

#[derive(Default)]
struct Cache {
    entries: HashMap<VolumeId, Entry>,
    /// Incremented when a change arrives or all entries are marked stale. A fetch that started earlier may be
    /// out of date.
    changes: u64,
}

/// The result of a cache lookup.
enum Lookup {
    Fresh(ReplicaAddresses),
    /// Usable, but due for a background refresh.
    DueForRefresh(ReplicaAddresses),
    /// Possibly stale. Fetch it first if the masters can confirm it.
    MaybeStale(ReplicaAddresses),
    Missing,
}

/// The cache of volume locations.
pub(crate) struct Locations {
    clock: SharedClock,
    cache: RwLock<Cache>,
    /// Monotonic time from which confirmed locations are requested. It is `Duration::MAX` while the change
    /// stream is down, and is pushed back after a confirmation fails.
    pub(super) confirm_not_before: parking_lot::Mutex<Duration>,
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
            confirm_not_before: parking_lot::Mutex::new(Duration::MAX),
            fetching: Mutex::new(None),
            is_refreshing: AtomicBool::new(false),
        }
    }

    /// Returns the locations of `volume`.
    pub(crate) async fn locate(
        self: &Arc<Self>,
        master: &DynMaster,
        volume: VolumeId,
    ) -> Result<ReplicaAddresses, Failure> {
        match self.lookup(volume) {
            Lookup::Fresh(addresses) => return Ok(addresses),
            Lookup::DueForRefresh(addresses) => {
                self.refresh(master, volume);
                return Ok(addresses);
            }
            Lookup::MaybeStale(addresses) if !self.may_confirm() => return Ok(addresses),
            Lookup::MaybeStale(_) | Lookup::Missing => {}
        }
        // Fetch in a separate task, so that the lock's holder makes progress even if its reader stalls or is
        // dropped.
        let (this, master, requested_at) = (self.clone(), master.clone(), self.clock.monotonic());
        let found = run_in_task(async move { this.fetch_once(&master, volume, requested_at).await }).await?;
        found.filter(|addresses| !addresses.is_empty()).ok_or_else(|| {
            Failure::new(
                ErrorCode::VolumeNotFound,
                format!("volume {volume} has no known replica; check `hay cluster status`"),
            )
        })
    }

    /// Fetches `volume`, unless another caller has done so since the time `requested_at`. Falls back to the
    /// cached entry if the fetch fails.
    async fn fetch_once(
        &self,
        master: &DynMaster,
        volume: VolumeId,
        requested_at: Duration,
    ) -> Result<Option<ReplicaAddresses>, Failure> {
        let mut fetching = self.fetching.lock().await;
        if let Lookup::Fresh(addresses) | Lookup::DueForRefresh(addresses) = self.lookup(volume) {
            return Ok(Some(addresses));
        }
        let fetched = match &*fetching {
            Some((failed_at, failure)) if *failed_at > requested_at => Err(failure.clone()),
            _ => self.fetch(master, volume).await,
        };
        *fetching = fetched.as_ref().err().map(|failure| (self.clock.monotonic(), failure.clone()));
        drop(fetching);
        match self.lookup(volume) {
            Lookup::Fresh(addresses) | Lookup::DueForRefresh(addresses) | Lookup::MaybeStale(addresses) => {
                Ok(Some(addresses))
            }
            Lookup::Missing => fetched,
        }
    }

    fn lookup(&self, volume: VolumeId) -> Lookup {
        let cache = self.cache.read();
        let Some(entry) = cache.entries.get(&volume) else { return Lookup::Missing };
        let addresses = entry.addresses.clone();
        if entry.maybe_stale {
            Lookup::MaybeStale(addresses)
        } else if self.clock.monotonic().saturating_sub(entry.received_at) > LOCATION_REFRESH_AGE
            && self.may_confirm()
        {
            Lookup::DueForRefresh(addresses)
        } else {
            Lookup::Fresh(addresses)
        }
    }

    pub(super) fn may_confirm(&self) -> bool {
        self.clock.monotonic() >= *self.confirm_not_before.lock()
    }

    /// Fetches the locations of `volume` and the volumes after it. Uses a confirmed map if one arrives in
    /// time, and otherwise any master's local map. Returns `None` for an unknown volume.
    async fn fetch(&self, master: &DynMaster, volume: VolumeId) -> Result<Option<ReplicaAddresses>, Failure> {
        if self.may_confirm() {
            match self.fetch_confirmed(master, volume).await {
                Ok(found) => return Ok(found),
                Err(failure) => {
                    tracing::debug!(reason = failure.message, "volume location not confirmed by a quorum");
                }
            }
        }
        self.fetch_page(master, volume, true).await
    }

    async fn fetch_confirmed(
        &self,
        master: &DynMaster,
        volume: VolumeId,
    ) -> Result<Option<ReplicaAddresses>, Failure> {
        let reply =
            tokio::time::timeout(LOCATE_CONFIRM_TIMEOUT, self.fetch_page(master, volume, false)).await;
        let result = reply.unwrap_or_else(|_| {
            let text = "timed out waiting for the masters to confirm a volume's location";
            Err(Failure::new(ErrorCode::Unavailable, text))
        });
        if result.is_err() {
            let mut from = self.confirm_not_before.lock();
            *from = (*from).max(self.clock.monotonic() + LOCATE_CONFIRM_BACKOFF);
        }
        result
    }

    async fn fetch_page(
        &self,
        master: &DynMaster,
        volume: VolumeId,
        allow_stale: bool,
    ) -> Result<Option<ReplicaAddresses>, Failure> {
        let changes = self.cache.read().changes;
        // Prefetch the following volumes, since volumes that were written together are read together.
        let after = VolumeId(volume.0.saturating_sub(1));
        let page = grpc::volume_map_page(master, after, LOCATIONS_PER_FETCH, allow_stale).await?;
        let found = page.volumes.iter().find(|info| info.id == volume).map(VolumeInfo::addresses);
        let received_at = self.clock.monotonic();
        let mut cache = self.cache.write();
        // A possibly stale reply does not replace newer entries, and is marked to be fetched again.
        let is_newest = !allow_stale && cache.changes == changes;
        if is_newest && found.is_none() {
            cache.entries.remove(&volume);
        }
        for info in page.volumes {
            let cached = cache.entries.get(&info.id);
            if is_newest || cached.is_none_or(|cached| cached.version <= page.version) {
                let (addresses, maybe_stale) = (info.addresses(), !is_newest);
                cache.insert(info.id, Entry { addresses, version: page.version, received_at, maybe_stale });
            }
        }
        Ok(found)
    }

    /// Refreshes an old entry in the background. Only one refresh runs at a time.
    fn refresh(self: &Arc<Self>, master: &DynMaster, volume: VolumeId) {
        if self.is_refreshing.swap(true, Ordering::AcqRel) {
            return;
        }
        let (this, master) = (self.clone(), master.clone());
        tokio::spawn(async move {
            if let Err(failure) = this.fetch_confirmed(&master, volume).await {
                tracing::debug!(reason = failure.message, "volume location refresh failed");
            }
            this.is_refreshing.store(false, Ordering::Release);
        });
    }

    /// Caches the replica addresses from a lease.
    pub(crate) fn learn_leased(&self, leased: &LeasedVolume) {
        let received_at = self.clock.monotonic();
        let mut cache = self.cache.write();
        // A lease has no map version. Its addresses are current, because members change only when the volume
        // is no longer leased.
        let version = cache.entries.get(&leased.volume).map_or(0, |cached| cached.version);
        let addresses = ReplicaAddresses::from(&leased.replicas);
        cache.insert(leased.volume, Entry { addresses, version, received_at, maybe_stale: false });
    }

    /// Marks `volume` to be fetched again on next use. The entry stays until something newer is known.
    pub(crate) fn mark_stale(&self, volume: VolumeId) {
        if let Some(cached) = self.cache.write().entries.get_mut(&volume) {
            cached.maybe_stale = true;
        }
    }

    fn mark_all_stale(&self) {
        let mut cache = self.cache.write();
        cache.entries.values_mut().for_each(|cached| cached.maybe_stale = true);
        cache.changes += 1;
    }

    /// Applies changes to cached entries. Other volumes are fetched on demand.
    fn apply_changes(&self, page: VolumePage) {
        let received_at = self.clock.monotonic();
        let mut cache = self.cache.write();
        cache.changes += 1;
        for info in page.volumes {
            if cache.entries.contains_key(&info.id) {
                let addresses = info.addresses();
                cache.insert(
                    info.id,
                    Entry { addresses, version: page.version, received_at, maybe_stale: false },
                );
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
                    self.mark_all_stale();
                    *self.confirm_not_before.lock() = Duration::ZERO;
                    while let Some(change) = changes.next().await {
                        match change {
                            Ok(page) => {
                                version = page.version;
                                self.apply_changes(page);
                            }
                            Err(failure) => {
                                tracing::debug!(reason = failure.message, "volume map watch interrupted");
                                break;
                            }
                        }
                    }
                    // The master that sent the changes is down or no longer leads.
                    *self.confirm_not_before.lock() = Duration::MAX;
                }
                Err(failure) => tracing::debug!(reason = failure.message, "volume map watch failed"),
            }
            attempt += 1;
            tokio::time::sleep(RETRY.pause(attempt, random.as_ref()).unwrap_or(RETRY.max_delay)).await;
        }
    }

    #[cfg(test)]
    pub(crate) fn has_first_address(&self, volume: VolumeId, address: &str) -> bool {
        let cache = self.cache.read();
        let first = cache.entries.get(&volume).and_then(|cached| cached.addresses.all().first());
        first.is_some_and(|first| first == address)
    }
}

impl Cache {
    fn insert(&mut self, volume: VolumeId, entry: Entry) {
        if self.entries.len() >= LOCATIONS_CACHED_MAX && !self.entries.contains_key(&volume) {
            self.entries.clear();
        }
        if entry.addresses.is_empty() {
            self.entries.remove(&volume);
        } else {
            self.entries.insert(volume, entry);
        }
    }
}
