//! Master startup, and the state shared by request handlers and the background task.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use futures::future::BoxFuture;
use hay_common::clock::SharedClock;
use hay_common::ids::{Epoch, VolumeId};
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, VOLUME_MAP_PAGE_MAX, VOLUMES_AVOIDED_MAX};
use hay_common::model::{Durability, VolumeState};
use hay_common::tiers::Tier;
use hay_consensus::{Group, GroupConfig, GroupDeps};
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::lease::LeaseToken;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{MasterConfig, MasterDeps, MasterNetwork};
use crate::duties;
use crate::error::{ChangeError, LeaseError, MapError, RepairError, StartError};
use crate::info::{MapPage, MemberInfo, VolumeInfo, WriteLease};
use crate::limits::{LEASE_GRANT_WAIT, WRITE_LEASE_TTL};
use crate::live::{Live, VolumeReport};
use crate::machine::{Machine, SharedState};
use crate::moves::STATE_VERSION;
use crate::plan::{
    Cancelled, Irreparable, Lacking, Policy, Repair, Selection, Shortage, View, covers_all, differing,
    select_with_fallback, shortage,
};
use crate::state::{Command, Configuration, Member, Outcome, Part, State, Volume};

/// Starts masters.
pub struct Master;

impl Master {
    /// Opens or creates a standalone master in `config.dir`, and waits until it is the leader.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn start(
        config: MasterConfig,
        deps: MasterDeps,
    ) -> BoxFuture<'static, Result<Arc<MasterCore>, StartError>> {
        // Box the future, so that it is compiled once in this crate instead of in every crate that calls it.
        Box::pin(Self::lead(config, deps))
    }

    async fn lead(config: MasterConfig, deps: MasterDeps) -> Result<Arc<MasterCore>, StartError> {
        let (machine, shared) = Machine::new(deps.disk.clone());
        let group_config = GroupConfig {
            address: config.address.clone(),
            ..sized(&config, GroupConfig::sole("master", &config.dir, deps.key.cluster()))
        };
        let group = Group::start(group_config, Box::new(machine), deps.disk.clone()).await?;
        let core = assemble(&config, deps, shared, group);
        if let Err(error) = core.configure().await {
            core.shutdown().await;
            return Err(error.into());
        }
        *core.duties.lock() = Some(tokio::spawn(duties::run(core.clone())));
        Ok(core)
    }

    /// Opens or creates a master that other masters can reach. Without other peers, it bootstraps a group
    /// alone and returns once it is the leader. With peers, it returns immediately. Add [`MasterCore::group`]
    /// to the process's [`hay_consensus::RaftEndpoint`] so that the masters can find each other.
    ///
    /// # Errors
    /// See [`StartError`].
    pub fn join(
        config: MasterConfig,
        deps: MasterDeps,
        network: MasterNetwork,
    ) -> BoxFuture<'static, Result<Arc<MasterCore>, StartError>> {
        Box::pin(Self::belong(config, deps, network))
    }

    async fn belong(
        config: MasterConfig,
        deps: MasterDeps,
        network: MasterNetwork,
    ) -> Result<Arc<MasterCore>, StartError> {
        let (machine, shared) = Machine::new(deps.disk.clone());
        let MasterNetwork { peers, random, transport } = network;
        let cluster = deps.key.cluster();
        let group_config = GroupConfig::member_of("master", &config.dir, cluster, &config.address, &peers);
        let group_deps = GroupDeps { disk: deps.disk.clone(), random, clock: deps.clock.clone(), transport };
        let group = Group::open(sized(&config, group_config), Box::new(machine), group_deps).await?;
        let core = assemble(&config, deps, shared, group);
        *core.duties.lock() = Some(tokio::spawn(duties::run(core.clone())));
        Ok(core)
    }
}

fn sized(config: &MasterConfig, group: GroupConfig) -> GroupConfig {
    let snapshot_every_entries = config.snapshot_every_entries;
    let (election_min, election_max) = config.election.unwrap_or((group.election_min, group.election_max));
    let durability = config.durability;
    GroupConfig {
        durability,
        snapshot_every_entries,
        election_min,
        election_max,
        state_version: STATE_VERSION,
        ..group
    }
}

fn assemble(config: &MasterConfig, deps: MasterDeps, shared: SharedState, group: Group) -> Arc<MasterCore> {
    let core = Arc::new_cyclic(|this| MasterCore {
        this: this.clone(),
        group,
        shared,
        live: Mutex::new(Live::default()),
        led: Mutex::new(None),
        news: watch::Sender::new(0),
        closing: watch::Sender::new(false),
        clock: deps.clock,
        key: deps.key,
        policy: Policy { tiering: config.tiering.or(config.policy.tiering), ..config.policy },
        replicas: config.replicas,
        replaced: Mutex::new(None),
        durability: config.durability,
        lacking: Mutex::default(),
        adopting: tokio::sync::Mutex::default(),
        turn: AtomicUsize::new(0),
        duties: Mutex::new(None),
    });
    core.live.lock().begin(core.clock.monotonic());
    core
}

/// The problem text shown for each replica of a mixed volume.
const MIXED: &str = "it may hold what no other has: it stays until all hold the same";

/// The problem text shown for a replica that its server does not report.
const MISSING: &str = "the server has lost this volume or cannot open it; see its log";

/// Describes a replica's problem for operators, if it has one.
fn problem(report: &VolumeReport, volume: &Volume) -> Option<String> {
    let damage = (report.damaged > 0).then(|| {
        let needles = match report.damaged {
            1 => "1 needle is".to_owned(),
            count => format!("{count} needles are"),
        };
        let what = match volume.members.len() {
            0 | 1 => "no other server has the volume: nothing is dropped, and what is whole is read",
            _ => "its server writes the volume anew, with what other copies have of them",
        };
        format!("{needles} damaged, the first at offset {} of its file; {what}", report.first_damaged)
    });
    let in_bucket = || report.tiering.bucket.as_ref()?.problem.clone();
    report.fill_problem.clone().or_else(|| report.read_only_reason.clone()).or(damage).or_else(in_bucket)
}

/// The name under which users know the tier with this label.
pub(crate) fn tier_name(label: &str) -> String {
    Tier::of_label(label).map_or(label, |tier| tier.name()).to_owned()
}

fn page_size(limit: usize) -> usize {
    if limit == 0 { VOLUME_MAP_PAGE_MAX } else { limit.min(VOLUME_MAP_PAGE_MAX) }
}

/// A running master. Implements the generated service trait.
pub struct MasterCore {
    /// Lets streams keep a reference after the call that opened them returns.
    pub(crate) this: Weak<MasterCore>,
    pub(crate) group: Group,
    pub(crate) shared: SharedState,
    pub(crate) live: Mutex<Live>,
    /// The term in which `live` was collected. Lock this before any other lock.
    pub(crate) led: Mutex<Option<u64>>,
    /// Incremented on every event that may change a plan or a lease, to wake waiting tasks.
    pub(crate) news: watch::Sender<u64>,
    pub(crate) closing: watch::Sender<bool>,
    pub(crate) clock: SharedClock,
    pub(crate) key: Arc<ClusterKey>,
    pub(crate) policy: Policy,
    /// The configured replica count. This master records it in the map when it becomes the leader.
    replicas: Option<u8>,
    /// The cluster's previous replica count, if this master changed it on becoming the leader.
    pub(crate) replaced: Mutex<Option<u8>>,
    pub(crate) durability: Durability,
    /// Lock this after the state and `live`.
    pub(crate) lacking: Mutex<Lacking>,
    /// Serializes adoptions. Held from planning until the last command.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    turn: AtomicUsize,
    duties: Mutex<Option<JoinHandle<()>>>,
}

impl MasterCore {
    pub(crate) fn view<'a>(&'a self, state: &'a State, live: &'a Live) -> View<'a> {
        View { state, live, now: self.clock.monotonic(), policy: &self.policy }
    }

    /// The Raft group, for registering with the endpoint and for membership changes.
    pub fn group(&self) -> &Group {
        &self.group
    }

    /// Records this master's configured replica count if it differs from the cluster's.
    pub(crate) async fn configure(&self) -> Result<(), ChangeError> {
        let (before, is_new) = {
            let state = self.shared.state.read();
            (state.configuration.replicas, state.nodes.is_empty())
        };
        if let Some(replicas) = self.replicas.filter(|replicas| *replicas != before) {
            self.change(&Command::Configure(Configuration { replicas })).await?;
            // A new cluster only has the default, so there is nothing to warn about.
            if !is_new {
                tracing::warn!(
                    replicas,
                    before,
                    "a new volume is kept on another number of servers now: if nobody changed --replicas, it is not the same for \
                     all masters"
                );
                *self.replaced.lock() = Some(before);
            }
        }
        self.warn_of_replicas();
        Ok(())
    }

    /// Whether this master is the leader and has caught up.
    ///
    /// The first call in a new term discards the soft state of earlier terms. Doing it here ensures that the
    /// reset happens before the first new report, not after. The caller must not hold the state lock or the
    /// `live` lock.
    pub fn leads(&self) -> bool {
        let mut led = self.led.lock();
        let term = *self.group.leading().borrow();
        if std::mem::replace(&mut *led, term) != term && term.is_some() {
            let version = self.shared.state.read().version;
            let mut live = self.live.lock();
            live.begin(self.clock.monotonic());
            // Each server receives the current map when it reports, so earlier changes need not be sent.
            live.tell(version);
            *self.lacking.lock() = Lacking::default();
        }
        term.is_some()
    }

    /// Commits a command to the volume map durably on a quorum.
    ///
    /// # Errors
    /// See [`ChangeError`].
    pub async fn change(&self, command: &Command) -> Result<Outcome, ChangeError> {
        let answer = self.group.propose(command.encode()?).await?;
        match Outcome::decode(&answer)? {
            Outcome::Refused(refusal) => Err(refusal.into()),
            outcome => Ok(outcome),
        }
    }

    pub(crate) fn tell(&self) {
        self.news.send_modify(|count| *count = count.wrapping_add(1));
    }

    /// Issues a write lease: a short list of writable volumes with a signed token. Excludes the volumes in
    /// `avoid`, which the caller failed to write to. If that leaves a size class without a volume, waits
    /// briefly for new ones to be created.
    ///
    /// # Errors
    /// See [`LeaseError`]. A lease that covers only one class is not an error.
    pub async fn lease_write(&self, avoid: &[VolumeId]) -> Result<WriteLease, LeaseError> {
        if avoid.len() > VOLUMES_AVOIDED_MAX {
            return Err(LeaseError::TooMany(avoid.len()));
        }
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let mut news = self.news.subscribe();
        let mut leading = self.group.leading();
        let waited = tokio::time::timeout(LEASE_GRANT_WAIT, async {
            let mut told = false;
            loop {
                if !self.leads() {
                    return Err(LeaseError::NotLeader);
                }
                news.mark_unchanged();
                leading.mark_unchanged();
                let volumes = self.leasable(avoid, turn);
                if covers_all(&volumes.volumes) {
                    return Ok(volumes);
                }
                if !std::mem::replace(&mut told, true) {
                    self.suspect(avoid);
                }
                tokio::select! {
                    // Cannot fail, because the sender lives as long as `self`.
                    _ = news.changed() => {}
                    changed = leading.changed() => if changed.is_err() { return Err(LeaseError::NotLeader) },
                }
            }
        });
        let volumes = match waited.await {
            Ok(volumes) => volumes?,
            Err(_) => self.leasable(avoid, turn),
        };
        // Leadership may have changed during the wait, which would make the selection stale.
        if !self.leads() {
            return Err(LeaseError::NotLeader);
        }
        let short = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            shortage(&self.view(&state, &live), &volumes.volumes)
        };
        // With a lease for only one size class, writers of the other would not learn that the disks are full.
        let is_final =
            |short: &Shortage| volumes.volumes.is_empty() || matches!(short, Shortage::NoRoom { .. });
        if let Some(short) = short.filter(is_final) {
            return Err(LeaseError::Short(short));
        }
        Ok(self.grant(volumes))
    }

    fn leasable(&self, avoid: &[VolumeId], turn: usize) -> Selection {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        select_with_fallback(&self.view(&state, &live), avoid, turn)
    }

    /// Temporarily stops counting the volumes in `avoid` as ready, so that replacements are created.
    fn suspect(&self, avoid: &[VolumeId]) {
        let now = self.clock.monotonic();
        let known: Vec<VolumeId> = {
            let state = self.shared.state.read();
            avoid.iter().copied().filter(|id| state.volumes.contains_key(id)).collect()
        };
        {
            let mut live = self.live.lock();
            known.iter().for_each(|id| live.suspect(*id, now));
        }
        if !known.is_empty() {
            self.tell();
        }
    }

    fn grant(&self, Selection { volumes, fallback, demoting }: Selection) -> WriteLease {
        let ttl_ms = u64::try_from(WRITE_LEASE_TTL.as_millis()).unwrap_or(u64::MAX);
        let token = LeaseToken {
            cluster: self.key.cluster(),
            volumes: volumes.iter().chain(&fallback).map(|leased| (leased.volume, leased.epoch)).collect(),
            expires_ms: self.clock.wall_ms().saturating_add(ttl_ms),
        };
        metrics::counter!("hay_master_leases_total").increment(1);
        WriteLease { token: token.sign(&self.key), volumes, ttl: WRITE_LEASE_TTL, fallback, demoting }
    }

    /// Looks up volumes by id, omitting those that are not in the map.
    ///
    /// # Errors
    /// See [`MapError`].
    pub async fn volumes(&self, ids: &[VolumeId]) -> Result<MapPage, MapError> {
        if ids.len() > RPC_BATCH_ITEMS_MAX {
            return Err(MapError::TooMany(ids.len()));
        }
        self.group.read_barrier().await?;
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let found = ids.iter().filter_map(|id| state.volumes.get(id).map(|volume| (*id, volume)));
        let volumes = found.map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        // Clients treat a missing volume with an id up to `last_given` as dropped, so return 0 unless that is
        // certain.
        let are_known = ids.iter().all(|id| state.volumes.contains_key(id) || state.is_gone(*id));
        let last_given = VolumeId(if are_known { state.last_volume } else { 0 });
        Ok(MapPage { volumes, version: state.version, more: false, last_given })
    }

    /// Returns a page of the volume map in id order. A `limit` of 0 selects the default page size.
    ///
    /// # Errors
    /// See [`MapError`].
    pub async fn map(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        self.group.read_barrier().await?;
        Ok(self.page(after, limit))
    }

    /// Like `map`, but returns this master's local copy without a quorum check. Readers use it when there is
    /// no quorum, because stale locations are harmless to them.
    ///
    /// # Errors
    /// Returns `Nothing` if the local map is empty. A master that has just joined may not know any volume
    /// yet.
    pub fn map_as_it_stands(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        let page = self.page(after, limit);
        if page.version == 0 { Err(MapError::Nothing) } else { Ok(page) }
    }

    /// Returns a page of the under-replicated, unreadable or divergent volumes, in id order. A `limit` of
    /// 0 selects the default page size.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, because only the leader receives heartbeats.
    pub fn map_of_lacking(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        if !self.leads() {
            return Err(MapError::NotLeader);
        }
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let lacking = self.lacking(&state, &mut live);
        let found = lacking.repairable(&self.view(&state, &live), after, page_size(limit) + 1);
        let page = found.iter().take(page_size(limit));
        let page = page.filter_map(|id| state.volumes.get(id).map(|volume| (*id, volume)));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        let (more, last_given) = (found.len() > page_size(limit), VolumeId(state.last_volume));
        Ok(MapPage { volumes, version: state.version, more, last_given })
    }

    fn page(&self, after: VolumeId, limit: usize) -> MapPage {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let later = (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded);
        let mut rest = state.volumes.range(later);
        let page = rest.by_ref().take(page_size(limit));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, *id, volume)).collect();
        let (more, last_given) = (rest.next().is_some(), VolumeId(state.last_volume));
        MapPage { volumes, version: state.version, more, last_given }
    }

    /// Returns up to one page of the volumes changed after `version`, oldest change first. The page contains
    /// all changes up to its own version. On the last page that is the map's version, even if the page is
    /// empty, for example because volumes were only dropped.
    pub fn changes(&self, version: u64) -> MapPage {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let mut changed = state.changed_after(version);
        let page: Vec<_> = changed.by_ref().take(VOLUME_MAP_PAGE_MAX).collect();
        let more = changed.next().is_some();
        let version = match page.last() {
            Some((_, volume)) if more => volume.changed,
            _ => state.version.max(version),
        };
        let volumes = page.into_iter().map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        MapPage { volumes, version, more, last_given: VolumeId(state.last_volume) }
    }

    /// Runs `plan` ([`crate::plan::repair`] or [`crate::plan::give_up`]) for a sealed volume and commits the
    /// result. With `dry_run`, only returns the plan.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair(
        &self,
        id: VolumeId,
        plan: fn(&View<'_>, VolumeId) -> Result<Repair, Irreparable>,
        dry_run: bool,
    ) -> Result<Repair, RepairError> {
        if !self.leads() {
            return Err(RepairError::NotLeader);
        }
        let planned = |core: &Self| {
            let (state, live) = (core.shared.state.read(), core.live.lock());
            let epoch = state.volumes.get(&id).map(|volume| volume.epoch).unwrap_or_default();
            let planned = plan(&core.view(&state, &live), id);
            planned.map(|plan| (plan, epoch)).map_err(|error| RepairError::Irreparable(id, error))
        };
        let (plan, epoch) = planned(self)?;
        if dry_run {
            return Ok(plan);
        }
        for Cancelled { target, reason, .. } in &plan.cancel {
            tracing::info!(volume = %id, %target, reason, "a fill is given up");
            self.change(&Command::CancelFill { volume: id, target: *target }).await?;
        }
        let mut epoch = epoch;
        for step in plan.steps.iter().filter(|step| !step.running) {
            let (target, replaces) = (step.target, step.replaces);
            let command = match step.in_place {
                true => Command::Complete { volume: id, epoch, target },
                false => Command::Fill { volume: id, epoch, target, replaces },
            };
            self.change(&command).await?;
            // Each step raises the epoch by one. A concurrent change makes the next step fail, and the caller
            // must then repeat the repair.
            epoch = Epoch(epoch.0.saturating_add(1));
        }
        self.tell();
        Ok(plan)
    }

    pub(crate) fn describe(&self, state: &State, live: &Live, id: VolumeId, volume: &Volume) -> VolumeInfo {
        let now = self.clock.monotonic();
        // Only the leader receives heartbeats, so a follower reports every server as alive.
        let leads = self.group.leading().borrow().is_some();
        let reports = || volume.members.iter().filter_map(|member| live.report(member.node, id, now));
        let sizes = || {
            reports().map(|report| match &report.tiering.bucket {
                Some(bucket) => (bucket.stored_bytes, bucket.stored_bytes.saturating_sub(bucket.live_bytes)),
                None => (report.size_bytes, report.garbage_bytes),
            })
        };
        let view = self.view(state, live);
        let differing = differing(&view, id, volume);
        let is_mixed = state.mixed.contains(&id);
        let is_missing = |member: &Member| {
            let is_expected = volume.state != VolumeState::Creating && member.part == Part::Replica;
            is_expected && live.speaks(member.node, now) && !live.holds(member.node, id)
        };
        let members = volume.members.iter().map(|member| MemberInfo {
            node: member.node,
            address: state.nodes.get(&member.node).map(|node| node.address.clone()).unwrap_or_default(),
            filling: member.part == Part::Filling,
            completing: member.part == Part::Completing,
            alive: !leads || live.alive(member.node, now),
            incomplete: is_mixed
                || view.is_set_back(member.node, id)
                || live.report(member.node, id, now).is_some_and(|report| report.incomplete),
            problem: live
                .report(member.node, id, now)
                .and_then(|report| problem(report, volume))
                .or_else(|| is_missing(member).then(|| MISSING.to_owned()))
                .or_else(|| is_mixed.then(|| MIXED.to_owned())),
            damaged: live.report(member.node, id, now).map_or(0, |report| report.damaged),
            scrubbed_ms: live.report(member.node, id, now).map_or(0, |report| report.scrubbed_ms),
            differs: differing.contains(&member.node),
        });
        VolumeInfo {
            id,
            epoch: volume.epoch,
            size: volume.class.size,
            state: volume.state,
            members: members.collect(),
            size_bytes: sizes().map(|(size, _)| size).max().unwrap_or(0),
            needles: reports().map(|report| report.needles).max().unwrap_or(0),
            garbage_bytes: sizes().map(|(_, garbage)| garbage).max().unwrap_or(0),
            collection: volume.class.collection.clone(),
            tier: tier_name(&volume.class.tier),
            read_only_reason: reports()
                .find_map(|report| report.read_only_reason.clone())
                .unwrap_or_default(),
        }
    }

    /// The replicated state, for inspection.
    pub fn state(&self) -> Arc<RwLock<State>> {
        self.shared.state.clone()
    }

    /// Ends the streams and the background task, finishes pending proposals and closes the directory.
    pub async fn shutdown(&self) {
        self.closing.send_replace(true);
        let duties = self.duties.lock().take();
        if let Some(duties) = duties
            && let Err(error) = duties.await
        {
            tracing::error!(%error, "the master's duties failed");
        }
        if let Err(error) = self.group.shutdown().await {
            tracing::error!(%error, "the masters' group did not end cleanly");
        }
    }
}
