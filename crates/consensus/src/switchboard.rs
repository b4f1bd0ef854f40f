//! An in-process network for tests and simulations. Links can be cut in either direction, and messages can be
//! delayed, dropped, duplicated or reordered, driven by a seed.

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
pub struct Weather {
    /// Maximum random delay of each request and response. Delays can reorder messages.
    pub delay_max: Duration,
    /// Requests and responses dropped, per thousand.
    pub lost_per_mille: u32,
    /// Requests delivered twice, per thousand.
    pub twice_per_mille: u32,
    /// Snapshot streams are truncated after this many parts.
    pub snapshot_parts_max: Option<usize>,
}

/// The simulated network. Routes messages to members by address.
#[derive(Clone)]
pub struct Switchboard {
    inner: Arc<Mutex<Inner>>,
    random: SharedRandom,
}

#[derive(Default)]
struct Inner {
    groups: HashMap<String, Group>,
    cut: HashSet<(String, String)>,
    weather: Weather,
    snapshots_sent: u64,
}

impl Switchboard {
    /// Creates a network with no members and no faults.
    pub fn new(random: SharedRandom) -> Self {
        Self { inner: Arc::default(), random }
    }

    /// Connects `group` at `address`.
    pub fn plug(&self, address: &str, group: Group) {
        self.inner.lock().groups.insert(address.to_owned(), group);
    }

    /// Disconnects the member at `address`.
    pub fn unplug(&self, address: &str) {
        self.inner.lock().groups.remove(address);
    }

    /// Drops all requests and responses from `from` to `to` until `mend` is called.
    pub fn cut(&self, from: &str, to: &str) {
        self.inner.lock().cut.insert((from.to_owned(), to.to_owned()));
    }

    /// Partitions the two sets of addresses in both directions.
    pub fn part(&self, one: &[&str], other: &[&str]) {
        for (a, b) in one.iter().flat_map(|a| other.iter().map(move |b| (a, b))) {
            self.cut(a, b);
            self.cut(b, a);
        }
    }

    /// Restores all links.
    pub fn mend(&self) {
        self.inner.lock().cut.clear();
    }

    /// Sets the faults to inject.
    pub fn weather(&self, weather: Weather) {
        self.inner.lock().weather = weather;
    }

    /// Number of snapshot transfers started.
    pub fn snapshots_sent(&self) -> u64 {
        self.inner.lock().snapshots_sent
    }

    /// The transport for the member at `address`.
    pub fn from(&self, address: &str) -> Arc<dyn Transport> {
        Arc::new(Line { board: self.clone(), address: address.to_owned() })
    }

    fn at(&self, address: &str) -> Result<Group, TransportError> {
        let group = self.inner.lock().groups.get(address).cloned();
        group.ok_or_else(|| TransportError::Unreachable(format!("nobody is at {address}")))
    }

    /// Simulates the transit of one request or response. Never returns if the message is lost.
    async fn travel(&self, from: &str, to: &str) {
        let weather = self.inner.lock().weather;
        if weather.delay_max > Duration::ZERO {
            let share = f64::from(self.random.u32()) / f64::from(u32::MAX);
            tokio::time::sleep(weather.delay_max.mul_f64(share)).await;
        }
        let cut = self.inner.lock().cut.contains(&(from.to_owned(), to.to_owned()));
        if cut || self.happens(weather.lost_per_mille) {
            std::future::pending::<()>().await;
        }
    }

    fn happens(&self, per_mille: u32) -> bool {
        per_mille > 0 && self.random.u32() % 1000 < per_mille
    }
}

struct Line {
    board: Switchboard,
    address: String,
}

impl Transport for Line {
    fn call(
        &self,
        address: &str,
        kind: CallKind,
        envelope: Envelope,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let (board, from, to) = (self.board.clone(), self.address.clone(), address.to_owned());
        let arrive = async move {
            board.travel(&from, &to).await;
            let group = board.at(&to)?;
            // A delivered message is processed even if the sender stops waiting.
            if board.happens(board.inner.lock().weather.twice_per_mille) {
                let (group, envelope, board) = (group.clone(), envelope.clone(), board.clone());
                let (from, to) = (from.clone(), to.clone());
                tokio::spawn(async move {
                    board.travel(&from, &to).await;
                    let _ = group.receive(kind, envelope).await;
                });
            }
            let answer = tokio::spawn(async move { group.receive(kind, envelope).await }).await;
            board.travel(&to, &from).await;
            let answer = answer.map_err(|e| TransportError::Unreachable(e.to_string()))?;
            answer.map_err(|refusal| TransportError::from(hay_common::error::Failure::from(refusal)))
        };
        async move { tokio::time::timeout(timeout, arrive).await.unwrap_or(Err(TransportError::TimedOut)) }
            .boxed()
    }

    fn snapshot(&self, address: &str, parts: Parts) -> BoxFuture<'static, Result<Acks, TransportError>> {
        let (board, from, to) = (self.board.clone(), self.address.clone(), address.to_owned());
        async move {
            let most = {
                let mut inner = board.inner.lock();
                inner.snapshots_sent += 1;
                inner.weather.snapshot_parts_max.unwrap_or(usize::MAX)
            };
            board.travel(&from, &to).await;
            let group = board.at(&to)?;
            // To the receiver, an interrupted stream looks like one that ended.
            let parts = parts.take(most).filter_map(|part| async move { part.ok().map(Ok) });
            let acks = group.receive_snapshot(parts.boxed()).await;
            acks.map_err(|refusal| TransportError::from(hay_common::error::Failure::from(refusal)))
        }
        .boxed()
    }
}
