//! The core of a volume server: its store, lease checks, background tasks and shutdown.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use hay_cluster_client::Peers;
use hay_common::clock::SharedClock;
use hay_common::disk::SharedDisk;
use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::HEARTBEAT_TIMEOUT;
use hay_common::random::SharedRandom;
use hay_common::tiers::{CODED_LABEL, CODED_TARGET, StripeLayout, Tier};
use hay_jobs::JobBoard;
use hay_rpc::DynMaster;
use hay_rpc::credential::PublicKey;
use hay_rpc::lease::LeaseVerifier;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, watch};
use tokio::task::JoinHandle;

use crate::command_queue::CommandQueue;
use crate::config::VolumeServerConfig;
use crate::heartbeat::{Heartbeat, HeartbeatStatus};
use crate::limits::{APPEND_STREAMS_BYTES_MAX, READ_BATCHES_BYTES_MAX, READ_STREAMS_BYTES_MAX};
use crate::maintenance::{Maintenance, MaintenanceJob};
use crate::replicate::Replication;
use crate::store::{Store, StoreError};
use crate::store_jobs;
use crate::tiers::{self, TierRole, Tiers};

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
    #[error("cannot open the volumes")]
    Store(#[source] StoreError),
    #[error("cannot restore the cold tier's index: {0}")]
    Restore(String),
    /// The thread that opened the store failed.
    #[error("internal error: the thread that opens the volumes panicked")]
    Thread,
}

/// A running volume server. Implements the volume service.
pub struct VolumeServer {
    pub(crate) store: Arc<Store>,
    pub(crate) replication: Arc<Replication>,
    maintenance: Arc<Maintenance>,
    pub(crate) jobs: JobBoard,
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
    last_contact: watch::Receiver<Option<Duration>>,
    /// Why the masters reject this server, if they do.
    rejection: watch::Receiver<Option<String>>,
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
            let tier = if role.draining {
                "retired"
            } else if config.tier == CODED_LABEL {
                CODED_TARGET
            } else {
                Tier::from_label(&config.tier).map_or("", Tier::name)
            };
            config.store.gauge_labels.push(metrics::Label::new("tier", tier));
        }
        let Deps { disk, clock, random, lease_key, master, peers } = deps;
        let (store_clock, store_random, store_config) = (clock.clone(), random.clone(), config.store.clone());
        let (cluster, host_disk) = (config.store.cluster, disk.clone());
        let (label, restores_index) = (config.tier.clone(), role.restores_index);
        let open = move || {
            let store = Arc::new(Store::open(store_config, disk, store_clock.clone(), store_random.clone())?);
            let peers = peers(store.node());
            Ok((
                Tiers::open(role, &label, store.clone(), peers.clone(), store_clock, store_random),
                store,
                peers,
            ))
        };
        let opened =
            hay_blocking::blocking(host_disk.as_ref(), open).await.map_err(|_| StartError::Thread)?;
        let (tiers, store, peers) = opened.map_err(StartError::Store)?;
        if let Some(cold) = tiers.cold.as_ref().filter(|_| restores_index) {
            Box::pin(cold.restore()).await.map_err(StartError::Restore)?;
        }
        let (stop, stopped) = watch::channel(false);
        let (last_contact_tx, last_contact) = watch::channel(None);
        let (rejection_tx, rejection) = watch::channel(None);
        let replication =
            Replication::new(store.clone(), tiers.clone(), peers, clock.clone(), last_contact.clone());
        let status = HeartbeatStatus { last_contact: last_contact_tx, rejection: rejection_tx };
        let maintenance = Maintenance::new(replication.clone(), clock.clone(), &config.store);
        let queue = CommandQueue::new(replication.clone());
        let parts = (store.clone(), replication.clone(), queue.clone(), maintenance.clone());
        let heartbeat = Heartbeat::new(config, parts, clock.clone(), random, status);
        let master = master(store.node());
        let (task_ended, ended) = watch::channel(false);
        let jobs = JobBoard::new(clock.clone());
        let tasks = vec![
            spawn(&task_ended, heartbeat.run(master, stopped.clone())),
            spawn(&task_ended, queue.run(stopped.clone())),
            spawn(&task_ended, jobs.run(MaintenanceJob::new(maintenance.clone()), stopped.clone())),
            spawn(&task_ended, store_jobs::refresh_space(&jobs, store.clone(), stopped.clone())),
            spawn(&task_ended, store_jobs::probe_disk(&jobs, store.clone(), stopped.clone())),
            spawn(&task_ended, store_jobs::publish_stats(&jobs, store.clone(), stopped.clone())),
            spawn(&task_ended, tiers::jobs::run(&jobs, tiers.clone(), stopped)),
        ];
        let memory = store.config().memory;
        let budget = |bytes| Arc::new(Semaphore::new(memory.scale(bytes)));
        Ok(Arc::new(Self {
            store,
            replication,
            maintenance,
            jobs,
            tiers,
            leases: LeaseVerifier::new(cluster, lease_key),
            clock,
            append_budget: budget(APPEND_STREAMS_BYTES_MAX),
            replica_budget: budget(APPEND_STREAMS_BYTES_MAX),
            read_budget: budget(READ_STREAMS_BYTES_MAX),
            batch_budget: budget(READ_BATCHES_BYTES_MAX),
            last_contact,
            rejection,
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

    /// The scheduler of compactions and scrubs.
    pub fn maintenance(&self) -> &Arc<Maintenance> {
        &self.maintenance
    }

    /// The readiness check. The error describes why the server is not ready.
    pub fn ready(&self) -> Result<(), String> {
        self.ready_to_read()?;
        if !self.store.has_free_space() {
            return Err(self.store.describe_full());
        }
        Ok(())
    }

    /// Where this index server believes the shards of a volume to be.
    pub fn stripe_layout(&self, volume: VolumeId) -> Option<Arc<StripeLayout>> {
        self.tiers.coded.as_ref()?.layout(volume).ok()
    }

    /// Like [`VolumeServer::ready`], but a full disk does not count.
    pub fn ready_to_read(&self) -> Result<(), String> {
        if *self.ended.borrow() {
            return Err("a background task of this server has stopped; check the log and restart the server"
                .to_owned());
        }
        if let Some(reason) = &*self.rejection.borrow() {
            return Err(format!("the masters reject this server: {reason}"));
        }
        let Some(last_contact) = *self.last_contact.borrow() else {
            return Err("no master has answered yet".to_owned());
        };
        let ago = self.clock.monotonic().saturating_sub(last_contact);
        if ago > HEARTBEAT_TIMEOUT {
            return Err(format!("no master has answered for {} s", ago.as_secs()));
        }
        Ok(())
    }

    /// Resolves when one of the server's tasks has ended, by a failure or at shutdown. A server without its
    /// heartbeat task would look dead to the masters but keep serving forever.
    pub fn any_task_ended(&self) -> impl Future<Output = ()> + Send + use<> {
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
                tracing::error!("background task panicked");
            }
        }
        let store = self.store.clone();
        if self.store.blocking(move || store.close()).await.is_err() {
            tracing::error!("cannot close volumes; the next start will recover them");
        }
    }
}

/// Spawns a task that sets `task_ended` when it finishes, even by a panic.
fn spawn(
    task_ended: &watch::Sender<bool>,
    task: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    struct SetOnDrop(watch::Sender<bool>);
    impl Drop for SetOnDrop {
        fn drop(&mut self) {
            self.0.send_replace(true);
        }
    }
    let task_ended = SetOnDrop(task_ended.clone());
    tokio::spawn(async move {
        let _guard = task_ended;
        task.await;
    })
}
