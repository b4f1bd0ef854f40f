//! The running master: the state shared by request handlers and the background job.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use hay_common::clock::SharedClock;
use hay_common::ids::{NodeId, VolumeId};
use hay_common::limits::{RPC_BATCH_ITEMS_MAX, VOLUME_MAP_PAGE_MAX, VOLUMES_AVOIDED_MAX};
use hay_common::model::{Durability, VolumeState};
use hay_common::tiers::{CODED_LABEL, CODED_TARGET, Tier, holds_stubs};
use hay_consensus::Group;
use hay_jobs::JobBoard;
use hay_proto::rpc::credential::ClusterKey;
use hay_proto::rpc::lease::LeaseToken;
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::config::{MasterConfig, MasterDeps};
use crate::error::{ChangeError, LeaseError, MapError, RepairError};
use crate::info::{MapPage, MemberInfo, VolumeInfo, WriteLease};
use crate::limits::{LEASE_GRANT_WAIT, WRITE_LEASE_TTL};
use crate::live::{LiveState, VolumeReport};
use crate::machine::SharedState;
use crate::plan::{
    HealthTracker, Irreparable, Policy, Repair, Selection, Shortage, View, covers_all_size_classes,
    divergent, select_with_fallback, shortage, volume_coding,
};
use crate::state::{Command, Configuration, Member, MemberRole, Outcome, State, Volume};

/// The problem text shown for each replica of a mixed volume.
const UNRECONCILED_PROBLEM: &str =
    "the replica may hold needles that no other has, and is kept until all replicas match";

/// The problem text shown for a replica that its server does not report.
const MISSING_PROBLEM: &str = "the server has lost this volume or cannot open it; see its log";

/// Describes a replica's problem for operators, if it has one.
fn problem(report: &VolumeReport, volume: &Volume) -> Option<String> {
    let damage = (report.damaged > 0).then(|| {
        let needles = match report.damaged {
            1 => "1 needle is".to_owned(),
            count => format!("{count} needles are"),
        };
        let outlook = match volume.members.len() {
            0 | 1 => "there is no other replica, so the file is kept and its intact needles stay readable",
            _ => "its server is rebuilding the volume from the other replicas",
        };
        format!("{needles} corrupt, the first at file offset {}; {outlook}", report.first_damaged)
    });
    let bucket_problem = || report.tiering.bucket.as_ref()?.problem.clone();
    report
        .backfill_problem
        .clone()
        .or_else(|| report.read_only_reason.clone())
        .or(damage)
        .or_else(bucket_problem)
}

/// The name under which users know the tier with this label.
pub(crate) fn tier_name(label: &str) -> String {
    match label {
        CODED_LABEL => CODED_TARGET.to_owned(),
        _ => Tier::from_label(label).map_or(label, |tier| tier.name()).to_owned(),
    }
}

fn page_size(limit: usize) -> usize {
    if limit == 0 { VOLUME_MAP_PAGE_MAX } else { limit.min(VOLUME_MAP_PAGE_MAX) }
}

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
    replicas: Option<u8>,
    /// The cluster's previous replica count, if this master changed it on becoming the leader.
    pub(crate) previous_replicas: Mutex<Option<u8>>,
    pub(crate) durability: Durability,
    /// Lock this after the state and `live`.
    pub(crate) health: Mutex<HealthTracker>,
    /// Serializes adoptions. Held from planning until the last command.
    pub(crate) adopting: tokio::sync::Mutex<()>,
    lease_rotation: AtomicUsize,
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

    /// Records this master's configured replica count if it differs from the cluster's, unless an operator has
    /// overridden that very count.
    pub(crate) async fn configure(&self) -> Result<(), ChangeError> {
        let (before, overridden, is_new) = {
            let state = self.shared.state.read();
            (state.configuration.replicas, state.maintenance.overridden_replicas, state.nodes.is_empty())
        };
        if let Some(flag) = self.replicas.filter(|flag| Some(*flag) == overridden && *flag != before) {
            tracing::info!(
                flag,
                replicas = before,
                "--replicas is overridden by `hay volume set-replicas --all`"
            );
        }
        // A changed flag ends the override even if it equals the cluster's count.
        if let Some(replicas) = self.replicas.filter(|flag| *flag != overridden.unwrap_or(before)) {
            self.change(&Command::Configure(Configuration { replicas })).await?;
            // A new cluster only has the default, so there is nothing to warn about.
            if !is_new && replicas != before {
                tracing::warn!(
                    replicas,
                    before,
                    "replica count for new volumes changed; if unintended, check that all masters have the \
                     same --replicas"
                );
                *self.previous_replicas.lock() = Some(before);
            }
        }
        self.warn_if_unreplicated();
        Ok(())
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

    pub(crate) fn publish_dead_servers(&self) {
        let dead = self.with_view(|view| {
            view.state.nodes.keys().copied().filter(|node| !view.live.alive(*node, view.now)).collect()
        });
        let dead = dead.unwrap_or_default();
        self.dead_servers.send_if_modified(|known| std::mem::replace(known, dead) != *known);
    }

    pub(crate) fn notify(&self) {
        self.events.send_modify(|count| *count = count.wrapping_add(1));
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
        let lease_rotation = self.lease_rotation.fetch_add(1, Ordering::Relaxed);
        let mut events = self.events.subscribe();
        let mut leading = self.group.leading();
        let waited = tokio::time::timeout(LEASE_GRANT_WAIT, async {
            let mut has_recorded_avoided = false;
            loop {
                if !self.is_leader() {
                    return Err(LeaseError::NotLeader);
                }
                events.mark_unchanged();
                leading.mark_unchanged();
                let volumes = self.leasable_volumes(avoid, lease_rotation);
                if covers_all_size_classes(&volumes.volumes) {
                    return Ok(volumes);
                }
                if !std::mem::replace(&mut has_recorded_avoided, true) {
                    self.avoid_volumes(avoid);
                }
                tokio::select! {
                    // Cannot fail, because the sender lives as long as `self`.
                    _ = events.changed() => {}
                    changed = leading.changed() => if changed.is_err() { return Err(LeaseError::NotLeader) },
                }
            }
        });
        let volumes = match waited.await {
            Ok(volumes) => volumes?,
            Err(_) => self.leasable_volumes(avoid, lease_rotation),
        };
        // Leadership may have changed during the wait, which would make the selection stale.
        if !self.is_leader() {
            return Err(LeaseError::NotLeader);
        }
        let shortfall = {
            let (state, live) = (self.shared.state.read(), self.live.lock());
            shortage(&self.view(&state, &live), &volumes.volumes)
        };
        // With a lease for only one size class, writers of the other would not learn that the disks are full.
        let fails_request = |shortfall: &Shortage| {
            volumes.volumes.is_empty() || matches!(shortfall, Shortage::NoSpace { .. })
        };
        if let Some(shortfall) = shortfall.filter(fails_request) {
            return Err(LeaseError::NoWritableVolume(shortfall));
        }
        Ok(self.grant(volumes))
    }

    fn leasable_volumes(&self, avoid: &[VolumeId], lease_rotation: usize) -> Selection {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        select_with_fallback(&self.view(&state, &live), avoid, lease_rotation)
    }

    /// Temporarily stops counting the volumes in `avoid` as ready, so that replacements are created.
    fn avoid_volumes(&self, avoid: &[VolumeId]) {
        let now = self.clock.monotonic();
        let known: Vec<VolumeId> = {
            let state = self.shared.state.read();
            avoid.iter().copied().filter(|id| state.volumes.contains_key(id)).collect()
        };
        {
            let mut live = self.live.lock();
            known.iter().for_each(|id| live.avoid(*id, now));
        }
        if !known.is_empty() {
            self.notify();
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
        // Clients treat a missing volume with an id up to `last_assigned` as dropped, so return 0 unless that
        // is certain.
        let all_known = ids.iter().all(|id| state.volumes.contains_key(id) || state.is_dropped(*id));
        let last_assigned = VolumeId(if all_known { state.last_volume } else { 0 });
        Ok(MapPage { volumes, version: state.version, more: false, last_assigned })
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
    /// Returns `Empty` if the local map is empty. A master that has just joined may not know any volume
    /// yet.
    pub fn local_map(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        let page = self.page(after, limit);
        if page.version == 0 { Err(MapError::Empty) } else { Ok(page) }
    }

    /// Returns a page of the under-replicated, unreadable or divergent volumes, in id order. A `limit` of
    /// 0 selects the default page size.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, because only the leader receives heartbeats.
    pub fn volumes_needing_repair(&self, after: VolumeId, limit: usize) -> Result<MapPage, MapError> {
        if !self.is_leader() {
            return Err(MapError::NotLeader);
        }
        let (state, mut live) = (self.shared.state.read(), self.live.lock());
        let health = self.advance_survey(&state, &mut live);
        let found = health.repairable(&self.view(&state, &live), after, page_size(limit) + 1);
        let page = found.iter().take(page_size(limit));
        let page = page.filter_map(|id| state.volumes.get(id).map(|volume| (*id, volume)));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        let (more, last_assigned) = (found.len() > page_size(limit), VolumeId(state.last_volume));
        Ok(MapPage { volumes, version: state.version, more, last_assigned })
    }

    fn page(&self, after: VolumeId, limit: usize) -> MapPage {
        let (state, live) = (self.shared.state.read(), self.live.lock());
        let later = (std::ops::Bound::Excluded(after), std::ops::Bound::Unbounded);
        let mut rest = state.volumes.range(later);
        let page = rest.by_ref().take(page_size(limit));
        let volumes = page.map(|(id, volume)| self.describe(&state, &live, *id, volume)).collect();
        let (more, last_assigned) = (rest.next().is_some(), VolumeId(state.last_volume));
        MapPage { volumes, version: state.version, more, last_assigned }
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
            Some((_, volume)) if more => volume.changed_version,
            _ => state.version.max(version),
        };
        let volumes = page.into_iter().map(|(id, volume)| self.describe(&state, &live, id, volume)).collect();
        MapPage { volumes, version, more, last_assigned: VolumeId(state.last_volume) }
    }

    /// Runs `plan` ([`crate::plan::repair`] or [`crate::plan::cancel_repair`]) for a sealed volume and
    /// commits the result. With `dry_run`, only returns the plan.
    ///
    /// # Errors
    /// See [`RepairError`].
    pub async fn repair(
        &self,
        id: VolumeId,
        plan: fn(&View<'_>, VolumeId) -> Result<Repair, Irreparable>,
        dry_run: bool,
    ) -> Result<Repair, RepairError> {
        if !self.is_leader() {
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
        // Automatic repair must not restart what an operator has cancelled.
        let is_cancelled = plan.steps.is_empty() && !plan.cancel.is_empty();
        self.live.lock().repairs.set_cancelled(id, is_cancelled, self.clock.monotonic());
        self.commit_repair(id, epoch, &plan).await?;
        Ok(plan)
    }

    pub(crate) fn describe(
        &self,
        state: &State,
        live: &LiveState,
        id: VolumeId,
        volume: &Volume,
    ) -> VolumeInfo {
        let now = self.clock.monotonic();
        // Only the leader receives heartbeats, so a follower reports every server as alive.
        let is_leader = self.group.leading().borrow().is_some();
        let reports = || volume.members.iter().filter_map(|member| live.report(member.node, id, now));
        let sizes = || {
            reports().map(|report| match &report.tiering.bucket {
                Some(bucket) if bucket.stored_bytes > 0 => {
                    (bucket.stored_bytes, bucket.stored_bytes.saturating_sub(bucket.live_bytes))
                }
                // The garbage behind the stubs is not known yet, so a compaction must not skip the volume.
                _ if holds_stubs(&volume.class.tier) => (report.size_bytes, report.garbage_bytes.max(1)),
                // The reported garbage is rounded up.
                _ => (report.size_bytes, report.garbage_bytes.min(report.size_bytes)),
            })
        };
        let view = self.view(state, live);
        let divergent = divergent(&view, id, volume);
        // Each replica of a mixed volume may hold needles that no other has, until they are reconciled.
        let is_mixed = state.mixed.contains(&id);
        let is_missing = |member: &Member| {
            let is_expected = volume.state != VolumeState::Creating && member.role == MemberRole::Replica;
            is_expected && live.is_reporting(member.node, now) && !live.holds(member.node, id)
        };
        let members = volume.members.iter().map(|member| MemberInfo {
            node: member.node,
            address: state.nodes.get(&member.node).map(|node| node.address.clone()).unwrap_or_default(),
            backfilling: member.role == MemberRole::Backfilling,
            repairing_in_place: member.role == MemberRole::RepairingInPlace,
            alive: !is_leader || live.alive(member.node, now),
            incomplete: is_mixed
                || view.is_rolled_back(member.node, id)
                || live.report(member.node, id, now).is_some_and(|report| report.incomplete),
            problem: live
                .report(member.node, id, now)
                .and_then(|report| problem(report, volume))
                .or_else(|| is_missing(member).then(|| MISSING_PROBLEM.to_owned()))
                .or_else(|| is_mixed.then(|| UNRECONCILED_PROBLEM.to_owned())),
            damaged: live.report(member.node, id, now).map_or(0, |report| report.damaged),
            scrubbed_ms: live.report(member.node, id, now).map_or(0, |report| report.scrubbed_ms),
            diverges: divergent.contains(&member.node),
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
            tier: Tier::from_label(&volume.class.tier)
                .map_or(&*volume.class.tier, |tier| tier.name())
                .to_owned(),
            coding: is_leader.then(|| volume_coding(&view, id)).flatten(),
            read_only_reason: reports()
                .find_map(|report| report.read_only_reason.clone())
                .unwrap_or_default(),
        }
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
