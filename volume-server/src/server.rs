//! The core of a volume server: its store, lease checks, background tasks and shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hay_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::NodeId;
use hay_common::limits::{FREE_SPACE_CHECK, HEARTBEAT_TIMEOUT};
use hay_common::random::SharedRandom;
use hay_common::tiers::Tier;
use hay_proto::rpc::DynMaster;
use hay_proto::rpc::credential::PublicKey;
use hay_proto::rpc::lease::LeaseVerifier;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use crate::chores::Chores;
use crate::heartbeat::{Heartbeat, Told};
use crate::limits::{
    APPEND_STREAMS_BYTES_MAX, READ_BATCHES_BYTES_MAX, READ_STREAMS_BYTES_MAX, STORE_FIGURES_EVERY,
};
use crate::orders::Orders;
use crate::replicate::Replication;
use crate::store::{Store, StoreConfig, StoreError};
use crate::tiers::{TierRole, Tiers};

/// The configuration of a volume server.
#[derive(Debug, Clone)]
pub struct VolumeServerConfig {
    pub store: StoreConfig,
    /// The address at which other services reach this server.
    pub address: String,
    /// The server's rack, for replica placement. Empty if not set.
    pub rack: String,
    /// The server's zone, for replica placement. Empty if not set.
    pub zone: String,
    /// The storage tier of its disk: `hot`, `warm` or `cold`.
    pub tier: String,
}

/// The external dependencies of a volume server.
pub struct Deps {
    pub disk: SharedDisk,
    pub clock: SharedClock,
    /// Used to generate ids.
    pub random: SharedRandom,
    /// The public key that verifies write leases.
    pub lease_key: PublicKey,
    /// Creates the master client. It takes the server's id, which is known only after the directory is open.
    pub master: Box<dyn FnOnce(NodeId) -> DynMaster + Send>,
    /// Creates the clients for other volume servers, given this server's id.
    pub peers: Box<dyn FnOnce(NodeId) -> Peers + Send>,
}

/// Why a volume server did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory is unusable.
    #[error("the volumes can't be opened")]
    Store(#[source] StoreError),
    /// The thread that opened the store failed.
    #[error("a thread of the program failed while the volumes were opened")]
    Thread,
}

/// A running volume server. Implements the volume service.
pub struct VolumeServer {
    pub(crate) store: Arc<Store>,
    pub(crate) replication: Arc<Replication>,
    chores: Arc<Chores>,
    pub(crate) tiers: Arc<Tiers>,
    pub(crate) leases: LeaseVerifier,
    pub(crate) clock: SharedClock,
    /// Memory budget for append streams from writers.
    pub(crate) append_budget: Arc<Semaphore>,
    /// Memory budget for append streams from other replicas.
    pub(crate) replica_budget: Arc<Semaphore>,
    /// Memory budget for read streams. A stream that gets none reads in small parts.
    pub(crate) read_budget: Arc<Semaphore>,
    /// Memory budget for batched reads. It is separate because stream readers may stall for minutes.
    pub(crate) batch_budget: Arc<Semaphore>,
    /// When a master last answered, on the monotonic clock.
    heard: watch::Receiver<Option<Duration>>,
    /// Why the masters reject this server, if they do.
    refused: watch::Receiver<Option<String>>,
    stop: watch::Sender<bool>,
    /// Set when any of the server's long-running tasks has ended.
    ended: watch::Receiver<bool>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
}

impl VolumeServer {
    /// Opens the directory, recovers its volumes and starts reporting to the masters.
    ///
    /// # Errors
    /// Fails if the directory is in use, belongs to another cluster or is missing files.
    pub fn start(
        config: VolumeServerConfig,
        deps: Deps,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        Self::start_in_tier(config, deps, TierRole::default())
    }

    /// Like [`VolumeServer::start`], for one of several directories of a process.
    pub fn start_in_tier(
        config: VolumeServerConfig,
        deps: Deps,
        role: TierRole,
    ) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        // Box the future so that its code is compiled once, in this crate, instead of in every caller.
        Box::pin(Self::open(config, deps, role))
    }

    async fn open(
        mut config: VolumeServerConfig,
        deps: Deps,
        role: TierRole,
    ) -> Result<Arc<Self>, StartError> {
        if role.configured {
            let tier =
                if role.draining { "retired" } else { Tier::of_label(&config.tier).map_or("", Tier::name) };
            config.store.gauge_labels.push(metrics::Label::new("tier", tier));
        }
        let Deps { disk, clock, random, lease_key, master, peers } = deps;
        let (own_clock, own_random, store_config) = (clock.clone(), random.clone(), config.store.clone());
        let (cluster, on) = (config.store.cluster, disk.clone());
        let label = config.tier.clone();
        let opening = move || {
            let store = Arc::new(Store::open(store_config, disk, own_clock.clone(), own_random.clone())?);
            Ok((Tiers::open(role, &label, store.clone(), own_clock, own_random), store))
        };
        let opened = hay_blocking::blocking(on.as_ref(), opening).await.map_err(|_| StartError::Thread)?;
        let (tiers, store) = opened.map_err(StartError::Store)?;
        let (stop, stopped) = watch::channel(false);
        let (hears, heard) = watch::channel(None);
        let (refuses, refused) = watch::channel(None);
        let replication =
            Replication::new(store.clone(), tiers.clone(), peers(store.node()), clock.clone(), heard.clone());
        let told = Told { heard: hears, refused: refuses };
        let chores = Chores::new(replication.clone(), clock.clone(), &config.store);
        let orders = Orders::new(replication.clone());
        let own = (store.clone(), replication.clone(), orders.clone());
        let heartbeat = Heartbeat::new(config, own, clock.clone(), random, told);
        let master = master(store.node());
        let (ends, ended) = watch::channel(false);
        let tasks = vec![
            spawn(&ends, heartbeat.run(master, stopped.clone())),
            spawn(&ends, orders.run(stopped.clone())),
            spawn(&ends, repeat(FREE_SPACE_CHECK, store.clone(), stopped.clone(), Store::refresh_space)),
            spawn(&ends, tiers.clone().run(stopped.clone())),
            spawn(&ends, chores.clone().run(stopped.clone())),
            spawn(&ends, repeat(STORE_FIGURES_EVERY, store.clone(), stopped, Store::tell_figures)),
        ];
        Ok(Arc::new(Self {
            store,
            replication,
            chores,
            tiers,
            leases: LeaseVerifier::new(cluster, lease_key),
            clock,
            append_budget: Arc::new(Semaphore::new(APPEND_STREAMS_BYTES_MAX)),
            replica_budget: Arc::new(Semaphore::new(APPEND_STREAMS_BYTES_MAX)),
            read_budget: Arc::new(Semaphore::new(READ_STREAMS_BYTES_MAX)),
            batch_budget: Arc::new(Semaphore::new(READ_BATCHES_BYTES_MAX)),
            heard,
            refused,
            stop,
            ended,
            tasks: Mutex::new(tasks),
        }))
    }

    pub fn node(&self) -> NodeId {
        self.store.node()
    }

    /// The store, for tools in the same process.
    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    /// The background job scheduler.
    pub fn chores(&self) -> &Arc<Chores> {
        &self.chores
    }

    /// The readiness check. The error describes why the server is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.ready_to_read()?;
        if !self.store.has_room() {
            return Err(self.store.describe_full());
        }
        Ok(())
    }

    /// Like [`VolumeServer::ready`], but a full disk does not count.
    pub fn ready_to_read(&self) -> Result<(), String> {
        if *self.ended.borrow() {
            return Err("a task of this server has ended".to_owned());
        }
        if let Some(reason) = &*self.refused.borrow() {
            return Err(format!("the masters refuse this server: {reason}"));
        }
        let Some(heard) = *self.heard.borrow() else { return Err("no master has answered yet".to_owned()) };
        let ago = self.clock.monotonic().saturating_sub(heard);
        if ago > HEARTBEAT_TIMEOUT {
            return Err(format!("no master has answered for {} s", ago.as_secs()));
        }
        Ok(())
    }

    /// Resolves when one of the server's tasks has ended, by a failure or at shutdown. A server without its
    /// heartbeat task would look dead to the masters but keep serving forever.
    pub fn gone(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut ended = self.ended.clone();
        async move {
            // An error means that all senders were dropped, so all tasks have ended.
            let _ = ended.wait_for(|ended| *ended).await;
        }
    }

    /// Stops reporting, finishes queued appends, syncs and writes checkpoints. Idempotent.
    pub async fn shutdown(&self) {
        // An error means that the tasks have already ended.
        let _ = self.stop.send(true);
        let tasks = std::mem::take(&mut *self.tasks.lock());
        for task in tasks {
            if task.await.is_err() {
                tracing::error!("a task of the volume server had failed");
            }
        }
        let store = self.store.clone();
        if self.store.blocking(move || store.close()).await.is_err() {
            tracing::error!("closing the volumes failed; the next start recovers them");
        }
    }
}

/// Spawns a task that sets `ends` when it finishes, even by a panic.
fn spawn(ends: &watch::Sender<bool>, task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    struct Ends(watch::Sender<bool>);
    impl Drop for Ends {
        fn drop(&mut self) {
            self.0.send_replace(true);
        }
    }
    let ends = Ends(ends.clone());
    tokio::spawn(async move {
        let _ends = ends;
        task.await;
    })
}

/// Runs `work` on a blocking thread immediately and then periodically, until the server stops.
async fn repeat(every: Duration, store: Arc<Store>, mut stopped: watch::Receiver<bool>, work: fn(&Store)) {
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stopping(&mut stopped) => return,
            _ = ticks.tick() => {}
        }
        let own = store.clone();
        if store.blocking(move || work(&own)).await.is_err() {
            tracing::error!("looking at the store or its disk failed");
        }
    }
}

/// Returns when the server stops or is dropped.
pub(crate) async fn stopping(stopped: &mut watch::Receiver<bool>) {
    // Drop the returned guard here, so that it is not held in a `select!`.
    let _ = stopped.wait_for(|stop| *stop).await;
}
