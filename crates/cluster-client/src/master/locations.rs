//! Cache of volume locations. Entries are fetched on first use and updated from the masters' change stream.
//! The stream also reports which servers are dead, so entries never expire.
//!
//! A stale location is harmless. Needles are immutable, so any server that has one has the right data, and a
//! server that no longer has it reports that. A location is *confirmed* if it was read through a quorum of
//! the masters. Without a quorum, readers use the cache or any master's local map.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{NodeId, VolumeId};
use hay_common::model::LeasedVolume;
use hay_common::random::SharedRandom;
use hay_common::retry::RetryPolicy;
use hay_common::tiers::Tier;
use hay_rpc::{DynMaster, Phase};
use parking_lot::RwLock;
use tokio::sync::Mutex;

use super::types::{MapChange, VolumeInfo};
use crate::addresses::ReplicaAddresses;
use crate::grpc::master as grpc;
use crate::limits::{
    LOCATE_CONFIRM_BACKOFF, LOCATE_CONFIRM_TIMEOUT, LOCATIONS_CACHED_MAX, LOCATIONS_PER_FETCH, PEERS_MAX,
};
use crate::tasks::run_in_task;

/// Backoff between attempts to watch the volume map.
const RETRY: RetryPolicy = RetryPolicy {
    attempts_max: u32::MAX,
    initial_delay: Duration::from_millis(50),
    max_delay: Duration::from_secs(5),
};

/// A volume server, shared by the entries of all its volumes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Server {
    /// A lease does not name it.
    node: Option<NodeId>,
    address: String,
    /// Its state when the entry was received, for masters that do not stream it.
    was_alive: bool,
    is_cold: bool,
}

/// The cached location of one volume.
struct Entry {
    servers: Box<[Arc<Server>]>,
    /// Version of the map that the entry came from.
    version: u64,
    /// The entry may be stale.
    maybe_stale: bool,
}

#[derive(Default)]
struct Cache {
    /// Not a hash table, whose growth would stop all readers.
    entries: BTreeMap<VolumeId, Entry>,
    servers: BTreeSet<Arc<Server>>,
    dead_servers: Option<BTreeSet<NodeId>>,
    /// The id of the last evicted volume. Eviction cycles through the ids, so it reaches every dropped volume.
    last_evicted: u32,
    /// Incremented when a change arrives or all entries are marked stale. A fetch that started earlier may be
    /// out of date.
    changes: u64,
}

/// The result of a cache lookup.
enum Lookup {
    Fresh(ReplicaAddresses),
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
}

impl Locations {
    pub(crate) fn new(clock: SharedClock) -> Self {
        Self {
            clock,
            cache: RwLock::default(),
            confirm_not_before: parking_lot::Mutex::new(Duration::MAX),
            fetching: Mutex::new(None),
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
            Lookup::MaybeStale(addresses) if !self.may_confirm() => return Ok(addresses),
            Lookup::MaybeStale(_) | Lookup::Missing => {}
        }
        let _waiting = Phase::Metadata.enter();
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
        if let Lookup::Fresh(addresses) = self.lookup(volume) {
            return Ok(Some(addresses));
        }
        let fetched = match &*fetching {
            Some((failed_at, failure)) if *failed_at > requested_at => Err(failure.clone()),
            _ => self.fetch(master, volume).await,
        };
        *fetching = fetched.as_ref().err().map(|failure| (self.clock.monotonic(), failure.clone()));
        drop(fetching);
        match self.lookup(volume) {
            Lookup::Fresh(addresses) | Lookup::MaybeStale(addresses) => Ok(Some(addresses)),
            Lookup::Missing => fetched,
        }
    }

    fn lookup(&self, volume: VolumeId) -> Lookup {
        let cache = self.cache.read();
        let Some(entry) = cache.entries.get(&volume) else { return Lookup::Missing };
        let addresses = cache.addresses(entry);
        if entry.maybe_stale { Lookup::MaybeStale(addresses) } else { Lookup::Fresh(addresses) }
    }

    pub(super) fn may_confirm(&self) -> bool {
        self.clock.monotonic() >= *self.confirm_not_before.lock()
    }

    /// Fetches the locations of `volume` and its neighbours. Uses a confirmed map if one arrives in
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
        // Pages are aligned, so that reads in any order fetch each volume once.
        let after = VolumeId(volume.0.saturating_sub(1) / LOCATIONS_PER_FETCH * LOCATIONS_PER_FETCH);
        let page = grpc::volume_map_page(master, after, LOCATIONS_PER_FETCH, allow_stale).await?;
        let found = page.volumes.iter().find(|info| info.id == volume).map(VolumeInfo::addresses);
        let mut cache = self.cache.write();
        // A possibly stale reply does not replace newer entries, and is marked to be fetched again.
        let is_newest = !allow_stale && cache.changes == changes;
        if is_newest && found.is_none() {
            cache.entries.remove(&volume);
        }
        for info in page.volumes {
            let cached = cache.entries.get(&info.id);
            if is_newest || cached.is_none_or(|cached| cached.version <= page.version) {
                cache.insert(info.id, readable_servers(info), page.version, !is_newest);
            }
        }
        Ok(found)
    }

    /// Caches the replica addresses from a lease.
    pub(crate) fn learn_leased(&self, leased: &LeasedVolume) {
        let mut cache = self.cache.write();
        let cached = cache.entries.get(&leased.volume);
        let is_same =
            |cached: &Entry| cached.servers.iter().map(|server| &server.address).eq(&leased.replicas);
        if cached.is_some_and(|cached| !cached.maybe_stale && is_same(cached)) {
            return;
        }
        // A lease has no map version. Its addresses are current, because members change only when the volume
        // is no longer leased.
        let version = cached.map_or(0, |cached| cached.version);
        let server = |address: &String| Server {
            node: None,
            address: address.clone(),
            was_alive: true,
            is_cold: false,
        };
        cache.insert(leased.volume, leased.replicas.iter().map(server), version, false);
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
    fn apply_changes(&self, change: MapChange) {
        let MapChange { page, dead_servers } = change;
        let mut cache = self.cache.write();
        cache.changes += u64::from(!page.volumes.is_empty());
        if dead_servers.is_some() {
            cache.dead_servers = dead_servers;
        }
        for info in page.volumes {
            if cache.entries.contains_key(&info.id) {
                cache.insert(info.id, readable_servers(info), page.version, false);
            }
        }
    }

    /// Follows the masters' change stream forever. A new stream resumes after the last version received. If it
    /// cannot, changes may have been missed, and all entries are marked as possibly stale.
    pub(crate) async fn follow(&self, master: DynMaster, random: SharedRandom) {
        let mut version = 0;
        let mut attempt = 0;
        loop {
            match grpc::watch(&master, version).await {
                Ok(mut changes) => {
                    attempt = 0;
                    self.cache.write().dead_servers = None;
                    if version == 0 {
                        self.mark_all_stale();
                    }
                    *self.confirm_not_before.lock() = Duration::ZERO;
                    while let Some(change) = changes.next().await {
                        match change {
                            Ok(change) => {
                                if change.page.version < version {
                                    self.mark_all_stale();
                                }
                                version = change.page.version;
                                self.apply_changes(change);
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
        cache.entries.get(&volume).is_some_and(|cached| cache.addresses(cached).all()[0] == address)
    }
}

fn readable_servers(info: VolumeInfo) -> impl Iterator<Item = Server> {
    let is_cold = Tier::from_label(&info.tier) == Some(Tier::Cold);
    let readable = info.members.into_iter().filter(|member| !member.filling);
    readable.map(move |member| Server {
        node: Some(member.node),
        address: member.address,
        was_alive: member.alive,
        is_cold,
    })
}

impl Cache {
    fn addresses(&self, entry: &Entry) -> ReplicaAddresses {
        let is_alive = |server: &Server| match (&self.dead_servers, server.node) {
            (Some(dead), Some(node)) => !dead.contains(&node),
            _ => server.was_alive,
        };
        let select = |alive: bool| {
            let servers = entry.servers.iter().filter(|server| is_alive(server) == alive);
            servers.map(|server| server.address.clone()).collect()
        };
        let is_cold = entry.servers.iter().any(|server| server.is_cold);
        ReplicaAddresses::new(select(true), select(false)).with_cold(is_cold)
    }

    fn insert(
        &mut self,
        volume: VolumeId,
        servers: impl Iterator<Item = Server>,
        version: u64,
        maybe_stale: bool,
    ) {
        let servers: Box<[_]> = servers.map(|server| self.intern(server)).collect();
        if servers.is_empty() {
            self.entries.remove(&volume);
            return;
        }
        self.entries.insert(volume, Entry { servers, version, maybe_stale });
        self.evict_above(LOCATIONS_CACHED_MAX);
    }

    fn evict_above(&mut self, capacity: usize) {
        if self.entries.len() > capacity
            && let Some((&id, _)) =
                self.entries.range(VolumeId(self.last_evicted.wrapping_add(1))..).chain(&self.entries).next()
        {
            self.entries.remove(&id);
            self.last_evicted = id.0;
        }
    }

    fn intern(&mut self, server: Server) -> Arc<Server> {
        if let Some(known) = self.servers.get(&server) {
            return known.clone();
        }
        // A server appears as alive, dead and leased. The rest are old addresses, and entries keep what they use.
        if self.servers.len() > 3 * PEERS_MAX {
            self.servers.clear();
        }
        let server = Arc::new(server);
        self.servers.insert(server.clone());
        server
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_cache_evicts_one_volume_at_a_time() {
        let mut cache = Cache::default();
        for id in (1..=70_000).chain([1, 2]) {
            let server = Server {
                node: None,
                address: format!("server-{}", id % 10),
                was_alive: true,
                is_cold: false,
            };
            cache.insert(VolumeId(id), [server].into_iter(), 1, false);
            cache.evict_above(69_998);
        }
        assert_eq!((cache.entries.len(), cache.servers.len()), (69_998, 10));
        assert!(cache.entries.keys().map(|id| id.0).take(3).eq([1, 2, 5]));
    }
}
