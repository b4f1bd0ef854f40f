//! An in-process network for tests and simulations. Links can be cut in either direction or lose large
//! messages, and messages can be delayed, dropped, duplicated or reordered, driven by a seed.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use hay_common::random::SharedRandom;
use parking_lot::Mutex;

use crate::group::Group;
use crate::transport::{Acks, CallKind, Envelope, Parts, Transport, TransportError};

/// Faults injected on links that are not cut.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct NetworkFaults {
    /// Maximum random delay of each request and response. Delays can reorder messages.
    pub delay_max: Duration,
    /// Requests and responses dropped, per thousand.
    pub lost_per_mille: u32,
    /// Requests delivered twice, per thousand.
    pub duplicated_per_mille: u32,
    /// Snapshot streams are truncated after this many parts.
    pub snapshot_parts_max: Option<usize>,
}

/// The simulated network. Routes messages to members by address.
#[derive(Clone)]
pub struct MemoryNetwork {
    inner: Arc<Mutex<Inner>>,
    random: SharedRandom,
}

#[derive(Default)]
struct Inner {
    groups: HashMap<String, Group>,
    cut: HashSet<(String, String)>,
    /// The largest message that passes from one address to another.
    bytes_max: HashMap<(String, String), usize>,
    /// Addresses that receive responses but no calls.
    unreachable: HashSet<String>,
    calls_from: HashMap<String, u64>,
    faults: NetworkFaults,
    round_trip: Duration,
    snapshots_sent: u64,
}

impl MemoryNetwork {
    /// Creates a network with no members and no faults.
    pub fn new(random: SharedRandom) -> Self {
        Self { inner: Arc::default(), random }
    }

    /// Connects `group` at `address`.
    pub fn attach(&self, address: &str, group: Group) {
        self.inner.lock().groups.insert(address.to_owned(), group);
    }

    /// Disconnects the member at `address`.
    pub fn detach(&self, address: &str) {
        self.inner.lock().groups.remove(address);
    }

    /// Drops all requests and responses from `from` to `to` until `heal` is called.
    pub fn cut(&self, from: &str, to: &str) {
        self.inner.lock().cut.insert((from.to_owned(), to.to_owned()));
    }

    /// Drops the requests and responses from `from` to `to` that exceed `bytes_max`, until `heal` is called.
    pub fn drop_large(&self, from: &str, to: &str, bytes_max: usize) {
        self.inner.lock().bytes_max.insert((from.to_owned(), to.to_owned()), bytes_max);
    }

    /// Partitions the two sets of addresses in both directions.
    pub fn partition(&self, one: &[&str], other: &[&str]) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Drops all calls to `address` until `heal` is called. Its own calls are still answered.
    pub fn drop_calls_to(&self, address: &str) {
        self.inner.lock().unreachable.insert(address.to_owned());
    }

    /// Restores all links.
    pub fn heal(&self) {
        let mut inner = self.inner.lock();
        inner.cut.clear();
        inner.bytes_max.clear();
        inner.unreachable.clear();
    }

    /// Number of calls that the member at `address` has started, without probes.
    pub fn calls_from(&self, address: &str) -> u64 {
        self.inner.lock().calls_from.get(address).copied().unwrap_or(0)
    }

    /// Sets the faults to inject.
    pub fn set_faults(&self, faults: NetworkFaults) {
        self.inner.lock().faults = faults;
    }

    /// Delays each request and each response by half of `round_trip`.
    pub fn set_round_trip(&self, round_trip: Duration) {
        self.inner.lock().round_trip = round_trip;
    }

    /// Number of snapshot transfers started.
    pub fn snapshots_sent(&self) -> u64 {
        self.inner.lock().snapshots_sent
    }

    /// The transport for the member at `address`.
    pub fn transport_for(&self, address: &str) -> Arc<dyn Transport> {
        Arc::new(MemoryTransport { network: self.clone(), address: address.to_owned() })
    }

    fn group_at(&self, address: &str) -> Result<Group, TransportError> {
        let group = self.inner.lock().groups.get(address).cloned();
        group.ok_or_else(|| TransportError::Unreachable(format!("no member at {address}")))
    }

    /// Simulates the transit of one request or response. Never returns if the message is lost.
    async fn transit(&self, from: &str, to: &str, bytes: usize) {
        let faults = self.inner.lock().faults;
        let round_trip = self.inner.lock().round_trip;
        if round_trip > Duration::ZERO {
            tokio::time::sleep(round_trip / 2).await;
        }
        if faults.delay_max > Duration::ZERO {
            let share = f64::from(self.random.u32()) / f64::from(u32::MAX);
            tokio::time::sleep(faults.delay_max.mul_f64(share)).await;
        }
        let link = (from.to_owned(), to.to_owned());
        let is_too_large = self.inner.lock().bytes_max.get(&link).is_some_and(|max| bytes > *max);
        let is_cut = self.inner.lock().cut.contains(&link);
        if is_cut || is_too_large || self.occurs_per_mille(faults.lost_per_mille) {
            std::future::pending::<()>().await;
        }
    }

    fn occurs_per_mille(&self, per_mille: u32) -> bool {
        per_mille > 0 && self.random.u32() % 1000 < per_mille
    }
}

struct MemoryTransport {
    network: MemoryNetwork,
    address: String,
}

impl Transport for MemoryTransport {
    fn call(
        &self,
        address: &str,
        kind: CallKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (network, from, to) = (self.network.clone(), self.address.clone(), address.to_owned());
        let delivery = async move {
            let is_probe = matches!(kind, CallKind::Probe | CallKind::LargeProbe);
            *network.inner.lock().calls_from.entry(from.clone()).or_default() += u64::from(!is_probe);
            network.transit(&from, &to, envelope.body.len()).await;
            if network.inner.lock().unreachable.contains(&to) {
                std::future::pending::<()>().await;
            }
            let group = network.group_at(&to)?;
            // A delivered message is processed even if the sender stops waiting.
            if network.occurs_per_mille(network.inner.lock().faults.duplicated_per_mille) {
                let (group, envelope, network) = (group.clone(), envelope.clone(), network.clone());
                let (from, to) = (from.clone(), to.clone());
                tokio::spawn(async move {
                    network.transit(&from, &to, envelope.body.len()).await;
                    let _ = group.receive(kind, envelope).await;
                });
            }
            let response = tokio::spawn(async move { group.receive(kind, envelope).await }).await;
            let response = response.map_err(|e| TransportError::Unreachable(e.to_string()))?;
            network.transit(&to, &from, response.as_ref().map_or(0, Bytes::len)).await;
            response.map_err(|rejection| TransportError::from(hay_common::error::Failure::from(rejection)))
        };
        async move { tokio::time::timeout(timeout, delivery).await.unwrap_or(Err(TransportError::TimedOut)) }
            .boxed()
    }

    fn snapshot(&self, address: &str, parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        let (network, from, to) = (self.network.clone(), self.address.clone(), address.to_owned());
        async move {
            let parts_max = {
                let mut inner = network.inner.lock();
                inner.snapshots_sent += 1;
                inner.faults.snapshot_parts_max.unwrap_or(usize::MAX)
            };
            network.transit(&from, &to, usize::MAX).await;
            let group = network.group_at(&to)?;
            // To the receiver, an interrupted stream looks like one that ended.
            let parts = parts.take(parts_max).filter_map(|part| async move { part.ok().map(Ok) });
            let acks = group.receive_snapshot(parts.boxed()).await;
            acks.map_err(|rejection| TransportError::from(hay_common::error::Failure::from(rejection)))
        }
        .boxed()
    }
}
