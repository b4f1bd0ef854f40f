//! Replication: tracks the members of each volume, decides when appends are allowed, and forwards them.
//!
//! The server that receives an append forwards it to the other replicas in parallel with its own write, and
//! acknowledges it when all have synced. If a replica does not answer, this server stops appends on the
//! volume and reports the failure, and the masters seal the volume. A needle that reached only some replicas
//! was never acknowledged and is a harmless orphan.

mod fan_out;
mod fill;
mod lane;
mod moves;
mod others;
mod outcome;
pub(crate) mod standing;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::Cleanup;
use hay_needle::State;
use hay_proto::rpc::DynVolume;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

use crate::limits::{APPEND_STREAMS_VOLUME_BYTES_MAX, FILLS_AT_ONCE};
use crate::store::{AppendError, Store, StoreError, VolumeInfo};
use crate::tiers::Tiers;
use lane::Lane;
use standing::{Part, Standing, is_sole};

pub(crate) use fill::Fill;
pub(crate) use moves::CleanupOrder;

/// A server that holds a volume, and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub node: NodeId,
    pub address: String,
}

/// The volume map's entry for a volume that this server reported.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub volume: VolumeId,
    pub epoch: Epoch,
    pub state: VolumeState,
    pub part: Part,
    pub members: Vec<Member>,
}

struct Entry {
    standing: Standing,
    /// The members as last confirmed by a master, and the epoch of that confirmation. The state file lists
    /// only the members at creation or at the last fill, and misses later replacements.
    members: (Epoch, Vec<NodeId>),
    lanes: Vec<Arc<Lane>>,
    /// The outcome of recent fills.
    filled: outcome::Filled,
    /// The memory budget for this volume's large appends in flight.
    room: Arc<Semaphore>,
}

impl Default for Entry {
    fn default() -> Self {
        Self {
            standing: Standing::default(),
            members: (Epoch::default(), Vec::new()),
            lanes: Vec::new(),
            filled: outcome::Filled::default(),
            room: Arc::new(Semaphore::new(APPEND_STREAMS_VOLUME_BYTES_MAX)),
        }
    }
}

/// The replication state of this server's volumes.
pub(crate) struct Replication {
    node: NodeId,
    store: Arc<Store>,
    peers: Peers,
    clock: SharedClock,
    entries: RwLock<HashMap<VolumeId, Arc<Mutex<Entry>>>>,
    /// Server addresses learned from the masters since startup. A server may return with another address.
    addresses: RwLock<HashMap<NodeId, String>>,
    /// When a master last answered, on the monotonic clock.
    heard: watch::Receiver<Option<Duration>>,
    /// The masters reject this server's identity.
    is_disowned: AtomicBool,
    /// Signals the heartbeat task to send a report at once.
    pub news: Notify,
    fills: Arc<Semaphore>,
    /// The volume whose fill is running.
    filling: Mutex<Option<VolumeId>>,
    /// Release and purge orders that are running, and those finished since the last report.
    cleaning: Mutex<HashSet<Cleanup>>,
    cleaned: Mutex<Vec<Cleanup>>,
    pub tiers: Arc<Tiers>,
}

impl Replication {
    pub fn new(
        store: Arc<Store>,
        tiers: Arc<Tiers>,
        peers: Peers,
        clock: SharedClock,
        heard: watch::Receiver<Option<Duration>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: store.node(),
            store,
            peers,
            clock,
            entries: RwLock::default(),
            addresses: RwLock::default(),
            heard,
            is_disowned: AtomicBool::new(false),
            news: Notify::new(),
            fills: Arc::new(Semaphore::new(FILLS_AT_ONCE)),
            filling: Mutex::default(),
            cleaning: Mutex::default(),
            cleaned: Mutex::default(),
            tiers,
        })
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    fn known(&self, id: VolumeId) -> Option<Arc<Mutex<Entry>>> {
        self.entries.read().get(&id).cloned()
    }

    fn entry(&self, id: VolumeId) -> Arc<Mutex<Entry>> {
        if let Some(known) = self.known(id) {
            return known;
        }
        self.entries.write().entry(id).or_default().clone()
    }

    /// Records the members' addresses.
    pub fn learn(&self, members: &[Member]) {
        let is_news = |m: &Member| self.addresses.read().get(&m.node) != Some(&m.address);
        for member in members.iter().filter(|m| is_news(m)) {
            self.addresses.write().insert(member.node, member.address.clone());
        }
    }

    /// Creates a volume on a master's command, which also confirms it. Blocks.
    pub fn create(
        &self,
        id: VolumeId,
        epoch: Epoch,
        class: hay_common::model::SizeClass,
        members: &[Member],
    ) -> Result<(), StoreError> {
        if self.tiers.cold.is_some() {
            let reason = "only moves put volumes into the cold tier; upgrade the masters".to_owned();
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        let nodes: Vec<NodeId> = match members {
            [only] if only.node == self.node => Vec::new(),
            members => members.iter().map(|member| member.node).collect(),
        };
        self.learn(members);
        self.store.create_replica(id, epoch, class, &nodes)?;
        self.entry(id).lock().standing.confirm(epoch, Part::Whole);
        Ok(())
    }

    /// Applies the in-memory part of a confirmation, and returns whether disk work remains. Until that work
    /// is done, a stale replica's epoch differs from the confirmed one, so it accepts no appends and reports
    /// no needle as absent.
    pub fn hear(&self, confirmation: &Confirmation) -> bool {
        let Confirmation { volume, epoch, state, part, members } = confirmation;
        self.learn(members);
        let is_replica = *state == VolumeState::Sealed && *part == Part::Whole;
        let Some(own) = self.store.state(*volume) else {
            // A volume that cannot be opened may have a rebuild in progress.
            return is_replica && self.is_fill_given_up(*volume, *epoch);
        };
        {
            // Track unreplicated volumes too, because they may have gained replicas.
            let entry = self.entry(*volume);
            let mut entry = entry.lock();
            entry.standing.confirm(*epoch, *part);
            // An older confirmation may arrive late or twice.
            if !members.is_empty() && *epoch >= entry.members.0 {
                entry.members = (*epoch, members.iter().map(|member| member.node).collect());
            }
            if *state == VolumeState::Sealed {
                entry.lanes.clear();
            }
        }
        let is_behind = !own.filling && (own.epoch < *epoch || own.sealed.is_none());
        is_replica && (is_behind || self.is_fill_given_up(*volume, *epoch))
            || *part == Part::Gone && self.store.is_blank(*volume)
    }

    /// Whether the masters cancelled a local fill, given that they confirmed this server as a complete
    /// replica in `epoch`. A confirmation sent before the fill began has an earlier epoch.
    fn is_fill_given_up(&self, id: VolumeId, epoch: Epoch) -> bool {
        self.store.filling_in(id).is_some_and(|begun| begun <= epoch)
    }

    /// Applies a confirmation fully. A replica that missed a seal persists the epoch and the seal, and one
    /// whose fill was cancelled returns to its previous state. A dropped volume is deleted if it is empty.
    /// Blocks if there is disk work.
    pub fn confirm(&self, confirmation: &Confirmation) -> Result<(), StoreError> {
        if !self.hear(confirmation) {
            return Ok(());
        }
        let Confirmation { volume, epoch, part, .. } = *confirmation;
        if part == Part::Gone {
            return self.remove_gone(volume);
        }
        if self.is_fill_given_up(volume, epoch) {
            self.store.abort_fill(volume)?;
            self.entry(volume).lock().filled = outcome::Filled::default();
            self.news.notify_one();
        }
        match self.store.state(volume) {
            Some(_) => self.store.seal(volume, epoch),
            None => Ok(()),
        }
    }

    /// Deletes a volume that the masters dropped, if it is empty. Also called after a compaction, because the
    /// masters do not repeat the confirmation. Blocks.
    pub fn remove_gone(&self, id: VolumeId) -> Result<(), StoreError> {
        let is_gone = self.known(id).is_some_and(|entry| entry.lock().standing.is_gone());
        if is_gone && self.store.remove_blank(id)? {
            self.entries.write().remove(&id);
            self.news.notify_one();
        }
        Ok(())
    }

    /// Called when the masters reject this server for a duplicate id or the wrong cluster. The volume map
    /// then describes another server, so this one accepts no appends, even on unreplicated volumes. All
    /// volumes need a new confirmation.
    pub fn disown(&self) {
        self.is_disowned.store(true, Ordering::Release);
        self.entries.read().values().for_each(|entry| entry.lock().standing.unconfirm());
    }

    /// Called when a master accepts this server's report.
    pub fn own_again(&self) {
        self.is_disowned.store(false, Ordering::Release);
    }

    /// Checks that an append is allowed on an unreplicated volume.
    fn may_alone(&self, id: VolumeId) -> Result<(), AppendError> {
        if self.is_disowned.load(Ordering::Acquire) { Err(AppendError::Unconfirmed(id)) } else { Ok(()) }
    }

    /// Checks that this server may accept a writer's append and forward it.
    pub fn may_lead(&self, id: VolumeId, state: &State) -> Result<(), AppendError> {
        if is_sole(state) {
            return self.may_alone(id);
        }
        let now = self.clock.monotonic();
        match self.known(id) {
            Some(entry) => entry.lock().standing.may_lead(id, state, now),
            None => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// Reserves budget for a large append, to be held until all replicas have answered. Returns `None` for an
    /// unreplicated volume. Waits while a slow replica has the volume's whole budget in flight.
    pub async fn room(&self, id: VolumeId, state: &State, bytes: u32) -> Option<OwnedSemaphorePermit> {
        if is_sole(state) {
            return None;
        }
        let room = self.entry(id).lock().room.clone();
        // The semaphore is never closed.
        room.acquire_many_owned(bytes).await.ok()
    }

    /// Checks that this server may store an append forwarded by `from`.
    pub fn may_follow(&self, id: VolumeId, from: NodeId) -> Result<(), AppendError> {
        let state = self.store.state(id).ok_or(AppendError::NoVolume(id))?;
        if !state.members.contains(&from) {
            return Err(AppendError::Unconfirmed(id));
        }
        match self.known(id) {
            Some(entry) => entry.lock().standing.may_follow(id, &state),
            None => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// How long ago a master last answered.
    fn heard_ago(&self) -> Option<Duration> {
        self.heard.borrow().map(|at| self.clock.monotonic().saturating_sub(at))
    }

    /// Whether this replica may report a needle that it does not hold as absent.
    pub fn may_say_absent(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        if is_sole(&state) {
            return self.may_alone(id).is_ok();
        }
        let heard = self.heard_ago();
        self.known(id).is_some_and(|entry| entry.lock().standing.may_say_absent(&state, heard))
    }

    /// Whether this replica may report an unreadable needle as corrupt.
    pub fn may_say_damaged(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        if is_sole(&state) {
            return self.may_alone(id).is_ok();
        }
        let heard = self.heard_ago();
        self.known(id).is_some_and(|entry| entry.lock().standing.may_say_damaged(&state, heard))
    }

    /// Whether this replica may act as a repair source.
    pub fn may_list(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        let heard = self.heard_ago();
        match self.known(id) {
            Some(entry) => entry.lock().standing.may_list(&state, heard),
            None => Standing::default().may_list(&state, heard),
        }
    }

    /// Returns the error for appends in `epoch`, if a replica failure has stopped the volume.
    fn stopped(&self, id: VolumeId, epoch: Epoch) -> Option<AppendError> {
        let now = self.clock.monotonic();
        let entry = self.known(id)?;
        let entry = entry.lock();
        let reason = entry.standing.stopped(epoch, now)?.reason.clone();
        Some(AppendError::ReplicaFailed { volume: id, reason })
    }

    /// Stops appends on the volume because replica `node` failed one.
    fn stop(&self, id: VolumeId, epoch: Epoch, node: NodeId, reason: &str) {
        let now = self.clock.monotonic();
        if self.entry(id).lock().standing.stop(epoch, node, reason.to_owned(), now) {
            metrics::counter!("hay_volume_replica_failures_total").increment(1);
            tracing::warn!(volume = %id, %epoch, %node, reason, "nothing is acknowledged on the volume any more");
            self.news.notify_one();
        }
    }

    /// Returns the volumes for a heartbeat report, including replica failures and fill problems.
    pub fn infos(&self) -> Vec<VolumeInfo> {
        let mut infos = self.store.infos();
        self.tiers.annotate(&mut infos);
        let now = self.clock.monotonic();
        let entries = self.entries.read();
        for info in &mut infos {
            let Some(entry) = entries.get(&info.id) else { continue };
            let entry = entry.lock();
            if info.state == VolumeState::Writable
                && let Some(stopped) = entry.standing.stopped(info.epoch, now)
            {
                info.read_only = info.read_only.take().or_else(|| Some(stopped.reason.clone()));
                info.failed_replica = Some(stopped.node);
            }
            info.fill_problem = entry.filled.problem.clone().or(info.fill_problem.take());
            info.fill_failures = entry.filled.own_failures;
        }
        infos
    }

    fn peer(&self, node: NodeId) -> Result<DynVolume, Failure> {
        let address = self.addresses.read().get(&node).cloned();
        let address = address.ok_or_else(|| {
            Failure::new(ErrorCode::Unavailable, format!("no master has said where server {node} is"))
        })?;
        self.peers.volume(&address)
    }

    fn named(&self, node: NodeId) -> String {
        match self.addresses.read().get(&node) {
            Some(address) => format!("{node} at {address}"),
            None => node.to_string(),
        }
    }
}
