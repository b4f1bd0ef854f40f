//! Startup of a group member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use hay_common::clock::{SharedClock, SystemClock};
use hay_common::disk::{DirLock, SharedDisk};
use hay_common::ids::MemberId;
use hay_common::limits::PROPOSALS_QUEUED_MAX;
use hay_common::model::Durability;
use hay_common::random::SharedRandom;
use openraft::{BasicNode, RaftSnapshotBuilder};
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, watch};

use super::member_scrub::{MemberScrubs, collect_warnings};
use super::receive::{Permits, Receiver};
use super::retry::{explain_failed_start, start_or_rebuild};
use super::{Group, Inner, sync_periodically};
use crate::config::GroupConfig;
use crate::error::{StartError, raft_failed};
use crate::limits::{
    LOG_ENTRIES_KEPT, LOG_ENTRIES_PURGED_MIN, NOTES_WAITING_MAX, PROBE_INTERVAL_HEARTBEATS, RAFT_PEERS_MAX,
    READS_WAITING_MAX,
};
use crate::machine::StateMachine;
use crate::network::candidacy::ElectionFlags;
use crate::network::probe::Probes;
use crate::network::routes::Routes;
use crate::network::{Contacts, Network};
use crate::storage::apply::Applier;
use crate::storage::group_id::{BootstrapRecord, GroupId};
use crate::storage::lineage::{Recoveries, read_successor, superseded_message};
use crate::storage::log::{LogHandle, LogStore};
use crate::storage::open::{Opened, open, stop_threads, system_random};
use crate::storage::quarantine::{Marker, read_marker};
use crate::storage::snapshot::Snapshots;
use crate::storage::types::{Raft, StorageError};
use crate::tasks::barrier::confirm_reads;
use crate::tasks::bootstrap::Bootstrapper;
use crate::tasks::compaction::LogCompactor;
use crate::tasks::discovery::{Discoveries, Discovery};
use crate::tasks::election::{ElectionTimer, connect_to_members, restart_blocked_elections};
use crate::tasks::follower_reads::serve_follower_reads;
use crate::tasks::free_space::FreeSpaceWatch;
use crate::tasks::integrity::{Guardian, GuardianState};
use crate::tasks::leadership::{Leadership, Publisher};
use crate::tasks::members::Members;
use crate::tasks::proposer::{BatchDelay, ProposalCounters, Proposer};
use crate::tasks::read_index::ReadIndex;
use crate::tasks::stand_down::Monitor;
use crate::transport::{NoTransport, SharedTransport};

/// External dependencies of a group member.
#[derive(Clone)]
pub struct GroupDeps {
    /// The disk that holds the member's directory.
    pub disk: SharedDisk,
    /// Source of random ids and backoff jitter.
    pub random: SharedRandom,
    /// Measures when each member last answered.
    pub clock: SharedClock,
    /// Sends messages to the other members.
    pub transport: SharedTransport,
}

/// A member's components, before they are assembled into a `Group`.
struct Components {
    member: MemberId,
    raft: Raft,
    log: LogHandle,
    applier: Applier,
    lock: Box<dyn DirLock>,
    snapshots: Arc<Snapshots>,
    copies: Arc<Snapshots>,
    network: Network,
    routes: Routes,
    recoveries: Recoveries,
    is_new: bool,
    /// As in [`Bootstrapper`].
    has_state_without_group_id: bool,
    rejoin: Option<Marker>,
}

/// Opens the directory and starts Raft. Does not bootstrap a group.
async fn start_raft(
    config: &GroupConfig,
    machine: Box<dyn StateMachine>,
    deps: &GroupDeps,
) -> Result<Components, StartError> {
    let raft_config = Arc::new(raft_config(config)?);
    let opened = {
        let (config, disk, random) = (config.clone(), deps.disk.clone(), deps.random.clone());
        let clock = deps.clock.clone();
        let opened = hay_blocking::blocking(deps.disk.as_ref(), move || {
            if let Some(successor) = read_successor(disk.as_ref(), &config.dir)? {
                return Err(StartError::Config(superseded_message(&config.name, &successor)));
            }
            let recoveries = Recoveries::read(disk.as_ref(), &config.dir)?;
            let rejoin = read_marker(disk.as_ref(), &config)?;
            let opened = open(&config, machine, disk, random)?;
            opened
                .repairs
                .iter()
                .for_each(|repair| opened.health.record_repair(clock.wall_ms(), repair.clone()));
            Ok::<_, StartError>((opened, rejoin, recoveries))
        });
        opened.await
    };
    let (opened, rejoin, recoveries) = opened.map_err(|e| raft_failed(&config.name, &e))??;
    let Opened { lock, log, applier, member, group_id_store, snapshots, copies, health, is_new, .. } = opened;
    let has_peers = config.peers.iter().any(|peer| *peer != config.address);
    let has_state_without_group_id = has_peers && !is_new && group_id_store.id().is_none();
    let election = ElectionFlags::default();
    election.awaits_group.store(has_state_without_group_id, Ordering::Relaxed);
    let probes = Probes::new(member.0, config.heartbeat * PROBE_INTERVAL_HEARTBEATS, deps.clock.clone());
    log.shared.syncs.get_or_init(|| probes.syncs.clone());
    let routes = Routes::new(deps.transport.clone());
    let network = Network {
        cluster: config.cluster,
        group: config.name.clone(),
        member,
        group_id_store: Arc::new(group_id_store),
        transport: Arc::new(routes.clone()),
        random: deps.random.clone(),
        clock: deps.clock.clone(),
        contacts: Contacts::default(),
        blocked: Arc::default(),
        election: Arc::new(election),
        probes: Arc::new(probes),
        health: health.clone(),
    };
    let store = LogStore { log: log.clone(), progress: Some(applier.progress()) };
    let raft = match snapshot_purged_entries(&log, &snapshots, &applier).await {
        Ok(()) => Raft::new(member.0, raft_config, network.clone(), store, applier.clone()).await,
        Err(error) => Err(error.into()),
    };
    match raft {
        Ok(raft) => Ok(Components {
            member,
            raft,
            log,
            applier,
            lock,
            snapshots,
            copies,
            network,
            routes,
            recoveries,
            is_new,
            has_state_without_group_id,
            rejoin,
        }),
        Err(error) => {
            let error = explain_failed_start(&health, &applier, raft_failed(&config.name, &error)).await;
            stop_threads(log, applier).await;
            Err(error)
        }
    }
}

/// Builds a snapshot if the log starts after the newest one, because a joining member could not otherwise get
/// the entries in between. openraft does this only if there is no snapshot at all. The gap arises if a
/// snapshot is lost, or if a power loss under `async` leaves the log shorter than the state.
async fn snapshot_purged_entries(
    log: &LogHandle,
    snapshots: &Snapshots,
    applier: &Applier,
) -> Result<(), StorageError> {
    let purged = log.shared.index.lock().purged;
    if purged > snapshots.current().and_then(|snapshot| snapshot.meta.last_log_id) {
        applier.clone().build_snapshot().await?;
    }
    Ok(())
}

impl Group {
    /// Opens or creates a single-member group in `config.dir`, and waits until this member is the leader and
    /// has caught up. This takes milliseconds, plus the time to replay the entries after the last snapshot.
    /// Other members cannot join; use [`Group::open`] for that.
    ///
    /// # Errors
    /// Fails if the directory belongs to another member, is corrupt or is in use, or if the disk or the state
    /// machine fails.
    pub fn start(
        config: GroupConfig,
        machine: Box<dyn StateMachine>,
        disk: SharedDisk,
    ) -> BoxFuture<'static, Result<Group, StartError>> {
        // Box the future, so that it is compiled once in this crate instead of in every crate that calls it.
        Box::pin(async move {
            let start = |machine| Self::start_standalone(config.clone(), machine, disk.clone());
            start_or_rebuild(&config.dir, machine, start).await
        })
    }

    async fn start_standalone(
        config: GroupConfig,
        machine: Box<dyn StateMachine>,
        disk: SharedDisk,
    ) -> Result<Group, StartError> {
        let random = system_random(&config.dir)?;
        let deps = GroupDeps { disk, random, clock: SystemClock::shared(), transport: Arc::new(NoTransport) };
        let components = start_raft(&config, machine, &deps).await?;
        let is_new = components.is_new;
        let group = assemble(&config, components, watch::channel(None).1, None);
        let result =
            if is_new { group.bootstrap_alone(&config).await } else { group.require_only_voter().await };
        let result = match result {
            Ok(()) => group.become_leader().await,
            Err(error) => Err(error),
        };
        group.shut_down_on_error(result).await
    }

    /// Opens a member that other members can reach.
    ///
    /// With an empty peer list, a new member bootstraps a group alone and waits until it is the leader. With
    /// peers, the call returns immediately and the member finds its group in the background. Route incoming
    /// messages to it (see [`crate::RaftEndpoint`]), then wait for [`Group::leading`] or poll
    /// [`Group::status`].
    ///
    /// A member that already belongs to a group stays in it, regardless of the peer list. A restored member
    /// starts its own group, unless a peer belongs to another group or did at an earlier start.
    ///
    /// # Errors
    /// Fails if the directory belongs to another member, is corrupt or is in use, if the disk or the state
    /// machine fails, or if the peer list is invalid.
    pub fn open(
        config: GroupConfig,
        machine: Box<dyn StateMachine>,
        deps: GroupDeps,
    ) -> BoxFuture<'static, Result<Group, StartError>> {
        Box::pin(async move {
            let start = |machine| Self::open_member(config.clone(), machine, deps.clone());
            start_or_rebuild(&config.dir, machine, start).await
        })
    }

    async fn open_member(
        config: GroupConfig,
        machine: Box<dyn StateMachine>,
        deps: GroupDeps,
    ) -> Result<Group, StartError> {
        check_peers(&config)?;
        let components = start_raft(&config, machine, &deps).await?;
        let peers: Vec<String> =
            config.peers.iter().filter(|peer| **peer != config.address).cloned().collect();
        let rejoin = components.rejoin.clone();
        let (wait_reason_tx, wait_reason) =
            watch::channel(rejoin.as_ref().map(|marker| marker.wait_reason("starting")));
        let Components { is_new, has_state_without_group_id, .. } = components;
        let group_id_store = components.network.group_id_store.clone();
        let bootstrapper = Bootstrapper {
            me: components.member,
            address: config.address.clone(),
            is_in_peer_list: config.peers.contains(&config.address),
            has_state_without_group_id,
            check: config.bootstrap_check.clone(),
            group_id_store: group_id_store.clone(),
            network: components.network.clone(),
            raft: components.raft.clone(),
            random: deps.random.clone(),
            wait_reason: wait_reason_tx.clone(),
            rejoin: rejoin.clone(),
            peers,
        };
        let alone = bootstrapper.peers.is_empty();
        // A new or restored member without peers records its group id immediately.
        let needs_group_id = alone && (is_new || group_id_store.id().is_none());
        let bootstrapper = (!alone).then_some(bootstrapper);
        let group = assemble(&config, components, wait_reason, bootstrapper);
        let warnings =
            tokio::spawn(collect_warnings(Arc::downgrade(&group.inner), config.role_dir().to_owned()));
        let rejoin = rejoin.map(|marker| {
            tokio::spawn(group.clone().complete_rejoin(config.role_dir().to_owned(), marker, wait_reason_tx))
        });
        group.inner.integrity_tasks.lock().extend(rejoin.into_iter().chain([warnings]));
        if needs_group_id {
            let members = BTreeMap::from([(group.inner.member.0, config.address.clone())]);
            let bootstrap = BootstrapRecord { id: GroupId(deps.random.u128()), members };
            let mut record = group_id_store.lock().await;
            let persisted = group_id_store.persist(&mut record, bootstrap).await;
            drop(record);
            let persisted = persisted.map_err(|e| raft_failed(&config.name, &e));
            group.clone().shut_down_on_error(persisted).await?;
        }
        let result = async {
            if alone && is_new {
                group.bootstrap_alone(&config).await?;
            }
            if !has_state_without_group_id && group.is_only_voter().await? {
                group.become_leader().await
            } else {
                Ok(())
            }
        };
        let result = result.await;
        group.shut_down_on_error(result).await
    }

    async fn bootstrap_alone(&self, config: &GroupConfig) -> Result<(), StartError> {
        config.bootstrap_check.wait().await.map_err(StartError::Config)?;
        let node = BasicNode::new(&config.address);
        let initialized = self.inner.raft.initialize(BTreeMap::from([(self.inner.member.0, node)])).await;
        initialized.map_err(|error| raft_failed(&self.inner.name, &error))
    }

    /// Queries Raft's state directly, because the metrics may not be published yet.
    async fn is_only_voter(&self) -> Result<bool, StartError> {
        let me = self.inner.member.0;
        let query = self.inner.raft.with_raft_state(move |state| {
            let mut voters = state.membership_state.effective().voter_ids();
            voters.next() == Some(me) && voters.next().is_none()
        });
        query.await.map_err(|error| raft_failed(&self.inner.name, &error))
    }

    async fn require_only_voter(&self) -> Result<(), StartError> {
        if self.is_only_voter().await? {
            return Ok(());
        }
        let text =
            "this member belongs to a group with other members; start it with their addresses in --peers";
        Err(StartError::Config(format!("group {}: {text}", self.inner.name)))
    }

    /// Starts an election immediately, since a sole voter need not wait for the timeout, and waits until it
    /// has caught up.
    async fn become_leader(&self) -> Result<(), StartError> {
        let inner = &self.inner;
        // A bootstrap has already started an election. A second one would make openraft warn of the first's vote.
        let role = inner.raft.with_raft_state(|state| state.server_state).await;
        let role = role.map_err(|error| raft_failed(&inner.name, &error))?;
        if !role.is_leader() && !role.is_candidate() {
            inner.raft.trigger().elect().await.map_err(|error| raft_failed(&inner.name, &error))?;
        }
        let mut ready = inner.ready.clone();
        if ready.wait_for(Option::is_some).await.is_err() || self.stop_reason().is_some() {
            let reason = self.stop_reason().unwrap_or_else(|| "it stopped during startup".to_owned());
            return Err(raft_failed(&inner.name, &reason));
        }
        // Run this on the Raft task that appends entries, so that it cannot race with an entry that adds
        // members.
        let (me, log) = (inner.member.0, inner.log.clone());
        let updated = inner.raft.with_raft_state(move |state| {
            let is_alone = state.membership_state.effective().nodes().all(|(id, _)| *id == me);
            log.shared.is_alone.store(is_alone, Ordering::Relaxed);
        });
        updated.await.map_err(|error| raft_failed(&inner.name, &error))
    }

    async fn shut_down_on_error(self, result: Result<(), StartError>) -> Result<Self, StartError> {
        match result {
            Ok(()) => Ok(self),
            // The member has met a successor while it started. That must be on disk before its tasks stop.
            Err(_) if self.inner.receiver.discoveries.is_superseded() => {
                let reason = self.wait_superseded().await;
                self.stop_tasks().await;
                Err(StartError::Config(reason))
            }
            Err(error) => {
                let error = explain_failed_start(&self.inner.health, &self.inner.applier, error).await;
                self.stop_tasks().await;
                Err(error)
            }
        }
    }
}

fn check_peers(config: &GroupConfig) -> Result<(), StartError> {
    if config.peers.len() > RAFT_PEERS_MAX {
        let text = format!(
            "group {}: {} peers; at most {RAFT_PEERS_MAX} are allowed",
            config.name,
            config.peers.len()
        );
        return Err(StartError::Config(text));
    }
    if !config.peers.is_empty() && config.address.is_empty() {
        let text = format!("group {}: a member with peers needs an advertised address", config.name);
        return Err(StartError::Config(text));
    }
    Ok(())
}

fn assemble(
    config: &GroupConfig,
    components: Components,
    wait_reason: watch::Receiver<Option<String>>,
    bootstrapper: Option<Bootstrapper>,
) -> Group {
    let is_rejoining = components.rejoin.is_some();
    let Components {
        member, raft, log, applier, lock, snapshots, copies, network, routes, recoveries, ..
    } = components;
    let name = config.name.clone();
    let counters = Arc::new(ProposalCounters::default());
    let publisher = Publisher::new(name.clone());
    let (ready, tenure) = (publisher.ready.subscribe(), publisher.tenure_term.subscribe());
    let (proposals, proposal_queue) = mpsc::channel(PROPOSALS_QUEUED_MAX);
    let (reads, read_queue) = mpsc::channel(READS_WAITING_MAX);
    let (follower_reads, follower_queue) = mpsc::channel(READS_WAITING_MAX);
    let read_index = ReadIndex {
        raft: raft.clone(),
        network: network.clone(),
        log: log.clone(),
        progress: applier.progress(),
        ready: ready.clone(),
    };
    let members = Members {
        group: name.clone(),
        member,
        raft: raft.clone(),
        contacts: network.contacts.clone(),
        clock: network.clock.clone(),
        election_max: config.election_max,
        election: network.election.clone(),
    };
    let batch_delay = Arc::new(BatchDelay::new());
    let proposer = Proposer {
        group: name.clone(),
        raft: raft.clone(),
        counters: counters.clone(),
        batch_delay: batch_delay.clone(),
        clock: network.clock.clone(),
    };
    let (health, retained) = (network.health.clone(), LOG_ENTRIES_KEPT.min(config.snapshot_every_entries));
    let guardian = Arc::new(Guardian {
        config: config.integrity,
        reserve_bytes: config.free_space_reserve_bytes,
        retained,
        health: health.clone(),
        clock: network.clock.clone(),
        raft: raft.clone(),
        log: log.clone(),
        applier: applier.clone(),
        snapshots: snapshots.clone(),
        copies,
        shared: GuardianState::default(),
    });
    guardian.shared.held_from.store(if config.holds_log { 0 } else { u64::MAX }, Ordering::Relaxed);
    let compactor = LogCompactor {
        guardian: guardian.clone(),
        group: name.clone(),
        raft: raft.clone(),
        members: members.clone(),
        log: log.clone(),
        snapshot_every_bytes: config.snapshot_every_bytes,
        retained,
        purge_entries_min: LOG_ENTRIES_PURGED_MIN.min(config.snapshot_every_entries),
    };
    let leadership = Leadership {
        health: health.clone(),
        group: name.clone(),
        raft: raft.clone(),
        members: members.clone(),
        address: config.address.clone(),
        // Long enough for a few heartbeats, but on a fast network it ends before any other member can be
        // elected. The bound is therefore set by the shortest election range. No safety depends on it.
        quorum_timeout: config.heartbeat * 4,
        probes: network.probes.clone(),
    };
    let discoveries = Discoveries::new(network.group_id_store.clone(), recoveries);
    let discovery = Discovery {
        discoveries: discoveries.clone(),
        network: network.clone(),
        routes,
        members: members.clone(),
        address: config.address.clone(),
        peers: config.peers.clone(),
    };
    let discovery = tokio::spawn(discovery.start());
    let receiver = Receiver {
        cluster: config.cluster,
        group: name.clone(),
        member,
        address: config.address.clone(),
        state_version: config.state_version,
        peers: config.peers.iter().cloned().collect(),
        group_id_store: network.group_id_store.clone(),
        raft: raft.clone(),
        members: members.clone(),
        snapshots,
        permits: Permits::default(),
        scrubs: MemberScrubs::default(),
        is_rejoining,
        health: health.clone(),
        discoveries,
    };
    let election_timer = ElectionTimer {
        raft: raft.clone(),
        network: network.clone(),
        heartbeat: config.heartbeat,
        election_min: config.election_min,
        election_max: config.election_max,
    };
    let monitor = Monitor {
        raft: raft.clone(),
        network: network.clone(),
        disk: log.disk.clone(),
        dir: config.dir.clone(),
    };
    let free_space = FreeSpaceWatch {
        raft: raft.clone(),
        network: network.clone(),
        disk: log.disk.clone(),
        dir: config.dir.clone(),
        reserve_bytes: config.free_space_reserve_bytes,
    };
    let (running, proposer_running) = watch::channel(());
    let proposer = tokio::spawn(proposer.run(proposal_queue).map(move |()| drop(running)));
    let mut tasks = vec![
        tokio::spawn(confirm_reads(read_index.clone(), read_queue)),
        tokio::spawn(serve_follower_reads(read_index.clone(), follower_queue)),
        tokio::spawn(leadership.watch(publisher)),
        tokio::spawn(election_timer.run()),
        tokio::spawn(monitor.run()),
        tokio::spawn(free_space.run()),
        tokio::spawn(connect_to_members(raft.clone(), network.clone())),
        tokio::spawn(restart_blocked_elections(raft.clone(), network.clone())),
        tokio::spawn(compactor.watch()),
        discovery,
    ];
    tasks.extend(bootstrapper.map(|bootstrapper| tokio::spawn(bootstrapper.run())));
    if config.durability == Durability::Async {
        tasks.push(tokio::spawn(sync_periodically(log.clone())));
    }
    let inner = Inner {
        name,
        member,
        raft,
        log,
        applier,
        counters,
        ready,
        tenure,
        wait_reason,
        members,
        network,
        receiver: Arc::new(receiver),
        proposals: Mutex::new(Some(proposals)),
        batch_delay,
        reads: Mutex::new(Some(reads)),
        follower_reads,
        read_index,
        notes: broadcast::Sender::new(NOTES_WAITING_MAX),
        proposer: Mutex::new(Some(proposer)),
        proposer_running,
        has_resigned: false.into(),
        tasks,
        health,
        guardian,
        integrity_tasks: Mutex::default(),
        lock: Mutex::new(Some(lock)),
    };
    let group = Group { inner: Arc::new(inner) };
    *group.inner.integrity_tasks.lock() = group.spawn_integrity_tasks();
    group
}

fn raft_config(config: &GroupConfig) -> Result<openraft::Config, StartError> {
    let ms = |d: Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    let raft = openraft::Config {
        cluster_name: config.name.clone(),
        heartbeat_interval: ms(config.heartbeat),
        election_timeout_min: ms(config.election_min),
        election_timeout_max: ms(config.election_max),
        snapshot_policy: openraft::SnapshotPolicy::LogsSinceLast(config.snapshot_every_entries),
        // Disable openraft's own purging. `LogCompactor` decides what to purge.
        max_in_snapshot_log_to_keep: u64::MAX,
        // `ElectionTimer` starts the elections.
        enable_elect: false,
        ..openraft::Config::default()
    };
    raft.validate().map_err(|e| StartError::Config(format!("group {}: {e}", config.name)))
}
