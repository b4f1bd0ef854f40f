//! Maps addresses to volume servers, in process or remote.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::NeedleKey;
use hay_rpc::Role;
use hay_rpc::{Credentials, DynVolume, remote_volume};
use metrics::{Counter, counter};
use parking_lot::Mutex;

use crate::addresses::ReplicaAddresses;
use crate::limits::{PEERS_MAX, SERVER_PENALTY_TIME};

/// Volume server clients by address. Clones share the map.
#[derive(Clone)]
pub struct Peers(Arc<Inner>);

struct Peer {
    volume: DynVolume,
    /// A remote server, which can be evicted and dialled again. False for the in-process server.
    is_dialled: bool,
    /// The value of `dial_count` when this peer was last used.
    last_used: AtomicU64,
}

/// What a gateway knows of the volume servers in its own process.
struct LocalReads {
    preferred: Vec<String>,
    local_bytes: Counter,
    remote_bytes: Counter,
}

struct Inner {
    /// Read on every call and rarely changed.
    by_address: ArcSwap<HashMap<String, Arc<Peer>>>,
    /// Serialises changes to `by_address`.
    write_lock: Mutex<()>,
    /// Number of servers dialled so far. Serves as the logical clock for LRU eviction.
    dial_count: AtomicU64,
    peers_max: usize,
    credentials: Option<Credentials>,
    /// Servers that recently failed a call, which are tried last.
    avoided: Mutex<Vec<String>>,
    /// Length of `avoided`, so that the common empty case needs no lock.
    avoided_count: AtomicUsize,
    local_reads: OnceLock<LocalReads>,
}

impl Peers {
    /// Creates an empty map. With `credentials`, unknown addresses are dialled. Without, only registered
    /// servers are reachable.
    pub fn new(credentials: Option<Credentials>) -> Self {
        Self::with_capacity(PEERS_MAX, credentials)
    }

    fn with_capacity(peers_max: usize, credentials: Option<Credentials>) -> Self {
        Self(Arc::new(Inner {
            by_address: ArcSwap::default(),
            write_lock: Mutex::new(()),
            dial_count: AtomicU64::new(0),
            peers_max,
            credentials,
            avoided: Mutex::default(),
            avoided_count: AtomicUsize::new(0),
            local_reads: OnceLock::new(),
        }))
    }

    /// Registers `volume` as the server at `address`.
    pub fn register(&self, address: &str, volume: DynVolume) {
        let _write_lock = self.0.write_lock.lock();
        self.0.insert(address, Peer { volume, is_dialled: false, last_used: AtomicU64::new(0) });
    }

    /// Makes reads try these registered servers first, and counts local and remote bytes. Only the first call has
    /// an effect.
    pub fn prefer(&self, addresses: Vec<String>) {
        self.0.local_reads.get_or_init(|| LocalReads {
            preferred: addresses,
            local_bytes: counter!("hay_replica_read_bytes_total", "replica" => "local"),
            remote_bytes: counter!("hay_replica_read_bytes_total", "replica" => "remote"),
        });
    }

    pub(crate) fn count_read(&self, address: &str, bytes: usize) {
        let Some(reads) = self.0.local_reads.get() else { return };
        let is_local = self.0.by_address.load().get(address).is_some_and(|peer| !peer.is_dialled);
        let counter = if is_local { &reads.local_bytes } else { &reads.remote_bytes };
        counter.increment(bytes as u64);
    }

    /// Records a failed call, so that `address` is tried last for `SERVER_PENALTY_TIME`.
    pub(crate) fn avoid(&self, address: &str) {
        self.avoid_for(address, SERVER_PENALTY_TIME);
    }

    /// Like `avoid`, but for the given time.
    pub(crate) fn avoid_for(&self, address: &str, time: Duration) {
        let mut avoided = self.0.avoided.lock();
        if avoided.len() >= PEERS_MAX || avoided.iter().any(|other| other == address) {
            return;
        }
        avoided.push(address.to_owned());
        self.0.avoided_count.store(avoided.len(), Ordering::Relaxed);
        let (inner, address) = (Arc::downgrade(&self.0), address.to_owned());
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            if let Some(inner) = inner.upgrade() {
                let mut avoided = inner.avoided.lock();
                avoided.retain(|other| *other != address);
                inner.avoided_count.store(avoided.len(), Ordering::Relaxed);
            }
        });
    }

    /// Whether `address` has recently failed a call, or was slow.
    pub(crate) fn is_avoided(&self, address: &str) -> bool {
        self.0.avoided_count.load(Ordering::Relaxed) > 0
            && self.0.avoided.lock().iter().any(|other| other == address)
    }

    /// Returns the order in which to try the replicas for `key`. Keys are spread evenly, and each always
    /// prefers the same replica, whose page cache may hold it. A [preferred](Self::prefer) server comes first.
    /// Servers that failed recently come later, and those that the masters consider dead come last.
    pub(crate) fn order<'a>(&self, addresses: &'a ReplicaAddresses, key: NeedleKey) -> Vec<&'a String> {
        let (live, dead) = addresses.split_by_liveness();
        let mut order: Vec<&String> = live.iter().collect();
        if order.len() > 1 {
            let first = (key.0 % order.len() as u128) as usize;
            order.rotate_left(first);
            if let Some(reads) = self.0.local_reads.get() {
                order.sort_by_key(|address| !reads.preferred.contains(address));
            }
            if self.0.avoided_count.load(Ordering::Relaxed) > 0 {
                let avoided = self.0.avoided.lock();
                order.sort_by_key(|address| avoided.contains(*address));
            }
        }
        order.extend(dead);
        order
    }

    /// Returns the client for `address`. The connection opens on the first call.
    pub fn volume(&self, address: &str) -> Result<DynVolume, Failure> {
        match self.0.by_address.load().get(address) {
            Some(peer) => Ok(self.0.mark_used(peer)),
            None => self.dial(address),
        }
    }

    /// Like [`Peers::volume`], but the client shares no connection with others.
    pub(crate) fn unshared_volume(&self, address: &str) -> Result<DynVolume, Failure> {
        match self.0.by_address.load().get(address).filter(|peer| !peer.is_dialled) {
            Some(peer) => Ok(peer.volume.clone()),
            None => self.new_client(address),
        }
    }

    fn new_client(&self, address: &str) -> Result<DynVolume, Failure> {
        let unavailable = |text: String| Failure::new(ErrorCode::Unavailable, text);
        let credentials = self.0.credentials.clone().ok_or_else(|| {
            unavailable(format!(
                "volume server {address} is unreachable: this process has no credentials for remote calls"
            ))
        })?;
        let channels = credentials
            .channels(address, Role::VolumeServer)
            .map_err(|error| unavailable(error.to_string()))?;
        Ok(remote_volume(channels, credentials))
    }

    fn dial(&self, address: &str) -> Result<DynVolume, Failure> {
        let volume = self.new_client(address)?;
        let _write_lock = self.0.write_lock.lock();
        // Another caller may have added it in the meantime.
        if let Some(peer) = self.0.by_address.load().get(address) {
            return Ok(self.0.mark_used(peer));
        }
        self.0.evict_if_full();
        let now = self.0.dial_count.fetch_add(1, Ordering::Relaxed) + 1;
        self.0.insert(
            address,
            Peer { volume: volume.clone(), is_dialled: true, last_used: AtomicU64::new(now) },
        );
        Ok(volume)
    }
}

impl Inner {
    fn mark_used(&self, peer: &Peer) -> DynVolume {
        let now = self.dial_count.load(Ordering::Relaxed);
        // Write only on a change, because all cores read this value.
        if peer.last_used.load(Ordering::Relaxed) != now {
            peer.last_used.store(now, Ordering::Relaxed);
        }
        peer.volume.clone()
    }

    fn insert(&self, address: &str, peer: Peer) {
        let mut by_address = HashMap::clone(&self.by_address.load());
        by_address.insert(address.to_owned(), Arc::new(peer));
        self.by_address.store(Arc::new(by_address));
    }

    /// If the map is full, evicts the least recently used half of the remote servers. Servers restart at new
    /// addresses, and the old ones would otherwise accumulate.
    fn evict_if_full(&self) {
        let mut by_address = HashMap::clone(&self.by_address.load());
        if by_address.len() < self.peers_max {
            return;
        }
        let dialled = by_address.iter().filter(|(_, peer)| peer.is_dialled);
        let mut by_use: Vec<(u64, String)> = dialled
            .map(|(address, peer)| (peer.last_used.load(Ordering::Relaxed), address.clone()))
            .collect();
        by_use.sort_unstable();
        let half = by_use.len().div_ceil(2);
        for (_, address) in by_use.into_iter().take(half) {
            by_address.remove(&address);
        }
        self.by_address.store(Arc::new(by_address));
    }
}

#[cfg(test)]
mod tests {
    use hay_common::clock::ManualClock;
    use hay_common::ids::ClusterId;
    use hay_rpc::credential::ClusterKey;

    use super::*;
    use crate::testing::{FakeVolume, gateway};

    fn peers_with_credentials(peers_max: usize) -> Peers {
        let key = Arc::new(ClusterKey::from_seed(ClusterId::from_random(1), &[1; 32]).unwrap());
        Peers::with_capacity(peers_max, Some(Credentials::new(key, gateway(), ManualClock::at(1))))
    }

    fn address(n: usize) -> String {
        format!("127.0.0.1:{}", n + 1)
    }

    #[tokio::test]
    async fn least_recently_used_peers_are_evicted() {
        let peers = peers_with_credentials(8);
        peers.register("here:1", Arc::new(FakeVolume::default()).served());
        // One server keeps changing its address while another keeps the same one.
        for n in 1..1000 {
            peers.volume(&address(0)).unwrap();
            peers.volume(&address(n)).unwrap();
        }
        let by_address = peers.0.by_address.load();
        assert!(by_address.len() <= 8 && by_address.contains_key("here:1"), "{:?}", by_address.keys());
        assert!(by_address.contains_key(&address(0)), "recently used peers are kept");
    }

    #[tokio::test]
    async fn preferred_server_is_first_until_it_fails() {
        let peers = Peers::new(None);
        peers.prefer(vec!["b:1".into()]);
        let addresses = ReplicaAddresses::new(vec!["a:1".into(), "b:1".into(), "c:1".into()], Vec::new());
        let order = |key| peers.order(&addresses, NeedleKey(key));
        assert_eq!(order(0), ["b:1", "a:1", "c:1"]);
        assert_eq!(order(2), ["b:1", "c:1", "a:1"]);
        peers.avoid("b:1");
        assert_eq!(order(1), ["c:1", "a:1", "b:1"]);
    }

    #[tokio::test]
    async fn dead_servers_are_tried_last() {
        let peers = Peers::new(None);
        let addresses = ReplicaAddresses::new(vec!["a:1".into(), "b:1".into()], vec!["dead:1".into()]);
        let order = |key| peers.order(&addresses, NeedleKey(key));
        assert_eq!(order(0), ["a:1", "b:1", "dead:1"]);
        assert_eq!(order(1), ["b:1", "a:1", "dead:1"]);
        assert_eq!(order(2), ["a:1", "b:1", "dead:1"]);
        peers.avoid("a:1");
        assert_eq!(order(0), ["b:1", "a:1", "dead:1"]);
    }
}
