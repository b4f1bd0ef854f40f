//! Replication: tracks the members of each volume, decides when appends are allowed, and forwards them.
//!
//! The server that receives an append forwards it to the other replicas in parallel with its own write, and
//! acknowledges it when all have synced. If a replica does not answer, this server stops appends on the
//! volume and reports the failure, and the masters seal the volume. A needle that reached only some replicas
//! was never acknowledged and is a harmless orphan.

mod coded;
mod fan_out;
mod fetch;
mod fill;
mod fill_progress;
mod moves;
mod salvage;
mod send_queue;
pub(crate) mod status;
#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use hay_cluster_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::error::{ErrorCode, Failure};
use hay_common::ids::{Epoch, NodeId, VolumeId};
use hay_common::model::VolumeState;
use hay_common::tiers::Cleanup;
use hay_needle::State;
use hay_rpc::DynVolume;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, watch};

use crate::limits::{APPEND_STREAMS_VOLUME_BYTES_MAX, CONCURRENT_FILLS_MAX};
use crate::store::{AppendError, Store, StoreError, VolumeInfo};
use crate::tiers::Tiers;
use send_queue::SendQueue;
use status::{Membership, ReplicaStatus, is_unreplicated};

pub(crate) use fill::Fill;
pub(crate) use moves::CleanupCommand;

/// A server that holds a volume, and its address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Member {
    pub node: NodeId,
    pub address: String,
}

/// A master's statement of a volume's current epoch, state and members, taken from the volume map.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Confirmation {
    pub volume: VolumeId,
    pub epoch: Epoch,
    pub state: VolumeState,
    pub membership: Membership,
    pub members: Vec<Member>,
}

struct Entry {
    status: ReplicaStatus,
    /// The members as last confirmed by a master, and the epoch of that confirmation. The state file lists
    /// only the members at creation or at the last fill, and misses later replacements.
    members: (Epoch, Vec<NodeId>),
    send_queues: Vec<Arc<SendQueue>>,
    /// The outcome of recent fills, which copy this replica from other servers.
    fill_history: fill_progress::FillHistory,
    /// The memory budget for this volume's large appends in flight.
    append_budget: Arc<Semaphore>,
}

impl Entry {
    fn new(append_budget_bytes: usize) -> Self {
        Self {
            status: ReplicaStatus::default(),
            members: (Epoch::default(), Vec::new()),
            send_queues: Vec::new(),
            fill_history: fill_progress::FillHistory::default(),
            append_budget: Arc::new(Semaphore::new(append_budget_bytes)),
        }
    }
}

/// Whether a replica accepts appends from writers.
fn is_open(state: &State) -> bool {
    state.sealed.is_none() && !state.filling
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
    last_contact: watch::Receiver<Option<Duration>>,
    /// The masters reject this server's identity.
    is_rejected: AtomicBool,
    /// Signals the heartbeat task to send a report at once.
    pub report_now: Notify,
    /// Notified when the masters have dropped a volume, whose file must then be compacted away.
    pub(crate) dropped: Notify,
    /// Limits the number of concurrent fills.
    fill_permits: Arc<Semaphore>,
    /// Held while a shard is rebuilt.
    rebuild_permit: Arc<Semaphore>,
    /// The volume whose fill is running.
    running_fill: Mutex<Option<VolumeId>>,
    /// Release and purge commands that are running, and those finished since the last report.
    running_cleanups: Mutex<HashSet<Cleanup>>,
    cleaned: Mutex<Vec<Cleanup>>,
    pub tiers: Arc<Tiers>,
}

impl Replication {
    pub fn new(
        store: Arc<Store>,
        tiers: Arc<Tiers>,
        peers: Peers,
        clock: SharedClock,
        last_contact: watch::Receiver<Option<Duration>>,
    ) -> Arc<Self> {
        Arc::new(Self {
            node: store.node(),
            store,
            peers,
            clock,
            entries: RwLock::default(),
            addresses: RwLock::default(),
            last_contact,
            is_rejected: AtomicBool::new(false),
            report_now: Notify::new(),
            dropped: Notify::new(),
            fill_permits: Arc::new(Semaphore::new(CONCURRENT_FILLS_MAX)),
            rebuild_permit: Arc::new(Semaphore::new(1)),
            running_fill: Mutex::default(),
            running_cleanups: Mutex::default(),
            cleaned: Mutex::default(),
            tiers,
        })
    }

    pub fn store(&self) -> &Store {
        &self.store
    }

    fn existing_entry(&self, id: VolumeId) -> Option<Arc<Mutex<Entry>>> {
        self.entries.read().get(&id).cloned()
    }

    fn entry(&self, id: VolumeId) -> Arc<Mutex<Entry>> {
        if let Some(entry) = self.existing_entry(id) {
            return entry;
        }
        let budget_bytes = self.store.config().memory.scale(APPEND_STREAMS_VOLUME_BYTES_MAX);
        self.entries
            .write()
            .entry(id)
            .or_insert_with(|| Arc::new(Mutex::new(Entry::new(budget_bytes))))
            .clone()
    }

    /// Records the members' addresses.
    pub fn record_addresses(&self, members: &[Member]) {
        let is_new = |m: &Member| self.addresses.read().get(&m.node) != Some(&m.address);
        for member in members.iter().filter(|m| is_new(m)) {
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
        if self.tiers.holds_stubs() {
            let reason = "only moves create cold and coded volumes; upgrade the masters".to_owned();
            return Err(StoreError::NotFillable { volume: id, reason });
        }
        let nodes: Vec<NodeId> = match members {
            [only] if only.node == self.node => Vec::new(),
            members => members.iter().map(|member| member.node).collect(),
        };
        self.record_addresses(members);
        self.store.create_replica(id, epoch, class, &nodes)?;
        self.entry(id).lock().status.confirm(epoch, Membership::Member);
        Ok(())
    }

    /// Applies the in-memory part of a confirmation, and returns whether disk work remains. Until that work
    /// is done, a stale replica's epoch differs from the confirmed one, so it accepts no appends and reports
    /// no needle as absent.
    pub fn record_confirmation(&self, confirmation: &Confirmation) -> bool {
        let Confirmation { volume, epoch, state, membership, members } = confirmation;
        self.record_addresses(members);
        let is_replica = *state == VolumeState::Sealed && *membership == Membership::Member;
        let Some(local) = self.store.state(*volume) else {
            // A volume that cannot be opened may have a rebuild in progress.
            return is_replica && self.is_fill_cancelled(*volume, *epoch);
        };
        {
            // Track unreplicated volumes too, because they may have gained replicas.
            let entry = self.entry(*volume);
            let mut entry = entry.lock();
            entry.status.confirm(*epoch, *membership);
            if let Some(cold) = &self.tiers.cold {
                cold.set_member(*volume, entry.status.is_member_since(Epoch(0)));
            }
            // An older confirmation may arrive late or twice.
            if !members.is_empty() && *epoch >= entry.members.0 {
                entry.members = (*epoch, members.iter().map(|member| member.node).collect());
            }
            if *state == VolumeState::Sealed {
                entry.send_queues.clear();
            }
        }
        if *membership == Membership::Dropped {
            self.dropped.notify_one();
        }
        let is_stale = !local.filling && (local.epoch < *epoch || local.sealed.is_none());
        is_replica && (is_stale || self.is_fill_cancelled(*volume, *epoch))
            || *membership == Membership::Dropped && (is_open(&local) || self.store.is_empty_volume(*volume))
    }

    /// Whether the masters cancelled a local fill, given that they confirmed this server as a complete
    /// replica in `epoch`. A confirmation sent before the fill began has an earlier epoch.
    fn is_fill_cancelled(&self, id: VolumeId, epoch: Epoch) -> bool {
        self.store.fill_epoch(id).is_some_and(|fill_epoch| fill_epoch <= epoch)
    }

    /// Applies a confirmation fully. A replica that missed a seal persists the epoch and the seal, and one
    /// whose fill was cancelled returns to its previous state. A dropped volume is sealed, and deleted if it is
    /// empty. Blocks if there is disk work.
    pub fn confirm(&self, confirmation: &Confirmation) -> Result<(), StoreError> {
        if !self.record_confirmation(confirmation) {
            return Ok(());
        }
        let Confirmation { volume, epoch, membership, .. } = *confirmation;
        if membership == Membership::Dropped {
            if self.store.state(volume).is_some_and(|local| is_open(&local)) {
                // A writer may still hold a lease on an abandoned volume, where no reader would find its data.
                self.store.seal(volume, epoch)?;
            }
            return self.remove_dropped(volume);
        }
        if self.is_fill_cancelled(volume, epoch) {
            self.store.abort_fill(volume)?;
            self.entry(volume).lock().fill_history = fill_progress::FillHistory::default();
            self.report_now.notify_one();
        }
        match self.store.state(volume) {
            Some(_) => self.store.seal(volume, epoch),
            None => Ok(()),
        }
    }

    pub(crate) fn is_dropped(&self, id: VolumeId) -> bool {
        self.existing_entry(id).is_some_and(|entry| entry.lock().status.is_dropped())
    }

    /// Deletes a volume that the masters dropped, if it is empty. Also called after a compaction, because the
    /// masters do not repeat the confirmation. Blocks.
    pub fn remove_dropped(&self, id: VolumeId) -> Result<(), StoreError> {
        if self.is_dropped(id) && self.store.remove_empty_volume(id)? {
            self.entries.write().remove(&id);
            self.report_now.notify_one();
        }
        Ok(())
    }

    /// Called when the masters reject this server for a duplicate id or the wrong cluster. The volume map
    /// then describes another server, so this one accepts no appends, even on unreplicated volumes. All
    /// volumes need a new confirmation.
    pub fn mark_rejected(&self) {
        self.is_rejected.store(true, Ordering::Release);
        self.entries.read().values().for_each(|entry| entry.lock().status.unconfirm());
    }

    /// Called when a master accepts this server's report.
    pub fn clear_rejected(&self) {
        self.is_rejected.store(false, Ordering::Release);
    }

    /// Checks that an append is allowed on an unreplicated volume.
    fn check_unreplicated_append(&self, id: VolumeId) -> Result<(), AppendError> {
        if self.is_rejected.load(Ordering::Acquire) { Err(AppendError::Unconfirmed(id)) } else { Ok(()) }
    }

    /// Checks that this server may accept a writer's append and forward it.
    pub fn may_forward(&self, id: VolumeId, state: &State) -> Result<(), AppendError> {
        if is_unreplicated(state) {
            return self.check_unreplicated_append(id);
        }
        let now = self.clock.monotonic();
        match self.existing_entry(id) {
            Some(entry) => entry.lock().status.may_forward(id, state, now),
            None => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// Reserves budget for a large append, to be held until all replicas have answered. Returns `None` for an
    /// unreplicated volume. Waits while a slow replica has the volume's whole budget in flight.
    pub async fn reserve_append_budget(
        &self,
        id: VolumeId,
        state: &State,
        bytes: u32,
    ) -> Option<OwnedSemaphorePermit> {
        if is_unreplicated(state) {
            return None;
        }
        let append_budget = self.entry(id).lock().append_budget.clone();
        // The semaphore is never closed.
        append_budget.acquire_many_owned(bytes).await.ok()
    }

    /// Checks that this server may store an append forwarded by `from`.
    pub fn may_accept_forwarded(&self, id: VolumeId, from: NodeId) -> Result<(), AppendError> {
        let state = self.store.state(id).ok_or(AppendError::NoVolume(id))?;
        // An outdated address can lead a server to itself, which must not count as a second replica.
        if from == self.store.node() || !state.members.contains(&from) {
            return Err(AppendError::Unconfirmed(id));
        }
        match self.existing_entry(id) {
            Some(entry) => entry.lock().status.may_accept_forwarded(id, &state),
            None => Err(AppendError::Unconfirmed(id)),
        }
    }

    /// How long ago a master last answered.
    fn master_silence(&self) -> Option<Duration> {
        self.last_contact.borrow().map(|at| self.clock.monotonic().saturating_sub(at))
    }

    /// Whether this replica may report a needle that it does not hold as absent.
    pub fn may_report_absent(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        if is_unreplicated(&state) {
            return self.check_unreplicated_append(id).is_ok();
        }
        let master_silence = self.master_silence();
        self.existing_entry(id)
            .is_some_and(|entry| entry.lock().status.may_report_absent(&state, master_silence))
    }

    /// Whether this replica may report an unreadable needle as corrupt.
    pub fn may_report_corrupt(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        if is_unreplicated(&state) {
            return self.check_unreplicated_append(id).is_ok();
        }
        let master_silence = self.master_silence();
        self.existing_entry(id)
            .is_some_and(|entry| entry.lock().status.may_report_corrupt(&state, master_silence))
    }

    /// Whether this replica may act as a repair source.
    pub fn may_list(&self, id: VolumeId) -> bool {
        let Some(state) = self.store.state(id) else { return false };
        let master_silence = self.master_silence();
        match self.existing_entry(id) {
            Some(entry) => entry.lock().status.may_list(&state, master_silence),
            None => ReplicaStatus::default().may_list(&state, master_silence),
        }
    }

    /// Returns the error for appends in `epoch`, if a replica failure has stopped the volume.
    fn append_stop_error(&self, id: VolumeId, epoch: Epoch) -> Option<AppendError> {
        let now = self.clock.monotonic();
        let entry = self.existing_entry(id)?;
        let entry = entry.lock();
        let reason = entry.status.stopped(epoch, now)?.reason.clone();
        Some(AppendError::ReplicaFailed { volume: id, reason })
    }

    /// Stops appends on the volume because replica `node` failed one.
    fn stop_appends(&self, id: VolumeId, epoch: Epoch, node: NodeId, reason: &str) {
        let now = self.clock.monotonic();
        if self.entry(id).lock().status.stop(epoch, node, reason.to_owned(), now) {
            metrics::counter!("hay_volume_replica_failures_total").increment(1);
            tracing::warn!(volume = %id, %epoch, %node, reason, "replica failed; appends stopped");
            self.report_now.notify_one();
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
                && let Some(stopped) = entry.status.stopped(info.epoch, now)
            {
                info.read_only = info.read_only.take().or_else(|| Some(stopped.reason.clone()));
                info.failed_replica = Some(stopped.node);
            }
            info.fill_problem = entry.fill_history.problem.clone().or(info.fill_problem.take());
            info.fill_failures = entry.fill_history.local_failures;
        }
        infos
    }

    fn peer(&self, node: NodeId) -> Result<DynVolume, Failure> {
        let address = self.addresses.read().get(&node).cloned();
        let address = address.ok_or_else(|| {
            Failure::new(
                ErrorCode::Unavailable,
                format!("the address of volume server {node} is not known yet"),
            )
        })?;
        self.peers.volume(&address)
    }

    fn describe_node(&self, node: NodeId) -> String {
        match self.addresses.read().get(&node) {
            Some(address) => format!("{node} at {address}"),
            None => node.to_string(),
        }
    }
}
