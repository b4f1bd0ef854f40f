//! The running master: the state shared by request handlers and the background job.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, OnceLock, Weak};

use hay_common::clock::SharedClock;
use hay_common::ids::NodeId;
use hay_common::model::Durability;
use hay_consensus::Group;
use hay_jobs::JobBoard;
use hay_rpc::credential::ClusterKey;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{MasterConfig, MasterDeps};
use crate::error::ChangeError;
use crate::live::LiveState;
use crate::machine::SharedState;
use crate::plan::{HealthTracker, Policy, View};
use crate::state::{Command, Outcome, State};

/// A running master. Implements the generated service trait.
pub struct MasterCore {
    /// Lets streams keep a reference after the call that opened them returns.
    pub(crate) this: Weak<MasterCore>,
    pub(crate) group: Group,
    /// Stands in for the group id, if this master has no peers.
    pub(crate) standalone_id: OnceLock<u128>,
    pub(crate) shared: SharedState,
    pub(crate) live: Mutex<LiveState>,
    /// The term in which `live` was collected. Lock this before any other lock.
    pub(crate) live_term: Mutex<Option<u64>>,
    /// Incremented on every event that may change a plan or a lease, to wake waiting tasks.
    pub(crate) events: watch::Sender<u64>,
    pub(crate) closing: watch::Sender<bool>,
    /// The servers that the leader presumes dead, for the watchers of the map.
    pub(crate) dead_servers: watch::Sender<BTreeSet<NodeId>>,
    /// Held while a large report is processed.
    pub(crate) large_report: tokio::sync::Mutex<()>,
    pub(crate) clock: SharedClock,
    pub(crate) key: Arc<ClusterKey>,
    pub(crate) policy: Policy,
    /// The configured replica count. This master records it in the map when it becomes the leader.
    pub(crate) replicas: Option<u8>,
    /// See [`MasterConfig::initial_replicas`].
    pub(crate) initial_replicas: Option<u8>,
    /// The configured minimum, which the leader records in the same way.
    pub(crate) replicas_min: Option<u8>,
    /// The cluster's previous replica count, if this master changed it on becoming the leader.
    pub(crate) previous_replicas: Mutex<Option<u8>>,
    pub(crate) durability: Durability,
    /// Lock this after the state and `live`.
    pub(crate) health: Mutex<HealthTracker>,
    /// Serializes adoptions. Held from planning until the last command.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    pub(crate) lease_rotation: AtomicUsize,
    pub(crate) job_board: JobBoard,
    pub(crate) planner_task: Mutex<Option<JoinHandle<()>>>,
}

impl MasterCore {
    pub(crate) fn new(
        config: &MasterConfig,
        deps: MasterDeps,
        shared: SharedState,
        group: Group,
    ) -> Arc<Self> {
        let core = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            group,
            standalone_id: OnceLock::new(),
            shared,
            live: Mutex::new(LiveState::default()),
            live_term: Mutex::new(None),
            events: watch::Sender::new(0),
            closing: watch::Sender::new(false),
            dead_servers: watch::Sender::default(),
            large_report: tokio::sync::Mutex::default(),
            job_board: JobBoard::new(deps.clock.clone()),
            clock: deps.clock,
            key: deps.key,
            policy: Policy { tiering: config.tiering.or(config.policy.tiering), ..config.policy },
            replicas: config.replicas,
            initial_replicas: config.initial_replicas,
            replicas_min: config.replicas_min,
            previous_replicas: Mutex::new(None),
            durability: config.durability,
            health: Mutex::default(),
            adopting: tokio::sync::Mutex::default(),
            lease_rotation: AtomicUsize::new(0),
            planner_task: Mutex::new(None),
        });
        core.live.lock().reset(core.clock.monotonic());
        core
    }

    pub(crate) fn view<'a>(&'a self, state: &'a State, live: &'a LiveState) -> View<'a> {
        View { state, live, now: self.clock.monotonic(), wall_ms: self.clock.wall_ms(), policy: &self.policy }
    }

    /// The Raft group, for registering with the endpoint and for membership changes.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Whether this master is the leader and has caught up.
    ///
    /// The first call in a new term discards the soft state of earlier terms. Doing it here ensures that the
    /// reset happens before the first new report, not after. The caller must not hold the state lock or the
    /// `live` lock.
    pub fn is_leader(&self) -> bool {
        let mut live_term = self.live_term.lock();
        let term = *self.group.leading().borrow();
        if std::mem::replace(&mut *live_term, term) != term && term.is_some() {
            let version = self.shared.state.read().version;
            let mut live = self.live.lock();
            live.reset(self.clock.monotonic());
            // Each server receives the current map when it reports, so earlier changes need not be sent.
            live.mark_confirmed(version);
            *self.health.lock() = HealthTracker::default();
        }
        term.is_some()
    }

    /// Commits a command to the volume map durably on a quorum.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, command: &Command) -> Result<Outcome, ChangeError> {
        let reply = self.group.propose(command.encode()?).await?;
        match Outcome::decode(&reply)? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    pub(crate) fn notify(&self) {
        self.events.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// The replicated state, for inspection.
    pub fn state(&self) -> Arc<RwLock<State>> {
        self.shared.state.clone()
    }

    /// Ends the streams and the background job, finishes pending proposals and closes the directory.
    pub async fn shutdown(&self) {
        self.closing.send_replace(true);
        let planner_task = self.planner_task.lock().take();
        if let Some(planner_task) = planner_task
            && let Err(error) = planner_task.await
        {
            tracing::error!(%error, "planner task failed");
        }
        if let Err(error) = self.group.shutdown().await {
            tracing::error!(%error, "Raft shutdown failed");
        }
    }
}
